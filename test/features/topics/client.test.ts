/** Publish/subscribe, with whole clusters in memory, and over real sockets where keys are involved. */

import * as assert from "uvu/assert";
import type { Client } from "../../../src/client.ts";
import type { SubscribeOptions } from "../../../src/features/topics/client/listeners.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { type Fakes, withFakes } from "../../client/fakes.ts";
import { startMember } from "../../client/member-process.ts";
import { codeOf, Events, eventually } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { NO_SIGNALS } from "../../support/platform.ts";
import { SECRET, secretFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("client: topics");

/** Subscribes, and records the messages and the gaps. */
async function record(client: Client, topic: string, options: SubscribeOptions = {}) {
  const received = new Events<unknown>();
  const onGap = (): void => received.add("gap");
  const subscription = await client.subscribe(topic, (message) => received.add(message), { onGap, ...options });
  return { received, subscription };
}

const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

test("a message that is published after subscribe has resolved is received", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const [publisher, subscriber] = await Promise.all([cluster.connect(), cluster.connect()]);
  for (const i of numbers(50)) {
    const { received, subscription } = await record(subscriber, `new/${i % 2}`);
    assert.is(await publisher.publish(`new/${i % 2}`, i), 1);
    assert.equal(await received.first(1), [i]);
    await subscription.close();
  }
  await eventually("the end of the subscriptions", async () => (await publisher.publish("new/0", 0)) === 0);
});

test("each listener of a client gets its own copy of a message, until its subscription is closed", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const client = await cluster.connect();
  const message = { list: [1], map: new Map([["a", new Date(0)]]), bytes: Uint8Array.of(1, 2) };
  const one = await record(client, "copies");
  const two = await record(client, "copies");
  assert.is(await client.publish("copies", message), 1, "one client");
  const [[first], [second]] = await Promise.all([one.received.first(1), two.received.first(1)]);
  assert.equal(first, message);
  assert.equal(second, message);
  assert.is.not(first, second);
  await one.subscription.close();
  await client.publish("copies", "last");
  await two.received.first(2);
  assert.is(one.received.all.length, 1);
});

test("an abort signal ends a subscription, or prevents it", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const client = await cluster.connect();
  assert.is(await codeOf(client.subscribe("aborted", () => {}, { signal: AbortSignal.abort() })), "ABORTED");
  const controller = new AbortController();
  await record(client, "aborted", { signal: controller.signal });
  assert.is(await client.publish("aborted", 1), 1);
  controller.abort();
  assert.is(await client.publish("aborted", 2), 0);
});

test("topics and messages that are not valid are rejected", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  for (const topic of ["", "x".repeat(513), "\ud800", 7 as never]) {
    assert.is(await codeOf(client.publish(topic, 1)), "INVALID_ARGUMENT");
    assert.is(await codeOf(client.subscribe(topic, () => {})), "INVALID_ARGUMENT");
  }
  assert.is(await codeOf(client.publish("a", () => {})), "INVALID_ARGUMENT");
  assert.is(await codeOf(client.publish("a", "x".repeat(2 ** 20))), "TOO_LARGE");
  const careless = await cluster.connect({ maxValueBytes: 2 ** 21 });
  assert.is(await codeOf(careless.publish("a", "x".repeat(2 ** 20))), "TOO_LARGE", "the leader checks it, too");
});

test("closing a client ends its subscriptions", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const client = await cluster.connect();
  await record(client, "closed");
  assert.is(await cluster.client.publish("closed", 1), 1);
  await client.close();
  await eventually("the end of the subscription", async () => (await cluster.client.publish("closed", 1)) === 0);
  assert.is(await codeOf(client.publish("closed", 1)), "CLOSED");
  assert.is(await codeOf(client.subscribe("closed", () => {})), "CLOSED");
});

