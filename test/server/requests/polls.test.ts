/** Queries that wait: they return when there is a result or their time is over, within limits, and in slices. */

import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/base/errors.ts";
import { encodeCommand, encodeQuery } from "../../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { decodeChanges } from "../../../src/features/key-value/responses.ts";
import type { ChangeListener, RawMachine } from "../../../src/machine/index.ts";
import { createParts } from "../../../src/server/parts.ts";
import { MAX_POLL_WAIT_MS } from "../../../src/server/requests/polls.ts";
import type { Responder } from "../../../src/transport/actor-system/index.ts";
import type { NodeResponse } from "../../../src/transport/protocol/node.ts";
import { CONTEXT } from "../../machine/apply-context.ts";
import { ManualClock } from "../../support/network.ts";
import { fromDisk } from "../../support/pieces.ts";
import { suite } from "../../support/suite.ts";
import { createContext, createPeer, follow } from "../context.ts";

/**
 * A node whose machine needs `costMs` for each query. The first byte of a query is the index from which on it has a result, the
 * second one the length of the result, and also its topic.
 */
function setUp(limits: object = {}, changes: object = {}) {
  const clock = new ManualClock();
  const state = { costMs: 0, attempts: 0, responses: [] as string[] };
  let report: ChangeListener = () => {};
  const machine: Partial<RawMachine> = {
    poll: ([index = 0, bytes = 0]) => {
      clock.advance(state.costMs);
      state.attempts++;
      if (index === 255) throw new Error("this query fails");
      return replicated.appliedIndex >= index ? new Uint8Array(bytes) : null;
    },
    topicOf: ([, topic = 0]) => ({ machine: "", prefix: topic === 0 ? "" : `${topic}/` }),
    onChange: (listener) => {
      report = listener;
    },
    ...changes,
  };
  const context = createContext({ clock, limits, machine });
  const { raft, replicated } = context;
  follow(raft, "n2");
  const { polls } = createParts(context);
  const respondTo = (name: string): Responder<NodeResponse> => ({
    ok: (one) => {
      const result = one.type === "polled" && one.result === null ? "nothing yet" : one.type;
      state.responses.push(`${name}: ${result}`);
    },
    fail: (error: ConclaveError) => void state.responses.push(`${name}: ${error.code}`),
  });
  let lastId = 0;
  const client = createPeer("client");
  return Object.assign(state, {
    context,
    clock,
    polls,
    client,
    electionTimeoutMs: raft.config.electionTimeoutMaxMs,
    run: (): void => polls.run(),
    /** Adds a poll that has a result from entry `index` on. */
    add: (name: string, index: number, { waitMs = 1_000, id = ++lastId, peer = client, bytes = 0 } = {}): void =>
      polls.add({ id, waitMs, query: Uint8Array.of(index, bytes) }, peer, respondTo(name)),
    report,
    applyTo: (index: number, key = ""): void => {
      while (replicated.appliedIndex < index) replicated.apply(replicated.appliedIndex + 1, null);
      report({ type: "changed", machine: "", key, revision: index });
    },
    setLeader: (leader: string | null): void => follow(raft, leader),
  });
}

const test = suite("node: polls");

test("a poll returns at once if there is a result, otherwise after an entry that gives one", () => {
  const node = setUp();
  node.applyTo(1);
  node.add("a", 1);
  node.add("b", 2);
  node.run();
  assert.equal(node.responses, ["a: polled"]);
  node.run();
  assert.is(node.attempts, 2, "nothing was applied, so the query is not repeated");
  node.applyTo(3);
  node.run();
  assert.equal(node.responses, ["a: polled", "b: polled"]);
});

