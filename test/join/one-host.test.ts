/** Tests of `join` on one host. test/deployments has those with pm2 and `node:cluster`. */

// @heavy
// @own-process: it changes NODE_ENV, and listens for process warnings.

import { execSync } from "node:child_process";
import { EventEmitter, once } from "node:events";
import * as fs from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import * as path from "node:path";
import { setImmediate } from "node:timers/promises";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import type { Network } from "../../src/base/environment.ts";
import { Client } from "../../src/features/client.ts";
import { BrowserGateway } from "../../src/gateway/gateway.ts";
import {
  type ClusterNode,
  ConclaveError,
  connect,
  defineActor,
  join,
  type OneHostOptions,
  saveBackup,
} from "../../src/index.ts";
import { offerSecret, requestSecret } from "../../src/join/one-host/secret-exchange.ts";
import { Takeover } from "../../src/join/takeover/takeover.ts";
import { findOwner, lockFolder } from "../../src/os/disk/data-lock.ts";
import { claimOwnership } from "../../src/os/disk/data-lock-owner.ts";
import { connectToPortOrSocket, toUnixSocketUrl } from "../../src/os/network/unix-socket.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { createSecret, hasSecretPrefix } from "../../src/security/secret.ts";
import { connectByOptions } from "../../src/tools/cli/processes/connect.ts";
import { command, POLL_MS, PROJECT, Running } from "../end-to-end/cluster.ts";
import { fromSources } from "../package/from-sources.ts";
import { connectTo } from "../support/browsers.ts";
import { IS_WINDOWS, NO_SIGNALS } from "../support/platform.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("join: one host");

// In the project, so that Deno finds its packages.
fs.mkdirSync(path.join(PROJECT, ".conclave"), { recursive: true });
const root = fs.mkdtempSync(path.join(PROJECT, ".conclave", "host-"));
test.after(() => fs.rmSync(root, { recursive: true, force: true }));
const createFolder = (): string => fs.mkdtempSync(path.join(root, "d"));

const warnings: string[] = [];
process.on("warning", ({ message }) => warnings.push(message));

const LONG_TIMEOUT = { timeoutMs: 60_000 };

async function until(isTrue: () => boolean): Promise<void> {
  while (!isTrue()) await new Promise((resolve) => setTimeout(resolve, POLL_MS));
}

async function errorOf(promise: Promise<unknown>): Promise<string> {
  const error = await promise.then(
    () => null,
    (thrown: unknown) => thrown,
  );
  assert.instance(error, ConclaveError);
  return `${(error as ConclaveError).code} ${(error as ConclaveError).message}`;
}

/** Makes each `join` act like that of another process, which costs much less than a real one. */
function joinSeparately(dataDir: string, options: OneHostOptions = {}): Promise<ClusterNode> {
  class Forgetful extends Map {
    override set(): this {
      return this;
    }
  }
  Reflect.set(globalThis, Symbol.for("conclave.oneHost"), new Forgetful());
  return join({ oneHost: true, dataDir, ...options });
}

/** Joins as a module does each time it is loaded. */
function load(dataDir: string, options: OneHostOptions = {}): Promise<ClusterNode> {
  const key = Symbol.for("conclave.oneHost");
  if (Reflect.get(globalThis, key)?.constructor !== Map) Reflect.deleteProperty(globalThis, key);
  return join({ oneHost: true, dataDir, ...options });
}

function startProgram(folder: string, code: string): Running {
  const file = path.join(folder, "app.mjs");
  fs.writeFileSync(path.join(folder, "package.json"), "{}");
  if (!fs.existsSync(file)) fs.writeFileSync(file, fromSources(code));
  return new Running(...command(file), {}, folder);
}

test("one of many processes runs the node, and each command takes effect once through all takeovers", async () => {
  const dataDir = createFolder();
  let nodes = await Promise.all(Array.from({ length: 5 }, () => joinSeparately(dataDir)));
  const numbers: number[] = [];
  while (nodes.length > 1) {
    await Promise.all(nodes.map(({ client }) => client.get("a", LONG_TIMEOUT)));
    const [holder, ...more] = nodes.filter(({ isLeader }) => isLeader);
    assert.ok(holder !== undefined && more.length === 0);
    nodes = nodes.filter((node) => node !== holder);
    for (const node of nodes) assert.equal([node.id, node.status().role], ["local", "follower"]);
    let isClosed = false;
    const callers = nodes.map(async ({ client }) => {
      while (!isClosed) numbers.push((await client.increment("count", 1, LONG_TIMEOUT)).value);
    });
    await holder.close();
    isClosed = true;
    await Promise.all(callers);
    assert.equal([await holder.stopped, holder.isLeader, holder.status().role], [null, false, "stopped"]);
  }
  await nodes[0]?.close();
  assert.equal(
    numbers.toSorted((a, b) => a - b),
    numbers.map((_, i) => i + 1),
  );
});

