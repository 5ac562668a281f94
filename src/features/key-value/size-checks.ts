/** Checks the sizes of the keys and values in a command before it enters the log, without decoding the values. */

import { ByteReader } from "../../platform/codec/bytes.ts";
import { ConclaveError } from "../../platform/errors.ts";
import type { Limits } from "../../platform/limits.ts";
import { type KeyValueCommand, readCommand } from "./payloads.ts";
import type { TransactionCommand } from "./transaction-payloads.ts";

type SizeLimits = Pick<Limits, "keyBytesMax" | "valueBytesMax">;

/** Skips keys and values, and checks only their sizes. */
class SizeReader extends ByteReader {
  readonly #limits: SizeLimits;

  constructor(bytes: Uint8Array, limits: SizeLimits) {
    super(bytes);
    this.#limits = limits;
  }

  override shortText(): string {
    return this.#skip("key", this.count(), this.#limits.keyBytesMax);
  }

  override text(): string {
    return this.#skip("value", this.u32(), this.#limits.valueBytesMax);
  }

  override bytes(): Uint8Array {
    this.text();
    return NO_BYTES;
  }

  #skip(what: string, bytes: number, bytesMax: number): string {
    checkSize(what, bytes, bytesMax);
    this.skip(bytes);
    return "";
  }
}

const NO_BYTES = new Uint8Array(0);
/** The length of the names "put" and "cas" in the target of a command. */
const SHORT_NAME = 3;

/** @throws ConclaveError `TOO_LARGE` */
export function checkSizes(command: Uint8Array, limits: SizeLimits): void {
  // Almost all commands are short, and have no limit of their own for later appends.
  if (command.byteLength <= Math.min(limits.keyBytesMax, limits.valueBytesMax) && command[2] === SHORT_NAME) return;
  let decoded: KeyValueCommand | TransactionCommand;
  try {
    decoded = readCommand(new SizeReader(command, limits));
  } catch (error) {
    if (error instanceof ConclaveError) throw error;
    return; // The state machine rejects invalid commands.
  }
  if ("valueBytesMax" in decoded && canAppend(decoded)) {
    checkSize("value after an append", decoded.valueBytesMax, limits.valueBytesMax);
  }
}

const canAppend = (command: KeyValueCommand | TransactionCommand): boolean =>
  command.op !== "transaction" || [...command.success, ...command.failure].some(({ op }) => op === "append");

/** @throws ConclaveError `TOO_LARGE` */
export function checkSize(what: string, bytes: number, bytesMax: number): void {
  if (bytes <= bytesMax) return;
  throw new ConclaveError("TOO_LARGE", `The ${what} has ${bytes} bytes. The limit is ${bytesMax}.`);
}
