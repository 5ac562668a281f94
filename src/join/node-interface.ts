/** The node of a program, on whichever thread it runs. */

import type { NodeStatus } from "../client.ts";
import type { Config } from "../platform/config/index.ts";
import type { ConclaveError } from "../platform/errors.ts";
import type { Environment, Network } from "../platform/runtime/environment.ts";
import type { Loopback } from "../platform/runtime/loopback.ts";
import type { DiscoveryOptions } from "../server/options.ts";
import type { JoinHooks, JoinOptions } from "./options.ts";

/** The part of a deployment's shape that runs on the thread of the node. `Own` has the options that only it reads. */
export interface Shape<Own = unknown> {
  /** The file that passes `start` to `serveNode`: its name without an extension, and the URL of a module beside it. */
  readonly threadFile: { readonly name: string; readonly beside: string | undefined };
  /** The reason why this node can't have a thread, if only the shape knows it. */
  readonly obstacle?: string | undefined;
  /** @param onTurn is called after each turn of the node */
  start(given: EmbeddedNodeOptions<Own>, loopback: Loopback, onTurn?: () => void): Promise<EmbeddedNode>;
}

export interface EmbeddedNodeOptions<Own = unknown> {
  /** A thread gets a copy. It calls the functions among them on the program's thread, so they return promises there. */
  readonly options: JoinOptions & Pick<DiscoveryOptions, "claim"> & Own;
  readonly hooks: JoinHooks;
  readonly config: Config;
  /** With a thread, this locks the data directory and sets the quota. The node has the real one there. */
  readonly environment: Environment;
  /** Has the files of secrets and certificates, if there are any. A pipe can be read only once. */
  readonly readSecret?: (path: string, source: string) => string;
  /** The node has stopped by itself. */
  onFatal(error: ConclaveError): void;
}

export interface EmbeddedNode {
  readonly url: string;
  /** The network for the program's client. It reaches this node without a socket. */
  readonly network: Network;
  status(): NodeStatus;
  /** See `StartedNode`. */
  settle(): Promise<void>;
  /** See `RunningNode`. Returns false if the replica keeps its vote. */
  leave(): Promise<boolean>;
  /** Like `leave`, but blocks the program's thread. So a node on that thread can't act, and only gives the answer. */
  leaveAtExit(): boolean;
  close(): Promise<void>;
}
