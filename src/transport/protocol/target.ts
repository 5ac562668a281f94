/**
 * The target of a command or query: a header that names the machine, the command and its keys. The keys are encoded
 * only in this header.
 *
 *     u8         type: see `KINDS`
 *     short text machine
 *     short text name
 *     count      keys, each a short text
 *
 * The rest of the bytes is for the machine.
 */

import { ByteReader, type ByteWriter } from "../../base/codec/bytes.ts";

/** `changes` requests changes that a machine has emitted. */
const KINDS = { command: 0, query: 1, changes: 2 } as const;
const TYPES = Object.keys(KINDS) as (keyof typeof KINDS)[];

export interface Target {
  readonly type: keyof typeof KINDS;
  /** "" for the key-value store. */
  readonly machine: string;
  /** The name of the command or query; "" if the type has none. */
  readonly name: string;
  /** The keys of the call; "" if it has none. */
  readonly keys: readonly string[];
}

/** The maximum number of keys of a call. That is more than the longest transaction has. */
const MAX_KEYS = 2_000;

export function writeTarget(writer: ByteWriter, { type, machine, name, keys }: Target): ByteWriter {
  writer.u8(KINDS[type]).shortText(machine).shortText(name).count(keys.length);
  for (const key of keys) writer.shortText(key);
  return writer;
}

/**
 * Reads the target. The remaining bytes are for the machine. @throws RangeError, TypeError if the target is not valid
 */
export function readTarget(reader: ByteReader): Target {
  const kind = reader.u8();
  const type = TYPES[kind];
  if (type === undefined) throw new RangeError(`unknown type of call: ${kind}`);
  const machine = reader.internedText();
  const name = reader.internedText();
  const count = reader.count();
  // A shortcut for the common case of one key.
  if (count === 1) return { type, machine, name, keys: [reader.shortText()] };
  if (count > MAX_KEYS) throw new RangeError(`a call can't have ${count} keys`);
  const keys: string[] = [];
  for (let left = count; left > 0; left--) keys.push(reader.shortText());
  return { type, machine, name, keys };
}

/**
 * Returns the target of a command or query without decoding the rest. @throws RangeError, TypeError if it is not valid
 */
export const targetOf = (call: Uint8Array): Target => readTarget(new ByteReader(call));

/** Returns the name of the machine that a call is for. Faster than `targetOf`. @throws like `targetOf` */
export function machineNameOf(call: Uint8Array): string {
  const reader = new ByteReader(call);
  reader.skip(1);
  return reader.internedText();
}

/** Describes a command or query for tracing. Returns empty fields if its target is not valid. */
export function describeCall(call: Uint8Array): Pick<Target, "machine" | "name" | "keys"> {
  try {
    const { type, machine, name, keys } = targetOf(call);
    return { machine, name: name === "" ? type : name, keys };
  } catch {
    return { machine: "", name: "", keys: [] };
  }
}

/**
 * Returns true if a call is for the root machine, which has no name. Faster than `targetOf`, which that machine calls
 * later.
 */
export const isForRootMachine = ({ 1: machineLength }: Uint8Array): boolean => machineLength === 0;

export const isChangesQuery = ([kind]: Uint8Array): boolean => kind === KINDS.changes;
