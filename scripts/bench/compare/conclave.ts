/** Conclave as users run it: three processes that call `join` with the default options and a secret. */

import { fork } from "node:child_process";
import { once } from "node:events";
import { rm } from "node:fs/promises";
import * as path from "node:path";
import { type Client, connect, createSecret } from "../../../src/index.ts";
import { freePorts } from "../../../src/tools/cli/processes/ports.ts";
import { TIMEOUT_MS } from "../comparison.ts";
import { failed } from "../failure.ts";
import { clientOf } from "../redis/conclave.ts";
import type { LocksAndJobs, Store } from "./works.ts";

/** @param folder is created, and removed by `stop` */
export async function startConclave(folder: string): Promise<Store & LocksAndJobs> {
  const secret = createSecret();
  const peers = Object.fromEntries((await freePorts(3)).map((port, i) => [`n${i + 1}`, `ws://127.0.0.1:${port}`]));
  const nodes = Object.keys(peers).map((id) => {
    const args = [id, JSON.stringify(peers), path.join(folder, id)];
    const env = { ...process.env, CONCLAVE_SECRET: secret };
    const child = fork(path.join(import.meta.dirname, "node-process.ts"), args, { env, execArgv: [] });
    const ended = once(child, "exit");
    const early = ended.then(() => Promise.reject(failed(`The node ${id} has ended before it was ready.`)));
    return { child, ended, ready: Promise.race([once(child, "message"), early]) };
  });
  await Promise.all(nodes.map(({ ready }) => ready));
  const connectClient = async (): Promise<Client> => {
    const client = await connect({ nodes: Object.values(peers), secret, timeoutMs: TIMEOUT_MS });
    await client.get("ready"); // Otherwise all clients would make their handshakes at once.
    return client;
  };
  return {
    name: "Conclave",
    pids: nodes.map(({ child }) => Number(child.pid)),
    connectToStore: connectClient,
    connect: async () => clientOf(await connectClient(), await connectClient()),
    async stop() {
      for (const { child } of nodes) child.kill("SIGKILL");
      await Promise.all(nodes.map(({ ended }) => ended));
      await rm(folder, { recursive: true, force: true });
    },
  };
}
