/** A simulated process: its clock, random numbers, network and disk. After it has exited, none of its events happen. */

import type { Moment } from "../../../src/base/async/moment.ts";
import type {
  AcceptedSocket,
  Clock,
  Disk,
  Environment,
  Listener,
  ListenOptions,
} from "../../../src/base/environment.ts";
import type { Security } from "../../../src/security/security.ts";
import { type DiskOperation, MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import type { NetworkProcess } from "./connection.ts";
import type { SimulatedNetwork } from "./network.ts";
import type { Prng } from "./prng.ts";
import type { EventKind, Scheduler } from "./scheduler.ts";

export interface ProcessOptions {
  /** The name of its host. */
  readonly name: string;
  readonly memoryDisk?: MemoryDisk;
  /** A wrapper around `memoryDisk`, if its operations are observed. */
  readonly disk?: Disk;
  /** Returns the shortest and the longest time that a flush can take now. */
  readonly getSyncMs?: () => readonly [min: number, max: number];
  readonly clockRates?: ClockRates;
  readonly security?: Security | undefined;
}

/** The slowest and the fastest rate of a clock; 1 is accurate. */
export interface ClockRates {
  readonly min: number;
  readonly max: number;
}

/**
 * Far less accurate than real clocks, so that an isolated leader can still lead long after the next leader was elected.
 */
export const INACCURATE_CLOCKS: ClockRates = { min: 0.6, max: 1.6 };
const NEARLY_ACCURATE_CLOCKS: ClockRates = { min: 0.98, max: 1.02 };
/**
 * Added to each delay, to exceed the rounding error of its conversion to virtual time. A timer that fired too early
 * would be set again for 0 ms.
 */
const ROUNDING_MS = 1e-6;
const SYNC_MS = [0, 1] as const;
const READ_MS = [0, 0.5] as const;
/** Real payload files are large, so a whole snapshot can overtake their deletion. */
const DELETE_PAYLOADS_MS = [0, 100] as const;
/** For all other disk operations. */
const OPERATION_MS = [0, 0.1] as const;
const MIN_OPERATION_MS = 0.01;
const ID_CHARACTERS = "0123456789abcdefghijklmnopqrstuv";
/** The wall-clock time at which a simulation starts. */
const EPOCH_MS = 1_700_000_000_000;

export class Process implements NetworkProcess {
  readonly name: string;
  readonly environment: Environment;
  readonly clockRate: number;
  /** The most recent detail of each warning, by its text. */
  readonly warnings: Map<string, string> = new Map();
  isAlive = true;
  pausedUntilMs = 0;
  /** The total time for which pauses and slow events have blocked the event loop, including the current one. */
  blockedMs = 0;
  /** The end of the most recent pause. */
  lastPauseEndMs = Number.NEGATIVE_INFINITY;
  /**
   * The time until which `spendTime` has blocked the process. The clock jumps to this time at once. The clock does not
   * jump to the end of a pause, because a long promise chain might still run when the pause begins. The messages of
   * that chain would then arrive before the time at which they were sent.
   */
  #spentUntilMs = 0;
  /** The sum of all jumps of the wall clock. */
  #wallClockOffsetMs = 0;
  readonly #clockStartMs: number;
  readonly #scheduler: Scheduler;
  readonly #prng: Prng;
  readonly #onExit: ((isHostUp: boolean) => void)[] = [];
  readonly #beforeEvent: (() => void)[] = [];

  constructor(scheduler: Scheduler, network: SimulatedNetwork, prng: Prng, options: ProcessOptions) {
    const { name, memoryDisk = new MemoryDisk(), disk = memoryDisk, getSyncMs = () => SYNC_MS } = options;
    this.name = name;
    this.#scheduler = scheduler;
    this.#prng = prng;
    memoryDisk.delay = (operation, path) => this.#delay(operation, path, getSyncMs);
    this.#clockStartMs = prng.below(1e6);
    this.clockRate = randomClockRate(prng, options.clockRates ?? INACCURATE_CLOCKS);
    this.environment = {
      clock: this.#clock(),
      random: { next: () => this.#prng.next(), id: () => this.#id() },
      network: network.of(this),
      disk,
      security: options.security,
      beginMoment: () => beginMoment(scheduler),
      warn: (_kind, text, detail = "") => void this.warnings.set(text, detail),
    };
  }

  onExit(act: (isHostUp: boolean) => void): void {
    this.#onExit.push(act);
  }

  /** Calls `act` before each event of this process, as if another part of the program ran then. */
  beforeEachEvent(act: () => void): void {
    this.#beforeEvent.push(act);
  }

  beforeEvent(): void {
    if (!this.isAlive || this.pausedUntilMs > this.#scheduler.nowMs) return;
    for (const act of this.#beforeEvent) act();
  }

  /** @param isHostUp true if the operating system still runs, and closes the connections of the process */
  kill(isHostUp: boolean): void {
    if (!this.isAlive) return;
    this.isAlive = false;
    for (const act of this.#onExit.splice(0)) act(isHostUp);
  }

  /** Blocks the event loop. Everything that arrives during the pause is handled after it. */
  pause(forMs: number): void {
    const { nowMs } = this.#scheduler;
    const untilMs = Math.max(this.pausedUntilMs, nowMs + forMs);
    this.blockedMs += untilMs - Math.max(this.pausedUntilMs, nowMs);
    this.pausedUntilMs = untilMs;
    this.lastPauseEndMs = untilMs;
  }

  /** Makes the current event take some time. Unlike a pause, this is not a fault. */
  spendTime(ms: number): void {
    if (ms <= 0) return;
    const { nowMs } = this.#scheduler;
    this.#spentUntilMs = Math.max(this.#spentUntilMs, nowMs) + ms;
    this.pausedUntilMs = Math.max(this.pausedUntilMs, nowMs) + ms;
    this.blockedMs += ms;
  }

  /** Sets the wall clock forwards or backwards. The monotonic clock does not change. */
  adjustWallClock(byMs: number): void {
    this.#wallClockOffsetMs += byMs;
  }

  /** Returns the virtual time at which the monotonic clock shows this value. */
  virtualTimeOf(clockMs: number): number {
    return (clockMs - this.#clockStartMs) / this.clockRate;
  }

  #schedule(delayMs: number, kind: EventKind, run: () => void): { cancel(): void } {
    return this.#scheduler.schedule(delayMs, kind, this, run);
  }

  #id(): string {
    let id = "";
    for (let i = 0; i < 21; i++) id += ID_CHARACTERS[this.#prng.below(32)];
    return id;
  }

  #clock(): Clock {
    const rate = this.clockRate;
    const nowMs = (): number => this.#clockStartMs + Math.max(this.#scheduler.nowMs, this.#spentUntilMs) * rate;
    return {
      nowMs,
      timeMs: () => EPOCH_MS + this.#wallClockOffsetMs + Math.floor(nowMs()),
      setTimer: (delayMs, fire) =>
        this.#schedule(Math.min(Math.max(delayMs, 0), 1e9) / rate + ROUNDING_MS, "timer", fire),
      defer: (run) => void this.#schedule(0, "deferred", run),
    };
  }

  #delay(operation: DiskOperation, path: string, getSyncMs: () => readonly [number, number]): Promise<void> {
    const isFlush = operation === "sync" || operation === "syncFolder";
    const otherMs = operation === "remove" && /\/payloads-\d/.test(path) ? DELETE_PAYLOADS_MS : OPERATION_MS;
    const [minMs, maxMs] = isFlush ? getSyncMs() : operation === "read" ? READ_MS : otherMs;
    const delayMs = this.#prng.skewed(Math.max(minMs, MIN_OPERATION_MS), maxMs);
    return new Promise((resolve) => void this.#schedule(delayMs, "disk", resolve));
  }
}

/** The microtasks of a simulation never run out, so a moment lasts until the next event. */
function beginMoment(scheduler: Scheduler): Moment {
  const { events } = scheduler;
  return {
    get isOver() {
      return scheduler.events !== events;
    },
  };
}

/** Accepts connections at a port of a process. The simulated network needs no other options. */
export const listen = (process: Process, port: number, accept: (socket: AcceptedSocket) => void): Promise<Listener> =>
  process.environment.network.listen({ port } as ListenOptions, accept);

/** Picks a rate within the range. Half of the clocks are nearly accurate, if the range allows that. */
function randomClockRate(prng: Prng, { min, max }: ClockRates): number {
  const isNearlyAccurate = prng.chance(0.5) && min <= 1 && max >= 1;
  if (!isNearlyAccurate) return prng.between(min, max);
  return prng.between(Math.max(min, NEARLY_ACCURATE_CLOCKS.min), Math.min(max, NEARLY_ACCURATE_CLOCKS.max));
}

/**
 * Returns a clock that shows the true virtual time. The processes of the cluster only have their own, inaccurate
 * clocks.
 */
export const getVirtualClock = (scheduler: Pick<Scheduler, "nowMs">): Pick<Clock, "nowMs" | "timeMs"> => ({
  nowMs: () => scheduler.nowMs,
  timeMs: () => EPOCH_MS + Math.floor(scheduler.nowMs),
});
