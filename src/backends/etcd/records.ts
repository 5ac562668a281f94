/**
 * Reads and watches a part of the keys in etcd. The keys of the key-value store are stored as they are, so that other
 * programs can use them. Locks, leases and key spaces are records whose keys begin with the byte 0x01, which no range
 * of the key-value store includes.
 */

import { isRetryable, RetryBackoff } from "../../base/async/retry.ts";
import { decodeText, encodeText, joinBytes } from "../../base/codec/bytes.ts";
import { ConclaveError, hasCode } from "../../base/errors.ts";
import { compactedError } from "../../client/errors.ts";
import type { CallOptions } from "../../client/options.ts";
import { isEncoded, type Value } from "../../features/key-value/values.ts";
import type { EntryPage } from "../../features/shared/watch-state.ts";
import { decodeBase64, encodeBase64 } from "../../os/network/http.ts";
import type { ApiCallOptions, EtcdApi } from "./api.ts";

/** The first character of the keys of locks, leases and key spaces. */
export const RECORD_MARK = "\x01";
/** The first character that keys of the key-value store can have. */
export const KEY_START = "\x02";

/** Binary values that could be mistaken for text are stored after this mark, which never occurs in UTF-8. */
const BYTES_MARK = Uint8Array.of(0xff, 0);
/** In a key space, a value with a time to live is stored after this mark and its expiry time, a number of 8 bytes. */
const DUE_MARK = Uint8Array.of(0xff, 1);
const DUE_BYTES = DUE_MARK.length + 8;
/** A number is stored in decimal digits after this mark, so that `etcdctl` shows it. */
const NUMBER_MARK = Uint8Array.of(0xff, 2);
/** Any other value that is neither a string nor bytes is stored encoded, after this mark. */
const ENCODED_MARK = Uint8Array.of(0xff, 3);
const VALUE_MARKS = [BYTES_MARK, NUMBER_MARK, ENCODED_MARK];

/** A key or value in a message: bytes in base64. */
type Encoded = string;

interface RawEntry {
  readonly key: Encoded;
  readonly value?: Encoded;
  readonly create_revision?: string;
  readonly mod_revision?: string;
  readonly lease?: string;
}

export interface WithHeader {
  readonly header?: { readonly revision?: string };
}

/** Returns the revision of the store at the time of a response. */
export const revisionOf = ({ header }: WithHeader): number => Number(header?.revision ?? 0);

interface RangeResponse extends WithHeader {
  readonly kvs?: readonly RawEntry[];
  readonly more?: boolean;
}

interface RawTransactionResponse extends WithHeader {
  readonly succeeded?: boolean;
  readonly responses?: readonly { readonly response_range?: RangeResponse }[];
}

export interface TransactionResponse {
  readonly succeeded: boolean;
  /** The records of all its reads. */
  readonly entries: readonly Record[];
  readonly revision: number;
}

export interface EtcdRange {
  readonly key: Encoded;
  readonly range_end: Encoded;
}

interface WatchResponse extends WithHeader {
  readonly created?: boolean;
  readonly canceled?: boolean;
  readonly cancel_reason?: string;
  readonly compact_revision?: string;
  /** More events with the same revision might follow in the next response. */
  readonly fragment?: boolean;
  readonly events?: readonly { readonly type?: string; readonly kv: RawEntry }[];
}

export interface Record {
  readonly key: string;
  readonly value: Value;
  /** The revision that has created the key. */
  readonly created: number;
  /** The revision of the latest change. */
  readonly revision: number;
  /** The id of its lease; "0" without one. */
  readonly lease: string;
  /** The time of day at which it expires, if that is stored with the value. */
  readonly dueMs: number | undefined;
}

export interface RecordChange {
  readonly type: "put" | "delete";
  readonly key: string;
  /** Without a value if the key was deleted. */
  readonly record: Record;
  /** The next change is part of the same transaction. */
  readonly more: boolean;
}

const MAX_PAGE_SIZE = 1_000;

export class Records {
  readonly #api: EtcdApi;
  readonly #base: string;
  readonly #start: string;

  /**
   * @param base the first characters of all keys, which the methods of this class leave out
   * @param start the first characters after `base` that keys can have
   */
  constructor(api: EtcdApi, base: string, start = "") {
    this.#api = api;
    this.#base = base;
    this.#start = start;
  }

