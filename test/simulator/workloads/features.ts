/** The default workload. Each run picks a few features of the product, and uses them heavily (swarm testing). */

import { hasCode, invalidArgument } from "../../../src/base/errors.ts";
import { MAX_CLOCK_DRIFT } from "../../../src/client/lease.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import type { FixedProfile } from "../faults/profiles.ts";
import type { Worker, WorkerGroup, Workload, WorkloadContext } from "../workload.ts";
import { createAdversaryWorkload } from "./adversary/workload.ts";
import { createUserWorkload } from "./browsers/users/workload.ts";
import { createBrowserWorkload } from "./browsers/workload.ts";
import { createActorWorkload } from "./features/actor-workload.ts";
import { createAdministrationWorkload } from "./features/administration-workload.ts";
import { createAttachmentWorkload } from "./features/attachment-workload.ts";
import { createBackupWorkload } from "./features/backup-workload.ts";
import { createBankWorkload } from "./features/bank-workload.ts";
import { createCacheWorkload } from "./features/cache-workload.ts";
import { createClientWorkload } from "./features/client-workload.ts";
import { createCounterWorkload } from "./features/counter-workload.ts";
import { createCronWorkload } from "./features/cron-workload.ts";
import { createExpiringKeyWorkload } from "./features/expiring-key-workload.ts";
import { FanOutWorkload } from "./features/fan-out-workload.ts";
import {
  type CreateFeatureWorkload,
  type FeatureContext,
  type FeatureWorkload,
  isExpected,
} from "./features/feature.ts";
import { FullQueueWorkload } from "./features/full-queue-workload.ts";
import { createInvalidCallWorkload } from "./features/invalid-call-workload.ts";
import { countJobs } from "./features/job-counts.ts";
import { createLockWorkload } from "./features/lock-workload.ts";
import { LogObserver } from "./features/log-observer.ts";
import { createNewClusterWorkload } from "./features/new-cluster-workload.ts";
import { createOnceWorkload } from "./features/once-workload.ts";
import { createPresenceWorkload } from "./features/presence-workload.ts";
import { createOldProgram, createProgram, type QueueSizes, REAL_SIZES } from "./features/programs.ts";
import { createQueueBacklogWorkload } from "./features/queue-backlog-workload.ts";
import { createQueueBatchWorkload } from "./features/queue-batch-workload.ts";
import { createQueueCommandWorkload } from "./features/queue-commands/workload.ts";
import {
  createQueueBurstWorkload,
  createQueueEditWorkload,
  createQueueFlowWorkload,
  createQueueGroupWorkload,
  createQueueKeyWorkload,
} from "./features/queue-group-workload.ts";
import { createQueueJobWorkload } from "./features/queue-job-workload.ts";
import { JournalWorkload } from "./features/queue-journal-workload.ts";
import { TransitionLog } from "./features/queue-model/transition-log.ts";
import { createQueueScheduleWorkload } from "./features/queue-schedule-workload.ts";
import { StreamWorkload } from "./features/queue-stream-workload.ts";
import { createQueueWaitWorkload } from "./features/queue-wait-workload.ts";
import { createQueueWorkerWorkload } from "./features/queue-worker-workload.ts";
import { WorkflowWorkload } from "./features/queue-workflows/workload.ts";
import { createQueueWorkload } from "./features/queue-workload.ts";
import { createQuotaWorkload } from "./features/quota-workload.ts";
import { createRateLimitWorkload } from "./features/rate-limit-workload.ts";
import { createRestoreWorkload } from "./features/restore-workload.ts";
import { createRowsWorkload } from "./features/rows-workload.ts";
import { createTopicWorkload } from "./features/topic-workload.ts";
import { keyValueWorkload } from "./key-value/workload.ts";

const KEY_VALUE = "key-value";
/** The only feature whose state machine has an old version, for rolling upgrades. */
const UPGRADED = "machines";
/**
 * Features that run alone. They stop nodes, change the timing, or the state of additional features would not fit into the simulated
 * messages or the quota.
 */
export const EXCLUSIVE: readonly string[] = [
  "actor-rows",
  "adversary",
  "backups",
  "fan-outs",
  "full-queues",
  "browser-users",
  "browsers",
  "queue-backlogs",
  "queue-journals",
  "queue-streams",
  "quota",
];