test("a poll without a result returns when its time is over, and the response says that there is none yet", () => {
  const node = setUp();
  node.add("short", 9, { waitMs: 200 });
  node.add("long", 9, { waitMs: 1_000 });
  node.add("unlimited", 9, { waitMs: Number.MAX_SAFE_INTEGER });
  node.run();
  const atMs = (ms: number): string[] => {
    node.clock.advance(ms - node.clock.nowMs());
    if (node.context.wakes > 0) node.run();
    return node.responses;
  };
  assert.equal(atMs(199), []);
  assert.equal(atMs(200), ["short: nothing yet"]);
  assert.equal(atMs(999), ["short: nothing yet"]);
  assert.equal(atMs(1_000).slice(1), ["long: nothing yet"]);
  assert.equal(atMs(MAX_POLL_WAIT_MS).slice(2), ["unlimited: nothing yet"]);
  assert.is(node.clock.timers, 0, "no timer is left");
});

test("a poll returns a result that is applied just as its time is over", () => {
  const node = setUp();
  node.add("a", 1, { waitMs: 100 });
  node.run();
  node.clock.advance(100);
  node.applyTo(1);
  node.run();
  assert.equal(node.responses, ["a: polled"]);
});

test("many polls are repeated in slices, each of them once", () => {
  const node = setUp();
  for (let i = 0; i < 10; i++) node.add(`${i}`, i < 5 ? 1 : 9);
  node.run();
  assert.equal([node.attempts, node.context.wakes], [10, 10], "each new poll requests its first attempt");
  node.context.wakes = 0;
  node.applyTo(1);
  node.costMs = 2;
  node.run();
  assert.equal([node.attempts, node.context.wakes], [13, 1], "a turn ends after five milliseconds");
  while (node.context.wakes > 0) {
    node.context.wakes = 0;
    node.run();
  }
  assert.is(node.attempts, 20);
  assert.equal(node.responses.length, 5);
});

test("no poll waits forever behind others, however fast entries are applied", () => {
  const node = setUp();
  for (let i = 0; i < 10; i++) node.add(`${i}`, 9);
  node.run();
  node.add("last", 2);
  node.run();
  node.costMs = 2;
  for (let index = 2; node.responses.length === 0; index++) {
    assert.ok(index < 8, "all polls were repeated by now");
    node.applyTo(index);
    node.run();
  }
  assert.equal(node.responses, ["last: polled"]);
});

test("polls are limited in number and bytes, and those that have ended no longer count", () => {
  const [second, third] = [createPeer("second"), createPeer("third")];
  const few = setUp({ maxWatches: 2 });
  few.add("a", 1);
  few.run();
  few.add("b", 9, { peer: second });
  assert.throws(() => few.add("c", 9, { peer: third }), /Too many watches/);
  few.applyTo(1);
  few.run();
  few.add("c", 9);
  assert.throws(() => few.add("d", 9, { peer: third }), /Too many watches/);
  few.polls.handleLinkLost(few.client);
  few.add("d", 9, { peer: third });

  const small = setUp({ maxReadBytes: 4 });
  small.add("a", 9);
  small.add("b", 9, { peer: second });
  assert.throws(() => small.add("c", 9, { peer: third }), /Too many watches/);
  small.polls.cancel(1, small.client);
  small.add("c", 9, { peer: third });
});

test("one connection leaves half of the polls to others", () => {
  const node = setUp({ maxWatches: 10 });
  for (let i = 0; i < 5; i++) node.add(`${i}`, 9);
  assert.throws(() => node.add("5", 9), /Too many watches of this connection/);
  node.add("other", 9, { peer: createPeer("other") });
});

test("a poll ends without a response if its connection is lost or the client cancels it", () => {
  const node = setUp();
  const other = createPeer("other");
  node.add("a", 1, { id: 7 });
  node.add("b", 1, { id: 8 });
  node.add("c", 1, { id: 7, peer: other });
  node.run();
  node.polls.cancel(7, node.client);
  node.polls.cancel(99, node.client);
  node.polls.handleLinkLost(other);
  node.applyTo(1);
  node.run();
  assert.equal(node.responses, ["b: polled"]);
  node.add("a again", 1, { id: 7 });
  assert.throws(() => node.add("duplicate", 1, { id: 7 }), /is already open/);
});

