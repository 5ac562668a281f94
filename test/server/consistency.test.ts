/** Linearizable reads on followers, and reads under the lease of a leader. */

// @heavy

import * as assert from "uvu/assert";
import type { NodeRef } from "../../src/client/leader-tracker.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { logIndex, type Message, term } from "../../src/raft/index.ts";
import { encodeList } from "../../src/transport/protocol/entry.ts";
import type { Consistency } from "../../src/transport/protocol/node.ts";
import { codeOf, eventually, turns } from "../support/network.ts";
import { type Nodes, type ServerOptions, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { FakeMember } from "./fake-member.ts";
import { ASK, flush, openSession, put, sendCommands } from "./requests.ts";

/** Long enough that no election timeout or lease ends during a test. */
const SLOW = { heartbeatMs: 500, electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 4_000 };
const LEASES = { maxClockDrift: 0.1 };
/** Later than any term that n1 may have started. */
const TERM = term(1_000);

const query = (consistency: Consistency, anywhere = false) =>
  ({ type: "queries", consistency, anywhere, minIndex: 0, queries: encodeList([]) }) as const;

interface Scene {
  readonly cluster: Nodes;
  readonly n2: FakeMember;
  readonly n3: FakeMember;
  /** n1, for requests of a client. */
  readonly node: NodeRef;
}

/** n1 is a real node and follows n2. The test controls n2 and n3. */
const asFollower = (changes: ServerOptions, body: (nodes: Scene) => Promise<void>): Promise<void> =>
  withNodes({ nodes: 3, timing: SLOW }, async (cluster) => {
    const [n2, n3] = [new FakeMember(cluster, "n2"), new FakeMember(cluster, "n3")];
    await cluster.startServer("n1", changes);
    await cluster.eventsOf("n1").when("the admission", ({ type }) => type === "admitted");
    n2.send(HEARTBEAT);
    await cluster.eventsOf("n1").when("the leader", ({ type }) => type === "following");
    try {
      await body({ cluster, n2, n3, node: cluster.ref(cluster.system(), "n1") });
    } finally {
      // Otherwise n1 would try to transfer leadership to them.
      await Promise.all([n2.system.close(), n3.system.close()]);
    }
  });

const HEARTBEAT: Message = { type: "heartbeat", term: TERM, round: 1, commitIndex: logIndex(0) };

/** n1 leads, after n2 has transferred leadership to it. */
const asLeader = (changes: ServerOptions, body: (nodes: Scene) => Promise<void>): Promise<void> =>
  asFollower(changes, async (nodes) => {
    nodes.n2.send({ type: "timeout-now", term: TERM });
    await nodes.cluster.leader();
    await body(nodes);
  });

/** The number of messages of this type that the member has received. */
const count = (member: FakeMember, type: Message["type"]): number =>
  member.received.all.filter((message) => message.type === type).length;

const setRespondsToHeartbeats = ({ n2, n3 }: Scene, responses: boolean): void => {
  for (const member of [n2, n3]) member.respondsToHeartbeats = responses;
};

/** Waits until a majority has responded to a round of heartbeats. From then on, n1 receives no responses. */
async function obtainLease(nodes: Scene): Promise<void> {
  await nodes.node.ask(query("linearizable"), ASK);
  setRespondsToHeartbeats(nodes, false);
}

/** Whether n1 responds to the read before later requests. */
async function hasResponse(read: Promise<unknown>, { node }: Scene): Promise<boolean> {
  let isSettled = false;
  const onSettled = (): void => {
    isSettled = true;
  };
  read.then(onSettled, onSettled);
  await flush(node);
  await turns();
  return isSettled;
}

/** Checks that a lease read waits for a round of heartbeats, like any linearizable read. */
async function checkWaitsForRound(nodes: Scene): Promise<void> {
  const read = nodes.node.ask(query("lease"), ASK);
  assert.not(await hasResponse(read, nodes));
  setRespondsToHeartbeats(nodes, true);
  assert.is((await read).type, "results");
}

const test = virtualSuite("node: consistency");

test("lease reads do not need a round of heartbeats, and linearizable reads do", () =>
  asLeader(LEASES, async (nodes) => {
    const { n2, node } = nodes;
    await obtainLease(nodes);
    const before = count(n2, "heartbeat");
    for (let i = 0; i < 50; i++) assert.is((await node.ask(query("lease"), ASK)).type, "results");
    assert.ok(count(n2, "heartbeat") - before < 10, "only periodic heartbeats");
    const linearizable = node.ask(query("linearizable"), ASK);
    assert.not(await hasResponse(linearizable, nodes));
    setRespondsToHeartbeats(nodes, true);
    await linearizable;
  }));

test("a lease read sees the write that was acknowledged just before", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await Promise.all(cluster.ids.map((id) => cluster.startServer(id, LEASES)));
    const [writer, reader] = [await cluster.connect(), await cluster.connect()];
    for (let i = 1; i <= 20; i++) {
      await writer.put("k", `${i}`);
      assert.is((await reader.get("k", { consistency: "lease" }))?.value, `${i}`);
    }
  }));

