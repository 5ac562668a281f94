/**
 * Lets a replay see the same `job.data` as the first run, although `job.updateData` replaces the data in the cluster.
 *
 * A step sees the *stored* data, so that its next attempt can continue at a checkpoint. Between steps, the function has
 * the *seen* data, which changes in two ways:
 *
 * - The function calls `updateData` between steps. A replay makes that call too, so it needs only the first data.
 * - A call finishes while the stored data differs, because a step or `queue.updateData` has changed it.
 *
 * A mark of the kind "data" has the first data, and each change of the second kind. One mark of the kind "updated" has the
 * position of the latest update between steps, so that a replay can't overwrite newer data. A job that never calls
 * `updateData` has no such marks.
 */

import { decodeData, isSameData } from "../../data.ts";
import { isMark, type Step, toMarkName } from "../../journal.ts";
import type { JobData } from "../../records.ts";
import { parseData } from "../../schemas.ts";
import type { StepsHost } from "./host.ts";
import type { JournalCopy } from "./journal-copy.ts";

export interface DataVersion {
  readonly encoded: JobData;
  readonly value: unknown;
}

/** The `receivedOrder` of an update between steps, and the number of such updates with that order, including this one. */
type Position = readonly [order: number, count: number];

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
  /** The latest update between steps that this run has made, and the latest that any run has sent. */
  #position: Position = [0, 0];
  #sent: Position = [0, 0];

  constructor(host: StepsHost, copy: JournalCopy) {
    this.#host = host;
    this.#copy = copy;
    this.#seen = { encoded: host.data, value: host.job.data };
    this.#stored = this.#seen;
    this.#shown = this.#seen;
  }

  /** Takes the marks among the steps of earlier runs. @throws ConclaveError `DATA_CORRUPT`, `BAD_MESSAGE`, `INVALID_ARGUMENT` */
  load(steps: readonly Step[]): void {
    const [first, ...changes] = steps.filter((step) => isMark(step, "data"));
    if (first === undefined) return;
    this.#markCount = 1 + changes.length;
    this.#changes = changes;
    this.#see(first);
    const updated = steps.find((step) => isMark(step, "updated"));
    if (updated !== undefined) this.#sent = decodeData("position of an update", updated.value);
    this.#copy.skipOrder(this.#sent[0]);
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
   * Replaces the data between steps, and sends it unless an earlier run has done that.
   *
   * @param hasSteps is false for a job that is an ordinary one so far. Its next attempt starts with the new data
   */
  async updateBetweenSteps(version: DataVersion, send: () => Promise<void>, hasSteps: boolean): Promise<void> {
    const order = this.#copy.receivedOrder;
    const position: Position = [order, order === this.#position[0] ? this.#position[1] + 1 : 1];
    this.#position = position;
    this.#hasUpdated = true;
    const isNew = !this.#wasSent(position);
    if (isNew) await this.#send(send, hasSteps);
    this.#seen = version;
    if (isNew || isSameData(version.encoded, this.#stored.encoded)) this.#stored = version;
    if (!isNew) return;
    this.#sent = position;
    if (hasSteps) await this.#write(this.#toUpdatedMark());
  }

  /** Replaces the data in a step, or after other work, which only a job without steps may await. */
  async update(version: DataVersion, send: () => Promise<void>, hasSteps: boolean): Promise<void> {
    this.#hasUpdated = true;
    await this.#send(send, hasSteps);
    this.#stored = version;
    if (!hasSteps) this.#seen = version;
    this.#show(version);
  }

  /** Returns the marks for the updates that the job has made so far, unless it has stored them. */
  takeFirstMarks(): Step[] {
    return this.#hasUpdated && this.#markCount === 0 ? [this.#toMark(this.#host.data), this.#toUpdatedMark()] : [];
  }

  /** Returns the marks that have to be stored before a call that finishes now. */
  takeChange(): Step[] {
    const expected = (this.#changes.at(-1)?.value as JobData | undefined) ?? this.#seen.encoded;
    if (isSameData(expected, this.#stored.encoded)) return [];
    const marks = [...this.takeFirstMarks(), this.#toMark(this.#stored.encoded)];
    this.#changes.push(marks.at(-1) as Step);
    return marks;
  }

  /** A job of release 0.1.0 has no marks. But a run stores a call only after its earlier updates have ended. */
  #wasSent([order, count]: Position): boolean {
    const [sentOrder, sentCount] = this.#sent;
    if (this.#host.isUndoing || order <= this.#copy.lastCallOrder) return true;
    return order < sentOrder || (order === sentOrder && count <= sentCount);
  }

  async #send(send: () => Promise<void>, hasSteps: boolean): Promise<void> {
    const marks = hasSteps ? this.takeFirstMarks() : [];
    if (marks.length > 0) this.#firstWrite = Promise.all(marks.map((mark) => this.#write(mark)));
    if (this.#firstWrite !== null) await this.#firstWrite;
    await send();
  }

  async #write(step: Step): Promise<void> {
    const { journal, job } = this.#host;
    await journal.write({ step }).catch((error) => Promise.reject(job.signal.reason ?? error));
  }

  /** It has no `order`, so that the next version can replace it. */
  #toUpdatedMark(): Step {
    return { ...toMarkName("updated", 0), after: 0, value: JSON.stringify(this.#sent) };
  }

  #toMark(value: JobData): Step {
    return this.#copy.addMark({ ...toMarkName("data", this.#markCount++), after: 0, value });
  }

  #see(mark: Step): void {
    const encoded = mark.value as JobData;
    const subject = `earlier data of job "${this.#host.job.id}"`;
    this.#seen = { encoded, value: parseData(this.#host.definition, decodeData(subject, encoded), subject) };
    if (isSameData(encoded, this.#stored.encoded)) this.#stored = this.#seen;
  }

  #show(version: DataVersion): void {
    if (version !== this.#shown) this.#host.job.data = version.value;
    this.#shown = version;
  }
}
