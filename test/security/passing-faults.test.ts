/** Only proof makes an error final: a client with the right secret outlasts whatever responds in place of its node. */

// @heavy

import { once } from "node:events";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { createServer as createTlsServer } from "node:tls";
import * as assert from "uvu/assert";
import { WebSocketServer } from "ws";
import { type Client, type ClusterNode, connect, createSecret, defineActor, join } from "../../src/index.ts";
import { CERTIFICATE } from "../support/certificate.ts";
import { codeOf, Events } from "../support/network.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = suite("security: passing faults");

const respond =
  (status: string) =>
  (socket: Socket): void =>
    void socket.once("data", () => socket.end(`HTTP/1.1 ${status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n`));

/** The ways in which a proxy treats a connection while its server is away. */
const FAULTS: Readonly<Record<string, (socket: Socket) => void>> = {
  "closes it": (socket) => socket.destroy(),
  "closes it after the first bytes": (socket) => socket.once("data", () => socket.end()),
  "resets it after the first bytes": (socket) => socket.once("data", () => socket.resetAndDestroy()),
  "closes it within the handshake of TLS": (socket) => socket.once("data", () => socket.end(Uint8Array.of(22, 3, 3))),
  "responds with 502": respond("502 Bad Gateway"),
  "responds with 503": respond("503 Service Unavailable"),
  "closes it with TLS, and passes the next one to the node": (socket) =>
    socket.once("data", (bytes) => (bytes[0] === 22 ? socket.destroy() : socket.end("HTTP/1.1 426 TLS\r\n\r\n"))),
};

for (const [name, fault] of Object.entries(FAULTS)) {
  test(`a call fails with NO_LEADER if a proxy accepts the connection and ${name}`, async () => {
    const server = createServer((socket) => fault(socket.on("error", () => {})));
    await once(server.listen(0, "127.0.0.1").unref(), "listening");
    const { port } = server.address() as AddressInfo;
    // The client takes the second address for that of another host, so it does not fall back to plain text.
    for (const host of ["127.0.0.1", "[::ffff:7f00:1]"]) {
      await using client = await connect({ nodes: [`ws://${host}:${port}`], secret: SECRET });
      await new Promise((resolve) => client.on("link-failed", resolve));
      assert.is(await codeOf(client.get("a", { timeoutMs: 1 })), "NO_LEADER", host);
    }
    server.close();
  });
}

test("a call fails with NO_LEADER if a proxy responds with its own self-signed certificate", async () => {
  const server = createTlsServer(CERTIFICATE, respond("503 Service Unavailable"));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  await using client = await connect({
    nodes: [`ws://127.0.0.1:${(server.address() as AddressInfo).port}`],
    secret: SECRET,
  });
  await new Promise((resolve) => client.on("link-failed", resolve));
  assert.is(await codeOf(client.get("a", { timeoutMs: 1 })), "NO_LEADER");
  server.close();
});

test("a process that has not proved to be a node can't make a client believe in a revocation", async () => {
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
  server.on("connection", (socket) => socket.close(4010, "the secret was revoked"));
  await once(server, "listening");
  await using client = await connect({
    nodes: [`ws://127.0.0.1:${(server.address() as AddressInfo).port}`],
    secret: SECRET,
    insecure: true,
  });
  await new Promise((resolve) => client.on("link-failed", resolve));
  assert.is(await codeOf(client.get("a", { timeoutMs: 1 })), "WRONG_SECRET");
  server.close();
});

const room = defineActor({ name: "room", state: () => ({}), methods: { enter: () => {} } });

const PEERS = { a: "ws://127.0.0.1:7001" };
const OUTAGE_MS = 30_000;

const start = (secrets: readonly string[]): Promise<ClusterNode> =>
  join({ id: "a", peers: PEERS, dataDir: "/a", secret: secrets });

/** Starts loops. Each reports its name whenever it works, and its error if it ends. */
function startLoops(client: Client): Events<string> {
  const events = new Events<string>();
  const ended = (error: unknown): void => events.add(`ended: ${error}`);
  const lead = ({ signal }: { readonly signal: AbortSignal }): Promise<unknown> => {
    events.add("leader");
    return new Promise((resolve) => signal.addEventListener("abort", resolve));
  };
  client.runSingleton("mailer", lead).catch(ended);
  client.queue("mails").work(() => events.add("worker"), { onError: ended });
  const follow = async (name: string, changes: AsyncIterable<unknown>): Promise<void> => {
    for await (const _ of changes) events.add(name);
  };
  follow("watch", client.watchPrefix("theme", { fromRevision: 1 })).catch(ended);
  follow("election", client.watchElection("mailer")).catch(ended);
  return events;
}

async function assertWorking(loops: Events<string>, { client }: ClusterNode): Promise<void> {
  const before = loops.all.length;
  await client.queue("mails").push("mail");
  await client.put("theme", "dark");
  await sleep(OUTAGE_MS);
  assert.equal([...new Set(loops.all.slice(before))].sort(), ["election", "leader", "watch", "worker"]);
  assert.not.match(loops.all.join(), "ended");
}

