/** Messages between one real node, the other members, clients, and processes that are not members. */

import * as assert from "uvu/assert";
import type { Disk } from "../../src/base/environment.ts";
import type { NodeRef } from "../../src/client/leader-tracker.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { EntryKind, logIndex, term } from "../../src/raft/index.ts";
import { HEADER_BYTES } from "../../src/transport/link/frame.ts";
import { encodeEntryData, encodeList } from "../../src/transport/protocol/entry.ts";
import { FIRST_RAFT_KIND } from "../../src/transport/protocol/node.ts";
import { encodeMessage } from "../../src/transport/protocol/raft-codec.ts";
import { codeOf, eventually } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { FakeMember } from "./fake-member.ts";
import { ASK, flush, openSession, put, sendCommands, typesOf } from "./requests.ts";

interface Scene {
  readonly cluster: Nodes;
  readonly n2: FakeMember;
  readonly n3: FakeMember;
  /** n1, for requests of a client. */
  readonly node: NodeRef;
}

/** The leader n1 is a real node. The test controls n2 and n3. */
const withLeader = (body: (nodes: Scene) => Promise<void>, limits: object = {}): Promise<void> =>
  withNodes({ nodes: 3, limits }, async (cluster) => {
    const [n2, n3] = [new FakeMember(cluster, "n2"), new FakeMember(cluster, "n3")];
    await cluster.startServer("n1");
    await cluster.leader();
    await body({ cluster, n2, n3, node: cluster.ref(cluster.system(), "n1") });
    // Otherwise n1 would try to transfer leadership to them.
    await Promise.all([n2.system.close(), n3.system.close()]);
  });

const test = virtualSuite("node: protocol");

test("a command is acknowledged once a majority has it, and not before", () =>
  withLeader(async ({ n2, n3, node }) => {
    const session = await openSession(node);
    assert.equal(typesOf(await sendCommands(node, session, [put("a", "1"), put("b", "2")])), ["applied", "applied"]);
    n2.acceptsEntries = false;
    n3.acceptsEntries = false;
    const batch = encodeEntryData({ type: "commands", session, floor: 1, first: 3, commands: [put("c", "3")] });
    assert.is(await codeOf(node.ask({ type: "commands", batch }, { timeoutMs: 300 })), "TIMEOUT");
  }));

test("a follower acknowledges entries after they are on its disk, and heartbeats at once", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    const { disk } = realEnvironment;
    let flushed = Promise.resolve();
    const slowDisk: Disk = {
      ...disk,
      open: async (path, mode) => {
        const file = await disk.open(path, mode);
        return { ...file, sync: () => flushed.then(() => file.sync()) };
      },
    };
    const [n2, n3] = [new FakeMember(cluster, "n2"), new FakeMember(cluster, "n3")];
    n2.grantsVotes = false;
    n3.grantsVotes = false;
    await cluster.startServer("n1", { environment: { ...realEnvironment, disk: slowDisk } });
    const isUp = ({ type, peer }: { readonly type: string; readonly peer?: string }): boolean =>
      type === "link-up" && peer === "n2";
    await cluster.eventsOf("n1").when("the link to n2", isUp);
    await cluster.eventsOf("n1").when("the admission", ({ type }) => type === "admitted");

    const gate = Promise.withResolvers<void>();
    flushed = gate.promise;
    const [index, first] = [logIndex(1), term(1_000)];
    const entries = [{ index, term: first, kind: EntryKind.noop, data: new Uint8Array(0) }];
    const before = { prevLogIndex: logIndex(0), prevLogTerm: term(0), leaderCommit: logIndex(0) };
    n2.send({ type: "append-entries", term: first, ...before, entries });
    for (const round of [1, 2, 3]) {
      n2.send({ type: "heartbeat", term: first, round, commitIndex: logIndex(0) });
      await n2.received.when(
        "the response",
        (message) => message.type === "heartbeat-response" && message.round === round,
      );
    }
    const accepted = ({ type }: { readonly type: string }): boolean => type === "append-entries-accepted";
    assert.not(n2.received.all.some(accepted), "nothing is on the disk yet");
    gate.resolve();
    await n2.received.when("the acknowledgement", accepted);
    await Promise.all([n2.system.close(), n3.system.close()]);
  }));