/**
 * The workloads of actors, browsers and queues, by name. They get about half of the default run, because most bugs were
 * found there. A run picks one of them in proportion to its weight.
 */
const MAIN_WORKLOADS: Readonly<Record<string, { readonly weight: number; readonly create: CreateFeatureWorkload }>> = {
  "actor-rows": { weight: 4, create: createRowsWorkload },
  actors: { weight: 6, create: createActorWorkload },
  "queue-backlogs": { weight: 4, create: createQueueBacklogWorkload },
  "queue-batches": { weight: 1, create: createQueueBatchWorkload },
  "queue-bursts": { weight: 1, create: createQueueBurstWorkload },
  "queue-commands": { weight: 1, create: createQueueCommandWorkload },
  "queue-edits": { weight: 2, create: createQueueEditWorkload },
  "queue-flows": { weight: 2, create: createQueueFlowWorkload },
  "queue-groups": { weight: 2, create: createQueueGroupWorkload },
  "queue-jobs": { weight: 2, create: createQueueJobWorkload },
  "queue-journals": { weight: 2, create: (context) => new JournalWorkload(context) },
  "queue-keys": { weight: 1, create: createQueueKeyWorkload },
  "queue-schedules": { weight: 1, create: createQueueScheduleWorkload },
  "queue-streams": { weight: 1, create: (context) => new StreamWorkload(context) },
  "queue-waits": { weight: 2, create: createQueueWaitWorkload },
  "queue-workers": { weight: 2, create: createQueueWorkerWorkload },
  "queue-workflows": { weight: 3, create: (context) => new WorkflowWorkload(context) },
  queues: { weight: 1, create: createQueueWorkload },
  browsers: { weight: 3, create: createBrowserWorkload },
  "browser-users": { weight: 2, create: createUserWorkload },
};

/** The workloads of all other features but the key-value store, by name. */
const OTHER_WORKLOADS: Readonly<Record<string, CreateFeatureWorkload>> = {
  administration: createAdministrationWorkload,
  adversary: createAdversaryWorkload,
  attachments: createAttachmentWorkload,
  backups: createBackupWorkload,
  caches: createCacheWorkload,
  clients: createClientWorkload,
  counters: createCounterWorkload,
  cron: createCronWorkload,
  "expiring-keys": createExpiringKeyWorkload,
  "fan-outs": (context) => new FanOutWorkload(context),
  "full-queues": (context) => new FullQueueWorkload(context),
  "invalid-calls": createInvalidCallWorkload,
  locks: createLockWorkload,
  [UPGRADED]: createBankWorkload,
  "new-clusters": createNewClusterWorkload,
  once: createOnceWorkload,
  presence: createPresenceWorkload,
  quota: createQuotaWorkload,
  "rate-limits": createRateLimitWorkload,
  restores: createRestoreWorkload,
  topics: createTopicWorkload,
};

/** The names that the option `features` accepts. */
export const FEATURES: readonly string[] = [KEY_VALUE, ...Object.keys(MAIN_WORKLOADS), ...Object.keys(OTHER_WORKLOADS)];

export const isMainFeature = (name: string): boolean => Object.hasOwn(MAIN_WORKLOADS, name);

/**
 * The probability that a run uses one of `MAIN_WORKLOADS`. It is lower in the profiles that look for bugs in elections,
 * for the reason given at `ONLY_KEY_VALUE_CHANCE`.
 */
const MAIN_CHANCE: Readonly<Record<FixedProfile, number>> = {
  calm: 0.5,
  faulty: 0.5,
  partitioned: 0.3,
  diverging: 0,
  adversarial: 0.5,
  bootstrapped: 0.3,
};
/** The probability that such a run uses a second feature. */
const SECOND_FEATURE_CHANCE = 0.25;

/**
 * The probability that any other run uses only the key-value store. The clients of other features write all the time,
 * but some bugs show only if the logs of two nodes are equally long.
 */
