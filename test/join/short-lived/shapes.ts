/** Processes that share a node in virtual time: on one host, or with PostgreSQL. Each has clocks of its own. */

import { standardClock } from "../../../src/base/async/clock.ts";
import { sleep } from "../../../src/base/async/wait.ts";
import type { Clock, Environment, Timer } from "../../../src/base/environment.ts";
import type { ClusterNode } from "../../../src/index.ts";
import { NODE_ID } from "../../../src/join/data-dir.ts";
import { startOnThisThread } from "../../../src/join/embedded-node.ts";
import { sharedConfigOf } from "../../../src/join/takeover/node.ts";
import { Participant } from "../../../src/join/takeover/participant.ts";
import type { NodeLock, StartNode } from "../../../src/join/takeover/takeover.ts";
import { Loopback } from "../../../src/os/network/loopback.ts";
import { resolver } from "../../../src/os/network/resolver.ts";
import { hostClock } from "../../../src/os/process/host-clock.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import type { NodeEvent } from "../../../src/server/index.ts";
import type { ProcessWatch } from "../../../src/server/options.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { MemoryDatabase } from "../../backends/postgres/simulation/database.ts";
import { Replica, type ReplicaOptions } from "../../backends/postgres/simulation/replica.ts";
import type { Prng } from "../../simulator/engine/prng.ts";
import type { VirtualHost } from "../../support/virtual-time.ts";

export interface Program {
  readonly joined: Promise<ClusterNode>;
  freeze(ms: number): void;
  kill(): void;
}

export interface Shape {
  /** Whether the node learns that a process was killed. */
  readonly hasProof: boolean;
  start(): Program;
  /** Sets a wall clock forwards or backwards. */
  stepClock(ms: number): void;
}

let programs = 0;

/** Returns the clock of a process that starts now. */
function ownClock(clock: Clock, getAheadMs: () => number): Clock {
  const startMs = standardClock.nowMs();
  const timeMs = (): number => standardClock.timeMs() + getAheadMs();
  return { ...clock, nowMs: () => standardClock.nowMs() - startMs, timeMs };
}

/** The clocks that are set: the only one of a single host; or with several, that of the database, the others, or all. */
export type WrongClock = "host" | "database" | "replicas" | "all";

export function withPostgres(host: VirtualHost, wrong: WrongClock, options: ReplicaOptions = {}): Shape {
  const database = new MemoryDatabase();
  let aheadMs = 0;
  return {
    hasProof: false,
    start() {
      const name = `p${++programs}`;
      const getHostId = async (): Promise<string> => (wrong === "host" ? "host" : name);
      return new Replica(host, database, name, { onEvent: () => {}, ...options }, (environment) => ({
        ...environment,
        clock: ownClock(environment.clock, () => aheadMs),
        resolver: { ...resolver, getHostId },
      }));
    },
    stepClock(ms) {
      if (wrong !== "replicas") database.clockOffsetMs += ms;
      if (wrong !== "database") aheadMs += ms;
    },
  };
}

const POLL_MS = 20;

/** The folder is in memory: its lock, its data, and the processes that have registered. */
export class OneHost implements Shape {
  readonly hasProof: boolean;
  readonly #host: VirtualHost;
  readonly #prng: Prng;
  #disk = new MemoryDisk();
  #aheadMs = 0;
  #holder: { readonly name: string; url: string | null; watch?: ProcessWatch } | null = null;
  readonly #ended = new Set<string>();

  /** @param hasProof false if processes can't register */
  constructor(host: VirtualHost, prng: Prng, hasProof: boolean) {
    this.#host = host;
    this.#prng = prng;
    this.hasProof = hasProof;
  }

  stepClock(ms: number): void {
    this.#aheadMs += ms;
  }

  /** Starts the clock of the host again. The caller has killed all processes. */
  reboot(): void {
    const bootMs = standardClock.nowMs() - this.#prng.skewed(1, 7_200_000);
    Object.assign(hostClock, { nowMs: () => standardClock.nowMs() - bootMs });
  }

  start(): Program {
    const name = `p${++programs}`;
    let [isAlive, frozenUntilMs] = [true, 0];
    const setTimer = (delayMs: number, fire: () => void): Timer => {
      const run = (): void => {
        const leftMs = frozenUntilMs - standardClock.nowMs();
        if (leftMs > 0) timer = standardClock.setTimer(leftMs, run);
        else if (isAlive) fire();
      };
      let timer = standardClock.setTimer(delayMs, run);
      return { cancel: () => timer.cancel() };
    };
    const clock = ownClock({ ...standardClock, setTimer, defer: (run) => void setTimer(0, run) }, () => this.#aheadMs);
    const environment = { ...realEnvironment, clock, network: this.#host.network.at(name), processId: name };
    const starterOf = () => this.#starterOf(environment);
    const lock = this.#lockOf(name, clock, () => isAlive);
    const kill = (): void => {
      isAlive = false;
      this.#host.network.breakOff(name);
      if (this.#holder?.name === name) [this.#holder, this.#disk] = [null, this.#disk.kill()];
      if (!this.hasProof) return;
      this.#ended.add(name);
      this.#holder?.watch?.onEnd();
    };
    return {
      joined: new Participant({ lock, environment, clientOptions: {}, starterOf }).join({}),
      freeze: (ms) => {
        frozenUntilMs = Math.max(frozenUntilMs, standardClock.nowMs() + ms);
      },
      kill,
    };
  }

  #lockOf(name: string, clock: Clock, isAlive: () => boolean): NodeLock {
    const waitForChange = (signal: AbortSignal): Promise<void> => sleep(clock, POLL_MS, signal);
    return {
      place: "a folder",
      findHolder: async () => this.#holder && { ...this.#holder, waitForChange },
      tryAcquire: async () => {
        if (this.#holder !== null || !isAlive()) return null;
        const holder = { name, url: null as string | null };
        this.#holder = holder;
        const release = async (): Promise<void> => {
          if (this.#holder === holder) this.#holder = null;
        };
        return { publish: async (url) => void Object.assign(holder, { url }), release };
      },
    };
  }

  #starterOf(given: Environment): StartNode {
    return async (onFatal) => {
      const ended = this.#ended;
      const forget = (id: string): void => void ended.delete(id);
      const processes: ProcessWatch = { ended, forget, onEnd: () => {}, look: async () => {}, close: () => {} };
      if (this.#holder !== null) this.#holder.watch = processes;
      let address = "";
      const onEvent = (event: NodeEvent): void => {
        if (event.type === "listening") address = event.url;
      };
      const options = { id: NODE_ID, dataDir: "/data", onEvent };
      const hooks = { downtime: { hostId: "host", idleMs: 0 }, processes };
      const environment = { ...given, disk: this.#disk };
      const start = { options, hooks, config: sharedConfigOf({}), environment, onFatal };
      const node = await startOnThisThread(start, new Loopback(given.clock));
      return { node, address };
    };
  }
}