test("commands and sessions are rejected with BUSY during a transfer of leadership, and accepted after it has failed", () =>
  withLeader(async ({ cluster, node }) => {
    const session = await openSession(node);
    const transfer = codeOf(node.ask({ type: "transfer", to: "n2" }, ASK));
    assert.is(await codeOf(sendCommands(node, session, [put("a", "1")])), "BUSY");
    assert.is(await codeOf(openSession(node)), "BUSY");
    assert.is(await transfer, "TRANSFER_FAILED");
    assert.ok(cluster.eventsOf("n1").all.some(({ type }) => type === "leadership-transfer-failed"));
    assert.equal(typesOf(await sendCommands(node, session, [put("a", "1")])), ["applied"]);
  }));

test("a transfer to a node that replays can be repeated, also if that node is ready again in the same turn", () =>
  withLeader(async ({ n2, node }) => {
    const transfer = codeOf(node.ask({ type: "transfer", to: "n2" }, ASK));
    await n2.received.when("the request to take over", ({ type }) => type === "timeout-now");
    for (const state of ["replaying", "serving"] as const) n2.n1.tell({ type: "service-state", state });
    assert.is(await transfer, "BUSY");
  }));

test("a session that was rejected during a transfer of leadership does not count towards the limit", () =>
  withLeader(
    async ({ node }) => {
      const transfer = codeOf(node.ask({ type: "transfer", to: "n2" }, ASK));
      assert.is(await codeOf(openSession(node)), "BUSY");
      assert.is(await transfer, "TRANSFER_FAILED");
      await openSession(node);
    },
    { maxSessions: 1 },
  ));

test("a transfer target that has all entries receives the request to start an election", () =>
  withLeader(async ({ n2, node }) => {
    const transfer = codeOf(node.ask({ type: "transfer", to: "n2" }, ASK));
    await n2.received.when("the request", ({ type }) => type === "timeout-now");
    assert.is(await transfer, "TRANSFER_FAILED", "n2 starts no election");
  }));

test("a leader that steps down fails pending commands at once with UNKNOWN_OUTCOME", () =>
  withLeader(async ({ cluster, n2, n3, node }) => {
    const session = await openSession(node);
    for (const member of [n2, n3]) Object.assign(member, { acceptsEntries: false, grantsVotes: false });
    const open = codeOf(sendCommands(node, session, [put("a", "1")]));
    await n2.received.when("the entry", (message) => message.type === "append-entries" && message.entries.length > 0);
    await flush(node);
    const laterTerm = cluster.server("n1").status().term + 1;
    n2.send({ type: "heartbeat", term: term(laterTerm), round: 1, commitIndex: logIndex(0) });
    assert.is(await open, "UNKNOWN_OUTCOME");
  }));

test("a command that arrives together with a message of a later term gets its response at once", () =>
  withLeader(async ({ cluster, n2, n3 }) => {
    const session = await openSession(n2.n1);
    for (const member of [n2, n3]) Object.assign(member, { acceptsEntries: false, grantsVotes: false });
    const laterTerm = cluster.server("n1").status().term + 1;
    // Both are sent in one message, and arrive in one batch.
    const open = codeOf(sendCommands(n2.n1, session, [put("a", "1")]));
    n2.send({ type: "heartbeat", term: term(laterTerm), round: 1, commitIndex: logIndex(0) });
    assert.ok(["UNKNOWN_OUTCOME", "NOT_LEADER"].includes(await open), await open);
  }));

