/** Clusters with real sockets and files: elections, membership, sessions, restarts and disk errors. */

// @every-runtime

import * as assert from "uvu/assert";
import { outcomeOf } from "../../src/base/async/retry.ts";
import type { ClientEnvironment, Disk, DiskFile, Network, Socket } from "../../src/base/environment.ts";
import { hasCode } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { encodeEntryData, encodeList } from "../../src/transport/protocol/entry.ts";
import { stubMachine } from "../support/machines.ts";
import { codeOf, eventually } from "../support/network.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { ASK, openSession, put, sendCommands, typesOf } from "./requests.ts";

const test = virtualSuite("node: cluster");

test("a node continues if its event listener throws", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    const node = await cluster.startServer("n1", {
      onEvent: () => {
        throw new Error("this listener is broken");
      },
    });
    const client = await cluster.connect();
    assert.is((await client.put("k", "1")).revision, 1);
    assert.is(node.status().term, 1, "it has won its first election");
  }));

test("a node stops if it cannot carry out a step of its core, which would then be ahead of its disk", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    const { clock } = realEnvironment;
    let isBroken = false;
    const failingClock: ClientEnvironment["clock"] = {
      ...clock,
      setTimer: (delayMs, fire) => {
        const error = new Error("no timer is available");
        // Other parts of the node set their timers outside of a step.
        if (isBroken && error.stack?.includes("server/node.ts")) throw error;
        return clock.setTimer(delayMs, fire);
      },
    };
    await cluster.startServer("n1", { directories: [], environment: { ...realEnvironment, clock: failingClock } });
    await cluster.leader();
    isBroken = true;
    const { error } = await cluster.fatal.when("the end of the node");
    assert.is(error.code, "ACTOR_FAILED");
    assert.match(error.message, "no timer is available");
    isBroken = false;
  }));

test("a cluster of one node serves clients, and has all data after a restart", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("k", "v");
    assert.is((await client.increment("n", 41)).value, 41);
    await cluster.stop("n1");
    await cluster.startServer("n1");
    assert.is((await client.get("k"))?.value, "v");
    assert.is((await client.increment("n")).value, 42);
    assert.is(cluster.server("n1").status().role, "leader");
  }));

test("the status of a node contains the start of its role and its last durable entry", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const startMs = Date.now();
    await (await cluster.connect()).put("k", "v");
    await eventually("the write to be durable", () => cluster.server("n1").status().durableIndex >= 2);
    const { role, roleSince, durableIndex, lastIndex, isDiskFull, failure } = cluster.server("n1").status();
    assert.equal([role, durableIndex, isDiskFull, failure], ["leader", lastIndex, false, null]);
    assert.ok(Math.abs(roleSince - startMs) < 10_000, `${roleSince} is not about ${startMs}`);
  }));

test("three nodes elect one leader, and all of them know it", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const leader = await cluster.leader();
    await eventually("all nodes to know the leader", () =>
      cluster.ids.every((id) => cluster.server(id).status().leader === leader),
    );
    const roles = cluster.ids.map((id) => cluster.server(id).status().role).sort();
    assert.equal(roles, ["follower", "follower", "leader"]);
  }));

test("a member that has lost its data joins again under its old name, and votes only after it has received the log", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("k", "1");
    const leader = await cluster.leader();
    const wiped = cluster.ids.find((id) => id !== leader) ?? "";
    await cluster.stop(wiped);
    await cluster.wipe(wiped);
    const from = cluster.eventsOf(wiped).all.length;
    await cluster.startServer(wiped);
    const roles = (): string[] =>
      cluster
        .eventsOf(wiped)
        .all.slice(from)
        .flatMap((event) =>
          event.type === "configuration-changed" && event.isCommitted
            ? [event.configuration.members.find(({ id }) => id === wiped)?.role ?? "none"]
            : [],
        );
    await cluster
      .eventsOf(wiped)
      .until("the node to join again", () => roles().at(-1) === "voter" && roles().includes("learner"));
    const events = cluster.eventsOf(wiped).all.slice(from);
    assert.not(
      events.some(({ type }) => type === "admitted"),
      "it may have voted before it lost its data",
    );
    await client.put("k", "2");
    assert.is((await client.get("k", { consistency: "linearizable", node: wiped }))?.value, "2");
  }));

