/** A node limits what waits in its memory, and no client can take the whole capacity. */

import * as assert from "uvu/assert";
import { ConclaveError, hasCode, retryAfterMs } from "../../src/base/errors.ts";
import type { NodeRef } from "../../src/client/leader-tracker.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import type { Raft } from "../../src/raft/index.ts";
import { encodeEntryData, encodeList } from "../../src/transport/protocol/entry.ts";
import { codeOf } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { FakeMember } from "./fake-member.ts";
import { HangingDisk } from "./hanging-disk.ts";
import { ASK, openSession, put, sendCommands, typesOf } from "./requests.ts";

const KiB = 1024;
const LONG = { timeoutMs: 20_000 };

interface Scene {
  readonly cluster: Nodes;
  readonly n2: FakeMember;
  readonly n3: FakeMember;
  /** The disk of n1, which leads. */
  readonly disk: HangingDisk;
  /** The core of n1. */
  readonly raft: Raft;
  /** n1, for requests of a client with this name. */
  node(name: string): NodeRef;
}

/** The leader n1 is a real node. The test controls n2 and n3. */
const withLeader = (body: (nodes: Scene) => Promise<void>, limits: object = {}): Promise<void> =>
  withNodes({ nodes: 3, limits }, async (cluster) => {
    const [n2, n3] = [new FakeMember(cluster, "n2"), new FakeMember(cluster, "n3")];
    const hanging = new HangingDisk();
    const cores: Raft[] = [];
    await cluster.startServer("n1", {
      environment: { ...realEnvironment, disk: hanging.disk },
      onStart: (raft) => cores.push(raft),
    });
    await cluster.leader();
    const [raft] = cores;
    if (raft === undefined) throw new Error("n1 has no core");
    const node = (name: string): NodeRef => cluster.ref(cluster.system({ name }), "n1");
    try {
      await body({ cluster, n2, n3, disk: hanging, raft, node });
    } finally {
      hanging.resume();
      // Otherwise n1 would try to transfer leadership to them.
      await Promise.all([n2.system.close(), n3.system.close()]);
    }
  });

/** A batch of one command. */
const batchOf = (session: number, first: number, bytes: number) =>
  ({
    type: "commands",
    batch: encodeEntryData({ type: "commands", session, floor: 1, first, commands: [put("k", "x".repeat(bytes))] }),
  }) as const;

/** Sends commands until one is rejected. Returns the number of accepted ones, and the error. */
async function flood(node: NodeRef, session: number, bytes: number, maxCount = 1_000) {
  let rejection: ConclaveError | null = null;
  let accepted = 0;
  for (let i = 1; i <= maxCount && rejection === null; i++) {
    accepted++;
    node.ask(batchOf(session, i, bytes), LONG).catch((error: unknown) => {
      if (!(error instanceof ConclaveError) || error.code !== "BUSY") return;
      accepted--;
      rejection ??= error;
    });
    // A rejection arrives before this response.
    await node.ask({ type: "status" }, ASK);
  }
  return { accepted, rejection: rejection as ConclaveError | null };
}

const test = virtualSuite("node: back-pressure");

test("a connection with as many commands as it may have does not block another one", () =>
  withLeader(
    async ({ n2, n3, node }) => {
      const [flooding, other] = [node("flooding"), node("other")];
      const [floodingSession, otherSession] = [await openSession(flooding), await openSession(other)];
      for (const member of [n2, n3]) member.acceptsEntries = false;
      const { accepted, rejection } = await flood(flooding, floodingSession, 10);
      assert.is(accepted, 4);
      assert.match(rejection?.message ?? "", /of this connection/);
      assert.ok((retryAfterMs(rejection) ?? 0) > 0);
      const result = sendCommands(other, otherSession, [put("a", "1")]);
      await other.ask({ type: "status" }, ASK); // A rejection would have arrived before this response.
      for (const member of [n2, n3]) member.acceptsEntries = true;
      assert.equal(typesOf(await result), ["applied"]);
    },
    { maxLinkProposals: 4, maxProposals: 64 },
  ));

