/** The queue of deliveries for one actor. */

import { withoutContext } from "../../base/async/async-context.ts";
import type { Clock } from "../../base/environment.ts";

/** One sender is rejected once its deliveries in the mailbox reach this share of the free capacity. */
const SHARE = 1 / 8;

/**
 * A bounded queue that is drained in batches: everything that arrives in one turn of the event loop, or while the
 * previous batch is being handled, is handled together.
 */
export class Mailbox<D> {
  readonly #clock: Clock;
  readonly #capacity: number;
  readonly #handle: (batch: readonly D[]) => void | Promise<void>;
  #waiting: D[] = [];
  /** How many of the waiting deliveries each sender has sent. */
  #shares = new Map<object, number>();
  #isBusy = false;
  #isClosed = false;

  /** @param handle must not throw or reject */
  constructor(clock: Clock, capacity: number, handle: (batch: readonly D[]) => void | Promise<void>) {
    this.#clock = clock;
    this.#capacity = capacity;
    this.#handle = handle;
  }

  /**
   * Adds a delivery. Returns false if the mailbox is closed, or this sender has used up its share. One sender can take
   * only a share of the free capacity, so that a flood from one sender can't lock out the others (dynamic thresholds:
   * Choudhury and Hahne, 1998).
   *
   * @param sender null for this process itself, which can use the whole capacity
   */
  put(delivery: D, sender: object | null = null): boolean {
    const free = this.#capacity - this.#waiting.length;
    if (this.#isClosed || free <= 0) return false;
    if (sender !== null) {
      const held = this.#shares.get(sender) ?? 0;
      if (held >= free * SHARE) return false;
      this.#shares.set(sender, held + 1);
    }
    this.#enqueue(delivery);
    return true;
  }

  /** Adds an event of the actor's own process, such as the end of a disk write, even if the mailbox is full. */
  putOwn(delivery: D): void {
    if (!this.#isClosed) this.#enqueue(delivery);
  }

  /** Returns the deliveries that will never be handled. */
  close(): readonly D[] {
    this.#isClosed = true;
    this.#shares = new Map();
    return this.#waiting.splice(0);
  }

  #enqueue(delivery: D): void {
    if (this.#waiting.push(delivery) === 1 && !this.#isBusy) this.#schedule();
  }

  #schedule(): void {
    this.#isBusy = true;
    this.#clock.defer(() => withoutContext(() => this.#drain()));
  }

  #drain(): void {
    const batch = this.#waiting;
    this.#waiting = [];
    this.#shares = new Map();
    const handled = batch.length === 0 ? undefined : this.#handle(batch);
    if (handled === undefined) this.#next();
    else void handled.then(() => this.#next());
  }

  #next(): void {
    this.#isBusy = false;
    if (this.#waiting.length > 0) this.#schedule();
  }
}
