import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import type { ApplyContext } from "../../../src/machine/index.ts";

/** A key-value store that returns a different result on each node. */
export class DivergingMachine extends KeyValueMachine {
  override apply(command: Uint8Array, context: ApplyContext): Uint8Array {
    return Uint8Array.from([...super.apply(command, context), Math.floor(Math.random() * 256)]);
  }
}
