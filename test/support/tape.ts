/** A `StateMachine` for tests. */

import type { StateMachine } from "../../src/index.ts";

/** Keeps all bytes of its commands. A command returns their number, modulo 256. */
export class Tape implements StateMachine {
  #bytes = new Uint8Array();

  apply(command: Uint8Array): Uint8Array {
    this.#bytes = Buffer.concat([this.#bytes, command]);
    return Uint8Array.of(this.#bytes.length);
  }

  query(): Uint8Array {
    return this.#bytes;
  }

  snapshot(): Uint8Array {
    return this.#bytes;
  }

  restore(snapshot: Uint8Array): void {
    this.#bytes = new Uint8Array(snapshot);
  }
}
