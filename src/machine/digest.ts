/** The SHA-256 hash of a snapshot, by which nodes compare their states. */

import { createHash } from "node:crypto";
import type { SnapshotPiece } from "../base/codec/payload.ts";
import { checksumOf } from "../base/codec/payload-checksum.ts";

export class Digest {
  readonly #hash = createHash("sha256");

  /**
   * Adds a piece. Its length is hashed too, so splitting the same bytes into different pieces gives a different digest.
   * Of a payload, the checksum is hashed, and not its place, which differs between nodes.
   */
  add(piece: SnapshotPiece): void {
    if (piece instanceof Uint8Array) this.#hash.update(`${piece.byteLength}:`).update(piece);
    else
      this.#hash.update(piece.map((payload) => `${payload.id} ${payload.byteLength} ${checksumOf(payload)},`).join(""));
  }

  /** The digest of all pieces so far, in 64 hexadecimal digits. */
  get value(): string {
    return this.#hash.copy().digest("hex");
  }
}