test("a member that was removed while it was down, and has lost its data, does not join again by itself", () =>
  withNodes({ nodes: 4 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("k", "1");
    const leader = await cluster.leader();
    const wiped = cluster.ids.find((id) => id !== leader) ?? "";
    await cluster.stop(wiped);
    await cluster.wipe(wiped);
    await client.cluster.change([{ type: "remove", id: wiped }]);
    await cluster.startServer(wiped);
    await cluster.eventsOf(wiped).when("its end", ({ type }) => type === "join-rejected" || type === "removed");
    const ids = (await client.cluster.members()).map(({ id }) => id);
    assert.not(ids.includes(wiped));
    await client.put("k", "2");
  }));

/**
 * Whether a committed configuration in the events since `from` has this node as a voter, with another incarnation than `not`.
 */
const isVoter = (cluster: Nodes, id: string, { from = 0, not = "" as string | null } = {}): boolean =>
  cluster
    .eventsOf(id)
    .all.slice(from)
    .some((event) => {
      if (event.type !== "configuration-changed" || !event.isCommitted) return false;
      const member = event.configuration.members.find((one) => one.id === id);
      return member?.role === "voter" && member.incarnation !== not;
    });

test("a member that has lost its data joins again although all members in its configuration were replaced", () =>
  withNodes({ nodes: 5 }, async (cluster) => {
    const members = cluster.members.slice(0, 3);
    await Promise.all(members.map(({ id }) => cluster.startServer(id, { members })));
    const client = await cluster.connect();
    await client.put("k", "1");
    for (const id of ["n4", "n5"]) {
      await cluster.startServer(id, { joinUrls: [cluster.urlOf("n1")] });
      await cluster.eventsOf(id).until("the node to become a voter", () => isVoter(cluster, id));
    }
    for (const id of ["n2", "n3"]) {
      await client.cluster.change([{ type: "remove", id }]);
      await cluster.stop(id);
    }
    await cluster.stop("n1");
    const lost = (await client.cluster.members()).find(({ id }) => id === "n1")?.incarnation ?? null;
    await cluster.wipe("n1");
    const from = cluster.eventsOf("n1").all.length;
    await cluster.startServer("n1", { members });
    await cluster.eventsOf("n1").until("the node to join again", () => isVoter(cluster, "n1", { from, not: lost }));
  }));

test("a member with a new address finds the others through the directory, although all members that it knew were replaced", () =>
  withNodes({ nodes: 6 }, async (cluster) => {
    await cluster.startDirectory();
    const members = cluster.members.slice(0, 3);
    await Promise.all(members.map(({ id }) => cluster.startServer(id, { members })));
    const client = await cluster.connect();
    await client.put("k", "1");
    await cluster.stop("n1");
    for (const id of ["n4", "n5"]) {
      await cluster.startServer(id, { joinUrls: [cluster.urlOf("n2")] });
      await cluster.eventsOf(id).until("the node to become a voter", () => isVoter(cluster, id));
    }
    for (const id of ["n2", "n3"]) {
      await client.cluster.change([{ type: "remove", id }]);
      await cluster.stop(id);
    }
    const url = cluster.urlOf("n6");
    await cluster.startServer("n1", { members, url });
    while ((await client.cluster.members()).find(({ id }) => id === "n1")?.url !== url) await sleep(10);
    assert.is((await client.get("k", { node: "n1" }))?.value, "1");
  }));

test("a change that is on its way to a leader that has removed itself and closes goes to the next leader", () =>
  withNodes({}, async (nodes) => {
    await nodes.found(["a", "b", "c"]);
    const [leader, follower, other] = await nodes.byRole();
    const leave = async (id: string): Promise<void> => {
      await nodes.node(id).client.cluster.change([{ type: "remove", id }]);
      await nodes.stop(id);
    };
    await Promise.all([leave(leader), sleep(0.6).then(() => leave(follower))]);
    assert.is((await nodes.node(other).client.cluster.members()).map(({ id }) => id).join(), other);
  }));