test.slow("a connection with as many bytes of commands as it may have does not block another one", () =>
  withLeader(
    async ({ n2, n3, node }) => {
      const [flooding, other] = [node("flooding"), node("other")];
      const [floodingSession, otherSession] = [await openSession(flooding), await openSession(other)];
      for (const member of [n2, n3]) member.acceptsEntries = false;
      assert.is((await flood(flooding, floodingSession, 30 * KiB)).accepted, 4);
      assert.is((await flood(other, otherSession, 30 * KiB, 1)).accepted, 1);
      for (const member of [n2, n3]) member.acceptsEntries = true;
    },
    // On a busy host, the node would otherwise reject commands because it is slow.
    { maxLinkProposalBytes: 100 * KiB, maxProposalWaitMs: 600_000 },
  ),
);

test("a large batch is not rejected before a slow link could have shown that it is slow", () =>
  withLeader(async ({ n2, n3, node }) => {
    const client = node("client");
    const session = await openSession(client);
    for (const member of [n2, n3]) member.acceptsEntries = false;
    const responses = Promise.all([1, 2].map((first) => client.ask(batchOf(session, first, 600 * KiB), LONG)));
    // Has the same class of traffic as the batches, so it arrives after them.
    await client.ask({ type: "metrics" }, ASK);
    for (const member of [n2, n3]) member.acceptsEntries = true;
    await responses;
  }));

test("a connection with as many or as large reads as it may have does not block another one", () =>
  withLeader(
    async ({ n2, n3, node }) => {
      const [flooding, other] = [node("flooding"), node("other")];
      const read = (ref: NodeRef, bytes: number) =>
        ref.ask(
          {
            type: "queries",
            consistency: "linearizable",
            anywhere: false,
            minIndex: 0,
            queries: encodeList([new Uint8Array(bytes)]),
          },
          ASK,
        );
      await read(flooding, 1).catch(() => {}); // It waits until the leader has committed an entry of its term.
      for (const member of [n2, n3]) member.respondsToHeartbeats = false;
      for (const [bytes, count] of [
        [1, 4],
        [60 * KiB, 2],
      ] as const) {
        const name = `flooding with ${bytes}`;
        const ref = node(name);
        const open = Array.from({ length: count }, () => read(ref, bytes).catch((error: unknown) => error));
        const rejected = await read(ref, bytes).catch((error: unknown) => error);
        assert.ok(hasCode(rejected, "BUSY") && retryAfterMs(rejected) !== null, `${name}: ${String(rejected)}`);
        const result = read(other, 1).catch((error: unknown) => error);
        await other.ask({ type: "status" }, ASK);
        for (const member of [n2, n3]) member.respondsToHeartbeats = true;
        for (const outcome of await Promise.all([...open, result])) assert.not(hasCode(outcome, "BUSY"));
        for (const member of [n2, n3]) member.respondsToHeartbeats = false;
      }
    },
    { maxLinkReads: 4, maxLinkReadBytes: 100 * KiB },
  ));

test.virtual.slow("the calls of one client succeed while another one floods the leader", () =>
  withNodes({ nodes: 1, limits: { maxLinkProposals: 32, maxSessionWindow: 4_096 } }, async (cluster) => {
    await cluster.startServers();
    const other = await cluster.connect();
    await other.put("a", "0");
    const flooding = cluster.ref(cluster.system({ name: "flooding" }), "n1");
    const session = await openSession(flooding);
    let isOver = false;
    let rejections = 0;
    const floodUntilOver = async (): Promise<void> => {
      while (!isOver) {
        const responses = Array.from({ length: 500 }, (_, i) => flooding.ask(batchOf(session, 1 + i, 2 * KiB), LONG));
        const outcomes = await Promise.allSettled(responses);
        rejections += outcomes.filter(({ status }) => status === "rejected").length;
      }
    };
    const flooded = floodUntilOver();
    for (let i = 1; i <= 50; i++) await other.put("a", String(i), { timeoutMs: 2_000 });
    assert.is((await other.get("a"))?.value, "50");
    isOver = true;
    await flooded;
    assert.ok(rejections > 0, "no command was rejected");
  }),
);

test("if no disk is fast enough, the commands that wait are limited, and the others are rejected at once", () =>
  withLeader(
    async ({ n2, n3, disk, raft, node }) => {
      const flooding = node("flooding");
      const session = await openSession(flooding);
      for (const member of [n2, n3]) member.acceptsEntries = false;
      const before = raft.log.cacheBytes;
      disk.hang();
      const { accepted, rejection } = await flood(flooding, session, 10 * KiB);
      assert.ok(rejection !== null && accepted <= 11, `${accepted} were accepted`);
      assert.ok(raft.log.cacheBytes - before < 150 * KiB, `${raft.log.cacheBytes} bytes`);
      assert.ok(disk.writtenBytes < 150 * KiB, `${disk.writtenBytes} bytes were written ahead of the flush`);
    },
    { maxProposalBytes: 200 * KiB, maxLinkProposalBytes: 100 * KiB },
  ));

