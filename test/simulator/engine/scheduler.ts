/**
 * A discrete-event scheduler: virtual time jumps from one event to the next. Timers, messages, disk operations, client
 * operations and faults are all events, so a seed determines the order of everything that happens.
 */

import type { Timer } from "../../../src/base/environment.ts";

/** Shown in traces. `deferred` is a callback of `Clock.defer`; `workload` is the start of a client's next operation. */
export type EventKind = "timer" | "deferred" | "message" | "connection" | "disk" | "workload" | "fault";

/** The process that an event belongs to. */
export interface EventOwner {
  readonly name: string;
  /** The events of a process that has exited are dropped. */
  readonly isAlive: boolean;
  /** The events of a paused process wait until this time. */
  readonly pausedUntilMs: number;
  /** Called before each of its events. */
  beforeEvent(): void;
}

interface ScheduledEvent {
  atMs: number;
  /** Breaks ties: of two events at the same time, the one that was scheduled first runs first. */
  readonly order: number;
  readonly kind: EventKind;
  readonly owner: EventOwner | null;
  run: (() => void) | null;
}

/** Called after each event. The owner is null if the event belonged to no process. */
export type AfterEvent = (owner: EventOwner | null, kind: EventKind) => void;

export class Scheduler {
  /**
   * The number of microtask turns between two events. A promise chain that needs more turns is interleaved with the
   * next events. No real event loop does that, but this way the order is the same on every runtime.
   */
  microtaskTurns = 8;
  nowMs = 0;
  /** The number of events so far. */
  events = 0;
  #owner: EventOwner | null = null;
  #order = 0;
  /** A binary heap with the next event first. */
  readonly #heap: ScheduledEvent[] = [];
  readonly #afterEvent: AfterEvent;

  constructor(afterEvent: AfterEvent = () => {}) {
    this.#afterEvent = afterEvent;
  }

  /** The process that the current event belongs to. */
  get owner(): EventOwner | null {
    return this.#owner;
  }

  /** @param owner null for an event that also runs if processes are paused or have exited */
  schedule(delayMs: number, kind: EventKind, owner: EventOwner | null, run: () => void): Timer {
    const event: ScheduledEvent = { atMs: this.nowMs + Math.max(0, delayMs), order: this.#order++, kind, owner, run };
    this.#push(event);
    return {
      cancel: () => {
        event.run = null;
      },
    };
  }

  /** Assigns the current event to a process, such as the receiver of a message. */
  assignTo(owner: EventOwner | null): void {
    this.#owner = owner;
    owner?.beforeEvent();
  }

  /** Runs events until the given time, or until `isDone` returns true after an event. */
  async run(untilMs: number, isDone: () => boolean = () => false): Promise<void> {
    for (let next = this.#heap[0]; next !== undefined && next.atMs <= untilMs; next = this.#heap[0]) {
      this.#pop();
      const { owner, run } = next;
      if (run === null || owner?.isAlive === false) continue;
      if (owner !== null && owner.pausedUntilMs > next.atMs) {
        next.atMs = owner.pausedUntilMs;
        this.#push(next);
        continue;
      }
      this.nowMs = next.atMs;
      this.events++;
      next.run = null;
      this.assignTo(owner);
      run();
      for (let turn = 0; turn < this.microtaskTurns; turn++) await null;
      this.#afterEvent(this.#owner, next.kind);
      if (isDone()) return;
    }
    this.nowMs = Math.max(this.nowMs, untilMs);
  }

  #push(event: ScheduledEvent): void {
    const heap = this.#heap;
    let i = heap.length;
    heap.push(event);
    while (i > 0) {
      const parent = (i - 1) >> 1;
      const above = heap[parent];
      if (above === undefined || !isBefore(event, above)) break;
      heap[i] = above;
      i = parent;
    }
    heap[i] = event;
  }

  #pop(): void {
    const heap = this.#heap;
    const last = heap.pop();
    if (last === undefined || heap.length === 0) return;
    let i = 0;
    for (;;) {
      let child = 2 * i + 1;
      let below = heap[child];
      if (below === undefined) break;
      const right = heap[child + 1];
      if (right !== undefined && isBefore(right, below)) {
        child++;
        below = right;
      }
      if (!isBefore(below, last)) break;
      heap[i] = below;
      i = child;
    }
    heap[i] = last;
  }
}

const isBefore = (a: ScheduledEvent, b: ScheduledEvent): boolean =>
  a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order);
