/** The default workload. Each run picks a few features of the product, and uses them heavily (swarm testing). */

import { ConclaveError } from "../../errors.ts";
import { CLOCK_DRIFT_MAX } from "../../recipes/shared/keep-alive.ts";
import type { Profile } from "../faults/profiles.ts";
import type { Worker, WorkerGroup, Workload, WorkloadContext } from "../workload.ts";
import { createActorWorkload } from "./features/actor-workload.ts";
import { createBankWorkload } from "./features/bank-workload.ts";
import type { CreateFeatureWorkload, FeatureContext, FeatureWorkload } from "./features/feature.ts";
import { createLeaseWorkload } from "./features/lease-workload.ts";
import { createLockWorkload } from "./features/lock-workload.ts";
import { LogObserver } from "./features/log-observer.ts";
import { createOnceWorkload } from "./features/once-workload.ts";
import { createOldProgram, createProgram } from "./features/programs.ts";
import { createQueueWorkload } from "./features/queue-workload.ts";
import { keyValueWorkload } from "./key-value/workload.ts";

const KEY_VALUE = "key-value";
/** The only feature that has an old version. */
const UPGRADED = "machines";

/** The workloads of all features but the key-value store, by name. */
const WORKLOADS: Readonly<Record<string, CreateFeatureWorkload>> = {
  actors: createActorWorkload,
  leases: createLeaseWorkload,
  locks: createLockWorkload,
  [UPGRADED]: createBankWorkload,
  once: createOnceWorkload,
  queues: createQueueWorkload,
};

/** The names that the option `features` accepts. */
export const FEATURES: readonly string[] = [KEY_VALUE, ...Object.keys(WORKLOADS)];

/**
 * The probability that a run uses only the key-value store. The clients of other features write all the time, and some
 * mistakes show only if the logs of two nodes are equally long.
 */
const ONLY_KEY_VALUE_CHANCE: Readonly<Record<Profile, number>> = {
  calm: 0.25,
  faulty: 0.25,
  partitioned: 0.75,
  diverging: 1,
  adversarial: 0.25,
  bootstrapped: 0.75,
};
const ALSO_KEY_VALUE_CHANCE = 0.6;
const UPGRADED_CHANCE = 0.5;
const FEATURES_MAX = 3;
const CLIENTS = 2;
const WORKERS_PER_CLIENT = 2;
/** The time after recovery in which everything has to be released, by the clock of the last client. */
const RELEASE_MS_MAX = 10_000;
const RELEASE_CHECK_INTERVAL_MS = 100;

/** @throws ConclaveError `INVALID_ARGUMENT` if `context.features` is empty, or has an unknown name */
export function featuresWorkload(context: WorkloadContext): Workload {
  const features = selectFeatures(context);
  const keyValue = keyValueWorkload(context);
  const featureContext = { ...context, log: new LogObserver(context) };
  const workloads = features.flatMap((name) => WORKLOADS[name]?.(featureContext) ?? []);
  const work = (worker: Worker): Promise<void> => worker.prng.pick(workloads).work(worker);
  const users: WorkerGroup = {
    name: "user",
    clients: CLIENTS,
    workersPerClient: WORKERS_PER_CLIENT,
    clockLagMax: CLOCK_DRIFT_MAX,
    work,
  };
  const usesKeyValue = features.includes(KEY_VALUE);
  return {
    features,
    machine: () => featureContext.log.observe(createProgram(keyValue.machine())),
    oldMachine: () => featureContext.log.observe(createOldProgram(keyValue.machine())),
    work: usesKeyValue ? keyValue.work : work,
    probe: keyValue.probe,
    groups: workloads.length > 0 ? [users] : [],
    clientsAtRisk: () => workloads.flatMap((workload) => workload.clientsAtRisk?.() ?? []),
    finish: async (worker) => {
      await keyValue.finish(worker);
      await waitForRelease(featureContext, workloads, worker);
      for (const workload of workloads) await workload.finish?.(worker);
    },
    check: keyValue.check,
  };
}

/** Picks features even if some are given, so that a run stays the same if it is repeated with those that it picked. */
function selectFeatures({ features, prng, profile, isUpgrade }: WorkloadContext): string[] {
  const picked = new Set<string>();
  if (!prng.chance(ONLY_KEY_VALUE_CHANCE[profile])) {
    if (isUpgrade && prng.chance(UPGRADED_CHANCE)) picked.add(UPGRADED);
    for (let count = 1 + prng.below(FEATURES_MAX); picked.size < count; ) picked.add(prng.pick(Object.keys(WORKLOADS)));
  }
  if (picked.size === 0 || prng.chance(ALSO_KEY_VALUE_CHANCE)) picked.add(KEY_VALUE);
  const selected = features ?? [...picked];
  const unknown = selected.length === 0 ? "" : selected.find((name) => !FEATURES.includes(name));
  if (unknown !== undefined) {
    throw new ConclaveError("INVALID_ARGUMENT", `Unknown feature "${unknown}". Use some of ${FEATURES.join(", ")}.`);
  }
  return FEATURES.filter((name) => selected.includes(name));
}

async function waitForRelease(
  { log, report }: FeatureContext,
  workloads: readonly FeatureWorkload[],
  worker: Worker,
): Promise<void> {
  const findUnreleased = async (): Promise<string | null> => {
    for (const workload of workloads) {
      const unreleased = (await workload.findUnreleased?.(worker)) ?? null;
      if (unreleased !== null) return unreleased;
    }
    return log.timers.findPending();
  };
  const { clock } = worker.process.environment;
  const endMs = clock.nowMs() + RELEASE_MS_MAX;
  for (let found = await findUnreleased(); found !== null; found = await findUnreleased()) {
    if (clock.nowMs() > endMs) return report("resources-released", found);
    await worker.sleep(RELEASE_CHECK_INTERVAL_MS);
  }
}
