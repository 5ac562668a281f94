/** Programs that use the installed package. */

/** Uses an embedded node, a client and a test cluster. */
export const SERVER = `
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join as joinPath } from "node:path";
import { connect as connectScript, join, defineActor } from "conclave";
import { keyvStore } from "conclave/adapters/keyv";
import { connect, hasCode } from "conclave/client";
import { testCluster } from "conclave/testing";

const port = await new Promise((resolve) => {
  const server = createServer().listen(0, "127.0.0.1", () => {
    const { port } = server.address();
    server.close(() => resolve(port));
  });
});
const url = "ws://127.0.0.1:" + port;
const dataDir = mkdtempSync(joinPath(tmpdir(), "conclave-user-"));
const counter = defineActor({
  name: "counter",
  state: () => ({ names: new Set(), sum: 0 }),
  methods: {
    add({ state }, { name, by }) {
      state.names.add(name);
      return (state.sum += by);
    },
    names: ({ state }) => [...state.names],
  },
});
const machine = () => ({ apply: (bytes) => bytes, query: (bytes) => bytes, snapshot: () => new Uint8Array(), restore() {} });

const node = await join({ id: "a", peers: { a: url }, dataDir, actors: [counter], machine });
const client = await connect({ nodes: [url] });
await node.client.actor(counter, "a").add({ name: "ann", by: 2 });
await client.put("greeting", "hello");
await client.command(Uint8Array.of(1));
const results = [
  await client.actor(counter, "a").add({ name: "bob", by: 3 }),
  await client.actor(counter, "a").names(),
  (await client.get("greeting")).value,
  await client.increment("greeting").catch((error) => hasCode(error, "NOT_A_NUMBER")),
];
await client.close();
await node.close();
const threaded = await join({ id: "a", peers: { a: url }, dataDir: joinPath(dataDir, "thread"), thread: true });
results.push((await threaded.client.increment("count")).value);
await threaded.close();
const shared = await join({ oneHost: true, dataDir, thread: true });
const script = await connectScript({ dataDir });
results.push(await script.counter("runs").add(3));
await script.close();
await shared.close();
rmSync(dataDir, { recursive: true });

const cluster = await testCluster();
await cluster.client.counter("a").add();
cluster.kill((await cluster.leader()).id);
results.push(await cluster.client.counter("a").add());
results.push(await keyvStore(cluster.client).has("key"));
await cluster.close();

console.log(JSON.stringify(results));
`;

/** A CommonJS program. */
export const COMMON_JS = `
const { ConclaveError } = require("conclave");
const { keyvStore } = require("conclave/adapters/keyv");
const { testCluster } = require("conclave/testing");

async function main() {
  const cluster = await testCluster();
  await cluster.client.put("greeting", "hello");
  const { value } = await cluster.client.get("greeting");
  const isStored = await keyvStore(cluster.client).has("key");
  const error = await testCluster({ nodes: 0 }).catch((reason) => reason);
  const reports = cluster.client.queue("reports");
  const invalidCron = await reports.schedule("daily", "61 * * * *", {}).catch(({ code }) => code);
  await cluster.close();
  console.log(JSON.stringify([value, isStored, error instanceof ConclaveError, invalidCron]));
}
main();
`;

/** The `results` that SERVER prints. */
export const SERVER_RESULTS = [5, ["ann", "bob"], "hello", true, 1, 3, 2, false];

/** A TypeScript program with one deliberate error. It exports values whose types the compiler has to name. */
export const TYPED_SERVER = `
import { type ClusterNode, join, type NodeEvent, Rejection, type StateMachine } from "conclave";
import { type AnyActor, defineActor, saveBackup } from "conclave";
import { keyvStore } from "conclave/adapters/keyv";
import { connect, ConclaveError, type ErrorCode } from "conclave/client";
import { testCluster } from "conclave/testing";

export const bank = defineActor({
  name: "bank",
  state: () => ({ accounts: new Map<string, number>() }),
  methods: {
    open({ state }, { name }: { name: string }) {
      if (state.accounts.has(name)) throw new Rejection("EXISTS");
      state.accounts.set(name, 0);
      return state.accounts.size;
    },
  },
});
declare const machine: () => StateMachine;
const node: ClusterNode = await join({ id: "a", peers: {}, dataDir: "d", actors: [bank], machine, onEvent: (_: NodeEvent) => {} });
const size: number = await node.client.actor(bank, "a").open({ name: "ann" });
const code: ErrorCode = "BUSY";
// @ts-expect-error a name is a text
await node.client.actor(bank, "a").open({ name: size });
export const all = [connect, ConclaveError, keyvStore, testCluster, code];

export const room = defineActor({ name: "room", state: () => ({}), methods: { say: ({ id }, text: string) => id + text } });
export const actors: AnyActor[] = [room];
// @ts-expect-error the machines of the features are not public
node.client.machine;
export const clients = { bank: node.client.actor(bank, "a"), room: node.client.actor(room, "a") };
export const methods = { ...clients.bank, ...clients.room, ...node.client.actors };
export const status = () => node.client.actors.status();
export const backup = await saveBackup(node.client, "file");
`;

/** The same for a web page. */
export const TYPED_PAGE = `
import { connect, hasCode, type BrowserClient } from "conclave/browser";

const client: BrowserClient = await connect({ accessToken: async () => (await fetch("/token")).text() });
client.on("state", () => document.body.classList.toggle("offline", client.state === "offline"));
for await (const change of client.watchPrefix("t")) if (change.type === "put") document.title = String(change.value);
await client.get("title").catch((error: unknown) => hasCode(error, "FORBIDDEN"));
// @ts-expect-error a page can't write keys
client.put;
`;
