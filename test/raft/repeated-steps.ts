/** Repeats every step of the servers in a test from its captured inputs, and compares the states. */

import { isDeepStrictEqual } from "node:util";
import { decodeValue, encodeValue } from "../../src/base/codec/value-codec.ts";
import { type Raft, type RaftInput, step } from "../../src/raft/index.ts";
import {
  type CapturedInput,
  type CapturedRaft,
  captureInput,
  captureRaft,
  restoreInput,
  restoreRaft,
} from "./capture.ts";
import type { Server } from "./server.ts";

const transferred = <T>(value: T): T => decodeValue(encodeValue(value)) as T;

export class RepeatedSteps {
  /** The repeated state of each running core. */
  readonly #repeated = new WeakMap<Raft, Raft>();
  count = 0;

  /** Called after each step. The first one of a server is not repeated: it provides the state from which the others start. */
  check({ id, raft }: Server, inputs: readonly RaftInput[]): void {
    const repeated = this.#repeated.get(raft);
    if (repeated === undefined) {
      this.#repeated.set(raft, restoreRaft(transferred<CapturedRaft>(captureRaft(raft))));
      return;
    }
    step(repeated, transferred<CapturedInput[]>(inputs.map(captureInput)).map(restoreInput), raft.nowMs);
    this.count++;
    if (isDeepStrictEqual(captureRaft(repeated), captureRaft(raft))) return;
    const types = inputs.map(({ type }) => type).join(", ");
    throw new Error(`the repeated state of ${id} differs after a step with the inputs ${types}`);
  }
}
