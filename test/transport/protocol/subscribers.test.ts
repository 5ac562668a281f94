/** Notifications of new leaders, which must not block other work. */

import * as assert from "uvu/assert";
import type { Peer } from "../../../src/transport/actor-system/index.ts";
import type { ClientMessage } from "../../../src/transport/protocol/client.ts";
import type { LeaderView } from "../../../src/transport/protocol/leader.ts";
import { Subscribers } from "../../../src/transport/protocol/subscribers.ts";
import { suite } from "../../support/suite.ts";

const leaderOf = (term: number): LeaderView => ({ term, leader: { id: "n1", url: "ws://n1:7101" } });

/** Creates subscribers, which record what they receive, and counts the requested turns. */
function createSubscribers(count: number) {
  const turns = { requested: 0 };
  const subscribers = new Subscribers(() => turns.requested++);
  const clients = Array.from({ length: count }, () => {
    const received: string[] = [];
    const ref = (name: string) => ({
      tell: ({ view }: ClientMessage & { type: "leader" }) => received.push(`${name} ${view.term}`),
    });
    return { peer: { ref } as unknown as Peer, received };
  });
  for (const { peer } of clients) subscribers.add(peer, "");
  const countReceived = (message: string): number =>
    clients.filter(({ received }) => received.includes(message)).length;
  /** Runs all requested turns, and returns their number. */
  const runTurns = (): number => {
    let count = 0;
    for (; turns.requested > 0; turns.requested--) {
      subscribers.run();
      count++;
    }
    return count;
  };
  return { subscribers, clients, turns, countReceived, runTurns };
}

const test = suite("protocol: subscribers");

test("up to 100 subscribers are notified at once", () => {
  const { subscribers, countReceived, turns } = createSubscribers(99);
  subscribers.tell(leaderOf(1));
  assert.is(countReceived("client 1"), 99);
  assert.is(turns.requested, 0);
});

test("more subscribers are notified in several turns, each of them once", () => {
  const { subscribers, clients, countReceived, runTurns } = createSubscribers(250);
  subscribers.tell(leaderOf(1));
  assert.is(countReceived("client 1"), 100);
  assert.is(runTurns(), 2);
  assert.equal(
    clients.map(({ received }) => received),
    Array.from({ length: 250 }, () => ["client 1"]),
  );
});

test("subscribers that were not notified before the next leader receive only the next one", () => {
  const { subscribers, clients, countReceived, runTurns } = createSubscribers(250);
  subscribers.tell(leaderOf(1));
  subscribers.tell(leaderOf(2));
  runTurns();
  assert.is(countReceived("client 2"), 250);
  assert.is(countReceived("client 1"), 100);
  assert.equal(clients[0]?.received, ["client 1", "client 2"]);
});

test("a subscriber that is removed before its turn is not notified", () => {
  const { subscribers, clients, runTurns } = createSubscribers(150);
  subscribers.tell(leaderOf(1));
  const last = clients.at(-1);
  if (last !== undefined) subscribers.remove(last.peer);
  runTurns();
  assert.equal(last?.received, []);
});

test("a notification goes to the actor that has subscribed", () => {
  const { subscribers, clients } = createSubscribers(1);
  const [client] = clients;
  if (client !== undefined) subscribers.add(client.peer, "observer");
  subscribers.tell(leaderOf(1));
  assert.equal(client?.received, ["observer 1"]);
});

test.run();
