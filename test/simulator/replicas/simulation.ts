/**
 * The profile `replicas`: nodes that use `discover`, through deployments, scaling and faults. The platform takes one
 * step at a time. After each, the cluster has to reach the right members by itself.
 */

import { RaftChecker } from "../checkers/raft-checker.ts";
import { pickRelays } from "../cluster/entrances.ts";
import { countEvent } from "../coverage.ts";
import { SimulatedNetwork } from "../engine/network.ts";
import { Prng } from "../engine/prng.ts";
import { Scheduler } from "../engine/scheduler.ts";
import type { FaultKind } from "../faults/profiles.ts";
import { RunLog } from "../run-log.ts";
import type { SimulationOptions, SimulationResult } from "../types.ts";
import { AvailabilityChecker } from "./availability.ts";
import { startBalancedClients } from "./balanced-clients.ts";
import { Fleet, type FleetOptions, idOf } from "./fleet.ts";
import { Platform } from "./platform.ts";
import { Programs } from "./programs.ts";

/** The kinds of steps. A kind that is listed more often is picked more often. `Platform.plan` defines the steps. */
const KINDS: readonly FaultKind[] = [
  ...Array.from({ length: 5 }, () => "membership-change" as const),
  ...(["kill", "kill", "kill", "shutdown", "shutdown", "shutdown"] as const),
  ...(["disk-loss", "disk-loss", "crash", "power-loss", "partition", "isolation"] as const),
];
/** The features that the programs can use beside their counter. They ignore all other features. */
const PROGRAM_FEATURES = ["actors", "queues"];
const FEATURE_SETS: readonly (readonly string[])[] = [[], ["actors"], ["actors"], ["queues"]];
/** This profile runs for twice the option `events`, because a single deployment takes thousands of events. */
const EVENTS_FACTOR = 2;
const MAX_STEPS = 1_000;
const MAX_STEP_MS = 240_000;
const MAJORITY_LOSS_CHANCE = 0.25;

export async function simulateReplicas(options: SimulationOptions, events: number): Promise<SimulationResult> {
  const prng = new Prng(options.seed);
  const scheduler = new Scheduler((owner, kind) => {
    options.onTrace?.({ atMs: scheduler.nowMs, process: owner?.name ?? "", type: "event", kind });
    const pod = fleet.pods.find(({ process }) => process === owner);
    if (pod === undefined || !fleet.isChecked) return;
    raftChecker.check(idOf(pod));
    if (raftChecker.configuration != null) availability.check(raftChecker.configuration, scheduler.nowMs);
  });
  const log = new RunLog(options, scheduler);
  const { report, count } = log;
  const network = new SimulatedNetwork(scheduler, prng.fork());
  const raftChecker = new RaftChecker({ report, count, isRegisteredByAll: () => true });
  const picked = prng.pick(FEATURE_SETS);
  const features = PROGRAM_FEATURES.filter((name) => (options.features ?? picked).includes(name));
  const programs = new Programs({ features, report, count, nowMs: () => scheduler.nowMs });
  const claim = prng.chance(0.5) ? createClaim(scheduler, prng.fork()) : undefined;
  let hasLed = false;
  const onEvent: FleetOptions["onEvent"] = (pod, event) => {
    countEvent(log.coverage, event, pod === fleet.leader);
    log.trace({ atMs: scheduler.nowMs, process: idOf(pod), type: "log", event });
    if (event.type === "handler-failed") report("no-unexpected-error", `an actor of ${idOf(pod)}: ${event.error}`);
    if (event.type !== "leader-elected" || !fleet.isChecked) return;
    // Only the founder leads in term 1, so a second leader of term 1 has founded a second cluster.
    if (hasLed && pod.raft?.log.lastIndex === 1 && event.term === 1)
      report("one-cluster", `${idOf(pod)} founds a second cluster`);
    hasLed = true;
    raftChecker.checkEvent(idOf(pod), event);
  };
  const onJoined: FleetOptions["onJoined"] = (pod, node) => programs.start(pod, node);
  const { onNodeStart } = options;
  const fleet: Fleet = new Fleet({
    scheduler,
    network,
    prng: prng.fork(),
    raftChecker,
    report,
    claim,
    actors: programs.actorTypes,
    onEvent,
    onJoined,
    onNodeStart,
  });
  const availability = new AvailabilityChecker(fleet, report);
  const platform = new Platform({ scheduler, network, prng: prng.fork(), fleet, programs, availability, report });
  const kinds = KINDS.filter((kind) => options.faultKinds?.includes(kind) ?? true);
  const isAllowed = (number: number): boolean => options.faults?.includes(number) ?? true;
  const [size, losesMajority] = [prng.pick([1, 3, 3, 5]), prng.chance(MAJORITY_LOSS_CHANCE)];

  let stepMs = 0;

  async function takeSteps(): Promise<void> {
    await platform.found(options.nodes ?? size, claim !== undefined);
    const relays = pickRelays(options, false);
    const stopClients =
      relays && startBalancedClients({ scheduler, network, prng: relays, fleet, programs, report, count });
    for (
      let number = 1;
      number <= MAX_STEPS && kinds.length > 0 && scheduler.events < EVENTS_FACTOR * events;
      number++
    ) {
      const own = prng.fork();
      const kind = own.pick(kinds);
      const [detail, run] = (isAllowed(number) ? platform.plan(kind, own) : null) ?? [];
      if (detail === undefined || run === undefined) continue;
      log.addFault(number, kind, detail);
      await run();
      await platform.settle();
      stepMs = scheduler.nowMs;
    }
    await platform.expectProgress();
    stopClients?.();
    if (!losesMajority || !kinds.includes("disk-loss") || !isAllowed(0)) return;
    log.addFault(0, "disk-loss", "a majority of the voters is lost");
    await platform.loseMajority();
  }

  // Keeps the scheduler running. While no replica runs, the platform's promises would otherwise never continue.
  const tick = (): void => void scheduler.schedule(100, "workload", null, tick);
  tick();
  let isDone = false;
  takeSteps().then(
    () => {
      isDone = true;
    },
    (error: unknown) => report("no-unexpected-error", `the platform has failed: ${String(error)}`),
  );
  await log.runUntil(() => isDone || scheduler.nowMs > stepMs + MAX_STEP_MS);
  if (!isDone) report("calls-answered", `a step has not ended within ${MAX_STEP_MS} ms`);
  return log.getResult(features, [...new Set(kinds)]);
}

/** Returns a `claim` that inserts a row if there is none, as a database would. Its response is sometimes lost. */
function createClaim(scheduler: Scheduler, prng: Prng): (id: string) => Promise<boolean> {
  let row: string | null = null;
  return (id) =>
    new Promise((resolve, reject) => {
      row ??= id;
      const respond = (): void => (prng.chance(0.3) ? reject(new Error("the connection broke")) : resolve(row === id));
      scheduler.schedule(prng.skewed(1, 1_000), "workload", null, respond);
    });
}
