/** Topics while processes are deployed or die, in each kind of deployment. */

// @heavy
// @own-process: it collects all warnings.

import * as assert from "uvu/assert";
import { standardRandom } from "../../../src/base/async/clock.ts";
import type { Client, ClusterNode } from "../../../src/index.ts";
import { OneHost, type Shape, withPostgres } from "../../join/short-lived/shapes.ts";
import { Prng } from "../../simulator/engine/prng.ts";
import { codeOf, Events, eventually } from "../../support/network.ts";
import { type Nodes, peersOf, urlOf, withNodes } from "../../support/nodes.ts";
import { SECRET } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep, type VirtualHost } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";

const test = virtualSuite("topics: handovers");

type Subscriber = Pick<Client, "subscribe">;

const HOSTS = ["a", "b", "c"];

/** Subscribes, and records the messages and the gaps. */
async function record(client: Subscriber, topic = "news"): Promise<Events<unknown>> {
  const received = new Events<unknown>();
  await client.subscribe(topic, (message) => received.add(message), { onGap: () => received.add("gap") });
  return received;
}

/** Publishes numbers while `deploy` runs, without awaiting them. Checks that the subscriber gets all, in order. */
async function checkSeamless(publisher: Client, subscriber: Subscriber, deploy: () => Promise<unknown>): Promise<void> {
  const warnings = collectWarningsStartingWith("");
  const [received, quiet] = [await record(subscriber), await record(subscriber, "quiet")];
  const sent: number[] = [];
  let isDeployed = false;
  const deployed = deploy().finally(() => (isDeployed = true));
  while (!isDeployed) {
    void publisher.publish("news", sent.push(sent.length) - 1);
    await sleep(standardRandom.next() * (sent.length < 500 ? 6 : 600));
  }
  await deployed;
  await Promise.all([publisher.publish("news", "end"), publisher.publish("quiet", "end")]);
  for (const events of [received, quiet]) await events.when("the end", (message) => message === "end");
  assert.equal([received.all, quiet.all, warnings], [[...sent, "end"], ["end"], []]);
}

const withThreeNodes = (run: (nodes: Nodes) => Promise<void>): Promise<void> =>
  withNodes({}, async (nodes) => {
    await nodes.found(HOSTS);
    await run(nodes);
  });

test("three nodes: restarts of the leader and transfers in quick succession lose no message", () =>
  withThreeNodes(async (nodes) => {
    const [publisher, subscriber] = [await nodes.connectTo(...HOSTS), await nodes.connectTo(...HOSTS)];
    await checkSeamless(publisher, subscriber, async () => {
      for (let round = 0; round < 3; round++) {
        const [leader] = await nodes.byRole();
        await nodes.stop(leader);
        await nodes.restart(leader);
        await nodes.untilVoter(leader);
        await publisher.cluster.transferLeadership();
      }
    });
  }));

test("three nodes: no message is lost if two nodes close together, and need long to start again", () =>
  withThreeNodes(async (nodes) => {
    const [publisher, subscriber] = [await nodes.connectTo(...HOSTS), await nodes.connectTo(...HOSTS)];
    await checkSeamless(publisher, subscriber, async () => {
      const followers = (await nodes.byRole()).slice(1);
      await nodes.stop(...followers);
      await sleep(13_000);
      await Promise.all(followers.map((id) => nodes.restart(id)));
    });
  }));

test("a page misses no message while the nodes behind its gateway restart", () =>
  withNodes({ nodes: 3, secret: SECRET }, async (nodes) => {
    await Promise.all(nodes.ids.map((id) => nodes.start(id)));
    const publisher = await nodes.connect({ secret: SECRET });
    const token = publisher.accessToken({ subject: "ann", allow: { topics: ["news", "quiet"] }, expiresInMs: 600_000 });
    await checkSeamless(publisher, await nodes.connectBrowser(token), async () => {
      const [leader] = await nodes.byRole();
      await nodes.stop(leader);
      await nodes.restart(leader);
      await sleep(200);
    });
  }));

