/**
 * The costs of a command in messages, bytes and flushes. They are measured in the simulator, where they do not depend on the
 * computer. Benchmarks measure the speed; these tests detect unnoticed increases.
 */

// @slow @node-only

import * as assert from "uvu/assert";
import type { Environment, Network, Socket } from "../../../src/base/environment.ts";
import { DEFAULT_LIMITS } from "../../../src/base/limits.ts";
import { Client } from "../../../src/features/client.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { startNode } from "../../../src/server/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { suite } from "../../support/suite.ts";
import { SimulatedNetwork } from "../engine/network.ts";
import { Prng } from "../engine/prng.ts";
import { Process } from "../engine/process.ts";
import { Scheduler } from "../engine/scheduler.ts";

const CLUSTER = "costs";
const MEMBERS = ["n1", "n2", "n3"].map((id) => ({ id, url: `ws://${id}:7000` }));
const TIMING = { heartbeatMs: 50, electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600 };
const ACCURATE_CLOCKS = { min: 1, max: 1 };
const MAX_DURATION_MS = 600_000;

interface Costs {
  messages: number;
  bytes: number;
  flushes: number;
}

/** Counts the messages that are sent. */
function countMessages(network: Network, costs: Costs): Network {
  const count = <S extends Socket>(socket: S): S => {
    const { send } = socket;
    socket.send = (message) => {
      costs.messages++;
      costs.bytes += message.byteLength;
      send(message);
    };
    return socket;
  };
  return {
    connect: (url, options, handlers) => count(network.connect(url, options, handlers)),
    listen: (options, accept) => network.listen(options, (socket) => accept(count(socket))),
  };
}

/** Returns the total costs of `puts` commands by each of the callers, of which each client has the same number. */
async function measure(clientCount: number, callersPerClient: number, puts: number): Promise<Costs> {
  const costs: Costs = { messages: 0, bytes: 0, flushes: 0 };
  const scheduler = new Scheduler();
  const prng = new Prng(1);
  const network = new SimulatedNetwork(scheduler, prng.fork());
  const createEnvironment = (name: string, memoryDisk: MemoryDisk): Environment => {
    const options = { name, memoryDisk, clockRates: ACCURATE_CLOCKS };
    const { environment } = new Process(scheduler, network, prng.fork(), options);
    memoryDisk.onOperation = (operation) => {
      if (operation === "sync") costs.flushes++;
    };
    return { ...environment, network: countMessages(environment.network, costs) };
  };
  for (const { id } of MEMBERS) {
    void startNode({
      environment: createEnvironment(id, new MemoryDisk()),
      cluster: CLUSTER,
      id,
      members: MEMBERS,
      directories: [],
      host: id,
      port: 7000,
      allowedOrigins: [],
      dataDir: `/${id}`,
      machine: new KeyValueMachine(),
      timing: TIMING,
      limits: DEFAULT_LIMITS,
      onEvent: () => {},
      onFatal: (error) => {
        throw error;
      },
    });
  }
  const nodes = MEMBERS.map(({ url }) => url);
  const clients = Array.from({ length: clientCount }, (_, i) => {
    const environment = createEnvironment(`client${i}`, new MemoryDisk());
    return new Client({ nodes, cluster: CLUSTER, timeoutMs: 60_000 }, environment);
  });
  const complete = async (work: Promise<unknown>): Promise<void> => {
    let isDone = false;
    void work.finally(() => {
      isDone = true;
    });
    await scheduler.run(scheduler.nowMs + MAX_DURATION_MS, () => isDone);
    await work;
  };
  await complete(Promise.all(clients.map((client) => client.put("first", ""))));
  Object.assign(costs, { messages: 0, bytes: 0, flushes: 0 });
  const call = async (client: Client, caller: number): Promise<void> => {
    for (let i = 0; i < puts; i++) await client.put(`key-${caller}-${i}`.padEnd(16, "."), "x".repeat(64));
  };
  const callers = clients.flatMap((client) => Array.from({ length: callersPerClient }, (_, i) => call(client, i)));
  await complete(Promise.all(callers));
  return costs;
}

const test = suite("simulation: costs of a command");

/** The limits are about 15 % above the current costs. */
function assertCosts(costs: Costs, commands: number, limits: Costs): void {
  for (const name of ["messages", "bytes", "flushes"] as const) {
    const each = costs[name] / commands;
    assert.ok(each <= limits[name], `a command costs ${each} ${name}, more than ${limits[name]}`);
  }
}

test("concurrent commands of 10 clients with 100 callers each share messages and flushes", async () => {
  // The key and the value, 80 bytes, are sent three times.
  assertCosts(await measure(10, 100, 10), 10_000, { messages: 0.06, bytes: 342, flushes: 0.024 });
});

test("a single command costs two messages with its client, four between the nodes, and three flushes", async () => {
  assertCosts(await measure(1, 1, 1_000), 1_000, { messages: 7.2, bytes: 800, flushes: 3.4 });
});

test.run();
