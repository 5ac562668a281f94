/** The key-value store as a replicated state machine. */

import type { ChangeFeed, FeedBounds, FeedQuery } from "../../machine/change-feed.ts";
import type { ApplyContext, StateMachine } from "../../machine/machine.ts";
import { messageOf } from "../../platform/errors.ts";
import type { Limits } from "../../platform/limits.ts";
import { checkOptions } from "../../platform/options.ts";
import { emptyTree } from "../../platform/runtime/tree.ts";
import {
  type Change,
  DELETED_KEYS_MAX,
  decodeCommand,
  decodeQuery,
  type Expected,
  encodeChanges,
  encodePage,
  encodeRejected,
  encodeResult,
  type KeyValueCommand,
  type KeyValueEntry,
  type KeyValuePage,
  type KeyValueQuery,
  LIST_LIMIT_MAX,
  type Value,
} from "./payloads.ts";
import { checkSizes } from "./size-checks.ts";
import { copyValue, type KeyValueState, newFeed, readSnapshot, writeSnapshot } from "./snapshot.ts";
import { encodeTransactionOutcome, type TransactionCommand } from "./transaction-payloads.ts";
import { TransactionPlan } from "./transaction-plan.ts";
import {
  addToValue,
  appendToValue,
  areEqual,
  entryValueBytes,
  quoteKey,
  rememberValueBytes,
  TOO_MUCH_WORK,
  Work,
} from "./value-operations.ts";

/** Finding and deleting a key takes as long as copying this many bytes. */
const FOUND_KEY_BYTES = 128;
/** A page ends when it has this size, even if its limit allows more keys. */
const PAGE_BYTES_MAX = 2 * 1024 * 1024;
/** How many changes the store keeps for watches. */
export const FEED_BOUNDS: FeedBounds = { countMax: 65_536, bytesMax: 8 * 1024 * 1024 };

/**
 * The state machine of the key-value store.
 *
 * @example
 * ```ts
 * import { KeyValueMachine } from "conclave";
 *
 * const machine = new KeyValueMachine(); // The default `machine` of `startNode`.
 * console.log([...machine.snapshot()].length); // 2
 * ```
 */
export class KeyValueMachine implements StateMachine {
  readonly readsTargets = true;
  readonly #feedBounds: FeedBounds;
  #state: KeyValueState;
  #work = new Work(0);

  /** @param feedBounds for tests. They must be the same on all nodes. */
  constructor(feedBounds: FeedBounds = FEED_BOUNDS) {
    checkOptions("KeyValueMachine", feedBounds, { countMax: "number", bytesMax: "number" });
    this.#feedBounds = feedBounds;
    this.#state = { entries: emptyTree(), changes: newFeed(feedBounds) };
  }