test("a node that has stopped by itself rejects a change as not done, so that it can go to the next leader", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const id = await cluster.leader();
    await (await cluster.connect()).cluster.change([{ type: "remove", id }]);
    await cluster.fatal.first(1);
    const response = cluster.ref(cluster.system(), id).ask({ type: "change", changes: [] }, ASK);
    assert.is(await response.catch(outcomeOf), "not-done");
  }));

test("a leader records the incarnation of a node that was connected before it became a member", () =>
  withNodes({ nodes: 4 }, async (cluster) => {
    const members = cluster.members.slice(0, 3);
    await Promise.all(members.map(({ id }) => cluster.startServer(id, { members })));
    const client = await cluster.connect();
    await client.put("k", "1");
    const leader = await cluster.leader();
    const [other = ""] = members.flatMap(({ id }) => (id === leader ? [] : [id]));
    const url = cluster.urlOf("n4");
    await cluster.ref(cluster.system({ name: "n4", url, incarnation: "early" }), other).ask({ type: "status" }, ASK);
    const incarnation = async (): Promise<string | null | undefined> =>
      (await client.cluster.members()).find(({ id }) => id === "n4")?.incarnation;
    await client.cluster.change([{ type: "add", id: "n4", url, votes: true, priority: 0 }]);
    assert.is(await incarnation(), null, "the leader is not connected to it");
    await client.cluster.transferLeadership(other);
    while ((await incarnation()) === null) await sleep(10);
    assert.is(await incarnation(), "early");
  }));

test("new nodes do not vote before all of them are connected, because one may have lost its data", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServer("n1");
    await cluster.startServer("n2");
    for (const [id, peer] of [
      ["n1", "n2"],
      ["n2", "n1"],
    ] as const) {
      await cluster.eventsOf(id).when("the link", (event) => event.type === "link-up" && event.peer === peer);
    }
    const start = cluster.eventsOf("n1").all.find(({ type }) => type === "first-start");
    assert.equal(start, { type: "first-start", waitsFor: ["n2", "n3"] });
    await cluster.startServer("n3");
    await cluster.leader();
    for (const id of cluster.ids) await cluster.eventsOf(id).when("its admission", ({ type }) => type === "admitted");
    const early = ["n1", "n2"].flatMap((id) => {
      const types = cluster.eventsOf(id).all.map(({ type }) => type);
      return types.slice(0, types.indexOf("admitted")).filter((type) => type === "pre-vote-started");
    });
    assert.equal(early, []);
    // After that, a majority is enough.
    await Promise.all(cluster.ids.map((id) => cluster.stop(id)));
    await cluster.startServer("n1");
    await cluster.startServer("n2");
    await cluster.leader();
  }));

test("a node does not start with a data directory that is in use", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    assert.is(await codeOf(cluster.startServer("n1")), "DATA_LOCKED");
  }));

test("a client that proposes an entry that only nodes may write gets BAD_MESSAGE", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    await cluster.leader();
    const node = cluster.ref(cluster.system(), "n1");
    const session = await openSession(node);
    for (const batch of [
      encodeEntryData({ type: "open-session" }),
      encodeEntryData({ type: "expire-sessions", sessions: [{ id: session, next: 1 }] }),
      encodeEntryData({ type: "commands", session, floor: 1, first: 1, commands: [] }),
    ]) {
      assert.is(await codeOf(node.ask({ type: "commands", batch }, ASK)), "BAD_MESSAGE");
    }
    assert.is(cluster.server("n1").status().sessions, 1);
    assert.equal(typesOf(await sendCommands(node, session, [put("a", "1")])), ["applied"]);
  }));

