/**
 * The commands with which a client uses its leases, and their results. They use the same session as the client's other
 * commands, so they take effect once and in order. Renewals are not commands, see `node.ts`.
 *
 *     u8         kind: different from the first byte of a call, see `target.ts`
 *     short text the id of the lease
 *     u53        the time to live in milliseconds, or the number of a handle, if the command has one
 *
 * The rest of the bytes is the call, if the command has one.
 */

import { ByteReader, ByteWriter, NO_BYTES } from "../../base/codec/bytes.ts";

/** The range of a time to live. */
export const MIN_TTL_MS = 10;
export const MAX_TTL_MS = 24 * 60 * 60 * 1_000;

/**
 * The format of a lease's id. The client chooses the id at random and keeps it secret, because nodes accept the id as
 * proof of ownership.
 */
export const LEASE_ID = /^[\w-]{1,64}$/;

export type LeaseCommand = { readonly id: string } & (
  | { readonly type: "open"; readonly ttlMs: number }
  /** Applies a command of a machine, which can attach something, such as a lock or a key, to the handle. */
  | { readonly type: "call"; readonly handle: number; readonly call: Uint8Array }
  /** Ends the attachments of one handle. */
  | { readonly type: "release"; readonly handle: number }
  /** Ends the lease with all its attachments. */
  | { readonly type: "end" }
  /** Returns a fencing token: a number that is larger than all earlier tokens. */
  | { readonly type: "token" }
);

const TYPES = ["open", "call", "release", "end", "token"] as const;
const FIRST_KIND = 16;

export function isLeaseCommand(bytes: Uint8Array): boolean {
  const kind = bytes[0] ?? 0;
  return kind >= FIRST_KIND && kind < FIRST_KIND + TYPES.length;
}

export function encodeLeaseCommand(command: LeaseCommand): Uint8Array {
  const writer = new ByteWriter(80 + (command.type === "call" ? command.call.byteLength : 0));
  writer.u8(FIRST_KIND + TYPES.indexOf(command.type)).shortText(command.id);
  if (command.type === "open") writer.u53(command.ttlMs);
  if (command.type === "call" || command.type === "release") writer.u53(command.handle);
  if (command.type === "call") writer.raw(command.call);
  return writer.finish();
}

/** @throws RangeError, TypeError if the bytes are not a valid command */
export function decodeLeaseCommand(bytes: Uint8Array): LeaseCommand {
  const reader = new ByteReader(bytes);
  const type = TYPES[reader.u8() - FIRST_KIND];
  const id = reader.internedText();
  if (type === undefined || !LEASE_ID.test(id)) throw new RangeError("the command of a lease is invalid");
  if (type === "end" || type === "token") return { type, id };
  const number = reader.u53();
  if (type === "release") return { type, id, handle: number };
  if (type === "call") return { type, id, handle: number, call: reader.raw(reader.remaining) };
  if (number < MIN_TTL_MS || number > MAX_TTL_MS) throw new RangeError(`a lease can't live for ${number} ms`);
  return { type, id, ttlMs: number };
}

/** Returns the calls of machines among commands, with or without a lease. @throws like `decodeLeaseCommand` */
export function callsAmong(commands: readonly Uint8Array[]): readonly Uint8Array[] {
  if (!commands.some(isLeaseCommand)) return commands;
  return commands.flatMap((bytes) => {
    if (!isLeaseCommand(bytes)) return [bytes];
    const command = decodeLeaseCommand(bytes);
    return command.type === "call" ? [command.call] : [];
  });
}

/**
 * The statuses of a lease command:
 *
 * - `empty`, `attached`: the handle has no attachments after the command, or has some. After `end`, this is about the
 *   whole lease.
 * - `ended`: nothing was done, because the lease has ended.
 * - `full`: nothing was done, because the cluster has too many leases.
 * - `early`: nothing was done, because a lease from before a restore or a forced cluster may not have expired yet.
 */
const STATUSES = ["empty", "attached", "ended", "full", "early"] as const;

export interface LeaseResult {
  readonly status: (typeof STATUSES)[number];
  /** The result of the call, or the token. */
  readonly result: Uint8Array;
}

export const encodeLeaseResult = (status: LeaseResult["status"], result: Uint8Array = NO_BYTES): Uint8Array =>
  new ByteWriter(1 + result.byteLength).u8(STATUSES.indexOf(status)).raw(result).finish();

/** @throws RangeError if the bytes are not a valid result */
export function decodeLeaseResult(bytes: Uint8Array): LeaseResult {
  const status = STATUSES[bytes[0] ?? -1];
  if (status === undefined) throw new RangeError("the result of a lease's command is invalid");
  return { status, result: bytes.subarray(1) };
}