  apply(bytes: Uint8Array, { index }: Pick<ApplyContext, "index"> = { index: 0 }): Uint8Array {
    if (index !== this.#work.index) this.#work = new Work(index);
    let command: KeyValueCommand | TransactionCommand;
    try {
      command = decodeCommand(bytes);
    } catch (error) {
      return encodeRejected({ code: "INVALID_ARGUMENT", message: messageOf(error) });
    }
    switch (command.op) {
      case "put":
        return encodeResult("put", { revision: this.#set(command.key, command.value) });
      case "delete": {
        const existed = this.#delete(command.key);
        return encodeResult("delete", { existed, revision: this.#revision });
      }
      case "deletePrefix":
        return this.#deletePrefix(command.prefix);
      case "cas": {
        const swapped = matches(this.#entries.get(command.key), command.expected);
        const revision = swapped ? this.#set(command.key, command.value) : this.#revision;
        return encodeResult("cas", { swapped, revision });
      }
      case "increment":
        return this.#increment(command.key, command.by);
      case "append":
        return this.#append(command.key, command.value, command.valueBytesMax);
      case "transaction":
        return this.#applyTransaction(command);
    }
  }

  checkCommand(command: Uint8Array, limits: Limits): void {
    checkSizes(command, limits);
  }

  query(bytes: Uint8Array): Uint8Array {
    const query = tryDecodeQuery(bytes);
    switch (query?.op) {
      case "get": {
        const entry = this.#entries.get(query.key);
        return encodePage(this.#page(entry === undefined ? [] : [entry], false));
      }
      case "list":
        return encodePage(this.#list(query.prefix, query.after, query.limit));
      case "changes":
        return encodeChanges(this.#changes.read(feedQueryOf(query)));
      case undefined:
        return encodePage(this.#page([], false));
    }
  }

  /** Returns null if there are no changes yet. Answers other queries at once. */
  poll(bytes: Uint8Array): Uint8Array | null {
    const query = tryDecodeQuery(bytes);
    if (query?.op !== "changes") return this.query(bytes);
    const page = this.#changes.poll(feedQueryOf(query));
    return page === null ? null : encodeChanges(page);
  }

  snapshot(): Iterable<Uint8Array> {
    return writeSnapshot(this.#state);
  }

  async restore(pieces: AsyncIterable<Uint8Array>): Promise<void> {
    this.#state = await readSnapshot(pieces, this.#feedBounds);
  }

  /** Skips revisions, so that the revision of a lost change is not used again. Watches fail with `COMPACTED`. */
  skipNumbers(lastUsed: number): void {
    const changes = newFeed(this.#feedBounds, Math.max(this.#revision, lastUsed));
    this.#state = { entries: this.#entries, changes };
  }

  get #entries(): KeyValueState["entries"] {
    return this.#state.entries;
  }

  get #changes(): ChangeFeed<Change> {
    return this.#state.changes;
  }

  /** The revision of the last change of any key. */
  get #revision(): number {
    return this.#changes.lastRevision;
  }

  /**
   * @param more true if the next change is part of the same transaction
   * @param bytes the size of the value, if it is known
   */
  #set(key: string, value: Value, more = false, bytes: number | null = null): number {
    const put = { type: "put", key, value: copyValue(value), revision: this.#revision + 1 } as const;
    const change = more ? { ...put, more } : put;
    this.#changes.add(change);
    if (bytes !== null) rememberValueBytes(change, bytes);
    // The change is stored as the entry, too, to save memory.
    this.#entries.set(key, change);
    return change.revision;
  }

  /** @returns whether the key existed */
  #delete(key: string, more = false): boolean {
    if (!this.#entries.delete(key)) return false;
    const change = { type: "delete", key, revision: this.#revision + 1 } as const;
    this.#changes.add(more ? { ...change, more } : change);
    return true;
  }

  #page(entries: readonly KeyValueEntry[], more: boolean): KeyValuePage {
    return { entries, more, revision: this.#revision };
  }

  #deletePrefix(prefix: string): Uint8Array {
    const keys: string[] = [];
    for (const [key] of this.#entries.entries(prefix)) {
      if (!key.startsWith(prefix)) break;
      if (!this.#work.add(FOUND_KEY_BYTES)) return encodeRejected(TOO_MUCH_WORK);
      if (keys.length === DELETED_KEYS_MAX) {
        const message = `More than ${DELETED_KEYS_MAX} keys start with ${quoteKey(prefix)}. Delete them in parts, with longer prefixes.`;
        return encodeRejected({ code: "TOO_LARGE", message });
      }
      keys.push(key);
    }
    for (const key of keys) this.#delete(key);
    return encodeResult("deletePrefix", { deleted: keys.length, revision: this.#revision });
  }

  #increment(key: string, by: number): Uint8Array {
    const sum = addToValue(key, this.#entries.get(key)?.value, by);
    if (typeof sum !== "number") return encodeRejected(sum);
    return encodeResult("increment", { value: sum, revision: this.#set(key, String(sum)) });
  }

  #append(key: string, value: Value, valueBytesMax: number): Uint8Array {
    const appended = appendToValue(key, this.#entries.get(key), value, valueBytesMax, this.#work);
    if ("code" in appended) return encodeRejected(appended);
    const { bytes } = appended;
    return encodeResult("append", { bytes, revision: this.#set(key, appended.value, false, bytes) });
  }

  #applyTransaction(command: TransactionCommand): Uint8Array {
    const plan = new TransactionPlan(command, this.#entries, this.#revision, this.#work);
    const outcome = plan.run();
    if ("code" in outcome) return encodeRejected(outcome);
    const answer = encodeTransactionOutcome(command, outcome);
    for (const [i, { key, value, bytes }] of plan.changes.entries()) {
      const more = i + 1 < plan.changes.length;
      if (value !== null) this.#set(key, value, more, bytes);
      else this.#delete(key, more);
    }
    return answer;
  }

  #list(prefix: string, after: string, limit: number): KeyValuePage {
    const entries: KeyValueEntry[] = [];
    let bytes = 0;
    const start = after > prefix ? after : prefix;
    for (const [key, entry] of this.#entries.entries(start)) {
      if (!key.startsWith(prefix)) break;
      if (key === after && after !== "") continue;
      if (entries.length >= Math.min(limit, LIST_LIMIT_MAX) || bytes >= PAGE_BYTES_MAX)
        return this.#page(entries, true);
      entries.push(entry);
      bytes += key.length + entryValueBytes(entry);
    }
    return this.#page(entries, false);
  }
}

const feedQueryOf = ({ prefix, fromRevision, limit }: KeyValueQuery & { readonly op: "changes" }): FeedQuery => ({
  key: prefix,
  fromRevision,
  limit: Math.min(limit, LIST_LIMIT_MAX),
});

/** Returns null if the bytes are not a valid query. */
function tryDecodeQuery(bytes: Uint8Array): KeyValueQuery | null {
  try {
    return decodeQuery(bytes);
  } catch {
    return null;
  }
}

function matches(entry: KeyValueEntry | undefined, expected: Expected): boolean {
  if ("revision" in expected) return (entry?.revision ?? 0) === expected.revision;
  return entry !== undefined && areEqual(entry.value, expected.value);
}