for (const [name, secrets] of [
  ["another secret", [createSecret()]],
  ["no secret", []],
] as const) {
  test.virtual(`loops continue after the node was started with ${name} by mistake`, async () => {
    const first = await start([SECRET]);
    await using client = await connect({ nodes: [PEERS.a], secret: SECRET });
    await client.put("a", "1");
    await first.close();
    const mistaken = await start(secrets);
    const loops = startLoops(client);
    await sleep(OUTAGE_MS);
    assert.is(await codeOf(client.get("a")), "WRONG_SECRET");
    await mistaken.close();
    await using node = await start([SECRET]);
    await assertWorking(loops, node);
  });
}

test.virtual("loops end with the reason if their secret was never accepted, or was revoked", async () => {
  await using node = await start([SECRET]);
  for (const [secret, code] of [
    [createSecret(), "WRONG_SECRET"],
    ["none", "SECRET_REQUIRED"],
  ] as const) {
    await using client = await connect({ nodes: [PEERS.a], secret });
    assert.is(await codeOf(client.runSingleton("mailer", () => {})), code);
    for (const options of [{}, { fromRevision: 1 }])
      assert.is(await codeOf(client.watchPrefix("a", options).next()), code);
    assert.is(await codeOf(client.actor(room, "a").enter()), code);
  }
  await using client = await connect({ nodes: [PEERS.a], secret: secretFor({ right: "write", id: "shop" }) });
  await client.put("a", "1");
  const ended = [client.queue("mails").take(), client.watchPrefix("b").next()].map(codeOf);
  await client.put("a", "2");
  await node.client.cluster.revokeSecret("shop");
  assert.equal(await Promise.all(ended), ["SECRET_EXPIRED", "SECRET_EXPIRED"]);
});

const DEAD = "ws://127.0.0.1:7002";

async function warningsOf(run: () => Promise<void>): Promise<string> {
  const warnings: string[] = [];
  const onWarning = ({ message }: Error): void => void warnings.push(message);
  process.on("warning", onWarning);
  await run().finally(() => process.off("warning", onWarning));
  return warnings.join();
}

test.virtual("one node that reports a revocation ends calls and loops, although another address is dead", async () => {
  await using node = await start([SECRET]);
  await using client = await connect({ nodes: [DEAD, PEERS.a], secret: secretFor({ right: "write", id: "shop" }) });
  const loops = startLoops(client);
  await sleep(1_000);
  await node.client.cluster.revokeSecret("shop");
  await sleep(OUTAGE_MS);
  assert.is(loops.all.filter((event) => /^ended: .*was revoked/.test(event)).length, 4);
  for (const call of [
    () => client.get("a"),
    () => client.lock("a"),
    () => client.runOnce("a", () => {}, { rememberMs: 86_400_000 }),
  ])
    assert.is(await codeOf(call()), "SECRET_EXPIRED");
});

for (const [secret, code, warning] of [
  [secretFor({ right: "write", expiresAt: 1 }), "SECRET_EXPIRED", /has expired.* keeps trying/],
  [createSecret(), "NO_LEADER", /some addresses reject this client.* keeps trying/],
] as const) {
  test.virtual(`loops warn and go on if a single node rejects them, and calls fail with ${code}`, async () => {
    await using _node = await start([SECRET]);
    await using client = await connect({ nodes: [DEAD, PEERS.a], secret });
    const loops = startLoops(client);
    assert.match(await warningsOf(() => sleep(OUTAGE_MS)), warning);
    assert.equal(loops.all, []);
    assert.is(await codeOf(client.get("a")), code);
  });
}

test.virtual("a worker that only waits for jobs warns if its node begins to reject its secret", async () => {
  const first = await start([SECRET]);
  // The second address gives the warning a text of its own, because a repeated text is left out.
  await using client = await connect({ nodes: [PEERS.a, "ws://127.0.0.1:7003"], secret: SECRET });
  client.queue("mails").work(() => {});
  await sleep(1_000);
  await first.close();
  await using _second = await start([createSecret()]);
  assert.match(await warningsOf(() => sleep(OUTAGE_MS)), /some addresses reject this client.* keeps trying/);
});

test.virtual("an error after the signal has fired is a warning, unless the signal has caused it", async () => {
  await using node = await start([SECRET]);
  const client = await connect({ nodes: [PEERS.a], secret: SECRET });
  const failing =
    (errorOf: (signal: AbortSignal) => unknown) =>
    async ({ signal }: { readonly signal: AbortSignal }): Promise<void> => {
      await once(signal, "abort");
      throw errorOf(signal);
    };
  const bug = failing(() => new TypeError("a bug"));
  const stop = failing(({ reason }) => new Error("stopped", { cause: reason }));
  await node.client.queue("mails").push("mail");
  client.queue("mails").work(bug);
  const calls = [
    client.runSingleton("a", bug),
    client.runOnce("b", bug, { rememberMs: 86_400_000 }),
    client.runSingleton("c", stop),
  ];
  const ended = Promise.allSettled(calls);
  await sleep(1_000);
  const warnings = await warningsOf(async () => {
    await node.close();
    await sleep(2 * OUTAGE_MS);
  });
  for (const what of ['The singleton "a"', 'The job "b"', "A job of a queue"])
    assert.match(warnings, `${what} has failed after its signal had fired: a bug`);
  assert.not.match(warnings, "stopped");
  await client.close();
  await ended;
});

test.run();
