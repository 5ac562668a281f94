/** Snapshots of a state in the custom format of its machine, see `MachineOptions.snapshot`. */

import { ByteReader, ByteWriter } from "../../platform/codec/bytes.ts";
import { ConclaveError, messageOf } from "../../platform/errors.ts";
import { MAX_PIECE_BYTES } from "../pieces.ts";
import type { SnapshotFormat } from "./definition.ts";

/** Splits the bytes of `SnapshotFormat.save` into pieces. The first piece contains their total length. */
export function* splitSnapshot(bytes: Uint8Array): Generator<Uint8Array> {
  yield new ByteWriter().u53(bytes.byteLength).finish();
  for (let at = 0; at < bytes.byteLength; at += MAX_PIECE_BYTES) yield bytes.subarray(at, at + MAX_PIECE_BYTES);
}

/** Reads a state from the pieces of `splitSnapshot`. Has the same methods as `PlainStateReader`. */
export class CustomStateReader {
  readonly #machineName: string;
  readonly #format: SnapshotFormat<unknown>;
  readonly #pieces: Uint8Array[] = [];
  /** The total length; null before the first piece. */
  #byteLength: number | null = null;
  #missingBytes = 0;

  constructor(machineName: string, format: SnapshotFormat<unknown>) {
    this.#machineName = machineName;
    this.#format = format;
  }

  add(piece: Uint8Array): void {
    if (this.#byteLength === null) {
      const reader = new ByteReader(piece);
      this.#byteLength = reader.u53();
      this.#missingBytes = this.#byteLength;
      reader.end();
      return;
    }
    if (piece.byteLength > this.#missingBytes) {
      throw new RangeError(`${piece.byteLength - this.#missingBytes} bytes too many`);
    }
    this.#missingBytes -= piece.byteLength;
    this.#pieces.push(piece.slice());
  }

  finish(): unknown {
    if (this.#byteLength === null || this.#missingBytes > 0) {
      throw new RangeError("the last pieces of a state are missing");
    }
    const bytes = new Uint8Array(this.#byteLength);
    let at = 0;
    for (const piece of this.#pieces) {
      bytes.set(piece, at);
      at += piece.byteLength;
    }
    try {
      return this.#format.load(bytes);
    } catch (cause) {
      const remedy = 'Correct its "snapshot.load". Another format needs the next "version".';
      const message = `"${this.#machineName}" can't load its state: ${messageOf(cause)}. ${remedy}`;
      throw new ConclaveError("MACHINE_FAILED", message, { cause });
    }
  }
}
