/**
 * Runs the `StateMachine` of the option `machine` beside the machines of the other features. Only its four methods are
 * ever read, so its other members can have any names.
 */

import { asPlainBytes, ByteWriter } from "../../base/codec/bytes.ts";
import { ConclaveError, messageOf } from "../../base/errors.ts";
import { MAX_RESPONSE_BYTES } from "../../base/limits.ts";
import { MAX_PIECE_BYTES } from "../../machine/pieces.ts";
import { type AnyMachine, defineMachine } from "../../machine/typed/definition.ts";
import { Tables, type TablesLoader } from "../../machine/typed/tables.ts";
import { CUSTOM_MACHINE } from "../../transport/protocol/machine-calls.ts";
import { invalid } from "../shared/checks.ts";
import type { StateMachine } from "./state-machine.ts";

/** Leaves space for the status and the length that precede a result. */
const MAX_RESULT_BYTES = MAX_RESPONSE_BYTES - 64;

/** A state without tables. Its snapshot is that of the `StateMachine`, and it does not count towards the quota. */
class CustomState extends Tables {
  readonly machine: StateMachine;

  constructor(machine: StateMachine) {
    super();
    this.machine = machine;
  }

  override snapshot(): Iterable<Uint8Array> {
    try {
      // Copies the bytes, because later commands might change them while the pieces are read.
      return splitIntoPieces(new Uint8Array(requireBytes("snapshot", this.machine.snapshot())));
    } catch (cause) {
      throw failure("snapshot", cause, "The log grows until the method is corrected.");
    }
  }

  override load(): TablesLoader {
    const snapshot = new ByteWriter();
    return {
      add: (piece) => void snapshot.raw(piece),
      finish: () => {
        try {
          rejectPromise("restore", this.machine.restore(new Uint8Array(snapshot.finish())));
        } catch (cause) {
          throw failure("restore", cause, "It has to read all snapshots that earlier versions of the program wrote.");
        }
        return this;
      },
    };
  }
}

/** The definition that clients call. Only `customMachineOf` can create its state. */
export const custom = defineMachine({
  name: CUSTOM_MACHINE,
  state: (): CustomState => {
    throw new TypeError("there is no StateMachine");
  },
  // The quota rejects a command after it has run, but a `StateMachine` has no rollback.
  kinds: { apply: "bookkeeping" },
  commands: {
    apply({ machine }, command: Uint8Array) {
      if (!(command instanceof Uint8Array)) throw invalid("The command must be a Uint8Array.");
      return toResult("apply", machine.apply(asPlainBytes(command)));
    },
  },
  queries: {
    /** Fails with `MACHINE_INACTIVE` on a node without the option. */
    exists: () => true,
    query({ machine }, query: Uint8Array) {
      if (!(query instanceof Uint8Array)) throw invalid("The query must be a Uint8Array.");
      return toResult("query", machine.query(asPlainBytes(query)));
    },
  },
});

/** Returns the definition that nodes run. */
export const customMachineOf = (create: () => StateMachine): AnyMachine => ({
  ...custom,
  state: () => {
    try {
      return new CustomState(create());
    } catch (cause) {
      throw failure("machine", cause, "The option has to return a new StateMachine at each call.");
    }
  },
});

function toResult(method: string, value: unknown): Uint8Array {
  // Nodes compare their results, and a machine might return a `Buffer` only before it was restored.
  const result = asPlainBytes(requireBytes(method, value));
  if (result.byteLength <= MAX_RESULT_BYTES) return result;
  throw new RangeError(`${method}() has returned ${result.byteLength} bytes. The limit is ${MAX_RESULT_BYTES} bytes`);
}

function requireBytes(method: string, value: unknown): Uint8Array {
  if (value instanceof Uint8Array) return value;
  rejectPromise(method, value);
  throw new TypeError(`${method}() must return a Uint8Array, not a value of the type ${typeof value}`);
}

function rejectPromise(method: string, value: unknown): void {
  if (!(value instanceof Promise)) return;
  value.catch(() => {}); // An unhandled rejection would end the process of every node.
  throw new TypeError(`${method}() must not be asynchronous`);
}

const failure = (method: string, cause: unknown, remedy: string): ConclaveError =>
  new ConclaveError("MACHINE_FAILED", `The StateMachine failed in ${method}(): ${messageOf(cause)}. ${remedy}`, {
    cause,
  });

function* splitIntoPieces(bytes: Uint8Array): Generator<Uint8Array> {
  for (let at = 0; at < bytes.byteLength; at += MAX_PIECE_BYTES) yield bytes.subarray(at, at + MAX_PIECE_BYTES);
}
