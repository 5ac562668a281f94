/** The quota of a node that processes with different amounts of memory share. */

// @heavy

import * as assert from "uvu/assert";
import type { Environment } from "../../src/base/environment.ts";
import { type Client, type ClusterNode, type ConclaveError, connect } from "../../src/index.ts";
import { MemoryDatabase } from "../backends/postgres/simulation/database.ts";
import { Replica, type ReplicaOptions } from "../backends/postgres/simulation/replica.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep, type VirtualHost } from "../support/virtual-time.ts";

const test = virtualSuite("join: the quota of a shared node");

const MiB = 1024 * 1024;
/** The quotas in MiB that the processes can hold. */
const QUOTAS = { web: 4, worker: 100 };

function createProcesses(host: VirtualHost) {
  const database = new MemoryDatabase();
  let count = 0;
  return (processName: keyof typeof QUOTAS, options: ReplicaOptions = {}): Replica => {
    const memoryBytes = (24 + 4 * QUOTAS[processName]) * MiB;
    const adapt = (environment: Environment): Environment => ({ ...environment, processName, memoryBytes });
    return new Replica(host, database, `p${++count}`, { onEvent: () => {}, ...options }, adapt);
  };
}

async function quotaOf({ client }: Pick<ClusterNode, "client">): Promise<number> {
  await client.delete("any"); // Comes after a new quota in the log.
  const [status] = await client.cluster.status();
  return status && "quotaBytes" in status ? Number(status.quotaBytes) / MiB : Number.NaN;
}

async function fill(client: Client): Promise<string> {
  try {
    for (let i = 0; ; i++) await client.put(`${i}`, "x".repeat(MiB / 2));
  } catch (error) {
    return `${(error as ConclaveError).code} ${(error as ConclaveError).message}`;
  }
}

test("the smallest process sets the quota before it runs the node, and the error names that process", async (host) => {
  const start = createProcesses(host);
  await using worker = await start("worker").joined;
  assert.is(await quotaOf(worker), 100);
  await using web = await start("web").joined;
  assert.equal([await quotaOf(web), web.isLeader], [4, false]);
  assert.match(await fill(web.client), /^QUOTA_EXCEEDED .* that of the process "web"\./);
});

test("the quota stays while the smallest process restarts, and rises a minute after it has left", async (host) => {
  const start = createProcesses(host);
  await using worker = await start("worker").joined;
  await (await start("web").joined).close();
  await sleep(50_000);
  assert.match(await fill(worker.client), /the process "web", which has left\. It rises within 60 s/);
  const web = await start("web").joined;
  await sleep(15_000);
  assert.is(await quotaOf(worker), 4);
  await web.close();
  await sleep(61_000);
  assert.is(await quotaOf(worker), 100);
});

test("after a takeover from the smallest process, the quota rises a minute later", async (host) => {
  const start = createProcesses(host);
  const web = await start("web").joined;
  await using worker = await start("worker").joined;
  await web.close();
  await sleep(50_000);
  assert.equal([await quotaOf(worker), worker.isLeader], [4, true]);
  await sleep(15_000);
  assert.is(await quotaOf(worker), 100);
});

test("a program that was stopped and gets more memory has the higher quota immediately", async (host) => {
  const start = createProcesses(host);
  await (await start("web").joined).close();
  await using worker = await start("worker").joined;
  assert.is(await quotaOf(worker), 100);
});

test("a script and a command do not lower the quota", async (host) => {
  const start = createProcesses(host);
  await using worker = await start("worker").joined;
  const { storage, environment, joined } = start("web", { quotaBytes: 100 * MiB });
  await (await joined).close();
  await using script = await connect({ storage, environment });
  await using command = await storage.join({ storage, environment, command: true });
  assert.equal(await Promise.all([{ client: script }, command, worker].map(quotaOf)), [100, 100, 100]);
});

test.run();