test("a node without a leader for too long rejects pending and new polls, until it has a leader again", () => {
  const node = setUp();
  node.add("a", 9, { waitMs: 10_000 });
  node.run();
  node.setLeader(null);
  node.run();
  node.clock.advance(node.electionTimeoutMs);
  node.run();
  assert.equal(node.responses, [], "an election may be in progress");
  node.clock.advance(1);
  node.run();
  assert.equal(node.responses, ["a: NO_LEADER"]);
  node.add("b", 9);
  node.run();
  assert.equal(node.responses.slice(1), ["b: NO_LEADER"]);
  node.setLeader("n2");
  node.run();
  node.add("c", 9);
  node.run();
  assert.is(node.responses.length, 2);
});

test("polls continue if the leader is lost for less than an election timeout at a time", () => {
  const node = setUp();
  node.add("a", 9, { waitMs: 10_000 });
  for (const leader of ["n2", null, "n2", null]) {
    node.setLeader(leader);
    node.run();
    node.clock.advance(node.electionTimeoutMs - 1);
  }
  node.run();
  assert.equal(node.responses, []);
});

function setUpWithTopics() {
  const node = setUp({ maxWatches: 100 });
  return Object.assign(node, {
    change: (topic: string): void => {
      node.applyTo(node.context.replicated.appliedIndex + 1, `${topic}/key`);
      node.run();
    },
  });
}

test("a poll with a topic is repeated only after a change of that topic", () => {
  const node = setUpWithTopics();
  for (let topic = 1; topic <= 49; topic++) node.add(`${topic}`, 3, { bytes: topic });
  node.run();
  assert.is(node.attempts, 49);
  for (const topic of ["other", "7", "7"]) node.change(topic);
  assert.is(node.attempts, 51);
  assert.equal(node.responses, ["7: polled"]);
  node.polls.cancel(8, node.client);
  node.change("8");
  assert.is(node.attempts, 51, "a cancelled poll is not repeated");
  node.report({ type: "changed", machine: "other", key: "9/key", revision: 1 });
  node.report({ type: "progress", machine: "other", nextRevision: 2 });
  node.run();
  assert.is(node.attempts, 51, "another machine has other topics");
  node.report({ type: "replaced" });
  node.run();
  assert.is(node.responses.length, 48, "a new state concerns every topic");
});

test("a poll with a topic also ends when its time is over, when there is no leader, and when all are rejected", () => {
  const node = setUpWithTopics();
  node.add("short", 9, { bytes: 1, waitMs: 100 });
  node.add("long", 9, { bytes: 1, waitMs: 10_000 });
  node.add("third", 9, { bytes: 1, peer: createPeer("other") });
  node.run();
  node.clock.advance(100);
  node.run();
  assert.equal(node.responses, ["short: nothing yet"]);
  node.setLeader(null);
  node.run();
  node.clock.advance(node.electionTimeoutMs + 1);
  node.run();
  assert.equal(node.responses.slice(1), ["long: NO_LEADER", "third: NO_LEADER"]);
  node.setLeader("n2");
  node.run();
  node.add("rejected", 9, { bytes: 1 });
  node.run();
  node.polls.rejectAll(new ConclaveError("UNREACHABLE", "the node has stopped"));
  assert.equal(node.responses.slice(3), ["rejected: UNREACHABLE"]);
});