const ONLY_KEY_VALUE_CHANCE: Readonly<Record<FixedProfile, number>> = {
  calm: 0.25,
  faulty: 0.25,
  partitioned: 0.75,
  diverging: 1,
  adversarial: 0.25,
  bootstrapped: 0.75,
};
const ALSO_KEY_VALUE_CHANCE = 0.6;
const UPGRADED_CHANCE = 0.5;
const MAX_FEATURES = 3;
/** Keeps snapshots small. */
const FEW_CHANGES = { maxCount: 4, maxBytes: 64 * 1024 };
const BATCH_SIZES = [3, 3, 4, 6, 10, 20, REAL_SIZES.batchSize];
/** The smallest size holds no finished job. */
const HISTORY_BYTES = [40, 8_000, REAL_SIZES.historyBytes];
const CLIENTS = 2;
const WORKERS_PER_CLIENT = 2;
/**
 * The time after the recovery in which everything has to be released. Some locks last for 10 s, measured by a slow
 * clock.
 */
const MAX_RELEASE_MS = 20_000;
/** The intervals between the checks grow, because each check makes calls, and a lease can take seconds to end. */
const RELEASE_CHECK_INTERVAL_MS = { min: 100, max: 1_000 };

/** @throws ConclaveError `INVALID_ARGUMENT` if `context.features` is empty, or not a valid selection */
export function featuresWorkload(context: WorkloadContext): Workload {
  const features = selectFeatures(context);
  const keyValue = keyValueWorkload(context);
  const [log, queueSizes] = [new LogObserver(context), pickQueueSizes(context, features)];
  const featureContext = { ...context, log, queueSizes, transitions: new TransitionLog({ ...context, log }) };
  if (features.some(isQueueFeature)) featureContext.transitions.on();
  countJobs(featureContext);
  const mainWorkloads = features.flatMap((name) => MAIN_WORKLOADS[name]?.create(featureContext) ?? []);
  const workloads = [...mainWorkloads, ...features.flatMap((name) => OTHER_WORKLOADS[name]?.(featureContext) ?? [])];
  const machines = workloads.flatMap((workload) => workload.machines ?? []);
  const started = new WeakSet<Worker["client"]>();
  const work = async (worker: Worker): Promise<void> => {
    const isNew = !started.has(worker.client);
    started.add(worker.client);
    const rejectionsBefore = context.getZeroQuotaRejections();
    const ignoreExpected = (error: unknown): void => {
      // Failed snapshots lower the disk quota to 0 in any run. `log-observer.ts` checks that workers continue then.
      const wasQuotaZero = context.getZeroQuotaRejections() > rejectionsBefore;
      if (wasQuotaZero && hasCode(error, "QUOTA_EXCEEDED") && error.details["quota"] === "disk") return;
      if (!isExpected(error)) throw error;
    };
    if (isNew) await Promise.all(workloads.map(async (workload) => workload.start?.(worker)?.catch(ignoreExpected)));
    const picked = worker.prng.pick(workloads);
    if (!mainWorkloads.includes(picked)) context.count("otherOperations");
    await picked.work(worker).catch(ignoreExpected);
  };
  const users: WorkerGroup = {
    name: "user",
    clients: CLIENTS,
    workersPerClient: WORKERS_PER_CLIENT,
    maxClockLag: MAX_CLOCK_DRIFT,
    work,
  };
  const isExclusive = features.some((name) => EXCLUSIVE.includes(name));
  const feedBounds = features.includes("backups") ? FEW_CHANGES : undefined;
  const createStore = isExclusive ? () => new KeyValueMachine(feedBounds) : keyValue.machine;
  const usesKeyValue = features.includes(KEY_VALUE);
  return {
    features,
    machine: () => log.observe(createProgram(createStore(), machines, queueSizes)),
    oldMachine: () => log.observe(createOldProgram(createStore(), machines, queueSizes)),
    work: usesKeyValue ? keyValue.work : work,
    needsSecrets: workloads.some((workload) => workload.needsSecrets),
    limits: workloads[0]?.limits,
    quotaOf: (node) => workloads[0]?.quotaOf?.(node),
    diskBytesOf: (node) => workloads[0]?.diskBytesOf?.(node),
    faultKinds: workloads[0]?.faultKinds,
    prefersLoneNode: workloads[0]?.prefersLoneNode,
    prefersSlowTiming: workloads[0]?.prefersSlowTiming,
    microtaskTurns: workloads.find((workload) => workload.microtaskTurns)?.microtaskTurns,
    probe: features.some((name) => ["fan-outs", "full-queues", "quota"].includes(name))
      ? (client, options) => client.delete("liveness", options)
      : keyValue.probe,
    groups: workloads.length > 0 ? [users] : [],
    clientsAtRisk: () => workloads.flatMap((workload) => workload.clientsAtRisk?.() ?? []),
    getExcusedMs: () => workloads.reduce((sum, workload) => sum + (workload.getExcusedMs?.() ?? 0), 0),
    finish: async (worker) => {
      if (!isExclusive) await keyValue.finish(worker);
      await waitForRelease(featureContext, workloads, worker);
      for (const workload of workloads) await workload.finish?.(worker);
    },
    check: () => {
      for (const workload of [keyValue, ...workloads]) workload.check?.();
    },
  };
}

