/**
 * Lets a replay see the same `job.data` as the first run, although `job.updateData` replaces the data in the cluster.
 *
 * A step sees the *stored* data, so that its next attempt can continue at a checkpoint. Between steps, the function has
 * the *seen* data, which changes in two ways:
 *
 * - The function calls `updateData` between steps. A replay makes that call too, so it needs only the first data.
 * - A call finishes while the stored data differs, because a step or `queue.updateData` has changed it.
 *
 * A mark in the journal has the first data, and each change of the second kind. A job that never calls `updateData` has none.
 */

import { isSameBytes } from "../../../../base/codec/bytes.ts";
import { decodeData } from "../../data.ts";
import { isMark, type Step, toMarkName } from "../../journal.ts";
import type { JobData } from "../../records.ts";
import type { StepsHost } from "./host.ts";
import type { JournalCopy } from "./journal-copy.ts";

export interface DataVersion {
  readonly encoded: JobData;
  readonly value: unknown;
}

/** A function is `elsewhere` after it has awaited other work, which only a job without steps may do. */
type Place = "between-steps" | "in-step" | "elsewhere";

const isSame = (a: JobData, b: JobData): boolean =>
  a === b || (a instanceof Uint8Array && b instanceof Uint8Array && isSameBytes(a, b));

export class DataVersions {
  readonly #host: StepsHost;
  readonly #copy: JournalCopy;
  #seen: DataVersion;
  #stored: DataVersion;
  /** The version in `job.data`. */
  #shown: DataVersion;
  /** The marks that the function has not reached. It sees each with the first outcome of a higher `order`. */
  #changes: Step[] = [];
  #markCount = 0;
  /** Each update waits until the mark with the first data is stored. */
  #firstWrite: Promise<unknown> | null = null;
  #hasUpdated = false;
  #hasSent = false;
  /** Sends a repeated update for which the earlier run might not have had the time. */
  #unsent: (() => Promise<void>) | null = null;

  constructor(host: StepsHost, copy: JournalCopy) {
    this.#host = host;
    this.#copy = copy;
    this.#seen = { encoded: host.data, value: host.job.data };
    this.#stored = this.#seen;
    this.#shown = this.#seen;
  }

  get hasUnsent(): boolean {
    return this.#unsent !== null;
  }

  /** Takes the marks among the steps of earlier runs. @throws ConclaveError `DATA_CORRUPT`, `BAD_MESSAGE` */
  load(steps: readonly Step[]): void {
    const [first, ...changes] = steps.filter((step) => isMark(step, "data"));
    if (first === undefined) return;
    this.#markCount = 1 + changes.length;
    this.#changes = changes;
    this.#see(first);
  }

  /** Is called when the function gets an outcome. @throws like `load` */
  receive(): void {
    const isReached = ({ order = 0 }: Step): boolean => order < this.#copy.receivedOrder;
    while (this.#changes[0] !== undefined && isReached(this.#changes[0])) this.#see(this.#changes.shift() as Step);
  }

  /** Is called before the function continues between steps. */
  showSeen(): void {
    this.#show(this.#seen);
  }

  /** Is called once the function waits again, so that only its steps run. */
  showStored(): void {
    this.#show(this.#stored);
  }

  /**
   * Makes an update that the journal does not show as done.
   *
   * @param hasSteps is false for a job that is an ordinary one so far. Its next attempt starts with the new data
   */
  async update(version: DataVersion, send: () => Promise<void>, place: Place, hasSteps: boolean): Promise<void> {
    // Each run repeats the code after the last stored call.
    const isRepeated = this.#host.hasSteps && !this.#hasSent && isSame(version.encoded, this.#stored.encoded);
    this.#hasUpdated = true;
    this.#hasSent ||= !isRepeated;
    this.#unsent = null;
    for (const step of hasSteps ? this.takeFirstMark() : []) this.#firstWrite = this.#host.journal.write({ step });
    if (this.#firstWrite !== null)
      await this.#firstWrite.catch((error) => Promise.reject(this.#host.job.signal.reason ?? error));
    if (!isRepeated) await send();
    this.#stored = version;
    if (place !== "in-step") this.#seen = version;
    if (place !== "between-steps") this.#show(version);
  }

  /** Repeats an update between steps, without sending it. */
  async repeat(version: DataVersion, send: () => Promise<void>): Promise<void> {
    this.#hasUpdated = true;
    this.#seen = version;
    const isStored = isSame(version.encoded, this.#stored.encoded);
    if (isStored) this.#stored = version;
    const isSent = isStored || this.#copy.receivedOrder <= this.#copy.passedOrder;
    this.#unsent = isSent ? null : () => this.update(version, send, "between-steps", true);
  }

  /** Is called when the replay has caught up. */
  async sendUnsent(): Promise<void> {
    await this.#unsent?.();
  }

  /** Returns the mark with the first data, once the job needs it. */
  takeFirstMark(): Step[] {
    return this.#hasUpdated && this.#markCount === 0 ? [this.#toMark(this.#host.data)] : [];
  }

  /** Returns the marks that have to be stored before a call that finishes now. */
  takeChange(): Step[] {
    const expected = (this.#changes.at(-1)?.value as JobData | undefined) ?? this.#seen.encoded;
    if (isSame(expected, this.#stored.encoded)) return [];
    const marks = [...this.takeFirstMark(), this.#toMark(this.#stored.encoded)];
    this.#changes.push(marks.at(-1) as Step);
    return marks;
  }

  #toMark(value: JobData): Step {
    return this.#copy.addMark({ ...toMarkName("data", this.#markCount++), after: 0, value });
  }

  #see(mark: Step): void {
    const encoded = mark.value as JobData;
    this.#seen = { encoded, value: decodeData(`earlier data of job "${this.#host.job.id}"`, encoded) };
    this.#unsent = null;
    if (isSame(encoded, this.#stored.encoded)) this.#stored = this.#seen;
  }

  #show(version: DataVersion): void {
    if (version !== this.#shown) this.#host.job.data = version.value;
    this.#shown = version;
  }
}