test.slow(
  "if only the leader's disk hangs, the writes that wait for it are limited, although the others commit them",
  () =>
    withLeader(
      async ({ disk, raft, node }) => {
        const flooding = node("flooding");
        const session = await openSession(flooding);
        disk.hang();
        const before = raft.log.cacheBytes;
        const { accepted, rejection } = await flood(flooding, session, 10 * KiB);
        assert.ok(raft.commitIndex > 5, "the others commit");
        assert.match(rejection?.message ?? "", /leader's disk/);
        assert.ok(accepted <= 21, `${accepted} were accepted`);
        assert.ok(raft.log.cacheBytes - before < 250 * KiB, `${raft.log.cacheBytes} bytes`);
        disk.resume();
        for (let first = accepted + 1; ;) {
          const outcome = await flooding.ask(batchOf(session, first, 1), ASK).catch((error: unknown) => error);
          if (!hasCode(outcome, "BUSY")) break; // The disk has caught up.
        }
      },
      { maxProposalBytes: 200 * KiB, maxLogCacheBytes: 10 * KiB },
    ),
);

test("commands are rejected while the oldest one has waited for too long, and accepted ones still get responses", () =>
  withLeader(
    async ({ n2, n3, node }) => {
      const [first, second] = [node("first"), node("second")];
      const session = await openSession(first);
      for (const member of [n2, n3]) member.acceptsEntries = false;
      const accepted = sendCommands(first, session, [put("a", "1")]);
      const startMs = realEnvironment.clock.nowMs();
      let rejection: unknown = null;
      while (rejection === null) {
        rejection = await second.ask({ type: "open-session", secret: "" }, { timeoutMs: 5 }).then(
          () => null,
          (error: unknown) => (hasCode(error, "BUSY") ? error : null),
        );
      }
      assert.ok(realEnvironment.clock.nowMs() - startMs >= 90, "rejected too early");
      assert.match(String(rejection), /to be processed within 100 ms/);
      for (const member of [n2, n3]) member.acceptsEntries = true;
      assert.equal(typesOf(await accepted), ["applied"]);
      await openSession(second);
    },
    { maxProposalWaitMs: 100 },
  ));

test.slow(
  "every rejection with BUSY contains a retry time: for sessions, commands and during a transfer of leadership",
  () =>
    withLeader(
      async ({ node }) => {
        const ref = node("client");
        const session = await openSession(ref);
        const retryMsOf = (promise: Promise<unknown>): Promise<number | null> => promise.then(() => null, retryAfterMs);
        assert.ok(((await retryMsOf(openSession(ref))) ?? 0) > 0, "sessions");
        const three = [put("a", "1"), put("b", "1"), put("c", "1")];
        assert.ok(((await retryMsOf(sendCommands(ref, session, three))) ?? 0) > 0, "commands");
        const transfer = codeOf(ref.ask({ type: "transfer", to: "n2" }, ASK));
        assert.ok(((await retryMsOf(sendCommands(ref, session, [put("a", "1")]))) ?? 0) > 0, "during a transfer");
        assert.is(await transfer, "TRANSFER_FAILED", "n2 starts no election");
      },
      { maxSessions: 1, maxSessionWindow: 2 },
    ),
);

test("a rejection by a node that has not joined its cluster contains a retry time", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServer("n1");
    const node = cluster.ref(cluster.system(), "n1");
    const read = node.ask(
      { type: "queries", consistency: "stale", anywhere: true, minIndex: 0, queries: encodeList([]) },
      ASK,
    );
    assert.ok(((await read.then(() => null, retryAfterMs)) ?? 0) > 0);
  }));

test("the number of sessions of one connection is limited, and others can still open theirs", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    await cluster.leader();
    const flooding = cluster.ref(cluster.system({ name: "flooding" }), "n1");
    for (let i = 0; i < 10; i++) await Promise.all(Array.from({ length: 100 }, () => openSession(flooding)));
    const rejected = await openSession(flooding).catch((error: unknown) => error);
    assert.ok(hasCode(rejected, "BUSY") && retryAfterMs(rejected) !== null, String(rejected));
    await openSession(cluster.ref(cluster.system({ name: "other" }), "n1"));
  }));

test.run();
