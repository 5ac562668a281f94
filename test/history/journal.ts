/** The `StateMachine` of the stored history, which concatenates its commands. Stored logs depend on its behaviour. */

import type { StateMachine } from "../../src/index.ts";

export class Journal implements StateMachine {
  #bytes: Uint8Array = new Uint8Array();

  apply(command: Uint8Array): Uint8Array {
    if (command.length === 0) throw new RangeError("The command is empty.");
    this.#bytes = Uint8Array.of(...this.#bytes, ...command);
    return this.#bytes;
  }

  query(): Uint8Array {
    return this.#bytes;
  }

  snapshot(): Uint8Array {
    return this.#bytes;
  }

  restore(snapshot: Uint8Array): void {
    this.#bytes = snapshot;
  }
}
