/** Faults that last for much of a run. The cluster has to keep working during most of them, although more slowly. */

import type { Undo } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";
import type { FaultInjectorOptions } from "./options.ts";
import { formatMs } from "./profiles.ts";

export type LastingFault =
  "slow-disks" | "long-round-trips" | "busy-program" | "isolated-relay" | "long-outage" | "idle-period";

/** A fault that has started: its description, and the functions that end it. */
interface Started {
  readonly detail: string;
  readonly undo: readonly Undo[];
}

/** The share of faults that affect all nodes. The other faults affect a random subset of the nodes. */
const ALL_NODES_SHARE = 0.5;
const UNTIL_RECOVERY_SHARE = 0.7;
const DURATION_MS = { min: 1_000, max: 20_000 };
/** From a solid-state disk to an overloaded network volume. */
const FLUSH_MS = [1, 10, 30, 100, 100, 200, 300, 400, 400, 1_000];
/** A flush takes at least this share of the time that was picked from `FLUSH_MS`. */
const MIN_FLUSH_SHARE = 0.8;
const ROUND_TRIP_MS = { min: 20, max: 350 };
const MAX_BLOCK_MS = [100, 400, 1_500];
/**
 * The longest durations of idle periods. Unless all hosts are down, the budget of events ends a long period earlier.
 */
const MAX_IDLE_MS = [15_000, 120_000, 3_600_000, 4 * 3_600_000];
/** Clients work for up to this time after an outage has started, and before it ends. */
const MAX_ACTIVE_MS = 1_500;
const OUTAGES = ["nodes-down", "nodes-down", "nodes-isolated", "client-isolated", "site-down"] as const;

export class LastingFaults {
  readonly #options: FaultInjectorOptions;
  /** The function that ends each active fault. At most one fault of each kind is active. */
  readonly #active = new Map<LastingFault, Undo>();

  constructor(options: FaultInjectorOptions) {
    this.#options = options;
  }

  /** Ends all faults. */
  stop(): void {
    for (const end of [...this.#active.values()]) end();
    this.#options.idle.end();
  }

  /** Returns a description of what was done, or null if the fault is not possible now. */
  inject(kind: LastingFault, prng: Prng): string | null {
    if (this.#active.has(kind)) return null;
    if (kind === "long-outage" || kind === "idle-period") return this.#injectWithIdlePeriod(kind, prng);
    const ids = this.#pickNodes(prng);
    const { detail, undo } = {
      "slow-disks": () => this.#slowDownDisks(ids, prng),
      "long-round-trips": () => this.#delayMessages(ids, prng),
      "busy-program": () => this.#blockRepeatedly(ids, prng),
      "isolated-relay": () => this.#isolateRelay(prng),
    }[kind]();
    const end = this.#register(kind, undo);
    if (prng.chance(UNTIL_RECOVERY_SHARE)) return `${detail}, until recovery`;
    const durationMs = prng.between(DURATION_MS.min, DURATION_MS.max);
    this.#schedule(durationMs, end);
    return `${detail}, for ${formatMs(durationMs)}`;
  }

  #register(kind: LastingFault, undo: readonly Undo[]): Undo {
    const end = (): void => {
      if (this.#active.get(kind) !== end) return;
      this.#active.delete(kind);
      for (const act of undo) act();
      this.#options.onStep();
    };
    this.#active.set(kind, end);
    return end;
  }

  #pickNodes(prng: Prng): readonly string[] {
    const { nodes } = this.#options.cluster.endState;
    if (prng.chance(ALL_NODES_SHARE)) return nodes;
    const first = prng.pick(nodes);
    return nodes.filter((id) => id === first || prng.chance(0.25));
  }

  #slowDownDisks(ids: readonly string[], prng: Prng): Started {
    const maxSyncMs = prng.pick(FLUSH_MS);
    const undo = ids.map((id) => this.#options.cluster.disks.slowDown(id, maxSyncMs, MIN_FLUSH_SHARE * maxSyncMs));
    return { detail: `${ids.join(" ")}, ${formatMs(maxSyncMs)} per flush`, undo };
  }

  /** Delays the messages between each of these nodes and every other host. */
  #delayMessages(ids: readonly string[], prng: Prng): Started {
    const { network, cluster } = this.#options;
    const roundTripMs = prng.between(ROUND_TRIP_MS.min, ROUND_TRIP_MS.max);
    const speed = { delayMs: roundTripMs / 2 };
    const undo = ids.flatMap((a) =>
      cluster.hosts.flatMap((b) => (a === b ? [] : [network.slowDown(a, b, speed), network.slowDown(b, a, speed)])),
    );
    return { detail: `${ids.join(" ")}, ${formatMs(roundTripMs)} to every host and back`, undo };
  }

  #blockRepeatedly(ids: readonly string[], prng: Prng): Started {
    const { cluster, idle } = this.#options;
    const maxBlockMs = prng.pick(MAX_BLOCK_MS);
    let isActive = true;
    const block = (id: string): void => {
      if (!isActive) return;
      const blockMs = prng.between(0, maxBlockMs);
      cluster.getProcess(id)?.pause(blockMs);
      this.#schedule(blockMs + prng.between(0, 2 * maxBlockMs), () => idle.afterPeriod(() => block(id)));
    };
    for (const id of ids) block(id);
    const undo = (): void => {
      isActive = false;
    };
    return { detail: `${ids.join(" ")}, again and again for up to ${formatMs(maxBlockMs)}`, undo: [undo] };
  }

