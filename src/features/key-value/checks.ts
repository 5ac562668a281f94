/** Checks of key-value commands. The client checks the arguments, and the leader checks the sizes again. */

import { checkDuration, checkOptions, type OptionTypes } from "../../base/api/options.ts";
import { ByteReader, NO_BYTES } from "../../base/codec/bytes.ts";
import { encodeProgramValue } from "../../base/codec/program-values.ts";
import { ConclaveError, checkSize, invalidArgument } from "../../base/errors.ts";
import { checkValueSize, DEFAULT_LIMITS, type Limits, maxCommandBytes } from "../../base/limits.ts";
import type { ClientOptions, Lease, ListOptions, WatchOptions } from "../../client/options.ts";
import {
  type Command,
  type Expected,
  type Expiry,
  MAX_KEY_TTL_MS,
  MAX_LIST_LIMIT,
  MAX_TRANSACTION_BYTES,
  readCommand,
  valueBytes,
} from "./commands.ts";
import { lengthOf, type Value } from "./values.ts";

type SizeLimits = Pick<Limits, "maxKeyBytes" | "maxValueBytes">;

const MIN_KEY_BYTES = 8 * 1024;
const MIN_VALUE_BYTES = 64 * 1024;

/**
 * Returns the size limits of a key space. The spaces of features have minimum limits, because features add prefixes to
 * their keys, and must work even if `maxKeyBytes` and `maxValueBytes` are set low.
 */
const limitsOf = (space: string, limits: SizeLimits): SizeLimits =>
  space === ""
    ? limits
    : {
        maxKeyBytes: Math.max(limits.maxKeyBytes, MIN_KEY_BYTES),
        maxValueBytes: Math.max(limits.maxValueBytes, MIN_VALUE_BYTES),
      };

type ExpectedFields = { readonly value?: unknown; readonly revision?: number };
const EXPECTED_FIELDS: OptionTypes<ExpectedFields> = { value: "unknown?", revision: "number?" };

/** UTF-8 can't encode a lone surrogate. */
const isValidSequence = (given: unknown): given is string | Uint8Array =>
  typeof given === "string" ? given.isWellFormed() : given instanceof Uint8Array;

const isFiniteNumber = (given: unknown): given is number => Number.isFinite(given);

/** The client's checks of arguments. Each method throws `INVALID_ARGUMENT` or `TOO_LARGE`. */
export class Checks {
  readonly maxKeyBytes: number;
  readonly maxValueBytes: number;
  readonly maxTransactionBytes: number;
  readonly #isSpace: boolean;

  constructor(options: Pick<ClientOptions, "maxKeyBytes" | "maxValueBytes">, space = "") {
    const { maxKeyBytes = DEFAULT_LIMITS.maxKeyBytes, maxValueBytes = DEFAULT_LIMITS.maxValueBytes } = options;
    const limits = limitsOf(space, { maxKeyBytes, maxValueBytes });
    this.#isSpace = space !== "";
    this.maxKeyBytes = limits.maxKeyBytes;
    this.maxValueBytes = limits.maxValueBytes;
    this.maxTransactionBytes = Math.min(maxCommandBytes(limits), MAX_TRANSACTION_BYTES);
  }

  key(key: string): void {
    if (typeof key !== "string" || !key.isWellFormed())
      throw invalidArgument("A key must be a string without lone surrogates.");
    // A UTF-16 unit takes at most three bytes in UTF-8, so a short key needs no exact measuring.
    if (key.length * 3 > this.maxKeyBytes) checkSize("key", valueBytes(key), this.maxKeyBytes);
  }

  /** Returns the options of a list with their defaults. */
  list(
    prefix: string,
    { limit = MAX_LIST_LIMIT, after = "" }: ListOptions,
  ): Required<Pick<ListOptions, "limit" | "after">> {
    if (!Number.isInteger(limit) || limit < 1 || limit > MAX_LIST_LIMIT) {
      throw invalidArgument(`limit must be an integer from 1 to ${MAX_LIST_LIMIT}, not ${limit}.`);
    }
    this.key(prefix);
    this.key(after);
    if (after !== "" && !after.startsWith(prefix)) {
      throw invalidArgument("`after` must start with the prefix. Pass the whole last key of the previous page.");
    }
    return { limit, after };
  }

  watch(prefix: string, { fromRevision = 1 }: WatchOptions): void {
    this.key(prefix);
    if (Number.isSafeInteger(fromRevision) && fromRevision >= 1) return;
    throw invalidArgument(`fromRevision must be a positive integer, not ${fromRevision}.`);
  }

