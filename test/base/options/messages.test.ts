/** The errors for wrong options name the option, and say what to do. */

import { createServer } from "node:http";
import * as http2 from "node:http2";
import * as assert from "uvu/assert";
import { rateLimitStore } from "../../../src/adapters/fastify-rate-limit.ts";
import { rateLimitClient } from "../../../src/adapters/rate-limiter-flexible.ts";
import { Redlock } from "../../../src/adapters/redlock.ts";
import * as etcd from "../../../src/backends/etcd/index.ts";
import { parseConfig } from "../../../src/config/index.ts";
import { bootstrap, type Client, ConclaveError, connect, createSecret, join } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { Tape } from "../../support/tape.ts";

const test = virtualSuite("options: messages");

const url = "ws://127.0.0.1:7001";
const node = { id: "a", peers: { a: url }, dataDir: "/data" };
const config = { cluster: "demo", nodes: [{ id: "a", url }] };

const joinWith = (changes: object) => () => join({ ...node, ...changes });
const wrong = (options: unknown): never => options as never;

const MISTAKES: readonly (readonly [(client: Client) => unknown, string])[] = [
  [joinWith({ joinUrl: url }), 'Unknown option "joinUrl" of join. Did you mean "joinUrls"?'],
  [joinWith({ joinUrl: undefined }), 'Unknown option "joinUrl" of join.'],
  [joinWith({ ID: "a" }), 'Unknown option "ID" of join. Did you mean "id"?'],
  [joinWith({ constructor: 1 }), 'Unknown option "constructor" of join.'],
  [joinWith({ dataDir: undefined }), 'The option "dataDir" of join is missing.'],
  [joinWith({ id: 1 }), 'The option "id" of join must have the type string, not number.'],
  [joinWith({ joinUrls: url }), 'The option "joinUrls" of join must have the type string[], not string.'],
  [
    joinWith({ secret: [undefined] }),
    'The option "secret" of join must have the type string or string[], not [undefined].',
  ],
  [joinWith({ joinUrls: ["10.0.0.1"] }), '"10.0.0.1" in the option "joinUrls" of join is not a URL'],
  [joinWith({ url: "a" }), '"a" in the option "url" of join is not a URL'],
  [joinWith({ server: { server: {} } }), 'The option "server" of join must be a server of node:http.'],
  [joinWith({ server: null }), 'The option "server" of join must'],
  [joinWith({ server: http2.createServer() }), 'The option "server" of join must accept HTTP/1.1'],
  [joinWith({ server: http2.createSecureServer() }), "with `allowHTTP1: true`"],
  [joinWith({ tls: { certificate: "a" } }), 'Unknown option "tls.certificate" of join.'],
  [joinWith({ tls: true }), 'The option "tls" of join must be an object'],
  [joinWith({ actors: [{ name: "a" }] }), 'The option "actors[0].state" of join is missing.'],
  [joinWith({ actors: {} }), 'The option "actors" of join must have the type object[], not object.'],
  [joinWith({ machine: new Tape() }), 'The option "machine" of join must have the type function, not object.'],
  [joinWith({ peers: undefined, config, cluster: "b" }), 'The option "cluster" has no effect beside "config".'],
  [joinWith({ peers: undefined, config: Promise.resolve(config) }), "string or object, not Promise."],
  [joinWith({ server: createServer(), path: "conclave" }), 'The option "path" of join must look like "/conclave"'],
  [joinWith({ path: "/conclave" }), 'The option "path" of join has no effect without "server".'],
  [joinWith({ server: { on: () => {}, listen: () => {} } }), "With Express, pass the result of `app.listen`."],
  [joinWith({ port: 1 }), 'Unknown option "port" of join. The known names are oneHost, id,'],
  [() => Reflect.apply(createSecret, null, [{ right: "read" }]), "createSecret has no options."],
  [(client) => Reflect.apply(client.counter, client, ["a", { ttlMs: 1 }]), "counter has no options."],
  [({ cluster }) => Reflect.apply(cluster.status, cluster, [{ timeoutMs: 1 }]), "cluster.status has no options."],
  [(client) => client.queue("a", wrong({ maxJob: 1 })), 'Did you mean "maxJobs"?'],
  [(client) => client.on(wrong("leaders"), () => {}), 'A client has no event "leaders". Did you mean "leader"?'],
  [(client) => rateLimitStore(client, wrong({ name: "a" })), '"name" of rateLimitStore must have the type string'],
  [(client) => rateLimitClient(client, wrong({ name: "a" })), '"name" of rateLimitClient must have the type string'],
  [() => bootstrap(wrong({ ...node, forceNewCluster: "a" })), "bootstrap needs a node without data."],
  [() => bootstrap(wrong({ ...node, joinUrls: [url] })), 'bootstrap starts a new cluster, and "joinUrls" names'],
  [() => connect(wrong(url)), "The options of connect must be an object { nodes, directories,"],
  [() => connect(wrong(undefined)), "The options of connect must be an object"],
  [() => etcd.connect(wrong({ nodes: [], user: { name: "a" } })), 'The option "user.password" of connect is missing.'],
  [() => testCluster({ config: { heartbeat: 1 } }), 'Did you mean "heartbeatMs"?'],
  [
    () => parseConfig({ cluster: "a", node: [] }, "a.json"),
    'a.json: node: unknown key: remove it, or check its spelling. Did you mean "nodes"?',
  ],
  [() => parseConfig({ ...config, limits: { maxValueByte: 1 } }, "a.json"), 'Did you mean "maxValueBytes"?'],
  [
    (client) => client.delete("a", wrong({ ttlMs: 1 })),
    'Unknown option "ttlMs" of delete. The known names are timeoutMs, signal.',
  ],
  [(client) => client.put("a", "1", wrong({ signal: new AbortController() })), "type AbortSignal, not object."],
  [(client) => client.lock("a", wrong(new AbortController().signal)), "signal }, not AbortSignal."],
  [
    (client) => client.get("a", wrong({ consistency: "stal" })),
    `"consistency" of get can't be "stal". Did you mean "stale"?`,
  ],
  [(client) => client.semaphore("a", wrong({})), 'The option "permits" of semaphore is missing.'],
  [(client) => client.cas("a", { value: "1", revision: 1 }, "2"), "must be either { value } or { revision }."],
  [(client) => client.transaction(wrong({ els: [] })), 'not "els". Did you mean "else"?'],
  [(client) => client.cluster.change([wrong({ type: "remov", id: "a" })]), 'Did you mean "remove"?'],
  [(client) => client.cluster.change([wrong({ type: "promote", id: "a", priority: 1 })]), 'Unknown option "priority"'],
  [
    (client) => new Redlock(client, {}, wrong({ acquireScript: "return 1" })),
    "Redlock does not support the scripts of Redis.",
  ],
];

