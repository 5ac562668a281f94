/** Conclave as users run it: processes that call `join` with the default options. */

import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { rm } from "node:fs/promises";
import * as path from "node:path";
import { type Client, connect, createSecret } from "../../../src/index.ts";
import { TIMEOUT_MS } from "../comparison.ts";
import { failed } from "../failure.ts";
import { freePorts } from "../ports.ts";
import { clientOf } from "../redis/conclave.ts";
import type { LocksAndJobs, Servers, Store } from "./works.ts";

const NODE_PROGRAM = path.join(import.meta.dirname, "node-process.ts");

export interface Processes extends Servers {
  readonly children: readonly ChildProcess[];
}

/** @param folder the folder for the data, which `stop` removes */
export async function startConclave(folder: string): Promise<Store & LocksAndJobs> {
  const { servers, clientOptions } = await startNodes(folder);
  return withClients(servers, () => connect(clientOptions));
}

/** Starts three nodes with a secret. Each process runs `program`. */
export async function startNodes(folder: string, program = NODE_PROGRAM) {
  const secret = createSecret();
  const peers = Object.fromEntries((await freePorts(3)).map((port, i) => [`n${i + 1}`, `ws://127.0.0.1:${port}`]));
  const nodes = Object.keys(peers).map((id) => ({ id, peers, dataDir: path.join(folder, id) }));
  const servers = await startProcesses(folder, program, nodes, { CONCLAVE_SECRET: secret });
  return { servers, clientOptions: { nodes: Object.values(peers), secret, timeoutMs: TIMEOUT_MS } };
}

/** Starts a single node with `oneHost`. Like a Redis server, it runs in a different process than the callers. */
export async function startOnOneHost(folder: string): Promise<LocksAndJobs> {
  const servers = await startProcesses(folder, NODE_PROGRAM, [{ oneHost: true, dataDir: folder }]);
  return withClients(servers, () => connect({ dataDir: folder, timeoutMs: TIMEOUT_MS }));
}

/** Starts `program` once for each item of `allOptions`, which the process gets as its argument. */
export async function startProcesses(
  folder: string,
  program: string,
  allOptions: readonly object[],
  variables = {},
): Promise<Processes> {
  const env = { ...process.env, ...variables };
  const nodes = allOptions.map((options) => {
    const args = [JSON.stringify(options)];
    const child = fork(program, args, { env, execArgv: [] });
    const ended = once(child, "exit");
    const early = ended.then(() => Promise.reject(failed("A node has ended before it was ready.")));
    return { child, ended, ready: Promise.race([once(child, "message"), early]) };
  });
  await Promise.all(nodes.map(({ ready }) => ready));
  return {
    name: "Conclave",
    children: nodes.map(({ child }) => child),
    pids: nodes.map(({ child }) => Number(child.pid)),
    async stop() {
      for (const { child } of nodes) child.kill("SIGKILL");
      await Promise.all(nodes.map(({ ended }) => ended));
      await rm(folder, { recursive: true, force: true });
    },
  };
}

function withClients(servers: Servers, createClient: () => Promise<Client>): Store & LocksAndJobs {
  const connectClient = async (): Promise<Client> => {
    const client = await createClient();
    await client.get("ready"); // Otherwise all clients would make their handshakes at once.
    return client;
  };
  return {
    ...servers,
    connectToStore: connectClient,
    connect: async () => clientOf(await connectClient(), await connectClient()),
  };
}
