/** The key-value store as a replicated state machine. Each key space is one instance of it, see `spaces.ts`. */

import { decodeAll } from "../../base/codec/bytes.ts";
import type { Metric } from "../../base/codec/prometheus.ts";
import { encodeValue, readCommandValue } from "../../base/codec/value-codec.ts";
import { ConclaveError, messageOf } from "../../base/errors.ts";
import type { Limits } from "../../base/limits.ts";
import type { FeedBounds, FeedOwner, FeedQuery } from "../../machine/change-feed.ts";
import { deferredId, ownIdOfDeferred } from "../../machine/deferred-sizes.ts";
import type { CommandDescription } from "../../machine/failure-reports.ts";
import type {
  ApplyContext,
  ChangeListener,
  NamedMachine,
  QueryTime,
  RawUpgradeContext,
  SnapshotLoader,
  Topic,
} from "../../machine/machine.ts";
import { type Capacity, type EvictableKind, historyBytesOnDisk, OverQuota } from "../../machine/quota.ts";
import { checkSizes } from "./checks.ts";
import {
  type ChangesQuery,
  type Command,
  decodeCommand,
  decodeQuery,
  type KeyValueQuery,
  keysOf,
  MAX_DELETED_KEYS,
  MAX_LIST_LIMIT,
  type TransactionCommand,
  type UpdateCommand,
} from "./commands.ts";
import { evictKeys, type Space, type UpdateContext } from "./eviction.ts";
import {
  dueAfter,
  EntryWork,
  entryValueBytes,
  findTypeMismatch,
  holds,
  type PlanContext,
  planWrite,
  rememberValueBytes,
  type StoredEntry,
  TOO_MUCH_WORK,
  TransactionPlan,
  toKeyValueEntry,
  type Write,
} from "./plan.ts";
import {
  type Change,
  encodeChanges,
  encodePage,
  encodeRejected,
  encodeResult,
  encodeTransactionOutcome,
  encodeUpdateResult,
  type KeyValueEntry,
  type KeyValuePage,
  type KeyValueResults,
} from "./responses.ts";
import { copyValue, emptyState, type KeyValueState, keyValueSnapshotPieces, newKeyFeed, StateReader } from "./state.ts";
import { type Replacement, SpaceUsage } from "./usage.ts";
import { quoteKey, type Value } from "./values.ts";

/** The `EntryWork` of finding and deleting one key, expressed as the bytes that could be copied in the same time. */
const FOUND_KEY_BYTES = 128;
/** A page ends when it has this size, even if its limit allows more keys. */
const MAX_PAGE_BYTES = 2 * 1024 * 1024;
/** The limits of the change history that the program's own key-value store keeps for watches. */
export const FEED_BOUNDS: FeedBounds = { maxCount: 65_536, maxBytes: 8 * 1024 * 1024 };

/** The state machine of the key-value store, or of the key space of a feature. */
export class KeyValueMachine implements NamedMachine {
  readonly payloadBytes = 0;
  readonly evictablePayloadBytes = 0;
  readonly #feedBounds: FeedBounds;
  readonly #space: Space;
  #state: KeyValueState;
  #work = new EntryWork(0);
  /** `evictableBytes` before the log entry that is being applied. */
  #evictableBytesBefore = 0;
  #feedOwner: FeedOwner = { machine: "", onChange: () => {} };

  /** @param feedBounds must be the same on all nodes */
  constructor(feedBounds: FeedBounds = FEED_BOUNDS, space: Space = { name: "" }) {
    this.#feedBounds = feedBounds;
    this.#space = space;
    this.#state = emptyState(feedBounds, new SpaceUsage(space));
  }

  get bytes(): number {
    return this.#state.usage.bytes + this.#state.changes.memoryBytes;
  }

  evictableBytes(kind?: EvictableKind): number {
    return kind === undefined || kind === this.#space.eviction?.kind ? this.#state.usage.evictableBytes : 0;
  }