test("each mistake in options is an error that names it", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  for (const [call, message] of MISTAKES) {
    const error = await (async () => call(cluster.client))().catch((reason: unknown) => reason);
    assert.ok(error instanceof ConclaveError && error.message.includes(message), `${error}, instead of: ${message}`);
  }
});

test("an option that is undefined counts as left out", async () => {
  await using own = await join(wrong({ ...node, joinUrls: undefined, tls: undefined, machine: undefined }));
  await own.client.put("a", "1", wrong({ timeoutMs: undefined, signal: undefined }));
  assert.is((await own.client.get("a", wrong({ consistency: undefined })))?.value, "1");
});

test("bootstrap accepts the options with which the node joins afterwards", async () => {
  const options = { ...node, peers: { a: url, b: "ws://127.0.0.1:7002" }, machine: () => new Tape() };
  await bootstrap(options);
  await (await join(options)).close();
});

test("a job and a lock are still held after a call with wrong options", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("a");
  await queue.push(1);
  const job = await queue.take();
  await job.nack(wrong({ delay: 1 })).catch(() => {});
  assert.not(job.signal.aborted);
  const redlock = new Redlock(cluster.client);
  const lock = await redlock.acquire(["a"], 5_000);
  await redlock.release(lock, wrong({ retries: 1 })).catch(() => {});
  await lock.extend(5_000);
});

test("close rejects options, and can be the listener of an event", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  for (const owner of [await cluster.connect(), cluster.node("n1")]) {
    const close = (argument: unknown): Promise<void> => Reflect.apply(owner.close, owner, [argument]);
    assert.match(await close({ timeoutMs: 1 }).then(String, String), "pass `maxCloseMs` to `join`");
    await close(new Event("abort"));
    await close("SIGTERM");
  }
});

test.run();
