/** A value in shared memory. One thread writes it, and another one reads the newest version without waiting. */

import { Buffer } from "node:buffer";

/** The size of each of the two slots. Unused parts cost no memory, because the system allocates pages on first use. */
const SLOT_BYTES = 1024 * 1024;
/** The header holds the number of writes, and the length of the text in each of the two slots. */
const HEADER_BYTES = 12;

/** Writes alternate between two slots, so that one slot is complete even if the writer is interrupted or ends. */
export class SharedJson<T> {
  readonly memory: SharedArrayBuffer;
  readonly #header: Int32Array;
  readonly #bytes: Buffer;
  #last: { readonly writes: number; readonly value: T } | null = null;

  /** @param memory the `memory` of the other thread's `SharedJson` */
  constructor(memory = new SharedArrayBuffer(HEADER_BYTES + 2 * SLOT_BYTES)) {
    this.memory = memory;
    this.#header = new Int32Array(memory, 0, 3);
    this.#bytes = Buffer.from(memory, HEADER_BYTES);
  }

  /** @param value has at most 1 MiB as JSON */
  write(value: T): void {
    const slot = (Atomics.load(this.#header, 0) + 1) & 1;
    Atomics.store(this.#header, 1 + slot, this.#bytes.write(JSON.stringify(value), slot * SLOT_BYTES, SLOT_BYTES));
    Atomics.add(this.#header, 0, 1);
  }

  /** Returns the newest value. Call it only after the first write. */
  read(): T {
    for (;;) {
      const writes = Atomics.load(this.#header, 0);
      if (writes === this.#last?.writes) return this.#last.value;
      const start = (writes & 1) * SLOT_BYTES;
      const text = this.#bytes.toString("utf8", start, start + Atomics.load(this.#header, 1 + (writes & 1)));
      // Retry if another write has finished, because the write after that might already have begun to overwrite this
      // slot.
      if (Atomics.load(this.#header, 0) !== writes) continue;
      this.#last = { writes, value: JSON.parse(text) };
      return this.#last.value;
    }
  }
}
