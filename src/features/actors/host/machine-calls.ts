/** The calls that methods of actors make to state machines. */

import type { MachineClient } from "../../../client/machine-client.ts";
import type { CallOptions } from "../../../client/options.ts";
import type { Machine } from "../../../machine/typed/definition.ts";
import { linkAbort } from "../../../platform/runtime/abort.ts";

/** Returns the client of a state machine. */
export type GetMachine = <State, Change, C, Q, A>(
  definition: Machine<State, Change, C, Q, A>,
) => MachineClient<C, Q, A, Change>;

type Call = (args?: unknown, options?: CallOptions) => unknown;

/** Returns a client whose calls are aborted together with the running method, and have no timeout by default. */
export function bindToRun<Client extends object>(client: Client, run: { readonly signal: AbortSignal }): Client {
  const withSignal = (options: CallOptions = {}): CallOptions => ({
    ...options,
    signal: linkAbort(new AbortController(), run.signal, options.signal),
  });
  const bind = (name: string, call: Call): Call =>
    name === "changes"
      ? (options) => call(withSignal(options as CallOptions | undefined))
      : (args, options) =>
          call(args, { ...withSignal(options), timeoutMs: options?.timeoutMs ?? Number.POSITIVE_INFINITY });
  return Object.fromEntries(Object.entries(client).map(([name, call]) => [name, bind(name, call)])) as Client;
}