test("the number of uncommitted commands is limited", () =>
  withLeader(
    async ({ n2, n3, node }) => {
      const session = await openSession(node);
      for (const member of [n2, n3]) member.acceptsEntries = false;
      const open = [1, 2].map((first) => sendCommands(node, session, [put("a", "1")], { first }));
      assert.is(await codeOf(sendCommands(node, session, [put("a", "1")], { first: 3 })), "BUSY");
      assert.is(await codeOf(openSession(node)), "BUSY");
      for (const member of [n2, n3]) member.acceptsEntries = true;
      await Promise.all(open);
      assert.equal(typesOf(await sendCommands(node, session, [put("a", "1")], { first: 3 })), ["applied"]);
    },
    { maxProposals: 4 }, // A connection may use as much as is still free.
  ));

test("the number of reads that wait for a majority is limited, and stale reads do not wait", () =>
  withLeader(
    async ({ n2, n3, node }) => {
      const queries = encodeList([]);
      const read = () =>
        node.ask({ type: "queries", consistency: "linearizable", anywhere: false, minIndex: 0, queries }, ASK);
      await read();
      for (const member of [n2, n3]) member.respondsToHeartbeats = false;
      const open = [read(), read()];
      assert.is(await codeOf(read()), "BUSY");
      assert.is(
        (await node.ask({ type: "queries", consistency: "stale", anywhere: true, minIndex: 0, queries }, ASK)).type,
        "results",
      );
      for (const member of [n2, n3]) member.respondsToHeartbeats = true;
      await Promise.allSettled(open);
    },
    { maxReads: 4 },
  ));

test("a leader that cannot reach a majority serves no linearizable read", () =>
  withLeader(async ({ cluster, n2, n3, node }) => {
    for (const member of [n2, n3])
      Object.assign(member, { respondsToHeartbeats: false, acceptsEntries: false, grantsVotes: false });
    const read = node.ask(
      { type: "queries", consistency: "linearizable", anywhere: false, minIndex: 0, queries: encodeList([]) },
      ASK,
    );
    assert.is(await codeOf(read), "NOT_LEADER");
    assert.ok(
      cluster.eventsOf("n1").all.some((event) => event.type === "stepped-down" && event.reason === "quorum-lost"),
    );
  }));

test("the number of unanswered commands of a session is limited", () =>
  withLeader(
    async ({ node }) => {
      const session = await openSession(node);
      const three = [put("a", "1"), put("b", "1"), put("c", "1")];
      assert.is(await codeOf(sendCommands(node, session, three)), "BUSY");
      assert.is(await codeOf(sendCommands(node, session, three.slice(1), { first: 2 })), "BUSY");
      assert.equal(typesOf(await sendCommands(node, session, three.slice(1))), ["applied", "applied"]);
    },
    { maxSessionWindow: 2 },
  ));

test("an invalid message of a member is reported, and the node continues", () =>
  withLeader(async ({ cluster, n2, node }) => {
    n2.n1.tell({ type: "raft", packed: Uint8Array.of(FIRST_RAFT_KIND, 2, 3) });
    const event = await cluster.eventsOf("n1").when("the report", ({ type }) => type === "invalid-message");
    assert.ok("from" in event && event.from === "n2");
    await openSession(node);
  }));

test("Raft messages of processes that are not members have no effect", () =>
  withLeader(async ({ cluster }) => {
    const before = cluster.server("n1").status().term;
    for (const name of ["client", "n2", "n9"]) {
      const { send, ref } = createSender(cluster, name);
      send();
      await flush(ref);
    }
    assert.is(cluster.server("n1").status().term, before);
  }));

test("a process with the URL of the directory is not accepted as a member, whatever its name", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServer("n1");
    const { send, ref } = createSender(cluster, "n2", cluster.directoryUrl);
    await flush(ref);
    send();
    await flush(ref).catch(() => {}); // The node may also close the link.
    assert.is(cluster.server("n1").status().term, 0);
    assert.equal(cluster.server("n1").status().links, { n2: false, n3: false });
  }));