test("a subscriber that never reaches a short-lived leader gets its messages from the next leader", () =>
  withThreeNodes(async (nodes) => {
    const [first, second, third] = await nodes.byRole();
    const { client } = nodes.node(first);
    const received = await record(
      await nodes.connect({ nodes: [urlOf(first)], environment: nodes.environmentOf("s") }),
    );
    nodes.cut("s", ...HOSTS);
    for (const id of [second, third]) {
      await client.cluster.transferLeadership(id);
      await client.publish("news", id);
    }
    nodes.network.heal();
    assert.equal(await received.first(2), [second, third]);
  }));

test("the restart of a relay loses and repeats no message of the clients behind it", () =>
  withThreeNodes(async (nodes) => {
    const [leader, ...relays] = await nodes.byRole();
    const connect = (host: string): Promise<Client> => {
      nodes.cut(host, leader);
      return nodes.connect({ nodes: relays.map(urlOf), environment: nodes.environmentOf(host) });
    };
    await checkSeamless(await connect("publisher"), await connect("subscriber"), async () => {
      for (const relay of [...relays, ...relays]) {
        await sleep(100);
        await nodes.stop(relay);
        await nodes.restart(relay);
        await nodes.untilVoter(relay);
      }
    });
  }));

const SHAPES: Record<string, (host: VirtualHost) => Shape> = {
  "one host": (host) => new OneHost(host, new Prng(1), true),
  PostgreSQL: (host) => withPostgres(host, "host"),
};

for (const [name, createShape] of Object.entries(SHAPES)) {
  test(`${name}: processes that close as soon as they run the node lose no message`, async (host) => {
    const shape = createShape(host);
    const programs = Array.from({ length: 6 }, () => shape.start());
    const nodes = await Promise.all(programs.map(({ joined }) => joined));
    const subscriberAt = nodes.findIndex(({ isLeader }) => !isLeader);
    const received = await record((nodes.splice(subscriberAt, 1)[0] as ClusterNode).client);
    programs[subscriberAt]?.freeze(8_000);
    const sent: number[] = [];
    while (nodes.length > 0) {
      await eventually("a leader", async () => nodes.some(({ isLeader }) => isLeader));
      const [leader] = nodes.splice(
        nodes.findIndex(({ isLeader }) => isLeader),
        1,
      );
      void leader?.client.publish("news", sent.push(sent.length) - 1);
      await leader?.close();
    }
    assert.equal(await received.first(sent.length), sent);
    await (await programs[subscriberAt]?.joined)?.close();
  });

  test(`${name}: a takeover loses no message between the processes that stay`, async (host) => {
    const shape = createShape(host);
    const holder = await shape.start().joined;
    const [publisher, subscriber] = await Promise.all([shape.start().joined, shape.start().joined]);
    await checkSeamless(publisher.client, subscriber.client, async () => {
      await sleep(100);
      await holder.close();
      await sleep(500);
    });
    await Promise.all([publisher.close(), subscriber.close()]);
  });
}

test("a subscriber that was away for longer than the leader keeps messages gets a gap, or else a warning", () =>
  withNodes({}, async (nodes) => {
    const warnings = collectWarningsStartingWith("A subscriber of a topic might have missed messages");
    const { client } = await nodes.start("a", { peers: peersOf("a") });
    const subscriber = await nodes.connect({ nodes: [urlOf("a")], environment: nodes.environmentOf("s") });
    const received = await record(subscriber);
    await subscriber.subscribe("news", () => {});
    nodes.cut("s", "a");
    await client.publish("news", "expires");
    await sleep(12_000);
    nodes.network.heal();
    assert.equal([await received.first(1), warnings.length], [["gap"], 1]);
  }));

