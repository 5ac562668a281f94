/** Unlike the `connect` of "conclave/client", the `connect` of "conclave" also accepts `dataDir` and `storage`. */

import { withAsyncStack } from "../base/api/async-stacks.ts";
import { checkOptions } from "../base/api/options.ts";
import { readSettings } from "../base/api/settings.ts";
import { bindCallbacks, withoutContext } from "../base/async/async-context.ts";
import { invalidArgument } from "../base/errors.ts";
import { type Client, connect as connectToAddresses } from "../client.ts";
import { CONNECT_OPTIONS, type ConnectOptions, rejectAccessToken } from "../features/options.ts";
import { isNextBuild, joinNothing } from "./next-build.ts";
import { connectToOneHost } from "./one-host/join.ts";
import type { FollowOptions } from "./options.ts";
import { checkStorage, type NodeStorage } from "./storage.ts";

/** The options of `connect` for a script whose program calls `join` on one host, or with `storage`. */
export interface ScriptOptions extends FollowOptions {
  /**
   * The data directory of the program on one host, by default ".conclave". A relative path is resolved as in `join`.
   */
  readonly dataDir?: string | undefined;
  /** The same `storage` that the program passes to `join`. */
  readonly storage?: NodeStorage | undefined;
}

const ALL_OPTIONS = { ...CONNECT_OPTIONS, dataDir: "string?", storage: "unknown?" };

/** These options conflict with `dataDir` and `storage`, which already say where the node is. */
const ADDRESS_OPTIONS = ["nodes", "directories", "cluster"];
/** These options conflict with `dataDir`, because the client gets its secret from the process that runs the node. */
const NETWORK_OPTIONS = ["secret", "tls", "insecure", "environment"];

/**
 * Connects to a cluster: by the addresses of its nodes, or by the `dataDir` or `storage` that a program passes to
 * `join`. If the cluster is not available, each call waits for it until the call's timeout. The client never runs a
 * node, and it creates neither a folder nor tables.
 *
 * @example
 * ```ts
 * import { connect, join } from "conclave";
 *
 * await using node = await join({ dataDir: folder }); // In your program.
 *
 * await using client = await connect({ dataDir: folder }); // In a script.
 * await client.queue("mails").push({ to: "ann@example.com" });
 * ```
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if an option is wrong, or no option names a cluster; `SECRET_INVALID`; with
 * `storage` also `DATABASE_UNREACHABLE`, `DATABASE_REJECTED` and `DATA_TOO_NEW`
 */
export async function connect(options: ConnectOptions | ScriptOptions): Promise<Client> {
  rejectAccessToken(options);
  checkOptions<object>("connect", options, ALL_OPTIONS);
  const { dataDir, storage, ...rest } = options as ScriptOptions;
  if (dataDir === undefined && storage === undefined) return connectToAddresses(rest);
  const [name, others] =
    storage === undefined
      ? ["dataDir", [...ADDRESS_OPTIONS, ...NETWORK_OPTIONS]]
      : ["storage", [...ADDRESS_OPTIONS, "dataDir"]];
  const other = others.find((one) => Reflect.get(options, one) !== undefined);
  if (other !== undefined) {
    throw invalidArgument(`The option "${other}" of connect has no effect beside "${name}". Leave it out.`);
  }
  if (dataDir === "") throw invalidArgument('The option "dataDir" of connect is empty. Name a folder.');
  if (storage !== undefined) checkStorage("connect", storage);
  if (isNextBuild()) return joinNothing().client;
  const bound = readSettings(bindCallbacks(rest));
  return withAsyncStack(withoutContext(() => storage?.connect(bound) ?? connectToOneHost(dataDir as string, bound)));
}