/** A node with a real store that keeps 10 changes. It runs its polls in the middle of a restore, too. */
function setUpWithStore() {
  const store = new KeyValueMachine({ maxCount: 10, maxBytes: 1_000_000 });
  const node = setUp({}, {
    poll: (query, quietUntil) => {
      node.attempts++;
      return store.poll(query, quietUntil);
    },
    topicOf: (query) => store.topicOf(query),
    onChange: (listener) => store.onChange(listener),
    snapshot: () => store.snapshot(),
    restore: async (pieces) => {
      await store.restore(pieces);
      node.run();
    },
  } satisfies Partial<RawMachine>);
  let lastId = 0;
  return Object.assign(node, {
    put: (...keys: readonly string[]): void => {
      for (const key of keys) store.apply(encodeCommand({ op: "put", key, value: "" }), CONTEXT);
      node.run();
    },
    watch: (prefix: string, waitMs = 1_000): void => {
      const query = encodeQuery({ op: "changes", prefix, isExact: false, fromRevision: 1, limit: 10 });
      const ok = (response: NodeResponse): void => {
        const page = response.type === "polled" && response.result !== null ? decodeChanges(response.result) : null;
        const text = page?.type === "changes" && `[${page.changes.map(({ key }) => key)}], next ${page.nextRevision}`;
        node.responses.push(`${prefix}: ${text || page?.type}`);
      };
      node.polls.add({ id: ++lastId, waitMs, query }, node.client, {
        ok,
        fail: ({ code }) => assert.unreachable(code),
      });
      node.run();
    },
  });
}

test("a put repeats only the polls of the prefixes of its key", () => {
  const node = setUpWithStore();
  for (const prefix of ["", "a", "ab", "abc", "ac", "b"]) node.watch(prefix);
  node.attempts = 0;
  node.put("ab");
  assert.equal(node.responses, [": [ab], next 2", "a: [ab], next 2", "ab: [ab], next 2"]);
  assert.is(node.attempts, 3);
});

test("a quiet watch gets the latest revision when its time is over, and when half of the history is new", () => {
  const node = setUpWithStore();
  node.watch("short", 100);
  node.watch("long");
  node.put(..."xxxxx");
  node.clock.advance(100);
  node.run();
  node.put("x");
  assert.equal(node.responses, ["short: [], next 6"]);
  assert.equal(node.client.messages, [{ type: "progress", polls: [[2, 7]] }]);
});

test("if one turn replaces the whole history, only a waiting watch that has lost a change is compacted", () => {
  const node = setUpWithStore();
  for (const prefix of ["early", "late", "quiet"]) node.watch(prefix);
  node.put("early", ..."x".repeat(20), "late1", "late2", "early");
  assert.equal(node.responses, ["early: compacted", "late: [late1,late2], next 25"]);
  node.clock.advance(1_000);
  node.run();
  assert.is(node.responses[2], "quiet: [], next 25");
});

test("a waiting watch gets the changes in a snapshot, also if its time is over during the restore", async () => {
  const [leader, node] = [setUpWithStore(), setUpWithStore()];
  node.watch("a", 100);
  node.watch("b");
  leader.put("a", "b");
  node.clock.advance(100);
  const { index, pieces } = leader.context.replicated.snapshot();
  await node.context.replicated.restore(index, fromDisk(pieces));
  node.run();
  assert.equal(node.responses, ["a: [a], next 3", "b: [b], next 3"]);
});

test("a query that the machine throws at fails only its own poll", () => {
  const node = setUp();
  node.add("a", 255);
  node.add("b", 0);
  node.run();
  assert.equal(node.responses, ["a: MACHINE_FAILED", "b: polled"]);
});

test("a result that does not fit into one message is an error", () => {
  const node = setUp({ maxMessageBytes: 1_024 + 100 });
  node.add("a", 0, { bytes: 101 });
  node.add("b", 0, { bytes: 100 });
  node.run();
  assert.equal(node.responses, ["a: RESPONSE_TOO_LARGE", "b: polled"]);
});

test("all polls can be rejected at once, and get no second response", () => {
  const node = setUp();
  node.add("a", 9);
  node.run();
  node.add("b", 9);
  node.polls.rejectAll(new ConclaveError("UNREACHABLE", "the node has stopped"));
  assert.equal([...node.responses].sort(), ["a: UNREACHABLE", "b: UNREACHABLE"]);
  node.add("c", 0);
  node.run();
  assert.equal(node.responses.slice(2), ["c: polled"]);
});

test.run();