/** A process that sends a heartbeat of a later term, which would end the leadership of n1. */
function createSender(cluster: Nodes, name: string, url?: string): { readonly ref: NodeRef; send(): void } {
  const ref = cluster.ref(cluster.system({ name, ...(url === undefined ? {} : { url }) }), "n1");
  const packed = encodeMessage({ type: "heartbeat", term: term(99), round: 1, commitIndex: logIndex(0) });
  return { ref, send: () => void ref.tell({ type: "raft", packed }) };
}

test("responses of a process that only has the name of a member do not count", () =>
  withLeader(async ({ cluster, n2, n3, node }) => {
    const session = await openSession(node);
    for (const member of [n2, n3]) member.acceptsEntries = false;
    const batch = encodeEntryData({ type: "commands", session, floor: 1, first: 1, commands: [put("a", "1")] });
    const open = codeOf(node.ask({ type: "commands", batch }, { timeoutMs: 300 }));
    await flush(node);
    const { term: now, lastIndex } = cluster.server("n1").status();
    const packed = encodeMessage({ type: "append-entries-accepted", term: term(now), matchIndex: logIndex(lastIndex) });
    // n2 has another incarnation, and n9 is not a member.
    for (const name of ["n2", "n9"]) {
      const impostor = cluster.ref(cluster.system({ name, url: "ws://127.0.0.1:1", incarnation: "another" }), "n1");
      impostor.tell({ type: "raft", packed });
      await flush(impostor);
    }
    assert.is(await open, "TIMEOUT");
    assert.ok(cluster.server("n1").status().commitIndex < lastIndex);
  }));

test("the largest command that fits into a message does not block the cluster", () =>
  withLeader(
    async ({ node }) => {
      const session = await openSession(node);
      const empty = encodeEntryData({ type: "commands", session, floor: 1, first: 1, commands: [put("k", "")] });
      // The largest frame contains a header, an envelope to "node", a tag and the batch.
      const freeBytes = 64 * 1024 - HEADER_BYTES - 3 - 4 - 1 - empty.byteLength;
      const code = await codeOf(sendCommands(node, session, [put("k", "x".repeat(freeBytes))])).catch(() => "applied");
      assert.ok(["TOO_LARGE", "applied"].includes(code), `the large command ended with ${code}`);
      const next = await openSession(node);
      assert.equal(typesOf(await sendCommands(node, next, [put("k", "1")])), ["applied"]);
    },
    { maxMessageBytes: 64 * 1024, maxAppendBytes: 16 * 1024 },
  ));

test("a follower names the leader in its response to every request that needs one", () =>
  withLeader(async ({ cluster, n2, node }) => {
    const laterTerm = cluster.server("n1").status().term + 1;
    const entries = [{ index: logIndex(9), term: term(laterTerm), kind: 0 as const, data: new Uint8Array(0) }];
    n2.send({
      type: "append-entries",
      term: term(laterTerm),
      prevLogIndex: logIndex(8),
      prevLogTerm: term(1),
      leaderCommit: logIndex(0),
      entries,
    });
    await eventually("n1 to follow n2", () => cluster.server("n1").status().leader === "n2");
    const batch = encodeEntryData({ type: "commands", session: 1, floor: 1, first: 1, commands: [put("a", "1")] });
    for (const request of [
      { type: "commands", batch },
      { type: "open-session", secret: "" },
      { type: "transfer", to: null },
      { type: "members", ofLeader: true },
      { type: "queries", consistency: "linearizable", anywhere: false, minIndex: 0, queries: encodeList([]) },
    ] as const) {
      const error = await node.ask(request, ASK).catch((thrown: unknown) => thrown);
      assert.ok(error instanceof Error && "code" in error && "details" in error, request.type);
      assert.is(error.code, "NOT_LEADER", request.type);
      assert.equal(error.details, { view: { term: laterTerm, leader: { id: "n2", url: cluster.urlOf("n2") } } });
    }
  }));

test.run();