test("a takeover keeps the locks of the other processes, and frees those of a process that closes", async () => {
  const dataDir = createFolder();
  const first = await joinSeparately(dataDir);
  await using second = await joinSeparately(dataDir);
  await using third = await joinSeparately(dataDir);
  await first.client.elect("of the first", { ttlMs: 3_600_000 });
  await using lock = await second.client.lock("of the second", { ttlMs: 3_600_000 });
  const waiting = third.client.elect("of the first");
  await first.close();
  await waiting;
  assert.equal([lock.isHeld, await third.client.tryLock("of the second")], [true, null]);
});

test("connect rejects options that have no effect beside dataDir", async () => {
  const dataDir = createFolder();
  const reject = (options: object): Promise<string> => errorOf(connect({ dataDir, ...options }));
  assert.match(
    await reject({ nodes: ["ws://127.0.0.1:1"] }),
    /^INVALID_ARGUMENT The option "nodes" .* beside "dataDir"/,
  );
  assert.match(await reject({ secret: "none" }), /"secret" of connect has no effect/);
  assert.match(await reject({ storage: {} }), /"dataDir" of connect has no effect beside "storage"/);
  assert.match(await reject({ ttlMs: 1 }), /^INVALID_ARGUMENT .*ttlMs/);
});

test("join rejects damaged data, and leaves the lock free", async () => {
  const dataDir = createFolder();
  await (await joinSeparately(dataDir)).close();
  fs.writeFileSync(path.join(dataDir, "one-host", "local", "identity.json"), "{");
  for (const _ of [1, 2])
    assert.match(await errorOf(joinSeparately(dataDir)), /^DATA_CORRUPT .*identity\.json.*`restore`/);
});

test("a start that fails has ended only when its failure is reported, for which a slow join waits", async () => {
  const asked = new EventEmitter();
  const held = { publish: async () => {}, release: () => setImmediate() };
  const takeover = new Takeover({
    environment: realEnvironment,
    lock: { place: "a test", findHolder: async () => null, tryAcquire: async () => held },
    start: () => {
      asked.emit("start");
      return Promise.reject(new ConclaveError("DATA_CORRUPT", "damaged"));
    },
    onFailure: () => {},
  });
  await once(asked, "start");
  await takeover.started;
  const { failure } = takeover;
  await takeover.close();
  assert.is(failure?.code, "DATA_CORRUPT");
});

test("a process pauses between its checks of a holder that closes each connection at once", async () => {
  const checks = new EventEmitter();
  let count = 0;
  const waitForChange = async (signal: AbortSignal): Promise<void> => {
    checks.emit("wait");
    if (++count === 100) await once(signal, "abort");
  };
  const findHolder = async () => ({ name: "process 1", url: "ws://127.0.0.1:1", waitForChange });
  const lock = { place: "a test", findHolder, tryAcquire: async () => null };
  const takeover = new Takeover({ environment: realEnvironment, lock, start: null, onFailure: () => {} });
  await once(checks, "wait");
  await setImmediate();
  await takeover.close();
  assert.ok(count < 100);
});