test("a quiet topic has no gap after a broken link, although other topics have filled the history", () =>
  withNodes({}, async (nodes) => {
    const { client } = await nodes.start("a", { peers: peersOf("a") });
    const received = await record(await nodes.connect({ nodes: [urlOf("a")], environment: nodes.environmentOf("s") }));
    for (let i = 0; i < 20; i++) await client.publish("busy", new Uint8Array(2 ** 19));
    await sleep(100);
    nodes.cut("s", "a");
    await sleep(4_500); // The link breaks after 4 s of silence.
    await client.publish("news", "hello");
    nodes.network.heal();
    assert.equal(await received.first(1), ["hello"]);
  }));

test("if the leader dies with a message, publish resolves with 0, and a later subscriber gets a gap too", () =>
  withThreeNodes(async (nodes) => {
    const [leader, follower, other] = await nodes.byRole();
    const publisher = await nodes.connect({ nodes: HOSTS.map(urlOf), environment: nodes.environmentOf("p") });
    await publisher.publish("news", "first");
    nodes.cut("p", ...HOSTS);
    const published = publisher.publish("news", "uncertain");
    await sleep(10);
    nodes.network.breakOff(leader);
    await nodes.node(other).client.put("elected", "yes");
    const received = await record(nodes.node(follower).client);
    nodes.network.heal();
    assert.is(await published, 0);
    assert.is(await publisher.publish("news", "last"), 1);
    assert.equal(await received.first(2), ["gap", "last"]);
  }));

test("a message that gets no response in time resolves with 0 and causes a gap; without a leader, it times out", () =>
  withNodes({}, async (nodes) => {
    const { client } = await nodes.start("a", { peers: peersOf("a") });
    const received = await record(client);
    const publisher = await nodes.connect({ nodes: [urlOf("a")], environment: nodes.environmentOf("p") });
    await publisher.publish("other", 1);
    nodes.cut("p", "a");
    const aborting = new AbortController();
    const aborted = codeOf(publisher.publish("other", 2, { signal: aborting.signal }));
    assert.is(await publisher.publish("news", "lost", { timeoutMs: 8_000 }), 0);
    aborting.abort();
    assert.is(await aborted, "UNKNOWN_OUTCOME");
    assert.is(await codeOf(publisher.publish("news", "unsent", { timeoutMs: 500 })), "NO_LEADER");
    nodes.network.heal();
    await received.when("the gap", (message) => message === "gap");
  }));

test("a subscriber returns before its own client sends a backlog that is larger than the history", () =>
  withThreeNodes(async (nodes) => {
    const client = await nodes.connectTo(...HOSTS);
    const [leader] = await nodes.byRole();
    const received = new Events<number | "gap">();
    await client.subscribe<[number]>("news", ([i]) => received.add(i), { onGap: () => received.add("gap") });
    const stopListening = client.on("leader", (next) => {
      if (next?.id === leader) return;
      stopListening();
      for (let i = 0; i < 20; i++) void client.publish("news", [i, new Uint8Array(500_000)]);
    });
    await nodes.stop(leader);
    await received.first(1);
    assert.is(received.all[0], 0);
  }));

test("close sends the earlier messages or warns, and no message causes an unhandled rejection", () =>
  withNodes({}, async (nodes) => {
    const warnings = collectWarningsStartingWith("");
    const received = await record((await nodes.start("a", { peers: peersOf("a") })).client);
    for (const host of ["connected", "cut-off"]) {
      const client = await nodes.connect({ nodes: [urlOf("a")], environment: nodes.environmentOf(host) });
      await client.publish("other", 1);
      nodes.cut("cut-off", ...(host === "cut-off" ? ["a"] : []));
      void client.publish("news", "before");
      const closed = client.close();
      void client.publish("news", "after");
      await closed;
    }
    assert.equal(received.all, ["before"]);
    assert.equal(new Set(warnings.map((text) => text.slice(0, 14))), new Set(["A published me", "close() waited"]));
  }));

test.run();