  trim(capacity: Capacity, getContext: () => ApplyContext): void {
    const { eviction } = this.#space;
    this.#state.changes.trim(historyBytesOnDisk(capacity), this.#feedOwner);
    if (eviction === undefined) return;
    const maxBytes = capacity.evictableBytes[eviction.kind];
    if (this.evictableBytes() > maxBytes) {
      const context = getContext();
      const sizes = { maxBytes, bytesBefore: this.#evictableBytesBefore };
      evictKeys(eviction, this.#state.usage, sizes, this.#toUpdateContext(context));
      // This timer only causes the next entry, because caches and rate limiters have no empty key.
      if (this.evictableBytes() > maxBytes) context.timers.set(this.#idOf(""), 0);
    }
    this.#evictableBytesBefore = this.evictableBytes();
  }

  get hasHistory(): boolean {
    return this.#state.changes.count > 0;
  }

  ageHistory(): void {
    this.#state.changes.age(this.#feedOwner);
  }

  apply(bytes: Uint8Array, context: ApplyContext): Uint8Array {
    if (context.index !== this.#work.index) this.#work = new EntryWork(context.index);
    let command: Command;
    try {
      command = decodeCommand(bytes, this.#space.name);
    } catch (error) {
      return encodeRejected({ code: "INVALID_ARGUMENT", message: messageOf(error) });
    }
    if (usesLease(command) && !context.attachments.hasLease()) {
      return encodeRejected({ code: "INVALID_ARGUMENT", message: "The command was sent without its lease." });
    }
    switch (command.op) {
      case "put":
        return encodeResult("put", { revision: this.#put(command, this.#find(command.key, context), context) });
      case "delete": {
        const current = this.#find(command.key, context);
        if (current !== undefined) this.#delete(current, context);
        return encodeResult("delete", { existed: current !== undefined, revision: this.#revision });
      }
      case "cas": {
        const { key, expected } = command;
        const current = this.#find(key, context);
        const condition = { key, relation: "equal", ...expected } as const;
        const mismatch = findTypeMismatch(condition, current);
        if (mismatch !== null) return encodeRejected(mismatch);
        const swapped = holds(condition, current);
        if (swapped) this.#put(command, current, context);
        return encodeResult("cas", { swapped, revision: this.#revision });
      }
      case "increment":
      case "append": {
        const current = this.#find(command.key, context);
        const maxValueBytes = command.op === "append" ? command.maxValueBytes : 0;
        const write = planWrite(command, current, maxValueBytes, { nowMs: context.elapsedMs, work: this.#work });
        if ("code" in write) return encodeRejected(write);
        this.#put(write, current, context);
        // `write.result` has all fields of the result except the revision.
        return encodeResult(command.op, { ...write.result, revision: this.#revision } as KeyValueResults["append"]);
      }
      case "deletePrefix":
      case "deleteFirst":
        return this.#deletePrefix(command.prefix, command.op === "deleteFirst", context);
      case "transaction":
        return this.#transact(command, context);
      case "update":
        return this.#update(command, context);
    }
  }

  /** Deletes a key. The replicated state calls this when the key's timer has fired, or its lease has ended. */
  fire(id: string, _data: unknown, context: ApplyContext): void {
    const entry = this.#entries.get(ownIdOfDeferred(id));
    if (entry !== undefined) this.#delete(entry, context);
  }

  describeDeferred(id: string): CommandDescription {
    return { machine: this.#space.name, command: "expire", name: ownIdOfDeferred(id) };
  }

  /** Sorts the keys of caches into the groups of cluster version 2. */
  upgrade({ version }: RawUpgradeContext): void {
    if (version !== 2 || this.#space.eviction?.groupOfVersion1 === undefined) return;
    this.#state = { ...this.#state, usage: this.#state.usage.regroup() };
    this.#evictableBytesBefore = this.evictableBytes();
  }

  metrics(): readonly Metric[] {
    return [];
  }

  checkCommand(command: Uint8Array, limits: Limits): void {
    checkSizes(command, limits, this.#space.name);
  }

  query(bytes: Uint8Array, time: QueryTime = { elapsedMs: 0, nowMs: 0 }): Uint8Array {
    const query = this.#tryDecodeQuery(bytes);
    switch (query?.op) {
      case "get": {
        const entry = this.#entries.get(query.key);
        const isFound = entry !== undefined && !isExpired(entry, time);
        return encodePage(this.#page(isFound ? [toKeyValueEntry(entry, time.nowMs)] : [], false));
      }
      case "list":
        return encodePage(this.#list(query, time));
      case "changes":
        return encodeChanges(this.#state.changes.read(feedQueryOf(query)));
      case undefined:
        // Responds to an invalid query with revision 0, so that it reveals nothing.
        return encodePage({ entries: [], more: false, revision: 0 });
    }
  }

  /**
   * Returns the changes that a query asks for, or null if there are none yet. @throws ConclaveError `BAD_MESSAGE` for
   * other queries
   */
  poll(bytes: Uint8Array, quietUntil?: number): Uint8Array | null {
    const query = this.#tryDecodeQuery(bytes);
    if (query?.op !== "changes") throw new ConclaveError("BAD_MESSAGE", "Only a query for changes can wait.");
    const page = this.#state.changes.poll(feedQueryOf(query), quietUntil);
    return page === null ? null : encodeChanges(page);
  }

  topicOf(bytes: Uint8Array): Topic | null {
    const query = this.#tryDecodeQuery(bytes);
    return query?.op === "changes" ? { machine: this.#space.name, prefix: query.prefix } : null;
  }

  onChange(onChange: ChangeListener): void {
    this.#feedOwner = { machine: this.#space.name, onChange };
  }

  snapshot(): Iterable<Uint8Array> {
    return keyValueSnapshotPieces(this.#state);
  }

  loadSnapshot(): SnapshotLoader {
    const reader = new StateReader(this.#feedBounds, this.#space);
    return {
      add: (piece) => reader.add(piece),
      finish: () => {
        this.#state = reader.finish();
        // Resets the work, because after an older snapshot the same log entry is applied again.
        this.#work = new EntryWork(0);
        this.#evictableBytesBefore = this.evictableBytes();
      },
    };
  }

  async restore(pieces: AsyncIterable<Uint8Array>): Promise<void> {
    const loader = this.loadSnapshot();
    for await (const piece of pieces) loader.add(piece);
    loader.finish();
  }

  /**
   * Advances the revision after a restore, so that no revision of a lost change is used again. This drops the history,
   * so watches fail with `COMPACTED`.
   */
  skipNumbers(lastUsed: number): void {
    this.#state = { ...this.#state, changes: newKeyFeed(this.#feedBounds, Math.max(this.#revision, lastUsed)) };
  }

  get #entries(): KeyValueState["entries"] {
    return this.#state.entries;
  }

  /** The revision of the most recent change of any key. */
  get #revision(): number {
    return this.#state.changes.lastRevision;
  }

  /** Returns the entry of a key. If the key has expired but its timer has not fired yet, deletes the key instead. */
  #find(key: string, context: ApplyContext): StoredEntry | undefined {
    const entry = this.#entries.get(key);
    if (entry === undefined || !isExpired(entry, context)) return entry;
    this.#delete(entry, context);
    return undefined;
  }

  /** Makes a single change, if it fits into the quota. @returns the revision */
  #put(write: Write, current: StoredEntry | undefined, context: ApplyContext): number {
    const replacement = this.#prepare(write, current, context);
    this.#admit(replacement.growth, write.key, context);
    this.#replace(replacement, write.expiry, context);
    return this.#revision;
  }

  /** Makes all changes of a transaction, or none. The quota counts their total growth for the key that grows most. */
  #putAll(writes: readonly Write[], entries: PlanContext["entries"], context: ApplyContext): void {
    const replacements = writes.map((write, i) => this.#prepare(write, entries.get(write.key), context, i));
    const growth = replacements.reduce((sum, one) => sum + one.growth, 0);
    this.#admit(growth, replacements.toSorted((a, b) => b.growth - a.growth)[0]?.key ?? "", context);
    for (const [i, one] of replacements.entries())
      this.#replace(one, writes[i]?.expiry, context, i + 1 < writes.length);
  }

  #delete(entry: StoredEntry, context: ApplyContext): void {
    this.#replace(this.#state.usage.measure(entry.key, entry, undefined), undefined, context);
  }

  /**
   * Builds the new entry of a key, and measures its growth, without storing it.
   *
   * @param position the number of earlier changes in the same transaction
   */
  #prepare(write: Write, current: StoredEntry | undefined, { elapsedMs }: ApplyContext, position = 0): Replacement {
    const { key, value, expiry, bytes, isTwoByte } = write;
    if (value === null) return this.#state.usage.measure(key, current, undefined);
    const revision = this.#revision + 1 + position;
    const due = dueAfter(expiry, current, elapsedMs);
    // To save memory, one object serves as both the entry and its change in the history, unless the key expires.
    const put = { type: "put", key, value: copyValue(value), revision } as const;
    const entry = due === undefined ? put : { key, value: put.value, revision, due };
    if (bytes !== undefined) rememberValueBytes(entry, bytes, isTwoByte);
    return this.#state.usage.measure(key, current, entry);
  }

  /** Checks that the bytes fit into the quota. @throws OverQuota */
  #admit(bytes: number, key: string, { quota }: ApplyContext): void {
    const { name: machine, eviction } = this.#space;
    if (bytes <= 0 || eviction !== undefined) return;
    const { usage } = this.#state;
    const claim = { machine, machineBytes: usage.bytes, bytes, payloadBytes: 0, share: () => usage.groupOf(key) };
    const shortage = quota.findShortage("new", claim);
    if (shortage !== null) throw new OverQuota(shortage);
  }

  /** @param more true if the next change is part of the same transaction */
  #replace(replacement: Replacement, expiry: Write["expiry"], context: ApplyContext, more = false): void {
    const { key, before, after } = replacement;
    if (before?.due !== undefined && before.due !== after?.due) cancelExpiry(this.#idOf(key), before, context);
    if (expiry === "lease") context.attachments.attach(this.#idOf(key));
    else if (typeof expiry === "number" && before?.due !== after?.due) context.timers.set(this.#idOf(key), expiry);
    if (after === undefined) this.#entries.delete(key);
    else this.#entries.set(key, after);
    this.#state.usage.record(replacement);
    this.#record(after === undefined ? { type: "delete", key, revision: this.#revision + 1 } : toPut(after), more);
  }

  /** Returns the id of the timer or attachment that ends a key. */
  #idOf(key: string): string {
    return deferredId(this.#space.name, key);
  }

  #record(change: Change<Value>, more: boolean): void {
    this.#state.changes.add(more ? { ...change, more } : change, this.#feedOwner);
  }

  /**
   * Deletes the keys with a prefix.
   *
   * @param isPartial if there are more than `MAX_DELETED_KEYS` keys, true deletes that many, and false rejects the
   * command
   */
  #deletePrefix(prefix: string, isPartial: boolean, context: ApplyContext): Uint8Array {
    const found: StoredEntry[] = [];
    for (const [key, entry] of this.#entries.entries(prefix)) {
      if (!key.startsWith(prefix)) break;
      if (!this.#work.add(FOUND_KEY_BYTES)) return encodeRejected(TOO_MUCH_WORK);
      if (isExpired(entry, context)) continue;
      if (found.length === MAX_DELETED_KEYS) {
        if (isPartial) break;
        const message = `More than ${MAX_DELETED_KEYS} keys start with ${quoteKey(prefix)}.`;
        const remedy = "Read them with `list` and its option `limit`, and delete each key.";
        return encodeRejected({ code: "TOO_LARGE", message: `${message} ${remedy}` });
      }
      found.push(entry);
    }
    for (const entry of found) this.#delete(entry, context);
    return encodeResult("deletePrefix", { deleted: found.length, revision: this.#revision });
  }

  #transact(command: TransactionCommand, context: ApplyContext): Uint8Array {
    const entries = new Map(keysOf(command).map((key) => [key, this.#find(key, context)]));
    const before = { entries, revision: this.#revision, nowMs: context.elapsedMs, work: this.#work };
    const plan = new TransactionPlan(command, before);
    const outcome = plan.run();
    if ("code" in outcome) return encodeRejected(outcome);
    this.#putAll(plan.writes, entries, context);
    return encodeTransactionOutcome(outcome);
  }

  #update({ key, args }: UpdateCommand, context: ApplyContext): Uint8Array {
    const { update } = this.#space;
    if (update === undefined) return encodeRejected({ code: "INVALID_ARGUMENT", message: 'unknown command "update"' });
    let result: unknown;
    try {
      result = update(key, decodeAll(args, readCommandValue), this.#toUpdateContext(context));
    } catch (error) {
      return encodeRejected({ code: "INVALID_ARGUMENT", message: messageOf(error) });
    }
    return encodeUpdateResult(encodeValue(result));
  }

  #toUpdateContext(context: ApplyContext): UpdateContext {
    return {
      nowMs: context.elapsedMs,
      quotaBytes: context.quota.bytes,
      find: (key) => this.#find(key, context),
      write: (write) => void this.#put(write, this.#entries.get(write.key), context),
      warn: (warning) => context.warn?.(warning),
    };
  }

  #list({ prefix, after, limit }: KeyValueQuery & { readonly op: "list" }, time: QueryTime): KeyValuePage<Value> {
    const entries: KeyValueEntry<Value>[] = [];
    let bytes = 0;
    for (const [key, entry] of this.#entries.entries(after > prefix ? after : prefix)) {
      if (!key.startsWith(prefix)) break;
      if ((key === after && after !== "") || isExpired(entry, time)) continue;
      const isFull = entries.length >= Math.min(limit, MAX_LIST_LIMIT) || bytes >= MAX_PAGE_BYTES;
      if (isFull) return this.#page(entries, true);
      entries.push(toKeyValueEntry(entry, time.nowMs));
      bytes += key.length + entryValueBytes(entry);
    }
    return this.#page(entries, false);
  }

  #page(entries: readonly KeyValueEntry<Value>[], more: boolean): KeyValuePage<Value> {
    return { entries, more, revision: this.#revision };
  }

  /** Returns null if the bytes are not a valid query. */
  #tryDecodeQuery(bytes: Uint8Array): KeyValueQuery | null {
    try {
      return decodeQuery(bytes, this.#space.name);
    } catch {
      return null;
    }
  }
}

/**
 * Returns true if a key's time to live has passed. An expired key can still be stored, because each log entry fires
 * only a bounded number of timers. Commands and queries must ignore such a key. The time comes from the log instead of
 * a clock, so that all nodes agree, and reads stay linearizable.
 */
const isExpired = ({ due }: StoredEntry, { elapsedMs }: Pick<ApplyContext, "elapsedMs">): boolean =>
  typeof due === "number" && due < elapsedMs;

const toPut = (entry: StoredEntry | (StoredEntry & Change<Value>)): Change<Value> =>
  "type" in entry ? entry : { type: "put", key: entry.key, value: entry.value, revision: entry.revision };

function cancelExpiry(id: string, { due }: StoredEntry, context: ApplyContext): void {
  if (due === "lease") context.attachments.detach(id);
  else context.timers.clear(id);
}

const usesLease = (command: Command): boolean =>
  command.op === "transaction"
    ? [...command.success, ...command.failure].some(
        (operation) => "expiry" in operation && operation.expiry === "lease",
      )
    : "expiry" in command && command.expiry === "lease";

const feedQueryOf = ({ prefix, isExact, fromRevision, limit }: ChangesQuery): FeedQuery => ({
  key: prefix,
  isExact,
  fromRevision,
  limit: Math.min(limit, MAX_LIST_LIMIT),
});