test("batches and queries that cannot be decoded get BAD_MESSAGE, and the node continues", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    await cluster.leader();
    const node = cluster.ref(cluster.system(), "n1");
    const valid = encodeEntryData({ type: "commands", session: 1, floor: 1, first: 1, commands: [put("a", "1")] });
    const invalid = [
      new Uint8Array(0),
      Uint8Array.of(9),
      Uint8Array.of(1, 255, 255, 255, 255, 255, 255, 255, 255),
      valid.subarray(0, valid.byteLength - 1),
      Uint8Array.of(...valid, 0),
    ];
    for (const bytes of invalid) {
      assert.is(await codeOf(node.ask({ type: "commands", batch: bytes }, ASK)), "BAD_MESSAGE");
      for (const consistency of ["linearizable", "stale"] as const) {
        assert.is(
          await codeOf(node.ask({ type: "queries", consistency, anywhere: false, minIndex: 0, queries: bytes }, ASK)),
          "BAD_MESSAGE",
        );
      }
    }
    const queries = encodeList([Uint8Array.of(1, 2, 3)]);
    await node.ask({ type: "queries", consistency: "linearizable", anywhere: false, minIndex: 0, queries }, ASK);
    const session = await openSession(node);
    const outcomes = await sendCommands(node, session, [Uint8Array.of(99), put("a", "1")]);
    assert.equal(typesOf(outcomes), ["applied", "applied"], "an unknown command has an error as its result");
  }));

test("the number of open sessions is limited, and each one that ends allows another", () =>
  withNodes({ nodes: 1, limits: { maxSessions: 2, sessionTimeoutMs: 200 } }, async (cluster) => {
    await cluster.startServers();
    await cluster.leader();
    const [first, second] = [cluster.system({ name: "first" }), cluster.system({ name: "second" })];
    const session = await openSession(cluster.ref(first, "n1"));
    await sendCommands(cluster.ref(first, "n1"), session, [put("a", "1")]);
    const node = cluster.ref(second, "n1");
    await openSession(node);
    assert.is(await codeOf(openSession(node)), "BUSY");
    await first.close();
    await cluster.eventsOf("n1").when("the end of a session", ({ type }) => type === "sessions-expired");
    await openSession(node);
  }));

test("a session in use does not expire while idle ones do", () =>
  withNodes({ nodes: 1, limits: { sessionTimeoutMs: 120 } }, async (cluster) => {
    await cluster.startServers();
    await cluster.leader();
    const node = cluster.ref(cluster.system(), "n1");
    const session = await openSession(node);
    await sendCommands(node, session, [put("a", "1")]);
    for (let round = 1; round <= 3; round++) {
      await openSession(node); // It is never used.
      const ended = (): number => cluster.eventsOf("n1").all.filter(({ type }) => type === "sessions-expired").length;
      await cluster.eventsOf("n1").until(`session ${round} to end`, () => ended() >= round);
    }
    assert.equal(typesOf(await sendCommands(node, session, [put("a", "2")], { first: 2 })), ["applied"]);
  }));

test("a command of a session that has ended, or was never opened, gets SESSION_EXPIRED", () =>
  withNodes({ nodes: 1, limits: { sessionTimeoutMs: 120 } }, async (cluster) => {
    await cluster.startServers();
    await cluster.leader();
    const node = cluster.ref(cluster.system(), "n1");
    const session = await openSession(node);
    await cluster.eventsOf("n1").when("the end of the session", ({ type }) => type === "sessions-expired");
    for (const ended of [session, 1, 1_000_000]) {
      assert.is(await codeOf(sendCommands(node, ended, [put("a", "1")])), "SESSION_EXPIRED");
    }
  }));

/** A network that the test can disconnect. */
class UnreliableNetwork implements Network {
  readonly listen = realEnvironment.network.listen;
  readonly #sockets = new Set<Socket>();
  #isDisconnected = false;