test("after a crash of the leader, clients subscribe again, and onGap is called before that is used", async () => {
  await using cluster = await testCluster();
  const clients = [cluster.client, await cluster.connect()];
  const subscribers = await Promise.all(clients.map((client) => record(client, "rooms/7")));
  await cluster.client.publish("rooms/7", "before");
  await Promise.all(subscribers.map(({ received }) => received.first(1)));
  cluster.kill((await cluster.leader()).id);
  await Promise.all(subscribers.map(({ received }) => received.first(2)));
  assert.is(await cluster.client.publish("rooms/7", "after the failure"), 2);
  await Promise.all(subscribers.map(({ received }) => received.first(3)));
  const leader = await cluster.leader();
  await leader.client.cluster.transferLeadership().catch(() => {}); // One node is left to take over.
  await cluster.client.publish("rooms/7", "after the transfer");
  for (const { received } of subscribers) {
    await received.first(4);
    assert.equal(received.all, ["before", "gap", "after the failure", "after the transfer"]);
  }
});

test("a leader that is cut off from the others loses its subscribers to the next one", async () => {
  await using cluster = await testCluster();
  const { received } = await record(cluster.client, "rooms/7");
  const { id } = await cluster.leader();
  // The client and the directory still reach the old leader.
  cluster.partition(
    [id],
    cluster.ids.filter((other) => other !== id),
  );
  await received.first(1);
  assert.equal(received.all, ["gap"]);
  const others = cluster.ids.filter((other) => other !== id);
  assert.is(await cluster.node(others[0] ?? "").client.publish("rooms/7", "hello"), 1);
  assert.equal(await received.first(2), ["gap", "hello"]);
});

/**
 * Sends a request to which the leader n1 never responds, and lets n2 lead. Returns its result, and the requests to n1.
 */
async function askSilentLeader<T>({ client, n1, n2 }: Fakes, ask: (client: Client) => Promise<T>) {
  const requested = new Events<string>();
  n1.serveTopics(({ type }) => {
    requested.add(type);
    return false;
  });
  n2.serveTopics(() => true);
  const asked = ask(await client({ nodes: [n1.url, n2.url] }));
  await Promise.all([requested.first(1), n2.subscribed.first(1)]);
  n2.push(n2.leading(2));
  return { result: await asked, requested };
}

test("if a leader does not respond to a subscriber, the next leader does, although the link to the last one is kept", () =>
  withFakes(async (fakes) => {
    await askSilentLeader(fakes, (client) => client.subscribe("a", () => {}));
  }));

test("a member leaves at a former leader, too, which may lead again when the request to join arrives", () =>
  withFakes(async (fakes) => {
    const { result, requested } = await askSilentLeader(fakes, (client) => client.presence("a", { value: "ann" }));
    await result.close();
    await requested.when("the request to leave", (type) => type === "leave");
  }));

test.skipIf(NO_SIGNALS)("a subscriber that does not read loses messages, and learns of it when it reads again", () =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    const { client } = await cluster.start("n1");
    const { received } = await record(client, "rooms/7");
    const { child, lines } = await startMember(cluster.peers["n1"] ?? "", secretFor({ right: "write" }));
    try {
      child.kill("SIGSTOP");
      const data = new Uint8Array(2 ** 18);
      let sent = 0;
      while ((await client.publish("rooms/7", data)) === 2) sent++;
      assert.ok(sent < 100, "25 MiB");
      await client.publish("rooms/7", "lost");
      assert.is((await received.first(sent + 2)).at(-1), "lost", "the other subscriber has all messages");
      process.kill(child.pid ?? 0, "SIGCONT");
      await lines.when("the gap", (line) => line === "gap");
      assert.is(await client.publish("rooms/7", "last"), 2);
      await lines.when("the last message", (line) => line === "last");
      assert.equal(lines.all, ["joined", ...numbers(sent).map(() => "data"), "gap", "last"]);
    } finally {
      child.kill("SIGKILL");
    }
  }),
);

test.real("publishing needs a secret that can write, and a subscription ends when its secret is revoked", () =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    const { client } = await cluster.start("n1");
    const reader = await cluster.connect({ secret: secretFor({ right: "read", id: "r1" }) });
    const { received } = await record(reader, "rooms/7");
    assert.is(await codeOf(reader.publish("rooms/7", 1)), "FORBIDDEN");
    const writer = await cluster.connect({ secret: secretFor({ right: "write" }) });
    assert.is(await writer.publish("rooms/7", "hello"), 1);
    assert.equal(await received.first(1), ["hello"]);
    await client.cluster.revokeSecret("r1");
    await eventually("the end of the subscription", async () => (await writer.publish("rooms/7", "secret")) === 0);
    assert.equal(received.all, ["hello"]);
  }),
);

test.run();
