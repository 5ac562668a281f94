/** The interface of a program's node, which is the same whether or not the node runs in a worker thread. */

import type { Environment, Network } from "../base/environment.ts";
import type { ConclaveError } from "../base/errors.ts";
import type { NodeStatus } from "../client.ts";
import type { Config } from "../config/index.ts";
import type { Loopback } from "../os/network/loopback.ts";
import type { ThreadFile } from "../os/thread/files.ts";
import type { DiscoveryOptions } from "../server/options.ts";
import type { FixedHostsOptions, JoinHooks } from "./options.ts";

/**
 * Describes how one kind of deployment (one host, PostgreSQL, a cluster) starts its node. `Own` has the options that
 * only this kind reads.
 */
export interface Deployment<Own = unknown> {
  /** The entry file of the worker thread, which passes `start` to `serveNode`. */
  readonly threadFile: ThreadFile;
  /** Set if this kind of deployment can't run its node in a worker thread. The text gives the reason. */
  readonly obstacle?: string | undefined;
  /** @param onTurn is called each time the node has processed a batch of inputs */
  start(given: EmbeddedNodeOptions<Own>, loopback: Loopback, onTurn?: () => void): Promise<EmbeddedNode>;
}

export interface EmbeddedNodeOptions<Own = unknown> {
  /**
   * A worker thread gets a copy of these options. Options that are functions still run on the program's thread, so in
   * the worker thread they return promises.
   */
  readonly options: FixedHostsOptions & Pick<DiscoveryOptions, "claim"> & Own;
  readonly hooks: JoinHooks;
  readonly config: Config;
  /**
   * If the node has a thread, this environment only locks the data directory and supplies the memory limit. The thread
   * uses the real environment for the rest.
   */
  readonly environment: Environment;
  /**
   * Returns the content of a secret or certificate file that was read before. The file is not read again, because it
   * might be a pipe, which can be read only once.
   */
  readonly readSecret?: (path: string, source: string) => string;
  /** Called when the node has stopped because of an error. */
  onFatal(error: ConclaveError): void;
}

export interface EmbeddedNode {
  readonly url: string;
  /** The network for the program's client. It reaches this node without a socket. */
  readonly network: Network;
  status(): NodeStatus;
  /** Returns the reason with which `/readyz` of the node fails, or null. */
  whyNotReady(): Promise<string | null>;
  /** Resolves when the program can start to use the node. See `StartedNode.settle`. */
  settle(): Promise<void>;
  /** Lets a replica give its vote away, see `RunningNode.leave`. Returns false if the replica keeps its vote. */
  leave(): Promise<boolean>;
  /**
   * Like `leave`, but synchronous, for the exit of the process. A node without a worker thread can't leave during the
   * exit, so the method only returns whether the node has already left.
   */
  leaveAtExit(): boolean;
  close(): Promise<void>;
}
