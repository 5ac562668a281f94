/** All requests are repeated by the outcome of their errors, and end with their calls. */

// @every-runtime

import * as assert from "uvu/assert";
import type { SocketHandlers } from "../../src/base/environment.ts";
import { type Client, type ConnectOptions, defineActor } from "../../src/client.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import type { Responder } from "../../src/transport/actor-system/index.ts";
import type { NodeResponse } from "../../src/transport/protocol/node.ts";
import { codeOf, Events } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { type Fakes, once, scriptedError, silent, times, withFakes } from "./fakes.ts";

const test = virtualSuite("client: requests");

const REMOVAL = [{ type: "remove", id: "n2" }] as const;

/** A client with a session, whose connections to n2 are listed. Each takes `delayMs` to open. */
async function connectObserved({ client, directory, n2 }: Fakes, delayMs = 0) {
  const connections: { isClosed: boolean }[] = [];
  const { network } = realEnvironment;
  const connect: typeof network.connect = (url, options, handlers) => {
    if (!url.startsWith(n2.url)) return network.connect(url, options, handlers);
    const connection = { isClosed: false };
    connections.push(connection);
    const observed: SocketHandlers = {
      ...handlers,
      onOpen: (...args) => void sleep(delayMs).then(() => handlers.onOpen(...args)),
      onClose: (...args) => {
        connection.isClosed = true;
        handlers.onClose(...args);
      },
    };
    return network.connect(url, options, observed);
  };
  const options: ConnectOptions = {
    directories: [directory.url],
    environment: { ...realEnvironment, network: { ...network, connect } },
  };
  const observed = await client(options);
  await observed.put("a", "1");
  return { observed, connections };
}

test("a membership change waits until the one in progress is complete", () =>
  withFakes(async ({ client, n1 }) => {
    const admin = await client();
    n1.otherScript = [times(3, (_message, responder) => responder.fail(scriptedError("BUSY")))];
    const leaders: unknown[] = [];
    admin.on("leader", (leader) => leaders.push(leader?.id));
    await admin.cluster.change(REMOVAL);
    assert.equal(leaders, ["n1"], "the leader is not suspected");
  }));

test("a revocation without a response ends with UNKNOWN_OUTCOME, and a request for the members with TIMEOUT", () =>
  withFakes(async ({ client, n1 }) => {
    const { cluster } = await client();
    n1.otherScript = [silent];
    n1.membersScript = [silent];
    const calls = [cluster.revokeSecret("k", { timeoutMs: 500 }), cluster.members({ timeoutMs: 500 })];
    assert.equal(await Promise.all(calls.map(codeOf)), ["UNKNOWN_OUTCOME", "TIMEOUT"]);
  }));

const CALLS: Readonly<Record<string, (client: Client, signal: AbortSignal) => Promise<unknown>>> = {
  "a command": (client, signal) => client.put("b", "1", { signal }),
  "a read": (client, signal) => client.get("a", { signal }),
  "a stale read": (client, signal) => client.get("a", { signal, consistency: "stale" }),
  "a watch": (client, signal) => client.watchPrefix("", { signal, fromRevision: 1 }).next(),
  "the start of a watch": (client, signal) => client.watchPrefix("", { signal }).next(),
  "a membership change": (client, signal) => client.cluster.change(REMOVAL, { signal }),
  "a backup": (client, signal) => client.cluster.backup({ signal })[Symbol.asyncIterator]().next(),
  "a query of a machine": (client, signal) => client.query(Uint8Array.of(1), { signal }),
};

for (const [what, call] of Object.entries(CALLS)) {
  test(`${what} is repeated after BUSY until it is aborted, and not afterwards`, () =>
    withFakes(async ({ client, n1, n2 }) => {
      const caller = await client();
      await caller.put("a", "1");
      const rejected = new Events<null>();
      const reject = times(Number.POSITIVE_INFINITY, (_request: unknown, responder) => {
        responder.fail(scriptedError("BUSY", { retryAfterMs: 1_000 }));
        rejected.add(null);
      });
      for (const node of [n1, n2]) {
        Object.assign(node, {
          commandScript: [reject],
          readScript: [reject],
          pollScript: [reject],
          otherScript: [reject],
        });
      }
      const controller = new AbortController();
      const code = codeOf(call(caller, controller.signal));
      await rejected.first(3);
      await sleep(100);
      controller.abort();
      assert.is(await code, "ABORTED");
      const count = rejected.all.length;
      await sleep(10_000);
      assert.is(rejected.all.length, count);
    }));
}

test("a read that ends while its link opens is not sent, and the next one uses that link", () =>
  withFakes(async (fakes) => {
    const { observed, connections } = await connectObserved(fakes, 300);
    assert.is(await codeOf(observed.get("a", { node: "n2", timeoutMs: 100 })), "TIMEOUT");
    await sleep(1_000);
    assert.equal(fakes.n2.reads.all, []);
    await observed.get("a", { node: "n2", timeoutMs: 100 });
    assert.is(connections.length, 1);
  }));

test("a link that only reads have used is closed when it is idle", () =>
  withFakes(async (fakes) => {
    const { observed, connections } = await connectObserved(fakes);
    await observed.get("a", { node: "n2" });
    await sleep(11_000);
    assert.equal(connections, [{ isClosed: true }]);
  }));

test("a node that is down is not dialed again after the read for it has ended", () =>
  withFakes(async (fakes) => {
    const { observed, connections } = await connectObserved(fakes);
    await fakes.n2.stop();
    assert.is(await codeOf(observed.get("a", { node: "n2", timeoutMs: 500 })), "TIMEOUT");
    const count = connections.length;
    await sleep(5_000);
    assert.is(connections.length, count);
  }));

test("reads that have ended leave their place in the window to later ones", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client();
    await reader.put("a", "1");
    n1.readScript = [silent];
    for (let i = 0; i < 300; i++) await codeOf(reader.get("a", { timeoutMs: 1 }));
    n1.readScript = [];
    assert.is((await reader.get("a"))?.value, "1");
  }));

test("a snapshot that is taken after its backup was aborted is released", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    const asked = new Events<Responder<NodeResponse>>();
    n1.otherScript = [once((_message, responder) => asked.add(responder))];
    const controller = new AbortController();
    const code = codeOf(CALLS["a backup"]?.(reader, controller.signal) ?? Promise.resolve());
    const [responder] = await asked.first(1);
    controller.abort();
    assert.is(await code, "ABORTED");
    responder?.ok({ type: "snapshot", index: 5, total: 1, origin: new Uint8Array(1) });
    assert.equal(await n1.released.first(1), [5]);
  }));

test("a call of an actor that ends while there is no leader is not sent later, and is not of unknown outcome", async () => {
  let runs = 0;
  const tally = defineActor({ name: "tally", state: () => ({}), methods: { run: () => ++runs } });
  await using cluster = await testCluster({ actors: [tally] });
  const caller = await cluster.connect({ actors: [] });
  await caller.actor(tally, "a").run();
  cluster.partition(...cluster.ids.map((id) => [id]));
  await new Promise<void>((resolve) => void caller.on("leader", (leader) => leader === null && resolve()));
  const controller = new AbortController();
  const code = codeOf(caller.actor(tally, "a", { signal: controller.signal }).run());
  await sleep(10);
  controller.abort();
  assert.is(await code, "ABORTED");
  cluster.heal();
  assert.is(await caller.actor(tally, "a").run(), 2);
});

test.run();