  encodeKey(key: string): Encoded {
    return encodeBase64(encodeText(this.#base + key));
  }

  #decode({ key, value = "", create_revision = "0", mod_revision = "0", lease = "0" }: RawEntry): Record {
    const bytes = decodeBase64(value);
    // The key-value store never stores an expiry time in its values. There, another program might have written a value
    // that happens to begin with `DUE_MARK`.
    const hasDue = this.#start !== KEY_START && hasMark(bytes, DUE_MARK) && bytes.length >= DUE_BYTES;
    return {
      key: decodeKey(key).slice(this.#base.length),
      value: decodeStored(hasDue ? bytes.slice(DUE_BYTES) : bytes),
      dueMs: hasDue ? new DataView(bytes.buffer, bytes.byteOffset).getFloat64(DUE_MARK.length) : undefined,
      created: Number(create_revision),
      revision: Number(mod_revision),
      lease,
    };
  }

  /** Returns the range of the keys that start with `prefix` and follow `after`. */
  range(prefix: string, after = ""): EtcdRange {
    const first = encodeText(this.#base + (prefix || this.#start));
    const next = encodeText(`${this.#base}${after}\0`);
    const end = encodeText(this.#base + prefix);
    // Increasing the last byte gives the end of the range, and can't overflow because UTF-8 has no byte 255. For etcd,
    // the end \0 means all keys.
    const last = end.length - 1;
    if (last >= 0) end[last] = (end[last] ?? 0) + 1;
    return {
      key: encodeBase64(after !== "" && isAfter(next, first) ? next : first),
      range_end: encodeBase64(last < 0 ? Uint8Array.of(0) : end),
    };
  }

  async get(key: string, options: CallOptions): Promise<Record | null> {
    const { entries } = await this.read({ key: this.encodeKey(key) }, options);
    return entries[0] ?? null;
  }

  /** Returns records with a prefix after `after`, in order. */
  page(prefix: string, after: string, options: CallOptions): Promise<EntryPage<Record>> {
    return this.read({ ...this.range(prefix, after), limit: MAX_PAGE_SIZE }, options);
  }

  async read(request: object, options: CallOptions): Promise<EntryPage<Record>> {
    const response = await this.#api.call<RangeResponse>("kv/range", request, { ...options, isRepeatable: true });
    const { kvs = [], more = false } = response;
    return { entries: kvs.map((raw) => this.#decode(raw)), more, revision: revisionOf(response) };
  }

  /** Reads several keys or ranges at the same revision. */
  readTogether(requests: readonly object[], options: CallOptions): Promise<TransactionResponse> {
    const success = requests.map((request) => ({ request_range: request }));
    return this.transact({ success }, { ...options, isRepeatable: true });
  }

  async transact(transaction: object, options: ApiCallOptions): Promise<TransactionResponse> {
    const response = await this.#api.call<RawTransactionResponse>("kv/txn", transaction, options);
    const { responses = [], succeeded = false } = response;
    const found = responses.flatMap(({ response_range }) => response_range?.kvs ?? []);
    return { entries: found.map((raw) => this.#decode(raw)), succeeded, revision: revisionOf(response) };
  }

  /**
   * Yields the changes of keys with a prefix from a revision on, each once and in order. Continues with another member
   * when one fails.
   *
   * @param isExact true selects only the key that equals the prefix
   * @throws ConclaveError `COMPACTED`, `FORBIDDEN`, `CLOSED`; the reason of the signal
   */
  async *changes(
    prefix: string,
    fromRevision: number,
    signal: AbortSignal,
    isExact = false,
  ): AsyncGenerator<RecordChange, void, undefined> {
    const keys = isExact ? { key: this.encodeKey(prefix) } : this.range(prefix);
    const backoff = new RetryBackoff(this.#api.environment);
    for (let next = fromRevision; ;) {
      /**
       * Changes with the same revision. They are complete when a change with a later revision follows, or the response
       * ends.
       */
      let together: Omit<RecordChange, "more">[] = [];
      const complete = function* (): Generator<RecordChange> {
        const changes = together;
        together = [];
        next = Math.max(next, (changes[0]?.record.revision ?? 0) + 1);
        for (const [i, change] of changes.entries()) yield { ...change, more: i < changes.length - 1 };
      };
      const create_request = { ...keys, start_revision: `${next}`, ...WATCH_OPTIONS };
      try {
        for await (const response of this.#api.stream<WatchResponse>("watch", { create_request }, signal)) {
          const { events = [], fragment = false } = response;
          if (response.canceled === true) throw watchError(response, next);
          for (const { type, kv } of events) {
            const record = this.#decode(kv);
            if (together[0] !== undefined && together[0].record.revision !== record.revision) yield* complete();
            together.push({ type: type === "DELETE" ? "delete" : "put", key: record.key, record });
          }
          if (!fragment) yield* complete();
          // From time to time, etcd sends an empty response, which says that nothing has changed up to its revision.
          if (events.length === 0 && response.created !== true) next = Math.max(next, revisionOf(response) + 1);
        }
      } catch (error) {
        if ((error instanceof ConclaveError && !isRetryable(error)) || signal.aborted) throw error;
      }
      await backoff.wait(null, signal);
      signal.throwIfAborted();
    }
  }
}

const WATCH_OPTIONS = { fragment: true, progress_notify: true } as const;

function watchError({ compact_revision = "0", cancel_reason = "" }: WatchResponse, from: number): Error {
  if (Number(compact_revision) > 0) return compactedError(from, Number(compact_revision));
  if (/permission denied/i.test(cancel_reason)) return new ConclaveError("FORBIDDEN", cancel_reason);
  return new Error(cancel_reason);
}

/** Compares two keys in etcd's order, which is that of their bytes. */
function isAfter(a: Uint8Array, b: Uint8Array): boolean {
  const difference = a.findIndex((byte, i) => byte !== b[i]);
  return (a[difference] ?? -1) > (b[difference] ?? -1);
}

const hasMark = (bytes: Uint8Array, mark: Uint8Array): boolean => bytes[0] === mark[0] && bytes[1] === mark[1];

function isText(bytes: Uint8Array): boolean {
  try {
    decodeText(bytes);
    return true;
  } catch {
    return false;
  }
}

/** Decodes a key. That can fail, because other programs can write any bytes. @throws ConclaveError `BAD_MESSAGE` */
function decodeKey(key: Encoded): string {
  try {
    return decodeText(decodeBase64(key));
  } catch (cause) {
    const remedy = "Delete it, or choose a `prefix` that other programs do not use.";
    throw new ConclaveError("BAD_MESSAGE", `etcd has a key that is not UTF-8, in base64 ${key}. ${remedy}`, { cause });
  }
}

function toBytes(value: Value, isInSpace: boolean): Uint8Array {
  if (typeof value === "string") return encodeText(value);
  if (typeof value === "number") return joinBytes([NUMBER_MARK, encodeText(Object.is(value, -0) ? "-0" : `${value}`)]);
  if (isEncoded(value)) return joinBytes([ENCODED_MARK, value.encoded]);
  const isMarked = VALUE_MARKS.some((mark) => hasMark(value, mark)) || (isInSpace && hasMark(value, DUE_MARK));
  return isMarked || isText(value) ? joinBytes([BYTES_MARK, value]) : value;
}

/** Encodes a value so that `decodeStored` returns a value of the same type. */
export const encodeStored = (value: Value): Encoded => encodeBase64(toBytes(value, false));

/** Encodes a value of a key space, with the time at which it expires. */
export function encodeWithDue(value: Value, dueMs: number | undefined): Encoded {
  if (dueMs === undefined) return encodeBase64(toBytes(value, true));
  const due = new Uint8Array(DUE_BYTES - DUE_MARK.length);
  new DataView(due.buffer).setFloat64(0, dueMs);
  return encodeBase64(joinBytes([DUE_MARK, due, toBytes(value, true)]));
}

function decodeStored(bytes: Uint8Array): Value {
  if (hasMark(bytes, BYTES_MARK)) return bytes.slice(BYTES_MARK.length);
  if (hasMark(bytes, ENCODED_MARK)) return { encoded: bytes.slice(ENCODED_MARK.length) };
  if (hasMark(bytes, NUMBER_MARK)) return decodeNumber(bytes.subarray(NUMBER_MARK.length)) ?? bytes;
  return isText(bytes) ? decodeText(bytes) : bytes;
}

/** Returns null for the bytes of another program that only happen to follow `NUMBER_MARK`. */
function decodeNumber(bytes: Uint8Array): number | null {
  const text = isText(bytes) ? decodeText(bytes) : "";
  return isNumberText(text) || text === "-0" ? Number(text) : null;
}

/** Returns true for the string to which a finite number converts, such as "9" but not "09". */
export const isNumberText = (text: string): boolean => Number.isFinite(Number(text)) && `${Number(text)}` === text;

/** True if the lease of a request does not exist, for example because it has expired. */
export const isLeaseMissing = (error: unknown): boolean => hasCode(error, "LOST");
