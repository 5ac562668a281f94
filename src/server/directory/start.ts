/** Starts a directory. */

import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { LIMIT_OPTIONS, type Limits } from "../../platform/limits.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { type ActorEvent, ActorSystem, harmless, normalUrl } from "../../transport/mailbox/index.ts";
import { DIRECTORY_ACTOR, directoryProtocol } from "../../transport/protocol/directory.ts";
import type { Member } from "../../transport/protocol/node.ts";
import { checkMembers } from "../options.ts";
import { type DirectoryEvent, directoryActor } from "./directory.ts";

/** The options of `startDirectory`. */
export interface DirectoryOptions {
  readonly environment: ClientEnvironment;
  readonly cluster: string;
  /** The address at which nodes and clients reach the directory. */
  readonly url: string;
  readonly host: string;
  readonly port: number;
  /** The configured nodes. Only they can register their names and claim to be the leader, until one of them reports other members. */
  readonly members: readonly Member[];
  readonly allowedOrigins: readonly string[];
  readonly limits: Limits;
  readonly onEvent: (event: ActorEvent | DirectoryEvent) => void;
}

const DIRECTORY_OPTIONS: OptionTypes<DirectoryOptions> = {
  environment: "object",
  cluster: "string",
  url: "string",
  host: "string",
  port: "number",
  members: "object[]",
  allowedOrigins: "string[]",
  limits: "object",
  onEvent: "function",
};

/** A directory that runs in this process. */
export interface RunningDirectory {
  readonly port: number;
  close(): Promise<void>;
}

/**
 * Starts a directory, from which clients and nodes learn the current leader. `join` starts those that the configuration assigns to
 * its node.
 *
 * @example
 * ```ts
 * import { DEFAULT_LIMITS, hostOf, portOf, realEnvironment, startDirectory } from "conclave";
 *
 * const directory = await startDirectory({
 *   environment: realEnvironment,
 *   cluster: "demo",
 *   url,
 *   host: hostOf({ url }),
 *   port: portOf(url),
 *   members: [{ id: "n1", url: "ws://10.0.0.1:7101" }],
 *   allowedOrigins: [],
 *   limits: DEFAULT_LIMITS,
 *   onEvent: () => {},
 * });
 * await directory.close();
 * ```
 *
 * @throws ConclaveError `ADDRESS_IN_USE`
 */
export async function startDirectory(options: DirectoryOptions): Promise<RunningDirectory> {
  checkOptions("startDirectory", options, DIRECTORY_OPTIONS);
  checkOptions("the limits of startDirectory", options.limits, LIMIT_OPTIONS);
  checkMembers("startDirectory", options.members);
  const { environment, cluster, url, limits, members } = options;
  const onEvent = harmless(options.onEvent);
  const nodes = new Map(members.map(({ id, url: at }) => [id, { name: id, url: normalUrl(at) }]));
  const system = new ActorSystem({
    environment,
    cluster,
    name: DIRECTORY_ACTOR,
    url,
    linkLimits: { messageBytesMax: limits.messageBytesMax, sendBufferBytesMax: limits.sendBufferBytesMax },
    mailboxMax: limits.mailboxMax,
    onEvent,
  });
  system.spawn(DIRECTORY_ACTOR, directoryProtocol, (context) =>
    directoryActor(context, { ownerOf: (name) => nodes.get(name) ?? null, onEvent }),
  );
  const { host, port, allowedOrigins } = options;
  const listening = await system
    .listen({ host, port, allowedOrigins, connectionsMax: limits.connectionsMax })
    .catch(async (error) => {
      await system.close();
      if (!hasCode(error, "ADDRESS_IN_USE", "LISTEN_FAILED")) throw error;
      throw new ConclaveError(error.code, `directory: ${error.message}`, { cause: error });
    });
  return { port: listening, close: () => system.close() };
}
