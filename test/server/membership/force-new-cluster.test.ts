/**
 * After the majority was lost for good, a new cluster is created from the data of one node. It contains all data of that node,
 * also after a crash at any moment, and the nodes of the old cluster cannot connect to it.
 */

// @slow

import * as path from "node:path";
import * as assert from "uvu/assert";
import { DEFAULT_LIMITS } from "../../../src/base/limits.ts";
import { encodeCommand, encodeQuery } from "../../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { decodePage } from "../../../src/features/key-value/responses.ts";
import { hasCode } from "../../../src/index.ts";
import { ReplicatedState } from "../../../src/machine/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { createConfiguration, EntryKind, encodeConfiguration, logIndex } from "../../../src/raft/index.ts";
import { checkForceNewCluster, forceNewCluster } from "../../../src/server/membership/force-new-cluster.ts";
import type { NodeOptions } from "../../../src/server/options.ts";
import { getLatestSnapshot, Recovery } from "../../../src/server/recovery.ts";
import {
  IdentityFile,
  installNewClusterSnapshot,
  readIdentity,
  SnapshotStore,
  Wal,
  type WalEntry,
} from "../../../src/storage/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { isForced } from "../../../src/transport/protocol/cluster-id.ts";
import { encodeEntryData } from "../../../src/transport/protocol/entry.ts";
import { codeOf } from "../../os/code-of.ts";
import { walOptions } from "../../storage/plain-log.ts";
import { eventually } from "../../support/network.ts";
import { type Nodes, withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("node: force new cluster");

const FOLDER = "n2";
const FOUNDERS = ["n1", "n2", "n3"].map((id, i) => ({ id, url: `ws://127.0.0.1:${7101 + i}`, priority: i }));
const URL = "ws://127.0.0.1:7102";

const environmentOn = (disk: MemoryDisk) => ({ ...realEnvironment, disk });

const optionsOn = (disk: MemoryDisk): NodeOptions => ({
  environment: environmentOn(disk),
  cluster: "demo",
  id: "n2",
  members: FOUNDERS,
  directories: [],
  host: "127.0.0.1",
  port: 7102,
  allowedOrigins: [],
  dataDir: FOLDER,
  machine: new KeyValueMachine(),
  timing: { heartbeatMs: 50, electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600 },
  limits: { ...DEFAULT_LIMITS, maxLogCacheBytes: 200 },
  onEvent: () => {},
  onFatal: () => {},
});

/** Entry 1 opens a session, and each later entry puts a key. */
function createEntries(count: number): WalEntry[] {
  return Array.from({ length: count }, (_, i) => {
    const command = encodeCommand({ op: "put", key: `k${i}`, value: "x".repeat(20) });
    const data =
      i === 0
        ? encodeEntryData({ type: "open-session" })
        : encodeEntryData({ type: "commands", session: 1, floor: i, first: i, commands: [command] });
    return { index: i + 1, term: 3, kind: EntryKind.command, data };
  });
}

const OLD_ID = "old";

const openIdentity = (disk: MemoryDisk): Promise<IdentityFile> =>
  IdentityFile.open(environmentOn(disk), FOLDER, "demo", "n2", FOUNDERS);

/** The disk of n2 with a log of six entries, the first four of them committed, and perhaps a snapshot of the first three. */
async function createDisk({ hasSnapshot = false } = {}): Promise<MemoryDisk> {
  const disk = new MemoryDisk([FOLDER]);
  const identity = await openIdentity(disk);
  await identity.adoptClusterId(OLD_ID);
  for (const id of ["n1", "n3"]) await identity.registerMember(id, `incarnation of ${id}`);
  const store = await SnapshotStore.open(disk, FOLDER, { salt: identity.clusterSalt });
  const recovery = new Recovery(getLatestSnapshot(store, identity), 200);
  const wal = await Wal.open(disk, FOLDER, { ...walOptions(), salt: identity.salt }, recovery);
  const state = { term: 4, votedFor: "n1", commitIndex: 4 };
  for (const entry of createEntries(6)) await wal.append({ reset: null, entries: [entry], state });
  await wal.close();
  if (hasSnapshot) {
    const replicated = new ReplicatedState(new KeyValueMachine(), () => {});
    for (const { index, data } of createEntries(3)) replicated.apply(index, data);
    const { index, pieces } = replicated.snapshot();
    await store.write({ index, term: 3, configuration: encodeConfiguration(createConfiguration(FOUNDERS)) }, pieces);
  }
  return disk;
}

/** Creates a new cluster as `startNode` does it. */
async function forceOn(disk: MemoryDisk, confirmation = "n2") {
  await checkForceNewCluster(disk, FOLDER, "n2", confirmation);
  const identity = await openIdentity(disk);
  const event = await forceNewCluster(optionsOn(disk), identity, URL);
  await installNewClusterSnapshot({ disk, folder: FOLDER, salt: identity.clusterSalt }, event.clusterId);
  return event;
}

interface RecoveredNode {
  readonly clusterId: string | null;
  readonly incarnation: string;
  readonly voters: readonly string[];
  readonly term: number;
  readonly lastIndex: number;
  readonly keys: readonly string[];
  readonly sessions: readonly number[];
}

/** Recovers a node from this disk as `startNode` does it. */
async function recoverFrom(disk: MemoryDisk): Promise<RecoveredNode> {
  const identity = await openIdentity(disk);
  const { clusterId, incarnation, clusterSalt: salt } = identity;
  if (clusterId !== null) await installNewClusterSnapshot({ disk, folder: FOLDER, salt }, clusterId);
  const store = await SnapshotStore.open(disk, FOLDER, { salt });
  const snapshot = getLatestSnapshot(store, identity);
  const recovery = new Recovery(snapshot, 1_000_000);
  const wal = await Wal.open(disk, FOLDER, { ...walOptions(), salt: identity.salt }, recovery);
  const { log, hardState, configurations } = recovery.recovered;
  const replicated = new ReplicatedState(new KeyValueMachine(), () => {});
  if (snapshot.index > 0) await replicated.restore(snapshot.index, store.read(snapshot.index));
  const last = log.lastIndex;
  const rest =
    last > snapshot.index ? await wal.read(snapshot.index + 1, last, 1_000_000, (at) => log.termAt(logIndex(at))) : [];
  for (const { index, data } of rest) replicated.apply(index, data);
  await wal.close();
  const page = decodePage(replicated.query(encodeQuery({ op: "list", prefix: "", after: "", limit: 100 })));
  return {
    clusterId,
    incarnation,
    voters: (configurations.at(-1) ?? snapshot).configuration.members.map(({ id }) => id),
    term: Math.max(hardState.term, snapshot.term),
    lastIndex: last,
    keys: page.entries.map(({ key }) => key),
    sessions: [...replicated.sessions()].map(({ id }) => id),
  };
}

const KEYS = ["k1", "k2", "k3", "k4", "k5"];

for (const hasSnapshot of [false, true]) {
  const data = hasSnapshot ? "a snapshot and a log" : "only a log";

  test(`a node with ${data} becomes the only member of a new cluster, which has all of its data`, async () => {
    const disk = await createDisk({ hasSnapshot });
    const before = await recoverFrom(disk);
    assert.equal([before.clusterId, before.voters, before.keys], [OLD_ID, ["n1", "n2", "n3"], KEYS]);
    const event = await forceOn(disk);
    assert.equal([event.others, event.lastIndex, event.lastTerm, event.commitIndex], [["n1", "n3"], 6, 3, 4]);
    const after = await recoverFrom(disk.crash());
    assert.equal([after.clusterId, after.voters, after.keys], [event.clusterId, ["n2"], KEYS]);
    assert.is.not(after.incarnation, before.incarnation);
    assert.is(after.lastIndex, event.index);
    assert.equal([after.lastIndex, after.term], [Date.now() * 1_000, Date.now()]);
    assert.equal(after.sessions, [], "the last commands of a session may be lost");
    assert.not(
      disk.paths().some((file) => file.includes("wal-")),
      "the old log is deleted",
    );
  });

  test(`a crash at any disk operation leaves the old cluster unchanged or the new one complete, with ${data}`, async () => {
    const disk = await createDisk({ hasSnapshot });
    const before = await recoverFrom(disk.crash());
    const crashed: MemoryDisk[] = [];
    disk.onOperation = () => void crashed.push(...crash(disk));
    const event = await forceOn(disk);
    disk.onOperation = () => {};
    const after = await recoverFrom(disk.crash());
    const [oldCluster, newCluster] = [JSON.stringify(before), JSON.stringify(after)];
    let [oldCount, newCount] = [0, 0];
    for (const one of crashed) {
      const recovered = JSON.stringify(await recoverFrom(one));
      assert.ok(recovered === oldCluster || recovered === newCluster, recovered);
      if (recovered === oldCluster) {
        oldCount++;
        assert.equal((await forceOn(one)).others, ["n1", "n3"], "the new cluster can still be forced");
      } else {
        newCount++;
        assert.is(await codeOf(forceOn(one)), "INVALID_ARGUMENT");
      }
      assert.is((await readIdentity(one, FOLDER))?.clusterId === event.clusterId, recovered === newCluster);
    }
    assert.ok(oldCount > 10 && newCount > 5, `${oldCount} old, ${newCount} new`);
  });
}

/** Returns what a crash at this moment may leave on the disk: nothing, half or all of the data that is not synced yet. */
function crash(disk: MemoryDisk): MemoryDisk[] {
  const crashed: MemoryDisk[] = [];
  for (let namesKept = 0; namesKept <= disk.unsyncedNames; namesKept++) {
    for (const share of [0, 0.5, 1]) {
      const bytesKept = Math.floor(disk.unsyncedBytes * share);
      for (const tail of ["lost", "garbage"] as const) crashed.push(disk.crash({ bytesKept, tail, namesKept }));
    }
  }
  return crashed;
}

test("a disk error at any operation leaves the old cluster unchanged or the new one complete", async () => {
  for (const operation of ["list", "create", "write", "sync", "rename", "remove", "syncFolder", "read"] as const) {
    for (let nth = 0; nth < 4; nth++) {
      const disk = await createDisk({ hasSnapshot: true });
      const before = await recoverFrom(disk.crash());
      let count = 0;
      disk.onOperation = (done) => {
        if (done === operation && count++ === nth) disk.failNext(operation, "EIO");
      };
      if (nth === 0) disk.failNext(operation, "EIO");
      const code = await codeOf(forceOn(disk));
      disk.onOperation = () => {};
      assert.ok(["DISK_FAILED", "resolved"].includes(code), `${operation}: ${code}`);
      disk.clearFaults();
      const after = await recoverFrom(disk.crash());
      assert.equal(after.keys, KEYS, `${operation}, ${nth}`);
      if (after.clusterId === OLD_ID) assert.equal(after, before);
      else assert.equal(after.voters, ["n2"]);
    }
  }
});

test("forceNewCluster is rejected unless it names the node, and for another new cluster also the id of the last one", async () => {
  const disk = await createDisk();
  for (const wrong of ["", "n1", "yes", "n2:"]) {
    const error = await forceOn(disk, wrong).catch((thrown: unknown) => thrown);
    assert.ok(hasCode(error, "INVALID_ARGUMENT") && error.message.endsWith("use --force-new-cluster n2."), wrong);
  }
  const { clusterId } = await forceOn(disk);
  const again = await forceOn(disk).catch((thrown: unknown) => thrown);
  assert.ok(hasCode(again, "INVALID_ARGUMENT") && again.message.startsWith("A new cluster was already forced"));
  assert.is((await recoverFrom(disk)).clusterId, clusterId, "the data is unchanged");
  await sleep(1);
  assert.is.not((await forceOn(disk, `n2:${clusterId}`)).clusterId, clusterId);
});

test("no new cluster is created from an empty data directory or an empty log", async () => {
  assert.is(await codeOf(forceOn(new MemoryDisk([FOLDER]))), "INVALID_ARGUMENT");
  const empty = new MemoryDisk([FOLDER]);
  await openIdentity(empty);
  assert.is(await codeOf(forceOn(empty)), "INVALID_ARGUMENT");
  assert.is((await readIdentity(empty, FOLDER))?.clusterId, null);
});

test("no new cluster is created from a damaged log or snapshot", async () => {
  for (const name of ["wal-0000000001.log", "snapshot-0000000000000003.snap"]) {
    const disk = await createDisk({ hasSnapshot: true });
    disk.flipBit(`${FOLDER}/${name}`, 100 * 8);
    const before = disk.bytesOf(`${FOLDER}/identity.json`);
    assert.is(await codeOf(forceOn(disk)), "DATA_CORRUPT", name);
    assert.equal(disk.bytesOf(`${FOLDER}/identity.json`), before);
  }
});

async function getKeys(cluster: Nodes, id: string): Promise<string[]> {
  const client = await cluster.connect({ nodes: [cluster.urlOf(id)] });
  return (await client.list("", { limit: 1_000 })).entries.map(({ key }) => key);
}

test("nodes of the old cluster stop when they meet the new one, and can join it once their data is deleted", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    await cluster.startDirectory();
    const client = await cluster.connect();
    for (let i = 0; i < 5; i++) await client.put(`old${i}`, "1");
    const { revision } = await client.put("last", "1");
    const watch = client.watchPrefix("", { fromRevision: revision + 1 });
    // Waits until n2 has applied all writes.
    while ((await client.get("last", { node: "n2", consistency: "linearizable" })) === null) await sleep(10);
    await Promise.all(cluster.ids.map((id) => cluster.stop(id)));

    await cluster.startServer("n2", { forceNewCluster: "n2" });
    const forced = await cluster.eventsOf("n2").when("the new cluster", ({ type }) => type === "new-cluster-forced");
    assert.ok(forced.type === "new-cluster-forced" && forced.others.length === 2);
    assert.equal(await getKeys(cluster, "n2"), ["last", "old0", "old1", "old2", "old3", "old4"]);

    await Promise.all(["n1", "n3"].map((id) => cluster.startServer(id)));
    for (const id of ["n1", "n3"]) {
      await eventually(`the stop of ${id}`, () => cluster.server(id).status().failure?.code === "WRONG_CLUSTER");
      assert.is(cluster.server(id).status().links["n2"], false);
    }
    assert.equal(cluster.server("n2").status().links, {});
    const { term } = cluster.server("n2").status();
    assert.is(cluster.server("n2").status().role, "leader");

    // The directory names the leader of the new cluster, because its term is higher.
    const newClient = await cluster.connect({ nodes: [], directories: [cluster.directoryUrl] });
    await newClient.put("new", "1");
    assert.is(newClient.leader?.id, "n2");
    const watched = codeOf(watch.next());

    await cluster.stop("n1");
    await cluster.wipe("n1");
    await cluster.startServer("n1", { joinUrls: [cluster.urlOf("n2")] });
    await cluster.leader((id) => cluster.server(id).status().links["n1"] === true);
    await waitForVoters(cluster, ["n1", "n2"]);
    await cluster.stop("n3");
    await cluster.wipe("n3");
    await cluster.startServer("n3", { joinUrls: [cluster.urlOf("n2")] });
    await waitForVoters(cluster, ["n1", "n2", "n3"]);
    for (const id of cluster.ids) assert.ok((await getKeys(cluster, id)).includes("new"), id);
    assert.is(cluster.server("n2").status().term, term, "the old nodes have not started an election");
    assert.is(await watched, "COMPACTED", "events that the watch has received may be lost");

    await Promise.all(cluster.ids.map((id) => cluster.stop(id)));
    await cluster.startServers();
    assert.ok((await getKeys(cluster, "n3")).includes("new"));
    await cluster.stop("n2");
    assert.is(await codeOf(cluster.startServer("n2", { forceNewCluster: "n2" })), "INVALID_ARGUMENT");
    await cluster.startServer("n2");
  }));

async function waitForVoters(cluster: Nodes, ids: readonly string[]): Promise<void> {
  const client = await cluster.connect({ nodes: [cluster.urlOf("n2")] });
  for (;;) {
    const members = await client.cluster.members();
    const voting = members.filter(({ role }) => role === "voter").map(({ id }) => id);
    if (JSON.stringify(voting.sort()) === JSON.stringify(ids)) return;
    await sleep(10);
  }
}

test("no new cluster is created from the data of a running node", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    await (await cluster.connect()).put("a", "1");
    assert.is(await codeOf(cluster.startServer("n1", { forceNewCluster: "n1" })), "DATA_LOCKED");
    assert.equal(await getKeys(cluster, "n1"), ["a"]);
    assert.not(isForced((await readIdentity(realEnvironment.disk, path.join(cluster.folder, "n1")))?.clusterId ?? ""));
  }));

test("no new cluster is created from a state that has diverged", async () => {
  const disk = await createDisk({ hasSnapshot: true });
  const { clusterSalt: salt } = await openIdentity(disk);
  await (await SnapshotStore.open(disk, FOLDER, { salt })).markDiverged(4);
  assert.is(await codeOf(forceOn(disk)), "DIVERGED");
});

test.run();
