/** Messages that are not stored: topics and presence. */

import * as assert from "uvu/assert";
import type { Client, Presence } from "../../../src/client.ts";
import { Events, eventually } from "../../support/network.ts";
import { type Feature, notSupported } from "../feature.ts";

/** Subscribes, and records the messages and the gaps. */
async function record(client: Client, topic: string): Promise<Events<unknown>> {
  const received = new Events<unknown>();
  await client.subscribe(topic, (message) => received.add(message), { onGap: () => received.add("gap") });
  return received;
}

const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

export const topics: Feature = {
  title: "[`publish`, `subscribe`](send-messages.md)",
  ifMissing: notSupported(
    (client) => client.publish("rooms/7", 1),
    (client) => client.subscribe("rooms/7", () => {}),
  ),
  addTests(test) {
    test("all subscribers of a topic receive its messages in the same order, and nothing of other topics", async (clients) => {
      const [a, b] = clients;
      const subscribers = await Promise.all(clients.map((client) => record(client, "order")));
      const other = await record(a, "order/other");
      const messagesOf = (name: string): string[] => numbers(500).map((i) => `${name}${i}`);
      const publish = (client: Client, name: string) => messagesOf(name).map((one) => client.publish("order", one));
      const counts = await Promise.all([...publish(a, "a"), ...publish(b, "b")]);
      assert.equal([...new Set(counts)], [3], "the number of clients that each message was sent to");
      const [first, ...others] = await Promise.all(subscribers.map((received) => received.first(1_000)));
      for (const messages of others) assert.equal(messages, first);
      for (const name of ["a", "b"]) {
        const own = first?.filter((message) => String(message).startsWith(name));
        assert.equal(own, messagesOf(name), "the order in which one client has published them");
      }
      assert.equal(other.all, []);
    });

    test("after a change of leader, subscribers miss no message without a gap, and receive later messages", async (clients, {
      killLeader,
    }) => {
      const subscribers = await Promise.all(clients.map((client) => record(client, "rooms/7")));
      const allReceive = (count: number) => Promise.all(subscribers.map((received) => received.first(count)));
      await clients[0].publish("rooms/7", "before");
      await allReceive(1);
      await killLeader();
      await clients[0].publish("rooms/7", "during");
      await allReceive(2);
      await eventually("all subscribers", async () => (await clients[0].publish("rooms/7", "after")) === 3);
      for (const received of subscribers) {
        while (!received.all.includes("after")) await received.first(received.all.length + 1);
        // With PostgreSQL, the leader closes. After a crash, a client reports a gap each time that it connects again.
        assert.match(received.all.join(), /^before(,gap|,during)+,after/);
      }
    });
  },
};

const valuesOf = ({ members }: Presence): unknown[] => members.map(({ value }) => value).toSorted();

export const presence: Feature = {
  title: "[`presence`](send-messages.md#show-who-is-online)",
  ifMissing: notSupported((client) => client.presence("rooms/7")),
  addTests(test) {
    test("members stay across a change of leader, and leave with their clients", async ([a, b, c], { killLeader }) => {
      const changes = new Events<string>();
      const watcher = await c.presence("rooms/7", { onChange: ({ type, value }) => changes.add(`${type} ${value}`) });
      await a.presence("rooms/7", { value: "ann" });
      assert.equal(valuesOf(await b.presence("rooms/7", { value: "bob" })), ["ann", "bob"]);
      await changes.first(2);
      await killLeader();
      await using late = await a.presence("rooms/7");
      await eventually("both members at the next leader", () => late.members.length === 2);
      await b.presence("rooms/7", { value: "eve" });
      await changes.first(3);
      await b.close();
      await changes.first(5);
      assert.equal(changes.all.slice(0, 3), ["joined ann", "joined bob", "joined eve"]);
      assert.equal(valuesOf(watcher), ["ann"]);
    });
  },
};
