/** The SHA-256 hash of a snapshot, by which replicas compare their states. */

import { createHash } from "node:crypto";

export class Digest {
  readonly #hash = createHash("sha256");

  /**
   * Adds a piece. Its length is hashed too, so splitting the same bytes into different pieces gives a different digest.
   */
  add(piece: Uint8Array): void {
    this.#hash.update(`${piece.byteLength}:`).update(piece);
  }

  /** The digest of all pieces so far, in 64 hexadecimal digits. */
  get value(): string {
    return this.#hash.copy().digest("hex");
  }
}
