/** `join` during `next build`, which imports the modules of the program in several processes. */

import { type Network, NO_SOCKET } from "../base/environment.ts";
import { Client } from "../features/client.ts";
import { readOptionalVariable } from "../os/process/permissions.ts";
import { realEnvironment } from "../os/real-environment.ts";
import type { ClusterNode } from "./cluster-node.ts";
import { NODE_ID } from "./data-dir.ts";
import { FOLLOWER_STATUS, NODE_URL } from "./takeover/node.ts";

export const isNextBuild = (): boolean => readOptionalVariable("NEXT_PHASE") === "phase-production-build";

const IN_BUILD =
  '"next build" does not connect to the cluster. Call `await connection()` of "next/server" first, so that the page ' +
  "is rendered for each request, or move the call to instrumentation.js.";

/** A network whose connections never open. */
const NO_NETWORK: Network = {
  listen: realEnvironment.network.listen,
  connect: () => NO_SOCKET,
};

/**
 * Returns a node that never reaches a cluster. A real node would take singletons, jobs and actors from the running
 * release, and could leave its data and secret in the built image.
 */
export function joinNothing(): ClusterNode {
  const { clock, random } = realEnvironment;
  const client = new Client(
    { nodes: [NODE_URL], explainTimeout: () => IN_BUILD },
    { clock, random, network: NO_NETWORK },
  );
  let stop = (): void => {};
  const stopped = new Promise<null>((resolve) => (stop = () => resolve(null)));
  const close = (): Promise<void> => client.close().then(stop);
  const status = () => FOLLOWER_STATUS;
  const handleRequest = () => false;
  return { id: NODE_ID, client, isLeader: false, stopped, status, handleRequest, close, [Symbol.asyncDispose]: close };
}
