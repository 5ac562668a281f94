/** The systems that `npm run bench -- dbos` compares. Each has stored a step on a disk before the next step starts. */

import * as path from "node:path";
import { DBOS } from "@dbos-inc/dbos-sdk";
import pg from "pg";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { type Client, connect, join } from "../../../src/index.ts";
import { fail } from "../../../src/tools/cli/processes/command.ts";
import { startNodes, startProcesses } from "../compare/conclave.ts";
import type { Contender } from "../comparison.ts";
import { wrongResult } from "../failure.ts";
import { nextFolder } from "../systems.ts";

interface System extends Contender {
  stop(): Promise<void>;
}

const STEPS = 10;
const CONCURRENCY = 64;

/** Runs one step with the API of a system. */
type RunStep = (name: string, run: () => Promise<number>) => Promise<number>;

/** The workflow of all systems. Each step only adds 1 to the result of the step before it. */
async function count(runStep: RunStep): Promise<number> {
  let total = 0;
  for (let i = 0; i < STEPS; i++) total = await runStep(`step ${i}`, async () => total + 1);
  return total;
}

/** @param run starts the workflow, and returns its result when that result is stored */
const contenderOf = (name: string, run: () => Promise<unknown>): Contender => ({
  name,
  operationsPerCall: STEPS,
  async call() {
    const total = await run();
    if (total !== STEPS) throw wrongResult(`${name} has counted ${total} of ${STEPS} steps.`);
  },
});

function systemOf(name: string, client: Client, close: () => Promise<void>): System {
  const queue = client.queue("workflows");
  const worker = queue.work((job) => count((step, run) => job.step(step, run)), { concurrency: CONCURRENCY });
  return {
    ...contenderOf(name, async () => queue.result(await queue.push(null))),
    stop: () => worker.close().then(close),
  };
}

async function startOneHost(): Promise<System> {
  const node = await join({ oneHost: true, dataDir: nextFolder() });
  return systemOf("Conclave, one host", node.client, () => node.close());
}

async function startOnPostgres(url: string): Promise<System> {
  const node = await join({ storage: postgres(url) });
  return systemOf("Conclave on PostgreSQL", node.client, () => node.close());
}

/** Another process runs the node, and this process reaches it through the database. */
async function startBesideNode(url: string): Promise<System> {
  const program = path.join(import.meta.dirname, "node-process.ts");
  const schema = "conclave_linked";
  const server = await startProcesses(nextFolder(), program, [{ schema }], { DATABASE_URL: url });
  const node = await join({ storage: postgres(url, { schema }) });
  const close = (): Promise<void> => node.close().then(server.stop);
  return { ...systemOf("Conclave on PostgreSQL, second process", node.client, close), pids: server.pids };
}

async function startThreeNodes(): Promise<System> {
  const { servers, clientOptions } = await startNodes(nextFolder());
  const client = await connect(clientOptions);
  return { ...systemOf("Conclave, 3 nodes", client, () => client.close().then(servers.stop)), pids: servers.pids };
}

export const CONCLAVE_SYSTEMS: readonly ((url: string) => Promise<System>)[] = [
  startOneHost,
  startOnPostgres,
  startBesideNode,
  startThreeNodes,
];

/** The callers call the workflow directly, which is faster than a queue of DBOS. */
export async function startDbos(url: string, connections: number): Promise<System> {
  const workflow = DBOS.registerWorkflow(() => count((name, run) => DBOS.runStep(run, { name })), { name: "count" });
  return { ...contenderOf("DBOS", workflow), stop: await launchDbos(url, connections) };
}

/** Starts DBOS with the workflows that are registered. Returns the function that stops it. */
export async function launchDbos(url: string, connections: number): Promise<() => Promise<void>> {
  // The pool keeps its connections while the other systems are measured.
  const pool = new pg.Pool({ connectionString: url, max: connections, idleTimeoutMillis: 0 }).on("error", fail);
  const silent = { logLevel: "error", enableOTLP: false, tracingEnabled: false };
  DBOS.setConfig({ name: "bench", systemDatabaseUrl: url, systemDatabasePool: pool, ...silent });
  await DBOS.launch();
  return () => DBOS.shutdown().then(() => pool.end());
}
