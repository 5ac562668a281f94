/** The entries of the log that change which version of a machine runs. */

import type { ByteReader, ByteWriter } from "../../platform/codec/bytes.ts";

/** The version of a machine that the cluster does not run. */
export const NO_VERSION = 0;

/**
 * Creates a machine, or upgrades it to this version. If `name` is empty, activates this version of the protocol
 * instead.
 */
export interface Activation {
  readonly name: string;
  readonly version: number;
}

/** Takes a machine back to a version. Activations of the machine have no effect until it is unpinned. */
export interface Pin {
  readonly name: string;
  /** `NO_VERSION` removes the machine, and null unpins it. */
  readonly version: number | null;
  /** The active version when the leader checked the request. If that has changed, the entry has no effect. */
  readonly from: number;
}

export type MachineSwitch = ({ readonly type: "activate" } & Activation) | ({ readonly type: "pin" } & Pin);

export const writeActivation = (writer: ByteWriter, { name, version }: Activation): ByteWriter =>
  writer.text(name).u32(version);

/** Reads the rest of a payload. @throws RangeError if it is invalid */
export function readActivation(reader: ByteReader): Activation {
  const activation = { name: reader.text(), version: reader.u32() };
  reader.end();
  return activation;
}

export const writePin = (writer: ByteWriter, { name, version, from }: Pin): ByteWriter =>
  writer
    .text(name)
    .u32(from)
    .u8(Number(version !== null))
    .u32(version ?? 0);

/** Reads the rest of a payload. @throws RangeError if it is invalid */
export function readPin(reader: ByteReader): Pin {
  const [name, from, isPinned, version] = [reader.text(), reader.u32(), reader.u8() === 1, reader.u32()];
  reader.end();
  return { name, version: isPinned ? version : null, from };
}
