/**
 * Detects stale reads. A node that serves a read must have applied at least as much of the log as any node had
 * applied when the client sent the read (thesis, 6.4). Checking values alone would reveal a stale node only if the
 * key has changed.
 */

import { ByteReader, ByteWriter } from "../../../../src/base/codec/bytes.ts";
import { decodeQuery } from "../../../../src/features/key-value/commands.ts";
import type { RawMachine } from "../../../../src/machine/index.ts";
import { observeCommands } from "../../checkers/observed-machine.ts";

const PREFIX = "probe-";

export class ReadProbes {
  /** The index that a node must have applied to serve the read of each key. */
  readonly #requiredIndexes = new Map<string, number>();
  /** The highest index that any node has applied. */
  #appliedIndex = 0;
  #error: string | null = null;

  /** Returns a key to read once. It is never written. */
  createKey(): string {
    const key = `${PREFIX}${this.#requiredIndexes.size}`;
    this.#requiredIndexes.set(key, this.#appliedIndex);
    return key;
  }

  /** The first stale read that was found. */
  get error(): string | null {
    return this.#error;
  }

  /** Returns a state machine whose reads are checked. Its snapshots contain the applied index. */
  observe(machine: RawMachine): RawMachine {
    let appliedIndex = 0;
    const observed = observeCommands(machine, (_command, { index }) => {
      appliedIndex = index;
      this.#appliedIndex = Math.max(this.#appliedIndex, appliedIndex);
    });
    return {
      ...observed,
      query: (bytes, time) => {
        const query = decodeQuery(bytes);
        const requiredIndex = query.op === "get" ? (this.#requiredIndexes.get(query.key) ?? 0) : 0;
        if (appliedIndex < requiredIndex) {
          const required = `entry ${requiredIndex} was applied before the client sent it`;
          this.#error ??= `a node serves a read at entry ${appliedIndex}, but ${required}`;
        }
        return machine.query(bytes, time);
      },
      snapshot: () => withIndex(appliedIndex, machine.snapshot()),
      restore: async (pieces) => {
        const iterator = pieces[Symbol.asyncIterator]();
        const { done, value } = await iterator.next();
        if (done === true) throw new RangeError("the snapshot is empty");
        await machine.restore({ [Symbol.asyncIterator]: () => iterator });
        appliedIndex = new ByteReader(value).u53();
      },
    };
  }
}

function* withIndex(index: number, pieces: Iterable<Uint8Array>): Generator<Uint8Array> {
  yield new ByteWriter(8).u53(index).finish();
  yield* pieces;
}
