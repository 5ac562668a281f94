/** Clients of a shared node, which follow it from process to process. */

import type { Environment } from "../../base/environment.ts";
import type { ConnectOptions } from "../../client.ts";
import { Client, type ClientParts } from "../../features/client.ts";
import { NODE_URL } from "./node.ts";
import { type NodeLock, Takeover } from "./takeover.ts";

/**
 * The maximum delay between two attempts to connect. It can be this short, because an attempt opens no socket while no
 * process runs the node.
 */
const MAX_REDIAL_MS = 20;

export function createClient(
  takeover: Pick<Takeover, "network" | "explain" | "obstacle">,
  environment: Environment,
  options: ConnectOptions,
  parts?: ClientParts,
): Client {
  const explainTimeout = (): string => takeover.explain();
  const explainBusy = (): string | undefined => takeover.obstacle?.message;
  const own = { nodes: [NODE_URL], ownNode: NODE_URL, maxRedialMs: MAX_REDIAL_MS, explainTimeout, explainBusy };
  return new Client({ ...own, ...options }, { ...environment, network: takeover.network }, parts);
}

interface Followed extends Pick<ClientParts, "outbox" | "getTokenSecurity"> {
  readonly lock: NodeLock;
  readonly environment: Environment;
  /** Returns false until a program has created the folder or the tables. */
  exists(signal: AbortSignal): Promise<boolean>;
}

/** Returns a client that never runs the node itself. Closing the client also closes the lock. */
export async function followNode(
  { lock, environment, exists, ...parts }: Followed,
  options: ConnectOptions,
): Promise<Client> {
  const takeover = new Takeover({ environment, lock, exists, start: null, onFailure: () => {} });
  try {
    const close: ClientParts["close"] = (closeClient) =>
      closeClient().then(() => takeover.close(client.leases.hasLeftovers));
    const client: Client = createClient(takeover, environment, options, { ...parts, close });
    return client;
  } catch (error) {
    await takeover.close();
    throw error;
  }
}
