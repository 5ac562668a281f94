/** The result of `join`, and the types of the HTTP requests that it handles. */

/// <reference lib="esnext.disposable" preserve="true" />

import type { ConclaveError } from "../base/errors.ts";
import type { Client, NodeStatus } from "../client.ts";

/**
 * The node of this process. On one host and with `storage`, the node might be running in another process, until this
 * process takes over.
 */
export interface ClusterNode {
  /** The id of the node. On one host, it is "local" in all processes. */
  readonly id: string;
  /** A client of the cluster, which is closed with the node. It reaches a node in this process without a socket. */
  readonly client: Client;
  /**
   * True if this node is the leader, as far as it knows. On one host, it is true only in the process that runs the
   * node.
   */
  readonly isLeader: boolean;
  /**
   * Resolves when the node has stopped. The value is null after `close()`. It is the error if the node has failed, or
   * if this process could not take the node over. If the program has never read this property, that error is thrown as
   * an uncaught exception instead, which ends the process. Processes that share a node first wait whether another
   * of them runs it. A full disk stops neither a running node nor a takeover.
   */
  readonly stopped: Promise<ConclaveError | null>;
  /**
   * Returns the node's role, term and log indexes. On one host, a process that does not run the node reports a
   * `follower` without a log.
   */
  status(): NodeStatus;
  /**
   * Handles a request to the server in the option `server`, if the request is for the health checks `/conclave/livez`
   * and `/conclave/readyz`. Returns false for all other requests, which the program has to handle. It never throws.
   * Without the option `server`, it always returns false.
   */
  handleRequest(request: HttpRequest, response: HttpResponse): boolean;
  /**
   * Closes the client, which lets running jobs and other functions finish within `maxCloseMs`, see `Client.close`. Then
   * transfers leadership to another node if this one is the leader, and stops.
   */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

// The types of `node:http` that the public API needs. They are not imported, so that browser code without the types of
// Node can import the type of an actor from a file of the server.

/** A request of `node:http` or `node:http2`. */
interface HttpRequest {
  readonly httpVersion: string;
  readonly url?: string | undefined;
}

/** A response of `node:http` or `node:http2`. */
interface HttpResponse {
  writeHead(status: number): unknown;
  end(): unknown;
}