test("without leases, a lease read is a linearizable read", () =>
  asLeader({}, async (nodes) => {
    await obtainLease(nodes);
    await checkWaitsForRound(nodes);
  }));

test("a lease ends when the leader requests an election from a transfer target", () =>
  asLeader(LEASES, async (nodes) => {
    const { n2, node } = nodes;
    await obtainLease(nodes);
    const transfer = codeOf(node.ask({ type: "transfer", to: "n2" }, ASK));
    await n2.received.when("the request", ({ type }) => type === "timeout-now");
    await checkWaitsForRound(nodes);
    assert.is(await transfer, "TRANSFER_FAILED", "n2 starts no election");
  }));

test("a lease ends with a stall of the event loop, because the clock may have stopped too", () => {
  let aheadMs = 0;
  const clock = { ...realEnvironment.clock, nowMs: () => realEnvironment.clock.nowMs() + aheadMs };
  return asLeader({ ...LEASES, environment: { ...realEnvironment, clock } }, async (nodes) => {
    const { cluster, node } = nodes;
    await obtainLease(nodes);
    assert.is((await node.ask(query("lease"), ASK)).type, "results");
    aheadMs += 2 * SLOW.heartbeatMs + 1; // The lease would still be valid.
    await checkWaitsForRound(nodes);
    assert.ok(cluster.server("n1").status().lagMs >= SLOW.heartbeatMs);
  });
});

test("a leader serves lease reads only after an entry of its term is committed", () =>
  asFollower(LEASES, async (nodes) => {
    const { cluster, n2, n3, node } = nodes;
    for (const member of [n2, n3]) member.acceptsEntries = false;
    n2.send({ type: "timeout-now", term: TERM });
    await cluster.leader();
    const isHeartbeat = ({ type }: Message): boolean => type === "heartbeat";
    await n2.received.when("a round of heartbeats", isHeartbeat);
    const read = node.ask(query("lease"), ASK);
    assert.not(await hasResponse(read, nodes), "a majority has responded to the heartbeats, but has no entry");
    const { term: now, lastIndex } = cluster.server("n1").status();
    n2.send({ type: "append-entries-accepted", term: term(now), matchIndex: logIndex(lastIndex) });
    assert.is((await read).type, "results");
  }));

test("a follower that loses its link to the leader rejects votes while the leader may have a lease", () =>
  asFollower(LEASES, async ({ cluster, n2, n3 }) => {
    await n2.system.close();
    await cluster
      .eventsOf("n1")
      .when("the end of the link", (event) => event.type === "link-lost" && event.peer === "n2");
    for (const isPreVote of [true, false]) {
      const last = { lastLogIndex: logIndex(0), lastLogTerm: term(0) };
      n3.send({ type: "request-vote", term: term(TERM + 1), isPreVote, isTransfer: false, ...last });
      const isResponse = (message: Message): boolean =>
        message.type === "request-vote-response" && message.isPreVote === isPreVote;
      const response = await n3.received.when("the response", isResponse);
      assert.equal(response, { type: "request-vote-response", term: TERM, isPreVote, rejection: "has-leader" });
    }
  }));

