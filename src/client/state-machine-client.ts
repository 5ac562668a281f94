/** Access to the replicated state machine: what the key-value store and typed machines need of the client actor. */

import type { CommandOptions, ReadOptions, WatchOptions } from "./options.ts";
import type { WatchSource } from "./watches.ts";

export interface StateMachineClient {
  /**
   * Applies a command once, and resolves with what `decode` returns for its result.
   *
   * @param decode a `ConclaveError` or a `Rejection` that it throws rejects the call; any other error rejects it with `UNKNOWN_OUTCOME`
   */
  submit<T>(command: Uint8Array, decode: (result: Uint8Array) => T, options: CommandOptions): Promise<T>;
  query(query: Uint8Array, options: ReadOptions): Promise<Uint8Array>;
  watch<Change>(
    source: WatchSource<Change>,
    options: WatchOptions,
  ): AsyncIterableIterator<Change & { readonly revision: number }>;
}