  /** Prefers a node to which the entrance of a client leads. */
  #isolateRelay(prng: Prng): Started {
    const { network, cluster } = this.#options;
    const { nodes } = cluster.endState;
    const used = cluster.allClients.flatMap(({ entrance }) => entrance?.listHosts() ?? []);
    const relays = nodes.filter((id) => used.includes(id));
    const id = prng.pick(relays.length > 0 ? relays : nodes);
    const others = cluster.ids.filter((other) => other !== id);
    return { detail: id, undo: [network.partition([id], others)] };
  }

  #injectWithIdlePeriod(kind: "long-outage" | "idle-period", prng: Prng): string | null {
    const { idle, timeScale } = this.#options;
    if (!idle.canStart) return null;
    const maxIdleMs = prng.pick(MAX_IDLE_MS) * timeScale;
    const duration = `for up to ${formatMs(maxIdleMs)}`;
    if (kind === "idle-period") {
      idle.start(maxIdleMs);
      return duration;
    }
    const { detail, undo } = this.#startOutage(prng);
    const end = this.#register(kind, undo);
    this.#schedule(prng.between(0, MAX_ACTIVE_MS), () => {
      if (this.#active.get(kind) !== end) return;
      idle.start(maxIdleMs);
      idle.afterPeriod(() => this.#schedule(prng.between(0, MAX_ACTIVE_MS), end));
    });
    return `${detail} ${duration}`;
  }

  #startOutage(prng: Prng): Started {
    const { cluster, network, workers } = this.#options;
    const { nodes } = cluster.endState;
    const first = prng.pick(nodes);
    const some = nodes.filter((id) => id === first || prng.chance(0.25));
    const isolate = (side: readonly string[]): Started => {
      const others = cluster.hosts.filter((host) => !side.includes(host));
      return { detail: `${side.join(" ")} isolated`, undo: [network.partition(side, others)] };
    };
    const switchOff = (ids: readonly string[]): Undo[] =>
      ids.map((id) => cluster.switchOff(id, cluster.disks.randomCrash(id, prng)));
    switch (prng.pick(OUTAGES)) {
      case "nodes-down":
        return { detail: `${some.join(" ")} down`, undo: switchOff(some) };
      case "nodes-isolated":
        return isolate(some);
      case "client-isolated":
        return isolate([workers.pickClient(prng) ?? first]);
      case "site-down": {
        // Also stops the clients, because their retries would use up the budget of idle events within minutes.
        const resume = [...cluster.clients.clients.keys()].map((name) => workers.switchOff(name));
        return { detail: "all nodes and clients down", undo: [...switchOff(nodes), ...resume] };
      }
    }
  }

  #schedule(delayMs: number, act: () => void): void {
    this.#options.scheduler.schedule(delayMs, "fault", null, act);
  }
}