test("a follower serves linearizable reads itself, and they see the write that was acknowledged just before", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    const machines = new Map(cluster.ids.map((id) => [id, new CountingMachine()]));
    await Promise.all([...machines].map(([id, machine]) => cluster.startServer(id, { machine })));
    const [writer, reader] = [await cluster.connect(), await cluster.connect()];
    await writer.put("k", "0");
    const leader = await cluster.leader();
    const followers = cluster.ids.filter((id) => id !== leader);
    for (let i = 1; i <= 10; i++) {
      await writer.put("k", `${i}`);
      for (const node of followers) assert.is((await reader.get("k", { node }))?.value, `${i}`);
    }
    const queries = cluster.ids.map((id) => [id, machines.get(id)?.queries]);
    assert.equal(Object.fromEntries(queries), {
      ...Object.fromEntries(followers.map((id) => [id, 10])),
      [leader]: 0,
    });
  }));

class CountingMachine extends KeyValueMachine {
  queries = 0;

  override query(bytes: Uint8Array): Uint8Array {
    this.queries++;
    return super.query(bytes);
  }
}

test("a follower sends one request to the leader for all reads that arrive together", () =>
  asFollower({}, async ({ n2, node }) => {
    const reads = [1, 2, 3].map(() => node.ask(query("linearizable", true), ASK));
    const request = await n2.received.when("the request", ({ type }) => type === "read-index");
    const id = request.type === "read-index" ? request.id : 0;
    assert.is(count(n2, "read-index"), 1);
    n2.send({ type: "read-index-response", term: TERM, id, index: logIndex(0) });
    assert.equal(
      (await Promise.all(reads)).map(({ type }) => type),
      ["results", "results", "results"],
    );
  }));

test("if the leader is lost, a follower rejects pending reads at once, and a client retries until one is served", () =>
  asFollower({}, async ({ cluster, n2, node }) => {
    const client = await cluster.connect({ nodes: [cluster.urlOf("n1")] });
    const rejected = codeOf(node.ask(query("linearizable", true), ASK));
    const read = client.get("k", { node: "n1" });
    await eventually("both requests to arrive", () => count(n2, "read-index") >= 2);
    await n2.system.close();
    assert.is(await rejected, "NOT_LEADER");
    assert.is(await read, null);
    assert.is(cluster.server("n1").status().role, "leader", "n3 has voted for it");
  }));

test("a follower without a leader rejects linearizable reads, and a client that requires this node retries until it has one", () =>
  asFollower({}, async ({ cluster, n2, n3, node }) => {
    n3.grantsVotes = false;
    await n2.system.close();
    await cluster
      .eventsOf("n1")
      .when("the end of the link", (event) => event.type === "link-lost" && event.peer === "n2");
    assert.is(await codeOf(node.ask(query("linearizable", true), ASK)), "NOT_LEADER");
    const client = await cluster.connect({ nodes: [cluster.urlOf("n1")] });
    const read = client.get("k", { node: "n1" });
    n3.send({ ...HEARTBEAT, term: term(TERM + 1) });
    const request = await n3.received.when("the request", ({ type }) => type === "read-index");
    assert.ok(request.type === "read-index");
    n3.send({ type: "read-index-response", term: term(TERM + 1), id: request.id, index: logIndex(0) });
    assert.is(await read, null);
  }));

test("a follower serves a linearizable read after it has applied the index that the leader has confirmed", () =>
  asFollower({}, async (nodes) => {
    const { n2, node } = nodes;
    const read = node.ask(query("linearizable", true), ASK);
    const request = await n2.received.when("the request", ({ type }) => type === "read-index");
    assert.ok(request.type === "read-index");
    n2.send({ type: "read-index-response", term: TERM, id: request.id, index: logIndex(1) });
    assert.not(await hasResponse(read, nodes));
    const entries = [{ index: logIndex(1), term: TERM, kind: 0 as const, data: new Uint8Array(0) }];
    const before = { prevLogIndex: logIndex(0), prevLogTerm: term(0), leaderCommit: logIndex(1) };
    n2.send({ type: "append-entries", term: TERM, ...before, entries });
    const response = await read;
    assert.ok(response.type === "results" && response.index === 1);
  }));

test("the leader also uses its lease for reads that any node may serve", () =>
  asLeader(LEASES, async (nodes) => {
    const session = await openSession(nodes.node);
    await sendCommands(nodes.node, session, [put("k", "1")]);
    await obtainLease(nodes);
    assert.is((await nodes.node.ask(query("lease", true), ASK)).type, "results");
  }));

test.run();
