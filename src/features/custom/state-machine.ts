/** The interface of a state machine that a program replicates with the option `machine`. */

import { invalidArgument } from "../../base/errors.ts";

/**
 * A replicated state machine, as the Raft paper describes it. Every node has an instance, and passes it the same
 * commands in the same order. Commands, queries, results and snapshots are bytes in a format of your choice. All
 * methods are synchronous.
 *
 * Conclave does not make a machine deterministic. For your own data and rules, `defineActor` is usually the better
 * choice, because its methods can be ordinary code.
 *
 * @example
 * ```ts
 * import type { StateMachine } from "conclave";
 * import { testCluster } from "conclave/testing";
 *
 * class Sum implements StateMachine {
 *   #sum = 0;
 *   apply([amount = 0]: Uint8Array): Uint8Array {
 *     this.#sum = (this.#sum + amount) % 256;
 *     return Uint8Array.of(this.#sum);
 *   }
 *   query(): Uint8Array {
 *     return Uint8Array.of(this.#sum);
 *   }
 *   snapshot(): Uint8Array {
 *     return Uint8Array.of(this.#sum);
 *   }
 *   restore([sum = 0]: Uint8Array): void {
 *     this.#sum = sum;
 *   }
 * }
 * await using cluster = await testCluster({ machine: () => new Sum() });
 * await cluster.client.command(Uint8Array.of(2));
 * console.log(await cluster.client.command(Uint8Array.of(3))); // Uint8Array(1) [ 5 ]
 * ```
 */
export interface StateMachine {
  /**
   * Applies a committed command, and returns the result for `client.command`. The new state and the result must depend
   * only on the old state and the command, and not on a clock, random numbers or I/O.
   *
   * If it throws, or returns something other than bytes, the call fails with `MACHINE_FAILED`, and the nodes continue
   * with the next command. A `Rejection` reaches the caller unchanged. Earlier changes by `apply` are not rolled back,
   * so check a command before you change the state.
   */
  apply(command: Uint8Array): Uint8Array;
  /** Returns the result of `client.query`. Only one node runs a query, so it must not change the state. */
  query(query: Uint8Array): Uint8Array;
  /** Encodes the whole state. Equal states must give equal bytes, because the nodes compare their snapshots. */
  snapshot(): Uint8Array;
  /** Sets the state to that of a snapshot. It is called at most once, on a new instance. */
  restore(snapshot: Uint8Array): void;
}

const METHODS = ["apply", "query", "snapshot", "restore"] as const;

/** Checks the option `machine` by calling it. @throws ConclaveError `INVALID_ARGUMENT`, or the function's error */
export function checkStateMachine(create: () => StateMachine): void {
  const example = "Write it as `machine: () => new MyMachine()`.";
  const machine: Partial<StateMachine> | undefined = create();
  const missing = METHODS.find((method) => typeof machine?.[method] !== "function");
  if (missing !== undefined) {
    throw invalidArgument(`The option "machine" has returned a value without the method "${missing}". ${example}`);
  }
  if (create() !== machine) return;
  const reason = "A node applies its log to a new object, so each call must create one.";
  throw invalidArgument(`The option "machine" has returned the same object twice. ${reason} ${example}`);
}
