/** A follower that is too slow uses a limited amount of its leader's memory, and keeps its link. */

import * as assert from "uvu/assert";
import type { NodeRef } from "../../src/client/leader-tracker.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import type { Raft } from "../../src/raft/index.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { CloggedNetwork } from "./clogged-network.ts";
import { FakeMember } from "./fake-member.ts";
import { openSession, put, sendCommands } from "./requests.ts";

const KiB = 1024;

const LIMITS = {
  maxMessageBytes: 256 * KiB,
  maxSendBufferBytes: 512 * KiB,
  maxAppendBytes: 64 * KiB,
  maxAppendBytesInFlight: 128 * KiB,
  maxLogCacheBytes: 100 * KiB,
};
const WINDOW_BYTES = LIMITS.maxAppendBytesInFlight;
const TIMING = { heartbeatMs: 50, electionTimeoutMinMs: 200, electionTimeoutMaxMs: 250 };
/** How many times the leader has to probe the follower in each test. */
const PROBES = 6;

interface Scene {
  readonly cluster: Nodes;
  readonly n2: FakeMember;
  readonly n3: FakeMember;
  readonly clogged: CloggedNetwork;
  /** The core of n1, which leads. */
  readonly raft: Raft;
  readonly node: NodeRef;
  /** Commits commands of this total size, numbered from `first`, with n3. Returns the next number. */
  commit(session: number, bytes: number, first: number): Promise<number>;
}

/** The leader n1 is a real node. The test controls n2 and n3. */
const withLeader = (body: (nodes: Scene) => Promise<void>): Promise<void> =>
  withNodes({ nodes: 3, limits: LIMITS, timing: TIMING }, async (cluster) => {
    const [n2, n3] = [new FakeMember(cluster, "n2"), new FakeMember(cluster, "n3")];
    const clogged = new CloggedNetwork();
    const cores: Raft[] = [];
    await cluster.startServer("n1", {
      environment: { ...realEnvironment, network: clogged.network },
      onStart: (raft) => cores.push(raft),
    });
    await cluster.leader();
    const [raft] = cores;
    if (raft === undefined) throw new Error("n1 has no core");
    const node = cluster.ref(cluster.system(), "n1");
    const commit = async (session: number, bytes: number, from: number): Promise<number> => {
      let first = from;
      for (let left = bytes; left > 0; left -= 60 * KiB) {
        await sendCommands(node, session, [put("k", "x".repeat(60 * KiB))], { first, floor: first });
        first++;
      }
      return first;
    };
    await body({ cluster, n2, n3, clogged, raft, node, commit });
    // Otherwise n1 would try to transfer leadership to them.
    await Promise.all([n2.system.close(), n3.system.close()]);
  });

/** Continues to commit until the leader has probed the follower several times. */
async function waitForProbes({ node }: Scene, session: number, from: number): Promise<void> {
  const { clock } = realEnvironment;
  const endMs = clock.nowMs() + PROBES * (TIMING.electionTimeoutMaxMs + TIMING.heartbeatMs);
  for (let first = from; clock.nowMs() < endMs; first++) {
    await sendCommands(node, session, [put("k", "x")], { first, floor: first });
    await sleep(5);
  }
}

const test = virtualSuite("node: slow follower");

test("a follower that does not read keeps its link, and the data that waits for it is limited", () =>
  withLeader(async (nodes) => {
    const { cluster, clogged, raft, node, commit } = nodes;
    const session = await openSession(node);
    clogged.cloggedPeer = "n2";
    const next = await commit(session, 2_048 * KiB, 1);
    await waitForProbes(nodes, session, next);
    assert.ok(clogged.heldBytes > 0 && clogged.heldBytes < 64 * KiB, `${clogged.heldBytes} bytes were held`);
    assert.ok(raft.log.cacheBytes <= LIMITS.maxLogCacheBytes, `${raft.log.cacheBytes} bytes in the log`);
    assert.is(cluster.server("n1").status().links["n2"], true, "the link was not closed");
    assert.is(cluster.server("n1").status().term, 1);
  }));

test.virtual.slow("a follower that reads again receives each missing entry once", () =>
  withLeader(async (nodes) => {
    const { clogged, n2, raft, node, commit } = nodes;
    const session = await openSession(node);
    clogged.cloggedPeer = "n2";
    const next = await commit(session, 1_024 * KiB, 1);
    await waitForProbes(nodes, session, next);
    const from = n2.received.all.length;
    clogged.release();
    const last = raft.log.lastIndex;
    await n2.received.when("the last entry", (message) => {
      return message.type === "append-entries" && message.entries.some(({ index }) => index === last);
    });
    const indexes = n2.received.all
      .slice(from)
      .flatMap((message) => (message.type === "append-entries" ? message.entries.map(({ index }) => index) : []));
    assert.is(new Set(indexes).size, indexes.length, "an entry was sent twice");
  }),
);

test.virtual.slow(
  "a leader sends a limited amount to a follower that acknowledges nothing, and reads the log from its disk",
  () =>
    withLeader(async (nodes) => {
      const { n2, raft, node, commit } = nodes;
      const session = await openSession(node);
      n2.acceptsEntries = false;
      const from = n2.received.all.length;
      const next = await commit(session, 2_048 * KiB, 1);
      await waitForProbes(nodes, session, next);
      const sent = n2.received.all
        .slice(from)
        .flatMap((message) => (message.type === "append-entries" ? [message] : []));
      const bytes = sent.flatMap(({ entries }) => entries).reduce((sum, { data }) => sum + data.byteLength, 0);
      assert.ok(bytes > WINDOW_BYTES / 2, `only ${bytes} bytes were sent`);
      const mostBytes = WINDOW_BYTES + LIMITS.maxAppendBytes; // Probes contain no entries.
      assert.ok(bytes < mostBytes, `${bytes} bytes were sent`);
      assert.ok(raft.log.cacheBytes <= LIMITS.maxLogCacheBytes, `${raft.log.cacheBytes} bytes in the log`);
      const progress = raft.role.name === "leader" ? raft.role.followers.get("n2") : undefined;
      assert.ok((progress?.inFlightBytes ?? Number.NaN) <= WINDOW_BYTES + LIMITS.maxAppendBytes);
    }),
);

test.run();
