/** Conclave replaces no global, and changes nothing of the program's server but its listeners. */

// @heavy
// @own-process: it compares the globals.

import nodeCrypto from "node:crypto";
import { EventEmitter, once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import { Worker } from "node:worker_threads";
import * as assert from "uvu/assert";
import type { Client, ClusterNode } from "../../src/index.ts";
import { afterTest, suite } from "../support/suite.ts";
import { choosePorts } from "../support/virtual-time.ts";

const test = suite("the process of the program");

/** The runtime changes these by itself. The listeners are compared through their public methods. */
const OF_RUNTIME =
  /nodeCrypto\.[A-Z]|^globalThis\.(process\.(_|std|moduleLoadList)|(console|performance)\.Symbol|PerformanceObserver\.supported)/;
/** A running node adds listeners to `process`, and global symbols under which copies of the package find each other. */
const OF_RUNNING_NODE = /^listeners of |\.listeners\.unload\.|^globalThis\.Symbol\(conclave\./;
/** Reaches the properties of `Array.prototype.push`. */
const DEPTH = 4;

/** Returns the properties, prototypes and attributes of all that is near the global object, by their paths. */
function describeProcess(): Map<string, readonly unknown[]> {
  const found = new Map<string, readonly unknown[]>();
  const hidden = { TypedArray: Object.getPrototypeOf(Uint8Array), EventEmitter, nodeCrypto, Server: http.Server };
  const queue: [string, object, number][] = [
    ["globalThis", globalThis, 0],
    ["hidden", hidden, 0],
  ];
  const visited = new Set<unknown>([globalThis]);
  for (const [name, object, depth] of queue) {
    found.set(`${name} itself`, [Object.isExtensible(object), Object.getPrototypeOf(object)]);
    for (const key of Reflect.ownKeys(object)) {
      const at = `${name}.${String(key)}`;
      if (OF_RUNTIME.test(at)) continue;
      // Runtimes create many globals at their first use.
      const global = depth === 0 && !/Storage$|^location$/.test(at) ? Reflect.get(object, key) : undefined;
      const descriptor = Object.getOwnPropertyDescriptor(object, key) ?? {};
      const value: unknown = descriptor.value ?? global;
      found.set(at, global === undefined ? Object.values(descriptor) : [global, descriptor.enumerable]);
      if (depth + 1 === DEPTH || Object(value) !== value || visited.has(value)) continue;
      visited.add(value);
      queue.push([at, value as object, depth + 1]);
    }
  }
  const emitter: EventEmitter = process;
  for (const event of emitter.eventNames()) found.set(`listeners of ${String(event)}`, emitter.rawListeners(event));
  return found.set("settings", [
    process.getMaxListeners(),
    process.cwd(),
    process.title,
    EventEmitter.defaultMaxListeners,
  ]);
}

function listChanges(before: Map<string, readonly unknown[]>): string[] {
  const after = describeProcess();
  return [...new Set([...before.keys(), ...after.keys()])].filter((name) => {
    const [old = [], now = []] = [before.get(name), after.get(name)];
    return old.length !== now.length || old.some((value, i) => !Object.is(value, now[i]));
  });
}

async function useFeatures(client: Client, folder: string): Promise<void> {
  await client.put("key", "1", { lease: await client.lease() });
  for await (const _ of client.watchPrefix("key", { fromRevision: 1 })) break;
  await Promise.all([
    client.transaction({ then: [{ get: "key" }] }),
    client.counter("count").add(),
    client.lock("lock").then(({ signal, release }) => (signal.aborted ? undefined : release())),
    client.semaphore("semaphore", { permits: 1 }).then(({ release }) => release()),
    client.elect("election"),
    client.runSingleton("singleton", () => true),
    client.runOnce("once", () => {}, { rememberMs: 86_400_000 }),
    client.rateLimiter("rate", { limit: 1, windowMs: 1_000 }).take(),
    client.presence("hall", { value: 1 }),
    client.subscribe("news", () => {}).then(() => client.publish("news", 1)),
    client.queue("nightly").schedule("a", 1, { cron: "0 3 * * *" }),
  ]);
  const module = pathToFileURL(path.join(folder, "job.mjs"));
  writeFileSync(module, "export default () => 1;");
  for (const run of [() => 1, module]) {
    const queue = client.queue(typeof run);
    await using _worker = queue.work(run);
    await queue.result(await queue.push(1));
  }
}

test("no global changes while each kind of join uses every feature, and no listener remains afterwards", async () => {
  const folder = mkdtempSync(path.join(tmpdir(), "conclave-process-"));
  afterTest(() => rmSync(folder, { recursive: true, force: true }));
  const [port, otherPort, replicaPort] = await choosePorts(3);
  const server = http.createServer().listen(0, "127.0.0.1");
  afterTest(() => server.close());
  await once(server, "listening");
  // Deno loads these parts of itself at their first use.
  queueMicrotask(() => {});
  await once(new Worker("", { eval: true }), "exit");
  if ("Deno" in globalThis) {
    // It keeps an empty list after the last listener of a type is removed.
    const [target, ignore] = [globalThis as unknown as EventTarget, (): void => {}];
    target.addEventListener("unload", ignore);
    target.removeEventListener("unload", ignore);
  }
  describeProcess();
  const before = describeProcess();

  const { createSecret, defineActor, join, saveBackup } = await import("../../src/index.ts");
  const actor = defineActor({
    name: "counter",
    state: () => ({ count: 0 }),
    methods: { add: ({ state }) => ++state.count },
  });
  const secret = createSecret();
  const shapes = [
    { oneHost: true },
    { id: "a", peers: { a: `ws://127.0.0.1:${port}` }, secret, thread: true },
    { id: "a", peers: { a: `ws://127.0.0.1:${otherPort}` }, secret, server },
    { discover: `127.0.0.1:${replicaPort}`, claim: () => true, secret },
  ] as const;
  const use = async (shape: (typeof shapes)[number]): Promise<ClusterNode> => {
    const dataDir = mkdtempSync(path.join(folder, "node-"));
    const node = await join({ ...shape, dataDir, actors: [actor] });
    afterTest(() => void node.close());
    await useFeatures(node.client, dataDir);
    await saveBackup(node.client, path.join(dataDir, "backup"));
    await node.client.actor(actor, "1").add();
    return node;
  };
  const nodes = await Promise.all(shapes.map(use));
  const changes = listChanges(before).filter((name) => !OF_RUNNING_NODE.test(name));
  await Promise.all(nodes.map((node) => node.close()));
  assert.equal(changes, []);
  assert.equal(listChanges(before), []);
});

/** Returns the prototype of an object, and its own methods. The runtime changes the other properties by itself. */
const describeMethods = (object: object): unknown[] => [
  Object.getPrototypeOf(object),
  ...Reflect.ownKeys(object)
    .map((key) => Object.getOwnPropertyDescriptor(object, key)?.value)
    .filter((value) => typeof value === "function"),
];

function assertSame(actual: readonly unknown[], expected: readonly unknown[], when: string): void {
  assert.ok(actual.length === expected.length && actual.every((value, i) => value === expected[i]), when);
}

test("a node only adds listeners to the program's server, and removes them when it closes", async () => {
  const dataDir = mkdtempSync(path.join(tmpdir(), "conclave-process-"));
  afterTest(() => rmSync(dataDir, { recursive: true, force: true }));
  const { connect, createSecret, join } = await import("../../src/index.ts");
  const server = http.createServer();
  afterTest(() => server.close());
  await once(server.on("upgrade", () => {}).listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}/conclave`;
  // Node adds a property to a server at its first response.
  server.once("request", (_, response) => response.end());
  await fetch(`http://${address}`);
  server.on("request", (request, response) => node.handleRequest(request, response));
  const describe = (): unknown[] => [...describeMethods(server), ...Reflect.ownKeys(server)];
  const listListeners = (): unknown[] => server.eventNames().flatMap((event) => server.rawListeners(event));
  const [before, listeners] = [describe(), listListeners()];

  const secret = createSecret();
  await using node = await join({
    id: "a",
    peers: { a: `ws://127.0.0.1:${await choosePorts(1)}` },
    dataDir,
    secret,
    server,
  });
  await using client = await connect({ nodes: [`ws://${address}`], secret });
  await client.put("key", "1");
  assert.is((await fetch(`http://${address}/livez`)).status, 200);
  assertSame(describe(), before, "the server is unchanged while the node runs");
  const kept = listListeners().filter((listener) => listeners.includes(listener));
  assertSame(kept, listeners, "the listeners of the program are not wrapped");

  await client.close();
  await node.close();
  assertSame([...describe(), ...listListeners()], [...before, ...listeners], "the server is unchanged afterwards");
});

test.run();