const isQueueFeature = (name: string): boolean => name.startsWith("queue");

/** Draws no random number for a run without queues. Only some workloads can follow a lack of memory. */
function pickQueueSizes({ prng }: WorkloadContext, features: readonly string[]): QueueSizes {
  if (!features.some(isQueueFeature)) return REAL_SIZES;
  const canLackMemory =
    features.length === 1 &&
    ["queue-commands", "queue-edits", "queue-flows", "queue-groups", "queue-keys"].includes(features[0] ?? "");
  const batchSize = prng.pick(BATCH_SIZES);
  // The model of the other workloads expects a small flow to change in one command.
  const canSplitFlows = features.filter(isQueueFeature).every((name) => name === "queue-commands");
  return {
    ...REAL_SIZES,
    batchSize,
    ...(canSplitFlows && { flowBatchSize: Math.ceil(batchSize / 4) }),
    ...(canLackMemory && { historyBytes: prng.pick(HISTORY_BYTES) }),
  };
}

type SelectionContext = Pick<WorkloadContext, "features" | "prng" | "profile" | "isUpgrade">;

/**
 * Returns the features of a run. Draws random numbers even if the features are given, so that a run stays the same when
 * it is repeated with the features that its seed has picked.
 */
export function selectFeatures(context: SelectionContext): string[] {
  const { features, prng, profile } = context;
  const picked = prng.chance(MAIN_CHANCE[profile]) ? pickMainFeatures(context) : pickOtherFeatures(context);
  const exclusive = EXCLUSIVE.find((name) => features?.includes(name) ?? picked.has(name));
  const selected = features ?? (exclusive === undefined ? [...picked] : [exclusive]);
  const unknown = selected.length === 0 ? "" : selected.find((name) => !FEATURES.includes(name));
  if (unknown !== undefined) {
    throw invalidArgument(`Unknown feature "${unknown}". Use some of ${FEATURES.join(", ")}.`);
  }
  if (exclusive !== undefined && selected.length > 1) {
    throw invalidArgument(`The feature "${exclusive}" can't be combined with others.`);
  }
  return FEATURES.filter((name) => selected.includes(name));
}

function pickMainFeatures({ prng }: SelectionContext): Set<string> {
  const names = Object.entries(MAIN_WORKLOADS).flatMap(([name, { weight }]) => Array<string>(weight).fill(name));
  const picked = new Set([prng.pick(names)]);
  if (prng.chance(SECOND_FEATURE_CHANCE)) picked.add(prng.pick(FEATURES.filter((name) => !EXCLUSIVE.includes(name))));
  return picked;
}

function pickOtherFeatures({ prng, profile, isUpgrade }: SelectionContext): Set<string> {
  const picked = new Set<string>();
  if (!prng.chance(ONLY_KEY_VALUE_CHANCE[profile])) {
    if (isUpgrade && prng.chance(UPGRADED_CHANCE)) picked.add(UPGRADED);
    for (let count = 1 + prng.below(MAX_FEATURES); picked.size < count;)
      picked.add(prng.pick(Object.keys(OTHER_WORKLOADS)));
  }
  if (picked.size === 0 || prng.chance(ALSO_KEY_VALUE_CHANCE)) picked.add(KEY_VALUE);
  return picked;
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
  // Only the time between the checks counts. A check itself can take long: for actors, it closes the processes that
  // run them, which wait for their running methods.
  for (let waitedMs = 0; ;) {
    const found = await findUnreleased();
    if (found === null) return;
    if (waitedMs >= MAX_RELEASE_MS) return report("resources-released", found);
    const { min, max } = RELEASE_CHECK_INTERVAL_MS;
    const intervalMs = Math.min(min + waitedMs / 2, max, MAX_RELEASE_MS - waitedMs);
    await worker.sleep(intervalMs);
    waitedMs += intervalMs;
  }
}
