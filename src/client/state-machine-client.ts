/** The interface through which the key-value store and typed machines send commands, queries and watches. */

import type { CommandOptions, ReadOptions, WatchOptions } from "./options.ts";
import type { WatchSource } from "./watches.ts";

export interface StateMachineClient {
  /**
   * Sends a command, which the cluster applies once. Resolves with the decoded result.
   *
   * @param decode decodes the result. If it throws a `ConclaveError` or a `Rejection`, the call fails with that error.
   * Any other error becomes `UNKNOWN_OUTCOME`
   */
  submit<T>(command: Uint8Array, decode: (result: Uint8Array) => T, options: CommandOptions): Promise<T>;
  query(query: Uint8Array, options: ReadOptions): Promise<Uint8Array>;
  watch<Change>(
    source: WatchSource<Change>,
    options: WatchOptions,
  ): AsyncIterableIterator<Change & { readonly revision: number }>;
}
