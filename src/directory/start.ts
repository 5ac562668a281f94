/** Starts a directory. */

import type { ClientEnvironment } from "../base/environment.ts";
import { ConclaveError, hasCode } from "../base/errors.ts";
import type { Limits } from "../base/limits.ts";
import { type ActorEvent, ActorSystem, ignoreErrors, normalizeUrl, routeTo } from "../transport/actor-system/index.ts";
import { DIRECTORY_ACTOR, directoryProtocol } from "../transport/protocol/directory.ts";
import type { MemberAddress } from "../transport/protocol/node.ts";
import { type DirectoryEvent, directoryActor } from "./directory.ts";

/** The options of `startDirectory`. */
export interface DirectoryOptions {
  readonly environment: ClientEnvironment;
  readonly cluster: string;
  /** The address at which nodes and clients reach the directory. */
  readonly url: string;
  readonly host: string;
  readonly port: number;
  /**
   * The configured nodes. Only they can register their names and claim to be the leader, until one of them reports
   * other members.
   */
  readonly members: readonly MemberAddress[];
  readonly allowedOrigins: readonly string[];
  readonly limits: Limits;
  readonly onEvent: (event: ActorEvent | DirectoryEvent) => void;
}

/** A directory that runs in this process. */
export interface RunningDirectory {
  readonly port: number;
  close(): Promise<void>;
}

/**
 * Starts a directory, from which clients and nodes learn the current leader. `join` starts the directories that the
 * configuration assigns to its node.
 *
 * @throws ConclaveError `ADDRESS_IN_USE`
 */
export async function startDirectory(options: DirectoryOptions): Promise<RunningDirectory> {
  const { environment, cluster, url, limits, members } = options;
  /** The URLs of the registered nodes, by name. The directory relays clients only to these URLs. */
  const registered = new Map<string, string>();
  const onEvent: DirectoryOptions["onEvent"] = ignoreErrors((event) => {
    if (event.type === "member-registered") registered.set(event.name, event.url);
    if (event.type === "member-unregistered") registered.delete(event.name);
    options.onEvent(event);
  });
  const nodes = new Map(members.map(({ id, url: at }) => [id, { name: id, url: normalizeUrl(at) }]));
  const system = new ActorSystem({
    environment,
    cluster,
    name: DIRECTORY_ACTOR,
    url,
    linkLimits: { maxMessageBytes: limits.maxMessageBytes, maxSendBufferBytes: limits.maxSendBufferBytes },
    maxMailboxSize: limits.maxMailboxSize,
    findRelay: (target) => routeTo(environment, [...registered.values()].find((one) => one === target) ?? null),
    onEvent,
  });
  system.spawn(DIRECTORY_ACTOR, directoryProtocol, (context) =>
    directoryActor(context, { ownerOf: (name) => nodes.get(name) ?? null, onEvent }),
  );
  const { host, port, allowedOrigins } = options;
  const listening = await system
    .listen({ host, port, allowedOrigins, maxConnections: limits.maxConnections })
    .catch(async (error) => {
      await system.close();
      if (!hasCode(error, "ADDRESS_IN_USE", "LISTEN_FAILED")) throw error;
      throw new ConclaveError(error.code, `directory: ${error.message}`, { cause: error });
    });
  return { port: listening, close: () => system.close() };
}
