/** The entries of the log that change which version of a machine runs. */

import type { ByteReader, ByteWriter } from "../../platform/codec/bytes.ts";

/** Creates a machine, or upgrades it to this version. Without a name: activates this protocol version. */
export interface Activation {
  readonly name: string;
  readonly version: number;
  /**
   * Lets a machine go back from this version, or resume if it was suspended in it. Has no effect on a machine with
   * another version: the leader may not have applied all entries.
   */
  readonly from?: number;
}

/** Why a machine is suspended: by an operator, because too few members have its version, or because the only one stops. */
export type SuspensionCause = "operator" | "version" | "stop";
export const SUSPENSION_CAUSES: readonly SuspensionCause[] = ["operator", "version", "stop"];

/** Each continues "The machine is suspended". */
export const SUSPENSION_REASONS: Readonly<Record<SuspensionCause, string>> = {
  operator: "by an operator, until `cluster.resumeMachine` is called",
  version: "until a majority of the members runs a program with that version",
  stop: "until the node runs a program with that version",
};

/** Suspends a machine, if it has this version. */
export interface Suspension {
  readonly name: string;
  readonly version: number;
  /** Its state is also kept for the versions down to this one. */
  readonly oldest: number;
  readonly cause: SuspensionCause;
}

export const writeActivation = (writer: ByteWriter, { name, version, from = 0 }: Activation): ByteWriter =>
  writer.text(name).u32(version).u32(from);

/** Reads the rest of a payload. @throws RangeError if it is invalid */
export function readActivation(reader: ByteReader): Activation {
  const [name, version, from] = [reader.text(), reader.u32(), reader.u32()];
  reader.end();
  return from === 0 ? { name, version } : { name, version, from };
}

export const writeSuspension = (writer: ByteWriter, { name, version, oldest, cause }: Suspension): ByteWriter =>
  writer.text(name).u32(version).u32(oldest).u8(SUSPENSION_CAUSES.indexOf(cause));

/** Reads the rest of a payload. @throws RangeError if it is invalid */
export function readSuspension(reader: ByteReader): Suspension {
  const [name, version, oldest, cause] = [reader.text(), reader.u32(), reader.u32(), SUSPENSION_CAUSES[reader.u8()]];
  reader.end();
  if (cause === undefined) throw new RangeError("unknown cause of a suspension");
  return { name, version, oldest, cause };
}
