/** Records all writes of a benchmark, and finds writes that were lost, reordered or applied twice. */

import { wrongResult } from "./failure.ts";

/** The value and revision of a key in the store. */
export interface StoredValue {
  readonly value: unknown;
  readonly revision: number;
}

const KEY_DIGITS = 15;
/** Keys have 16 bytes, like the keys of the ceiling (see ceiling.ts). */
export const KEY_PREFIX = "k";
/** Each value starts with the number of the put that wrote it. */
export const MIN_VALUE_BYTES = 10;
const INITIAL_SIZE = 65_536;
const UNACKNOWLEDGED = 0;

export const keyOf = (key: number): string => KEY_PREFIX + String(key).padStart(KEY_DIGITS, "0");

/** The puts of one load process. No other client may write at the same time. */
export class Ledger {
  readonly #valueBytes: number;
  /** The client, the key and the revision of each put. */
  #clients = new Uint32Array(INITIAL_SIZE);
  #keys = new Uint32Array(INITIAL_SIZE);
  #revisions = new Float64Array(INITIAL_SIZE);
  #puts = 0;

  constructor({ valueBytes }: { readonly valueBytes: number }) {
    this.#valueBytes = valueBytes;
  }

  get puts(): number {
    return this.#puts;
  }

  /** Records a put before it is sent. @returns its number */
  issue(client: number, key: number): number {
    const put = this.#puts++;
    if (put === this.#clients.length) this.#grow();
    this.#clients[put] = client;
    this.#keys[put] = key;
    return put;
  }

  /** Returns the value that a put writes. Each put has a different value. */
  valueOf(put: number): string {
    return String(put).padEnd(this.#valueBytes, ".");
  }

  /** Records the result of a put. @throws Failure if the revision is invalid */
  acknowledge(put: number, revision: number | undefined): void {
    if (revision === undefined || !Number.isSafeInteger(revision) || revision < 1) {
      throw wrongResult(`${this.#name(put)} was acknowledged with revision ${revision}, which is not valid.`);
    }
    this.#revisions[put] = revision;
  }

  /** The put with the highest revision, by key. */
  newest(): Map<number, number> {
    const newest = new Map<number, number>();
    for (let put = 0; put < this.#puts; put++) {
      const key = this.#keys[put] ?? 0;
      const before = newest.get(key);
      if (before === undefined || this.#revision(put) > this.#revision(before)) newest.set(key, put);
    }
    return newest;
  }

  /**
   * Checks that every put was acknowledged and applied once, and that each client's puts were applied in order.
   *
   * @throws Failure
   */
  checkOrder(): void {
    const last = new Map<number, number>();
    for (let put = 0; put < this.#puts; put++) {
      const client = this.#clients[put] ?? 0;
      const before = last.get(client);
      if (this.#revision(put) === UNACKNOWLEDGED) throw wrongResult(`${this.#name(put)} was never acknowledged.`);
      if (before !== undefined && this.#revision(put) < this.#revision(before)) {
        throw wrongResult(
          `Reordered: ${this.#name(put)} took effect as revision ${this.#revision(put)}, before ${this.#name(before)}, which the same client had issued earlier, as revision ${this.#revision(before)}.`,
        );
      }
      last.set(client, put);
    }
    const revisions = this.#revisions.slice(0, this.#puts).sort();
    for (let i = 1; i < revisions.length; i++) {
      const [before = 0, revision = 0] = [revisions[i - 1], revisions[i]];
      if (revision === before) throw wrongResult(`Two puts were acknowledged with the same revision, ${revision}.`);
      if (revision !== before + 1) {
        throw wrongResult(`Applied twice: no put was acknowledged with a revision between ${before} and ${revision}.`);
      }
    }
  }

  /**
   * Checks what the store returned for a key.
   *
   * @param put the newest put to this key
   * @throws Failure
   */
  checkValue(key: number, put: number, stored: StoredValue | null | undefined): void {
    const { value, revision } = stored ?? { value: null, revision: 0 };
    if (value === this.valueOf(put) && revision === this.#revision(put)) return;
    const found = stored == null ? "nothing" : `${JSON.stringify(value).slice(0, 40)} with revision ${revision}`;
    throw wrongResult(
      `Lost: ${keyOf(key)} has ${found}, instead of the value of ${this.#name(put)} with revision ${this.#revision(put)}.`,
    );
  }

  /**
   * Checks the final content of the store.
   *
   * @param entries all entries by key; keys that were not written here are ignored
   * @param revision the revision of the store
   * @throws Failure
   */
  checkStore(entries: ReadonlyMap<string, StoredValue>, revision: number): void {
    let highest = 0;
    for (const [key, put] of this.newest()) {
      this.checkValue(key, put, entries.get(keyOf(key)));
      highest = Math.max(highest, this.#revision(put));
    }
    if (highest === 0 || revision === highest) return;
    throw wrongResult(
      `Applied twice: the store has revision ${revision}, and the last put was acknowledged with ${highest}.`,
    );
  }

  #revision(put: number): number {
    return this.#revisions[put] ?? UNACKNOWLEDGED;
  }

  #name(put: number): string {
    return `put ${put} (client ${this.#clients[put]}, ${keyOf(this.#keys[put] ?? 0)})`;
  }

  #grow(): void {
    const capacity = 2 * this.#clients.length;
    const [clients, keys, revisions] = [
      new Uint32Array(capacity),
      new Uint32Array(capacity),
      new Float64Array(capacity),
    ];
    clients.set(this.#clients);
    keys.set(this.#keys);
    revisions.set(this.#revisions);
    [this.#clients, this.#keys, this.#revisions] = [clients, keys, revisions];
  }
}
