/** Clients that reach only one URL of the cluster: programs behind a load balancer or a tunnel. */

// @heavy

import * as assert from "uvu/assert";
import { type Network, NO_SOCKET, type Socket } from "../../src/base/environment.ts";
import { type Client, type ConclaveError, type ConnectOptions, connect, defineActor } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { codeOf, eventually } from "../support/network.ts";
import { type Nodes, peersOf, urlOf, withNodes } from "../support/nodes.ts";
import { SECRET } from "../support/secrets.ts";
import { afterTest, virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("client: routes");

const PUBLIC_URL = "ws://balancer/conclave";
const IDS = ["a", "b", "c"];

/**
 * Connects a client for which all URLs but `PUBLIC_URL` are silent.
 *
 * @param choose returns the host for the next connection to `PUBLIC_URL`
 */
async function connectFromOutside(hosts: Nodes, choose: () => string, options: ConnectOptions = {}): Promise<Client> {
  const inside = hosts.network.at("balancer");
  const network: Network = {
    listen: inside.listen,
    connect: (url, socketOptions, handlers) => {
      if (url === PUBLIC_URL) return inside.connect(urlOf(choose()), socketOptions, handlers);
      return { ...NO_SOCKET, terminate: () => realEnvironment.clock.defer(() => handlers.onClose(1006, "")) };
    },
  };
  const client = await connect({ nodes: [PUBLIC_URL], environment: { ...realEnvironment, network }, ...options });
  afterTest(() => void client.close());
  return client;
}

function roundRobin(ids: readonly string[]): () => string {
  let turn = 0;
  return () => ids[turn++ % ids.length] ?? "";
}

const errorOf = (call: Promise<unknown>): Promise<ConclaveError> =>
  call.then(
    () => assert.unreachable("the call succeeds") as never,
    (error) => error,
  );

test("a program that reaches any one node writes, reads from each node, and gets the status of all nodes", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(IDS);
    for (const id of IDS) {
      const client = await connectFromOutside(hosts, () => id);
      await client.put("through", id, { timeoutMs: 1_000 });
      for (const _ of ["with new links", "with the links of the first call"]) {
        const reports = await client.cluster.status();
        assert.equal(
          reports.map((report) => ("error" in report ? report.error.message : report.id)),
          IDS,
        );
      }
      for (const node of IDS) assert.is((await client.get("through", { node }))?.value, id);
      await client.close();
    }
  }));

for (const balancing of ["round-robin", "sticky"]) {
  test(`each call of a program takes effect once while the nodes behind a ${balancing} balancer restart`, () =>
    withNodes({}, async (hosts) => {
      await hosts.found(IDS);
      let stopped = "";
      const next = roundRobin(IDS);
      const choose = balancing === "sticky" ? () => (stopped === "a" ? "b" : "a") : next;
      const client = await connectFromOutside(hosts, choose, { timeoutMs: 20_000 });
      const values: number[] = [];
      let isDone = false;
      const calling = (async () => {
        for (; !isDone; await sleep(20)) values.push((await client.increment("count", 1)).value);
      })();
      for (stopped of [...IDS, ...IDS]) {
        const count = values.length;
        await hosts.stop(stopped);
        await eventually("more calls", () => values.length > count + 3);
        await hosts.restart(stopped);
        await hosts.untilVoter(stopped);
      }
      isDone = true;
      await calling;
      assert.equal(
        values,
        values.map((_, i) => i + 1),
      );
    }));
}

test("a program dials the balancer again if its node is cut off from the cluster", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(IDS);
    const [leader, follower, other] = await hosts.byRole();
    for (const id of [leader, other]) hosts.network.cut(follower, id);
    await eventually("the loss of the leader", () => hosts.node(follower).status().leader === null);
    const client = await connectFromOutside(hosts, roundRobin([follower, other, other]));
    await client.put("a", "1");
  }));

test("a program that can't reach a running leader gets TIMEOUT, and is not told to start nodes", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(IDS);
    const [leader, follower] = await hosts.byRole();
    // The first connection stays open, and the balancer has no server for the others.
    const client = await connectFromOutside(hosts, roundRobin([follower, ...Array(99).fill("nowhere")]));
    const { code, message } = await errorOf(client.get("a", { timeoutMs: 280 }));
    assert.is(code, "TIMEOUT");
    assert.match(message, `The leader is ${leader}, but this client has not reached it within 280 ms.`);
    assert.not.match(message, /knows no leader|Start the nodes/);
  }));

test("a program that is cut off from the leader alone reaches it through another node", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(IDS);
    const [leader] = await hosts.byRole();
    hosts.network.cut("host", leader);
    await using client = await connect({ nodes: IDS.map(urlOf) });
    await client.put("a", "1");
    assert.is(client.leader?.id, leader);
  }));

test("a program uses no gateway while it can dial the leader, nor just after it has lost that link", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(IDS);
    const [leader, follower] = await hosts.byRole();
    const sockets: Record<string, Socket[]> = {};
    const { network } = realEnvironment;
    const recording: Network = {
      listen: network.listen,
      connect: (url, ...rest) => {
        const socket = network.connect(url, ...rest);
        sockets[url] = [...(sockets[url] ?? []), socket];
        return socket;
      },
    };
    const environment = { ...realEnvironment, network: recording };
    await using client = await connect({ nodes: [urlOf(follower)], environment });
    await client.put("a", "1");
    hosts.cut("host", leader);
    for (const socket of sockets[urlOf(leader)] ?? []) socket.terminate();
    const writing = client.put("a", "2");
    await sleep(500);
    assert.is(sockets[urlOf(follower)]?.length, 1);
    await writing;
    assert.is(sockets[urlOf(follower)]?.length, 2);
  }));

test("a program that knows only a directory reaches the leader through that directory", () =>
  withNodes({}, async (hosts) => {
    const nodes = IDS.map((id) => ({ id, url: urlOf(id) }));
    const config = { cluster: "test", nodes, directories: [{ url: urlOf("directory"), node: "a" }] };
    await hosts.found(IDS, { config });
    const client = await connectFromOutside(hosts, () => "directory", {
      nodes: [],
      directories: [PUBLIC_URL],
    });
    await client.put("a", "1");
  }));

const room = defineActor({ name: "room", state: () => ({}), methods: { say: () => {} } });
const CALLS: Readonly<Record<string, (client: Client) => Promise<unknown>>> = {
  "a read": (client) => client.get("a", { timeoutMs: 60_000 }),
  "a write": (client) => client.put("a", "1", { timeoutMs: 60_000 }),
  "a lock": (client) => client.lock("a"),
  "a job": (client) => client.queue("a").push(1, { timeoutMs: 60_000 }),
  "a watch": (client) => client.watchPrefix("a").next(),
  "a subscription": (client) => client.subscribe("a", () => {}),
  "a call of an actor": (client) => client.actor(room, "a").say(),
  "a backup": (client) => client.cluster.backup()[Symbol.asyncIterator]().next(),
};

test("no kind of call waits for its timeout once the running nodes have said that the secret is missing", () =>
  withNodes({}, async (hosts) => {
    const environment = { ...realEnvironment, security: undefined };
    await hosts.found(["a"], { peers: peersOf("a"), secret: SECRET });
    for (const [name, call] of Object.entries(CALLS)) {
      await using client = await connect({ nodes: [urlOf("a"), urlOf("down")], environment });
      for (const time of ["first", "second"]) {
        const startMs = performance.now();
        assert.is(await codeOf(call(client)), "SECRET_REQUIRED", name);
        assert.ok(performance.now() - startMs < 3_000, `${name} waits at the ${time} time`);
      }
    }
  }));

test.run();