  readonly connect: Network["connect"] = (url, options, handlers) => {
    const socket = realEnvironment.network.connect(this.#isDisconnected ? "ws://127.0.0.1:1" : url, options, handlers);
    this.#sockets.add(socket);
    return socket;
  };

  disconnect(): void {
    this.#isDisconnected = true;
    for (const socket of this.#sockets) socket.terminate();
    this.#sockets.clear();
  }

  reconnect(): void {
    this.#isDisconnected = false;
  }
}

const testExpiry = async (cluster: Nodes): Promise<void> => {
  await cluster.startServers();
  const network = new UnreliableNetwork();
  const environment: ClientEnvironment = { ...realEnvironment, network };
  const client = await cluster.connect({ environment });
  await client.increment("n");
  const leader = await cluster.leader();
  network.disconnect();
  await cluster.eventsOf(leader).when("the end of the session", ({ type }) => type === "sessions-expired");
  network.reconnect();
  assert.is((await client.increment("n")).value, 2);
  assert.equal(
    (await Promise.all([client.increment("n"), client.increment("n")])).map(({ value }) => value),
    [3, 4],
  );
};

for (const nodes of [1, 3]) {
  test(`a client whose session has expired opens another one and continues (${nodes} nodes)`, () =>
    withNodes({ nodes, limits: { sessionTimeoutMs: 200 } }, testExpiry));
}

test("a session does not expire during an election that takes longer than its timeout", () =>
  withNodes({ nodes: 3, limits: { sessionTimeoutMs: 800 } }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.increment("n");
    await cluster.stop(await cluster.leader());
    assert.is((await client.increment("n")).value, 2);
    assert.is(cluster.server(await cluster.leader()).status().sessions, 1, "it is the same session");
  }));

/** The real disk, whose flushes fail while `fails` is true. */
class FailingDisk implements Disk {
  readonly makeFolder = realEnvironment.disk.makeFolder;
  readonly list = realEnvironment.disk.list;
  readonly rename = realEnvironment.disk.rename;
  readonly remove = realEnvironment.disk.remove;
  readonly syncFolder = realEnvironment.disk.syncFolder;
  readonly lock = realEnvironment.disk.lock;
  fails = false;

  async open(file: string, mode: "create" | "existing"): Promise<DiskFile> {
    const real = await realEnvironment.disk.open(file, mode);
    return {
      ...real,
      sync: async () => {
        if (this.fails) throw Object.assign(new Error("EIO: the disk is broken"), { code: "EIO" });
        await real.sync();
      },
    };
  }
}

test("a node whose disk fails stops, reports the error once, and acknowledges no further write", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    const disk = new FailingDisk();
    await cluster.startServer("n1", { environment: { ...realEnvironment, disk } });
    const client = await cluster.connect();
    await client.put("before", "1");
    disk.fails = true;
    const lost = codeOf(client.put("lost", "1", { timeoutMs: 500 }));
    const { error } = await cluster.fatal.when("the end of the node");
    assert.is(error.code, "DISK_FAILED");
    disk.fails = false; // A later flush that succeeds does not prove that earlier writes are durable.
    const later = codeOf(client.put("later", "1", { timeoutMs: 500 }));
    assert.is(await lost, "UNKNOWN_OUTCOME");
    assert.is(await later, "UNKNOWN_OUTCOME");
    assert.is(cluster.fatal.all.length, 1);
    const { role, leader, failure } = cluster.server("n1").status();
    assert.equal([role, leader, failure], ["stopped", null, { code: error.code, message: error.message }]);
    const node = cluster.ref(cluster.system(), "n1");
    const response = await node.ask({ type: "status" }, { timeoutMs: 5_000 });
    assert.equal(response.type === "status" && response.status.failure, failure, "other processes receive the reason");
    const rejection = await node
      .ask({ type: "members", ofLeader: true }, { timeoutMs: 5_000 })
      .catch((reason: unknown) => reason);
    assert.ok(hasCode(rejection, "UNREACHABLE") && rejection.message.includes(error.message), String(rejection));
    await cluster.stop("n1");
    await cluster.startServer("n1");
    assert.is((await client.get("before"))?.value, "1");
  }));

test("if the leader's disk fails, no acknowledged write is lost, and the other nodes continue", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    const disks = new Map(cluster.ids.map((id) => [id, new FailingDisk()]));
    for (const [id, disk] of disks) await cluster.startServer(id, { environment: { ...realEnvironment, disk } });
    const client = await cluster.connect();
    await client.put("k", "1");
    const leader = await cluster.leader();
    Object.assign(disks.get(leader) ?? {}, { fails: true });
    const writing = client.put("k", "2");
    assert.is((await cluster.fatal.when("the end of the leader")).id, leader);
    await cluster.stop(leader);
    await writing;
    assert.is((await client.get("k"))?.value, "2");
  }));

test("a node that cannot store the incarnation of a member stops, because it could not detect that the member lost its data", () =>
  withNodes({ nodes: 2 }, async (cluster) => {
    const disk = new FailingDisk();
    await cluster.startServer("n1", { environment: { ...realEnvironment, disk } });
    disk.fails = true;
    await cluster.startServer("n2");
    const { id, error } = await cluster.fatal.when("the end of the node");
    assert.equal([id, error.code], ["n1", "DISK_FAILED"]);
    assert.match(error.message, "identity.json");
    disk.fails = false;
  }));