test("a process whose folder was replaced does not run a node in the new one", async () => {
  const [dataDir, other] = [createFolder(), createFolder()];
  await (await joinSeparately(other)).close();
  const first = await joinSeparately(dataDir);
  await using second = await joinSeparately(dataDir);
  fs.copyFileSync(path.join(other, "one-host", "id"), path.join(dataDir, "one-host", "id"));
  const { stopped } = second;
  await first.close();
  assert.match((await stopped)?.message ?? "", /was deleted or replaced/);
  assert.is(second.status().failure?.code, "DATA_FOREIGN");
  await until(() => warnings.some((text) => /can't run the node: .*was deleted or replaced/.test(text)));
});

test("only the owner can open the folder, and no file has the secret that the node requires", async () => {
  const dataDir = createFolder();
  const folder = path.join(dataDir, "one-host");
  fs.mkdirSync(folder);
  fs.chmodSync(folder, 0o777);
  await using _node = await joinSeparately(dataDir);
  if (!IS_WINDOWS) assert.is(fs.statSync(folder).mode & 0o777, 0o700);
  for (const name of fs.readdirSync(folder, { recursive: true })) {
    const file = path.join(folder, String(name));
    if (fs.statSync(file).isFile()) assert.not(hasSecretPrefix(fs.readFileSync(file, "latin1")), file);
  }
  assert.is(fs.readFileSync(path.join(folder, ".gitignore"), "utf8"), "*\n");
  const { url } = JSON.parse(fs.readFileSync(path.join(folder, "address"), "utf8"));
  await using unauthenticated = await connect({ nodes: [url], secret: "none" });
  const { reason } = await new Promise<{ reason: string }>((resolve) => unauthenticated.on("link-failed", resolve));
  assert.match(reason, /requires TLS|426|101/);
});

test("a process gets the secret only with a proof in the holder's own folder, made for that holder", async () => {
  const [folder, copy, secret] = [createFolder(), createFolder(), createSecret()];
  const { signal } = new AbortController();
  fs.writeFileSync(path.join(folder, "proof.of-a-killed-process"), "");
  const [holder, next] = [await offerSecret(folder, secret), await offerSecret(folder, secret)];
  const responses = [
    await requestSecret(folder, holder.offer, signal),
    await requestSecret(copy, holder.offer, signal),
    await requestSecret(folder, { ...holder.offer, url: next.offer.url }, signal),
    await requestSecret(folder, { ...holder.offer, secretHash: "of another secret" }, signal),
  ];
  await Promise.all([holder.close(), next.close()]);
  assert.equal(responses, [secret, null, null, null]);
  assert.equal(fs.readdirSync(folder), []);
});

test("without a secret, the gateway of one process accepts the access tokens of another", async () => {
  const dataDir = createFolder();
  await using holder = await joinSeparately(dataDir);
  await using follower = await joinSeparately(dataDir);
  await follower.client.put("a", "1", LONG_TIMEOUT);
  for (const [issuer, { client }] of [
    [follower, holder],
    [holder, follower],
  ] as const) {
    const accessToken = issuer.client.accessToken({ allow: { keys: ["a"] }, expiresInMs: 600_000 });
    const gateway = new BrowserGateway(client);
    await using page = await connectTo(gateway, { accessToken });
    assert.is((await page.get("a", LONG_TIMEOUT))?.value, "1");
  }
});

test.skipIf(process.geteuid?.() === 0 ? null : "only root can give a folder away")(
  "join rejects a folder that another user has prepared",
  async () => {
    const dataDir = createFolder();
    fs.mkdirSync(path.join(dataDir, "one-host"));
    fs.chownSync(path.join(dataDir, "one-host"), 1234, 1234);
    assert.match(await errorOf(joinSeparately(dataDir)), /^DATA_FOREIGN .* belongs to user 1234/);
  },
);

test("the address of an earlier holder gets no connection", async () => {
  const dataDir = createFolder();
  const folder = path.join(dataDir, "one-host");
  const first = await joinSeparately(dataDir);
  await first.close();
  let connections = 0;
  const squatter = createServer((socket) => socket.destroy() && connections++);
  await once(squatter.listen(0, "127.0.0.1"), "listening");
  const url = `ws://127.0.0.1:${(squatter.address() as AddressInfo).port}`;
  const address = JSON.parse(fs.readFileSync(path.join(folder, "address"), "utf8"));
  fs.writeFileSync(path.join(folder, "address"), JSON.stringify({ ...address, url }));
  const lock = await lockFolder(folder); // A holder that has not published its own address yet.
  const joining = joinSeparately(dataDir);
  await using _other = await joinSeparately(createFolder());
  await lock.release();
  await using node = await joining;
  await node.client.put("a", "1", LONG_TIMEOUT);
  squatter.close();
  assert.is(connections, 0);
});

const NO_CONTAINERS = process.platform === "linux" ? null : "only Linux has network namespaces";

function changeJson(file: string, change: (content: Record<string, object>) => object): void {
  const content = JSON.parse(fs.readFileSync(file, "utf8"));
  fs.writeFileSync(file, JSON.stringify({ ...content, ...change(content) }));
}

/** Makes the holder seem to run in another container, whose ports are at `url` in this container. */
const moveToOtherContainer = (folder: string, url = "ws://127.0.0.1:1"): void =>
  changeJson(path.join(folder, "address"), ({ offer }) => ({
    networkNamespace: "net:[1]",
    url,
    offer: { ...offer, url },
  }));

const listSockets = (folder: string): string[] =>
  fs
    .readdirSync(folder)
    .flatMap((name) => (/^(auth|node)\./.test(name) ? path.join(folder, name) : []))
    .sort();

test.skipIf(NO_CONTAINERS)("a process in another container connects to no port, also with a long path", async () => {
  const dataDir = path.join(createFolder(), "long ?#%:".repeat(15));
  const folder = path.join(dataDir, "one-host");
  let connections = 0;
  const squatter = createServer((socket) => socket.destroy() && connections++);
  afterTest(() => void squatter.close());
  await once(squatter.listen(0, "127.0.0.1"), "listening");
  fs.mkdirSync(folder, { recursive: true });
  fs.writeFileSync(path.join(folder, "node.of-a-killed-process.socket"), "");
  const holder = await joinSeparately(dataDir);
  moveToOtherContainer(folder, `ws://127.0.0.1:${(squatter.address() as AddressInfo).port}`);
  const other = await joinSeparately(dataDir);
  await other.client.put("a", "1", LONG_TIMEOUT);
  assert.equal([(await holder.client.get("a", LONG_TIMEOUT))?.value, connections], ["1", 0]);
  await other.close();
  await holder.close();
  assert.equal(listSockets(folder), []);
});

test.skipIf(NO_CONTAINERS)("the socket of the node requires the secret", async () => {
  const dataDir = createFolder();
  await using _holder = await joinSeparately(dataDir);
  const [, file = ""] = listSockets(path.join(dataDir, "one-host"));
  const connect: Network["connect"] = (_url, ...rest) => connectToPortOrSocket(toUnixSocketUrl(file), ...rest);
  const environment = { ...realEnvironment, security: undefined, network: { ...realEnvironment.network, connect } };
  await using unauthenticated = new Client({ nodes: ["ws://127.0.0.1:1"] }, environment);
  assert.match(await errorOf(unauthenticated.get("a", LONG_TIMEOUT)), /^SECRET_REQUIRED/);
});

test.skipIf(NO_CONTAINERS).slow("the node creates its deleted sockets again, and keeps their connections", async () => {
  const dataDir = createFolder();
  const folder = path.join(dataDir, "one-host");
  await using _holder = await joinSeparately(dataDir);
  moveToOtherContainer(folder);
  await using early = await joinSeparately(dataDir);
  let losses = 0;
  early.client.on("leader", (leader) => leader === null && losses++);
  for (const file of listSockets(folder)) fs.rmSync(file);
  await using late = await joinSeparately(dataDir);
  await late.client.put("a", "1", LONG_TIMEOUT);
  assert.equal([(await early.client.get("a", LONG_TIMEOUT))?.value, losses], ["1", 0]);
});

test.skipIf(NO_CONTAINERS)("without sockets, join rejects a folder that another container uses", async () => {
  const dataDir = createFolder();
  const folder = path.join(dataDir, "one-host");
  await using _holder = await joinSeparately(dataDir);
  const { pid, started, pidScope } = (await findOwner(folder)) ?? {};
  changeJson(path.join(folder, "lock"), () => ({ socket: null, scope: pidScope }));
  changeJson(path.join(folder, "address"), () => ({ owner: `${pid} ${started}` }));
  moveToOtherContainer(folder);
  assert.match(await errorOf(joinSeparately(dataDir)), /^DATA_LOCKED .* process \d+ .* in another container/);
});

test.skipIf(NO_CONTAINERS)("join rejects a folder on a network volume that another host uses", async () => {
  const dataDir = createFolder();
  const folder = path.join(dataDir, "one-host");
  await (await joinSeparately(dataDir)).close();
  // A socket of another host refuses connections, although its process runs.
  const { owner, end } = await claimOwnership(folder, "lock.other.socket");
  await end(true);
  const elsewhere = { host: "elsewhere", bootId: "other", scope: "other", pidScope: "other", isLocal: false };
  fs.writeFileSync(path.join(folder, "lock"), JSON.stringify({ ...owner, ...elsewhere }));
  assert.match(await errorOf(joinSeparately(dataDir)), /^DATA_LOCKED .* on elsewhere, .* Two hosts can't share/);
});

test("after a reload, the new singleton, worker and actor replace the old ones", async () => {
  const dataDir = createFolder();
  const nodes: ClusterNode[] = [];
  const singletons: Promise<unknown>[] = [];
  const running = new Set<number>();
  for (const version of [1, 2, 3]) {
    const greeter = defineActor({ name: "greeter", state: () => ({}), methods: { version: () => version } });
    const node = await load(dataDir, { actors: [greeter] });
    nodes.push(node);
    const { client } = node;
    const run = async ({ signal }: { signal: AbortSignal }): Promise<void> => {
      running.add(version);
      await new Promise((resolve) => signal.addEventListener("abort", resolve));
      running.delete(version);
    };
    singletons.push(client.runSingleton("mailer", run, { ttlMs: 3_600_000 }));
    const queue = client.queue("jobs");
    queue.work(() => version);
    await until(() => running.has(version));
    assert.equal([...running], [version]);
    await queue.push("job", { id: `${version}` });
    assert.is(await queue.result(`${version}`), version);
    assert.is(await client.actor(greeter, "a", LONG_TIMEOUT).version(), version);
    assert.is(client, nodes[0]?.client);
  }
  for (const node of nodes) {
    await node.client.put("a", "open until the last one is closed", LONG_TIMEOUT);
    await node.close();
  }
  assert.equal(await Promise.all(singletons), [undefined, undefined, undefined]);
  assert.match(warnings.join(), 'The earlier worker of the queue "jobs" is stopped');
  await using next = await load(dataDir);
  assert.is.not(next.client, nodes[0]?.client);
});

test("in production, a second join replaces no singleton, worker or actor", async () => {
  const dataDir = createFolder();
  await (await join({ oneHost: true, dataDir })).close(); // A first start would fail beside data in the project.
  const before = process.env["NODE_ENV"] ?? "";
  afterTest(() => Object.assign(process.env, { NODE_ENV: before }));
  process.env["NODE_ENV"] = "production";
  const signals: AbortSignal[] = [];
  const working = new Set<number>();
  const start = async (version: number): Promise<ClusterNode> => {
    const define = (name: string) => defineActor({ name, state: () => ({}), methods: { version: () => version } });
    const actors = [define("common"), define(`own${version}`)];
    const node = await load(dataDir, { actors });
    const { client } = node;
    void client.runSingleton("mailer", ({ signal }) => {
      signals.push(signal);
      return once(signal, "abort");
    });
    client.queue("jobs").work(() => until(() => working.add(version).size === 2), { concurrency: 1 });
    await until(() => signals.length > 0);
    assert.equal(await Promise.all(actors.map((one) => client.actor(one, "a", LONG_TIMEOUT).version())), [1, version]);
    return node;
  };
  await using first = await start(1);
  await using _second = await start(2);
  assert.not(signals[0]?.aborted);
  await first.client.queue("jobs").pushBulk([{ data: 1 }, { data: 2 }]);
  await until(() => working.size === 2);
});

test("closing the client closes the node, and the next join returns a new one", async () => {
  const dataDir = createFolder();
  const first = await load(dataDir);
  await first.client.close();
  await using second = await load(dataDir);
  await second.client.put("a", "1", LONG_TIMEOUT);
  assert.equal([await first.stopped, first.status().role, second.isLeader], [null, "stopped", true]);
  await first.close();
  await using third = await load(dataDir);
  assert.is(third.client, second.client);
});

test("globalThis has no symbol of Conclave after the last close, or after a join that fails", async () => {
  const dataDir = createFolder();
  const listSymbols = () => Reflect.ownKeys(globalThis).filter((key) => String(key).includes("conclave"));
  await (await load(dataDir)).close();
  assert.equal(listSymbols(), []);
  for (const options of [{ restore: "no such file" }, { actors: [{} as never] }]) {
    assert.is(
      await load(createFolder(), options).then(
        (node) => node.close(),
        () => "rejected",
      ),
      "rejected",
    );
    assert.equal(listSymbols(), []);
  }
});

test("options of other shapes are errors", async () => {
  const dataDir = createFolder();
  const reject = (options: object): Promise<string> => errorOf(join({ dataDir, ...options }));
  assert.match(await reject({ id: "a" }), /^INVALID_ARGUMENT The option "id" of join has no effect on one host/);
  assert.match(await reject({ tls: {} }), /"tls" of join has no effect/);
  assert.match(await reject({ proxies: ["10.0.0.5"] }), /"proxies" of join has no effect without "server"/);
  assert.match(await reject({ machine: {} }), /"machine" of join does not work on one host.* in an actor/);
  assert.match(await reject({ peer: {} }), /Did you mean "peers"/);
  assert.match(
    await reject({ oneHost: true, id: "a", peers: { a: "ws://127.0.0.1:1" } }),
    /either "oneHost" or "peers"/,
  );
  assert.match(await reject({ oneHost: true, quotaBytes: 1 }), /^CONFIG_INVALID .*quotaBytes/);
});

test("a backup moves the data from one host to three nodes, and back", async () => {
  const [dataDir, file] = [createFolder(), path.join(root, "moved.backup")];
  await using holder = await joinSeparately(dataDir);
  await using follower = await joinSeparately(dataDir);
  await holder.client.put("greeting", "hello", LONG_TIMEOUT);
  await saveBackup(follower.client, file);
  const peers = Object.fromEntries((await freePorts(3)).map((port, i) => [`n${i}`, `ws://127.0.0.1:${port}`]));
  const nodes = await Promise.all(Object.keys(peers).map((id) => join({ id, peers, dataDir, restore: file })));
  const { client } = nodes[0] as ClusterNode;
  await client.append("greeting", " again", LONG_TIMEOUT);
  await saveBackup(client, file);
  await Promise.all(nodes.map((node) => node.close()));
  await using restored = await joinSeparately(createFolder(), { restore: file });
  assert.is((await restored.client.get("greeting", LONG_TIMEOUT))?.value, "hello again");
});

test("the client of the command line runs the node only while no program does, and keeps its quotas", async () => {
  const dataDir = createFolder();
  assert.match(await errorOf(connectByOptions({ dataDir })), /^INVALID_ARGUMENT No program has stored data/);
  const quotaBytes = 8 * 1024 * 1024;
  const first = await joinSeparately(dataDir, { quotaBytes, diskQuotaBytes: 2 * quotaBytes });
  await first.client.put("greeting", "hi", LONG_TIMEOUT);
  await first.close();
  await using client = (await connectByOptions({ dataDir })).client;
  await client.put("greeting", "hello", LONG_TIMEOUT);
  const status = JSON.stringify(await client.cluster.status());
  assert.match(status, `"quotaBytes":${quotaBytes},`);
  assert.match(status, `"diskQuotaBytes":${2 * quotaBytes},`);
  await using second = await joinSeparately(dataDir);
  await until(() => second.isLeader);
  assert.equal([(await client.get("greeting", LONG_TIMEOUT))?.value, second.isLeader], ["hello", true]);
});

test("a takeover keeps the quota of the smallest process, which has just left", async () => {
  const [dataDir, quotaBytes] = [createFolder(), 8 * 1024 * 1024];
  await using first = await joinSeparately(dataDir);
  await using small = await joinSeparately(dataDir, { quotaBytes });
  await until(() => first.status().quotaBytes === quotaBytes);
  await first.close();
  await until(() => small.isLeader);
  await using large = await joinSeparately(dataDir);
  await small.close();
  await large.client.put("greeting", "hello", LONG_TIMEOUT);
  assert.match(JSON.stringify(await large.client.cluster.status()), `"quotaBytes":${quotaBytes},`);
});

test("the owner of a deleted folder does not release the lock of the next one", async () => {
  const folder = createFolder();
  const old = await lockFolder(folder);
  fs.rmSync(folder, { recursive: true });
  fs.mkdirSync(folder);
  const next = await lockFolder(folder);
  await old.release();
  assert.equal(await findOwner(folder), next.owner);
  await next.release();
});

test.skipIf(NO_SIGNALS)("calls name a paused holder, and go on when it is killed", async () => {
  const dataDir = createFolder();
  const code = `import { join } from "conclave";\nawait join({ dataDir: "." });\nconsole.log("joined");`;
  const holder = startProgram(dataDir, code);
  try {
    await holder.text(/joined/);
    await using node = await joinSeparately(dataDir, { timeoutMs: 100 });
    await node.client.put("count", 1, LONG_TIMEOUT);
    process.kill(holder.pid, "SIGSTOP");
    // The node's thread can still respond for a moment, because a signal does not stop all threads at once.
    while ((await node.client.get("count").catch(() => null)) !== null);
    const counted = node.client.increment("count", 1, LONG_TIMEOUT);
    const error = await errorOf(node.client.get("count"));
    assert.match(error, new RegExp(` 100 ms.*runs in process ${holder.pid} on .* paused`));
    assert.not(node.isLeader);
    await holder.kill("SIGKILL");
    assert.equal([(await counted).value, node.isLeader], [2, true]);
  } finally {
    await holder.kill("SIGKILL");
  }
});

test.skipIf(NO_SIGNALS).slow("the program of the front page counts on after Ctrl-C and after kill -9", async () => {
  const [, shown = ""] =
    /^```js\n([\s\S]*?)^```$/m.exec(fs.readFileSync(path.join(PROJECT, "README.md"), "utf8")) ?? [];
  const code = shown.replace("await join()", "await join({ ttlMs: 3_600_000 })"); // The test would not end by this.
  const folder = createFolder();
  const all = [startProgram(folder, code)];
  try {
    for (const signal of ["SIGINT", "SIGKILL"] as const) {
      const counting = all.at(-1) as Running;
      await counting.text(/^tick/m);
      const next = startProgram(folder, code);
      all.push(next);
      await next.text(/waits for its turn/);
      await counting.kill(signal);
      await next.text(/^tick/m);
    }
    assert.is((await all[0]?.exited)?.code, 0);
    const ticks = all.flatMap(({ output }) => [...output.matchAll(/^tick (\d+)$/gm)].map(([, tick]) => Number(tick)));
    assert.ok(
      ticks.every((tick, i) => tick > (ticks[i - 1] ?? 0)),
      ticks.join(),
    );
    assert.equal(fs.readdirSync(folder).sort(), [".conclave", "app.mjs", "package.json"]);
  } finally {
    await Promise.all(all.map((running) => running.kill("SIGKILL")));
  }
});

const CLEAN_UPS = {
  "the sockets were deleted": "find . -type s -delete",
  "the lock files were deleted": "find . -name lock -delete",
  "the sockets and the lock files were deleted": "find . -name 'lock*' -delete -o -type s -delete",
  "the folder was replaced by a copy": "mv one-host old && cp -a old one-host",
};

test("a command can append while a program with the default maxValueBytes runs the node", async () => {
  const dataDir = createFolder();
  await using _program = await joinSeparately(dataDir);
  await using client = (await connectByOptions({ dataDir })).client;
  await client.append("log", "a", LONG_TIMEOUT);
});

test("join takes maxValueBytes, and warns if a later call in the process has other values", async () => {
  const dataDir = createFolder();
  await using first = await load(dataDir, { maxValueBytes: 2_000_000, timeoutMs: 60_000 });
  await using other = await joinSeparately(dataDir);
  await first.client.queue("mails").push("x".repeat(1_500_000));
  assert.match(await errorOf(other.client.queue("mails").push("x".repeat(1_500_000))), /^TOO_LARGE .*maxValueBytes/);
  await using _third = await load(dataDir);
  await using _fourth = await load(dataDir, { maxValueBytes: 3_000_000 });
  await until(() => warnings.some((text) => text.startsWith('"maxValueBytes" of this join has no effect')));
  assert.not(warnings.some((text) => text.startsWith('"timeoutMs"')));
});

test("after a takeover, the node has the maxValueBytes of the first call of join in its process", async () => {
  const dataDir = createFolder();
  const holder = await joinSeparately(dataDir);
  await using first = await load(dataDir, { maxValueBytes: 2_000 });
  await using _second = await load(dataDir, { maxValueBytes: 1_000 });
  await holder.close();
  await first.client.put("a", "x".repeat(1_500));
});

for (const [name, script] of Object.entries(CLEAN_UPS)) {
  for (const thread of [false, true]) {
    test.skipIf(NO_SIGNALS).slow(`after ${name}, two processes share one node (thread: ${thread})`, async () => {
      const dataDir = createFolder();
      await using first = await joinSeparately(dataDir, { thread });
      const lock = await first.client.lock("held", { ttlMs: 3_600_000 });
      execSync(script, { cwd: dataDir });
      await using second = await joinSeparately(dataDir, { thread });
      await second.client.put("k", "new", LONG_TIMEOUT);
      assert.is((await first.client.get("k", LONG_TIMEOUT))?.value, "new");
      assert.is(await second.client.tryLock("held"), null);
      assert.is.not(first.isLeader, second.isLeader);
      await lock.release();
      await first.close();
    });
  }
}

test.run();