  /** Returns a value of the program as the store keeps it. */
  value(given: unknown): Value {
    if (given === undefined) throw invalidArgument("The value of a key can't be undefined. Call `delete` instead.");
    // Features read the values of their spaces without decoding them.
    if (this.#isSpace) return this.sequence(given);
    const isKept = isValidSequence(given) || isFiniteNumber(given);
    return this.#checkSize(isKept ? given : { encoded: encodeProgramValue("value", given) });
  }

  /** Like `value`, but accepts only a string or bytes. */
  sequence(given: unknown): Value {
    if (isValidSequence(given)) return this.#checkSize(given);
    throw invalidArgument("This value must be a string without lone surrogates, or a Uint8Array.");
  }

  /** Like `value`, for a comparison. Equal objects have different bytes if their fields are in another order. */
  operand(given: unknown): Value {
    const isObject = typeof given === "object" && given !== null && !(given instanceof Uint8Array);
    if (given !== undefined && !isObject) return this.value(given);
    const problem = `A key can't be compared with ${isObject ? "an object or an array" : "undefined"}.`;
    throw invalidArgument(`${problem} Compare its \`revision\` instead, which is 0 if the key does not exist.`);
  }

  #checkSize(value: Value): Value {
    if (lengthOf(value) * 3 > this.maxValueBytes) checkValueSize("value", valueBytes(value), this.maxValueBytes);
    return value;
  }

  revision(revision: number): void {
    if (Number.isSafeInteger(revision) && revision >= 0) return;
    throw invalidArgument("A revision must be 0 or a positive integer.");
  }

  increment(by: number): void {
    if (!Number.isSafeInteger(by)) throw invalidArgument("The number to add must be a safe integer.");
  }

  transaction(bytes: Uint8Array): void {
    checkSize("transaction", bytes.byteLength, this.maxTransactionBytes);
  }

  expected(expected: Expected<unknown>): Expected<Value> {
    checkOptions<ExpectedFields>("the expected state of cas", expected, EXPECTED_FIELDS);
    if (Object.keys(expected).length !== 1) {
      throw invalidArgument("The expected state must be either { value } or { revision }.");
    }
    if ("value" in expected) return { value: this.operand(expected.value) };
    this.revision(expected.revision);
    return expected;
  }
}

/** The options that let a key expire. Pass either `ttlMs` or `lease`, but not both. */
export interface ExpiryOptions {
  /** The key is deleted after this many milliseconds. Times above 100 years are treated as 100 years. */
  readonly ttlMs?: number | undefined;
  /** A lease of this client. The key is deleted when the lease is released or expires. */
  readonly lease?: Lease | undefined;
}

/** Returns the expiry for the options of a write. @throws ConclaveError `INVALID_ARGUMENT` */
export function expiryOf({ ttlMs, lease }: ExpiryOptions): Expiry | undefined {
  if (ttlMs === undefined) return lease === undefined ? undefined : "lease";
  if (lease !== undefined) throw invalidArgument("A key expires either after ttlMs or with a lease. Pass only one.");
  if (typeof ttlMs === "number" && ttlMs > 0 && ttlMs <= Number.MAX_SAFE_INTEGER) {
    checkDuration("`ttlMs`", ttlMs);
    return Math.min(Math.ceil(ttlMs), MAX_KEY_TTL_MS);
  }
  throw invalidArgument(`ttlMs must be a positive number of milliseconds, not ${String(ttlMs)}.`);
}

/** A reader that checks the sizes of keys and values, and skips their bytes instead of decoding them. */
class SizeReader extends ByteReader {
  readonly #limits: SizeLimits;

  constructor(bytes: Uint8Array, limits: SizeLimits) {
    super(bytes);
    this.#limits = limits;
  }

  override shortText(): string {
    return this.#skip(checkSize, "key", this.count(), this.#limits.maxKeyBytes);
  }

  override text(): string {
    return this.#skip(checkValueSize, "value", this.u32(), this.#limits.maxValueBytes);
  }

  override bytes(): Uint8Array {
    this.text();
    return NO_BYTES;
  }

  #skip(check: typeof checkSize, what: string, bytes: number, maxBytes: number): string {
    check(what, bytes, maxBytes);
    this.skip(bytes);
    return "";
  }
}

/** The length of the command names "put" and "cas". The third byte of an encoded command is the length of its name. */
const SHORT_NAME = 3;

/** Checks the keys and values of a command without decoding them. @throws ConclaveError `TOO_LARGE` */
export function checkSizes(command: Uint8Array, settings: SizeLimits, space = ""): void {
  const limits = limitsOf(space, settings);
  // A fast path for short `put` and `cas` commands. Other commands can carry a size limit for appends, which has to be
  // checked even if the command is short.
  if (command.byteLength <= Math.min(limits.maxKeyBytes, limits.maxValueBytes) && command[2] === SHORT_NAME) return;
  let decoded: Command;
  try {
    decoded = readCommand(new SizeReader(command, limits), space);
  } catch (error) {
    if (error instanceof ConclaveError) throw error;
    return; // The state machine rejects invalid commands.
  }
  if (!("maxValueBytes" in decoded) || decoded.maxValueBytes <= limits.maxValueBytes || !canAppend(decoded)) return;
  const problem = `This client lets \`append\` grow a value to ${decoded.maxValueBytes} bytes.`;
  const remedy = `The leader's limit is ${limits.maxValueBytes}. Pass the same \`maxValueBytes\` in every process.`;
  throw new ConclaveError("TOO_LARGE", `${problem} ${remedy}`);
}

const canAppend = (command: Command): boolean =>
  command.op !== "transaction" || [...command.success, ...command.failure].some(({ op }) => op === "append");
