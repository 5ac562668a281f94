/** Checks that subscribers receive the changes that were made, each once and in order. */

import { hasCode } from "../../../src/base/errors.ts";
import type { Worker } from "../workload.ts";

interface NumberedChange {
  readonly revision: number;
}

export interface Subscription<Change extends NumberedChange> {
  /** For error messages. */
  readonly description: string;
  /** The first revision to receive; null for new changes only. */
  readonly fromRevision: number | null;
  /** Returns true if the subscriber should receive a change. */
  isWanted(change: Change): boolean;
  open(fromRevision: number | null): AsyncIterable<Change>;
}

interface Subscriber<Change extends NumberedChange> {
  readonly client: string;
  readonly process: Pick<Worker["process"], "isAlive">;
  readonly subscription: Subscription<Change>;
  /** The newest revision at the time of the subscription. */
  readonly revisionBefore: number;
  /**
   * The lowest revision that the subscriber is allowed to receive next. For a subscriber to new changes, it is null
   * until the first change has arrived.
   */
  nextRevision: number | null;
  /** The first revision that a subscriber to new changes has received. */
  firstReceived: number | null;
  /** A revision that a subscriber to new changes must not miss. */
  firstExpected: number | null;
}

export interface ChangeCheckerOptions<Change extends NumberedChange> {
  isSame(made: Change, received: Change, subscription: Subscription<Change>): boolean;
  /**
   * Returns true if a subscriber is allowed to continue at this revision after older changes were discarded. By
   * default, every revision is allowed.
   */
  canContinueAt?(revision: number): boolean;
}

export class ChangeChecker<Change extends NumberedChange> {
  readonly #options: ChangeCheckerOptions<Change>;
  /** All changes. The first one has revision 1. */
  readonly #changes: Change[] = [];
  readonly #subscribers: Subscriber<Change>[] = [];
  #error: string | null = null;
  #onProgress: () => void = () => {};

  constructor(options: ChangeCheckerOptions<Change>) {
    this.#options = options;
  }

  /** The first violation that was found, or null. */
  get error(): string | null {
    return this.#error;
  }

  /** The revision of the newest change. */
  get revision(): number {
    return this.#changes.length;
  }

  getChange(revision: number): Change | undefined {
    return this.#changes[revision - 1];
  }

  /** Adds the next change that was made. */
  add(change: Change): void {
    this.#changes.push(change);
  }

  /**
   * Subscribes until the client is killed.
   *
   * @returns a function that tells the checker a revision which the subscriber must not miss. Pass the revision of a
   * wanted change whose command was sent after this call.
   */
  subscribe(
    { name, process }: { readonly name: string; readonly process: Pick<Worker["process"], "isAlive" | "onExit"> },
    subscription: Subscription<Change>,
  ): (revision: number) => void {
    const { fromRevision, open } = subscription;
    const subscriber: Subscriber<Change> = {
      client: name,
      process,
      subscription,
      revisionBefore: this.revision,
      nextRevision: fromRevision,
      firstReceived: null,
      firstExpected: null,
    };
    this.#subscribers.push(subscriber);
    process.onExit(() => this.#onProgress());
    const read = async (changes: AsyncIterable<Change>): Promise<void> => {
      try {
        for await (const change of changes) this.#receive(subscriber, change);
      } catch (error) {
        if (hasCode(error, "CLOSED")) return;
        if (!hasCode(error, "COMPACTED")) throw error;
        this.#skipTo(subscriber, Number(error.details["firstRevision"]));
        await read(open(subscriber.nextRevision));
      }
    };
    read(open(fromRevision)).catch((error) => this.#fail(subscriber, `fails: ${String(error)}`));
    return (revision) => {
      if (fromRevision === null) subscriber.firstExpected ??= revision;
      this.#checkFirst(subscriber);
    };
  }

  /** Waits until every running subscriber has received all changes, or a violation was found. */
  async allReceived(): Promise<void> {
    const isDone = (): boolean =>
      this.#subscribers.every((subscriber) => !subscriber.process.isAlive || this.#hasReceivedAll(subscriber));
    await new Promise<void>((resolve) => {
      this.#onProgress = () => {
        if (this.#error !== null || isDone()) resolve();
      };
      this.#onProgress();
    });
  }

  #receive(subscriber: Subscriber<Change>, change: Change): void {
    const { revision } = change;
    const { subscription, nextRevision } = subscriber;
    const made = this.getChange(revision);
    if (made === undefined || !this.#options.isSame(made, change, subscription)) {
      this.#fail(subscriber, `receives ${JSON.stringify(change)} instead of ${JSON.stringify(made)}`);
    }
    if (!subscription.isWanted(change)) this.#fail(subscriber, `receives the unwanted ${JSON.stringify(change)}`);
    if (nextRevision === null) {
      subscriber.firstReceived = revision;
      this.#checkFirst(subscriber);
    } else if (revision < nextRevision) {
      this.#fail(subscriber, `receives revision ${revision} after ${nextRevision - 1}`);
    } else {
      const expected = this.#findWanted(subscription, nextRevision);
      if (expected !== revision) this.#fail(subscriber, `receives revision ${revision} and misses ${expected}`);
    }
    subscriber.nextRevision = revision + 1;
    this.#onProgress();
  }

  /** Handles `COMPACTED`: the next change was discarded, so the subscriber has to continue at a newer revision. */
  #skipTo(subscriber: Subscriber<Change>, revision: number): void {
    const { nextRevision, revisionBefore } = subscriber;
    const isNewer = revision > (nextRevision ?? revisionBefore) && revision <= this.revision + 1;
    if (!isNewer || this.#options.canContinueAt?.(revision) === false) {
      this.#fail(subscriber, `has to continue at revision ${revision} instead of ${nextRevision}, of ${this.revision}`);
    }
    subscriber.nextRevision = revision;
    this.#onProgress();
  }

  /**
   * Checks the first change of a subscriber to new changes. That change must be newer than the subscription, and must
   * not be newer than `firstExpected`.
   */
  #checkFirst(subscriber: Subscriber<Change>): void {
    const { firstReceived, firstExpected, revisionBefore } = subscriber;
    if (firstReceived === null) return;
    if (firstReceived <= revisionBefore) {
      this.#fail(subscriber, `starts with the old revision ${firstReceived}, after ${revisionBefore}`);
    }
    if (firstExpected !== null && firstReceived > firstExpected) {
      this.#fail(subscriber, `starts with revision ${firstReceived} and misses ${firstExpected}`);
    }
  }

  #hasReceivedAll({ subscription, nextRevision, firstExpected }: Subscriber<Change>): boolean {
    if (nextRevision === null) return firstExpected === null;
    return this.#findWanted(subscription, nextRevision) === null;
  }

  /** Returns the first wanted revision that is not older than `fromRevision`, or null. */
  #findWanted({ isWanted }: Subscription<Change>, fromRevision: number): number | null {
    for (let revision = fromRevision; revision <= this.revision; revision++) {
      const change = this.getChange(revision);
      if (change !== undefined && isWanted(change)) return revision;
    }
    return null;
  }

  #fail({ client, subscription }: Subscriber<Change>, detail: string): void {
    this.#error ??= `${subscription.description} of ${client} ${detail}`;
    this.#onProgress();
  }
}