const TINY = { maxLogCacheBytes: 2_048, maxAppendBytes: 4_096 };

test("entries that are no longer in memory are read from the disk, replicated to a follower, and applied there", () =>
  withNodes({ nodes: 3, limits: TINY }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("k", "0");
    const leader = await cluster.leader();
    const behind = cluster.ids.find((id) => id !== leader) ?? "";
    await cluster.stop(behind);
    for (let i = 0; i < 20; i++) {
      await Promise.all(Array.from({ length: 10 }, (_, j) => client.put(`k${i}/${j}`, "x".repeat(500))));
    }
    await client.put("big", "y".repeat(100_000));
    await client.put("last", "1");
    await cluster.startServer(behind);
    const end = cluster.server(leader).status().commitIndex;
    await eventually("the follower to catch up", () => cluster.server(behind).status().appliedIndex >= end);
    const stale = { consistency: "stale", node: behind } as const;
    assert.is((await client.get("last", stale))?.value, "1");
    assert.is(String((await client.get("big", stale))?.value).length, 100_000);
    assert.is((await client.list("k", { ...stale, limit: 1_000 })).entries.length, 201);
    assert.is(cluster.server(leader).status().role, "leader", "there was no election");
  }));

test("a node whose log is much larger than its cache applies all entries after a restart", () =>
  withNodes({ nodes: 1, limits: { ...TINY, maxSegmentBytes: 100_000 } }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    for (let i = 0; i < 20; i++) {
      await Promise.all(Array.from({ length: 10 }, (_, j) => client.put(`k${i}/${j}`, "x".repeat(5_000))));
    }
    await cluster.stop("n1");
    await cluster.startServer("n1");
    assert.is((await client.list("k", { limit: 1_000 })).entries.length, 200);
  }));

test("a leader that is closed transfers leadership first", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const leader = await cluster.leader();
    await eventually("all nodes to know the leader", () =>
      cluster.ids.every((id) => cluster.server(id).status().leader === leader),
    );
    await cluster.stop(leader);
    const events = cluster.eventsOf(leader).all;
    assert.ok(events.some((event) => event.type === "stepped-down" && event.reason === "transferred"));
    await cluster.leader();
  }));

test("the only node of a cluster closes without waiting for another leader", () =>
  withNodes({ nodes: 1, timing: { electionTimeoutMinMs: 30_000, electionTimeoutMaxMs: 60_000 } }, async (cluster) => {
    await cluster.startServer("n1");
    await cluster.leader();
    const startMs = performance.now();
    await cluster.stop("n1");
    assert.ok(performance.now() - startMs < 10_000);
  }));

test("a command that the state machine throws at fails, and the others are applied", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    const machine = stubMachine({
      apply: (bytes: Uint8Array) => {
        if (bytes[0] === 13) throw new Error("this command fails");
        return bytes;
      },
      query: () => {
        throw new Error("this query fails");
      },
    });
    await cluster.startServer("n1", { machine });
    await cluster.leader();
    const node = cluster.ref(cluster.system(), "n1");
    const session = await openSession(node);
    const outcomes = await sendCommands(node, session, [Uint8Array.of(1), Uint8Array.of(13), Uint8Array.of(2)]);
    assert.equal(typesOf(outcomes), ["applied", "failed", "applied"]);
    const event = await cluster.eventsOf("n1").when("the failure", ({ type }) => type === "machine-failed");
    assert.ok("error" in event && event.error === "this command fails");
    for (const consistency of ["linearizable", "stale"] as const) {
      const queries = encodeList([new Uint8Array(0)]);
      assert.is(
        await codeOf(node.ask({ type: "queries", consistency, anywhere: false, minIndex: 0, queries }, ASK)),
        "MACHINE_FAILED",
      );
    }
  }));

test("a node that is not among the configured members does not start", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    const members = [{ id: "other", url: cluster.urlOf("n1") }];
    assert.is(await codeOf(cluster.startServer("n1", { members })), "CONFIG_INVALID");
    await cluster.startServer("n1"); // The data directory is unlocked.
  }));

test.run();
