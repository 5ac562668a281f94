/**
 * A payload is a large value of the replicated state that commands never read, such as the data of a job. The state has
 * a handle in its place, so that each node can move the bytes to its disk. The guide "Payloads on disk" has the design.
 */

import { isObject } from "./plain-value.ts";

/** Smaller values stay in memory, where they take hardly more than a handle and its bookkeeping. */
export const MIN_PAYLOAD_BYTES = 256;

/** Stands for a payload. Only `id`, `byteLength` and the checksum are the same on all nodes. */
export class PayloadHandle {
  /** Unique among the payloads of a machine. Nodes use it to ask each other for a payload. */
  readonly id: number;
  readonly byteLength: number;
  /** The bytes until a snapshot has written them, and then the name of their file. Null if they were damaged. */
  home: Uint8Array | string | null;
  /** The position of the payload's record in its file. */
  offset: number;
  /** The cache of `checksumOf`. It is set before the handle drops its bytes. */
  checksum: number | null;

  constructor(id: number, byteLength: number, home: PayloadHandle["home"], offset = 0, checksum: number | null = null) {
    this.id = id;
    this.byteLength = byteLength;
    this.home = home;
    this.offset = offset;
    this.checksum = checksum;
  }
}

/** Returns the size of a value if it is a payload, and otherwise 0. */
export const payloadBytesOf = (value: unknown): number => (value instanceof PayloadHandle ? value.byteLength : 0);

/** A piece of a snapshot: bytes, or the handles to which the following bytes refer, in their order. */
export type SnapshotPiece = Uint8Array | readonly PayloadHandle[];

/** The position in an encoded response at which the node has to insert a payload before it sends the response. */
export interface Hole {
  readonly payload: PayloadHandle;
  /**
   * The number of bytes after the hole. Unlike an offset, it stays right if a lease puts its status before the
   * response.
   */
  readonly bytesAfter: number;
}

/** Returns the size of the payloads of a response. */
export const bytesInHoles = (holes: readonly Hole[] | undefined): number =>
  holes?.reduce((sum, { payload }) => sum + payload.byteLength, 0) ?? 0;

/** The value that a client gets in place of a payload that is damaged on the node's disk, or can't be read now. */
export type MissingPayload =
  /** No member has an intact copy. */
  | { readonly isLost: true }
  /** The payload can come back, so the job should wait for `delayMs`. */
  | { readonly isLost: false; readonly delayMs: number };

export const isMissingPayload = (value: unknown): value is MissingPayload => isObject(value) && "isLost" in value;
