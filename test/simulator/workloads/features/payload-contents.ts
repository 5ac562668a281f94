/** The bytes of every payload that a command has added, so that checkers need not read the disk of a node. */

import type { Hole, PayloadHandle } from "../../../../src/base/codec/payload.ts";
import { fillHoles } from "../../../../src/base/codec/value-codec.ts";
import type { RawMachine } from "../../../../src/machine/index.ts";
import { payloadsOf } from "../../checkers/observed-machine.ts";

export class PayloadContents {
  readonly #byId = new Map<number, Uint8Array>();

  /** Copies the new payloads of a state. Call it right after their command, while they are still in memory. */
  addFrom(machine: RawMachine): void {
    for (const payload of payloadsOf(machine)) this.#get(payload);
  }

  /** Returns a response as a client must receive it. */
  fill(response: Uint8Array, holes: readonly Hole[] = []): Uint8Array {
    return holes.length === 0 ? response : fillHoles(response, holes, (payload) => this.#get(payload));
  }

  /** Returns the pieces of a machine's snapshot, followed by its payloads. */
  snapshotOf(machine: RawMachine): Uint8Array[] {
    const payloads: PayloadHandle[] = [];
    return [...machine.snapshot(payloads), ...payloads.map((payload) => this.#get(payload))];
  }

  #get({ id, home }: PayloadHandle): Uint8Array {
    const content = this.#byId.get(id) ?? (home instanceof Uint8Array ? home.slice() : null);
    if (content === null) throw new RangeError(`no command has added the payload ${id}`);
    this.#byId.set(id, content);
    return content;
  }
}
