/** Deleted data ends: in backups at once, in the histories of changes by age, and in the files by a restore. */

// @heavy

import * as assert from "uvu/assert";
import { standardClock } from "../src/base/async/clock.ts";
import { type Change, type Client, defineActor, saveBackup } from "../src/index.ts";
import { type TestCluster, testCluster } from "../src/tools/testing/index.ts";
import { MemoryDisk } from "../src/tools/testing/memory-disk.ts";
import { codeOf } from "./support/network.ts";
import { peersOf, withNodes } from "./support/nodes.ts";
import { virtualSuite } from "./support/suite.ts";
import { sleep } from "./support/virtual-time.ts";
import { collectWarnings } from "./support/warnings.ts";

const test = virtualSuite("erasure");

const MINUTE = 60_000;
const DAY = 24 * 60 * MINUTE;
const FILE = "/backups/shop.backup";

const cart = defineActor({
  name: "cart",
  state: () => ({ owner: "" }),
  methods: { set: ({ state }, owner: string) => (state.owner = owner), erase: ({ destroy }) => destroy() },
});

/** Returns the different markers, such as "ANN key", in all files of these disks. */
function findMarkers(...disks: MemoryDisk[]): string[] {
  const texts = disks.flatMap((disk) => disk.paths().map((path) => Buffer.from(disk.bytesOf(path)).toString("latin1")));
  return [...new Set(texts.join().match(/ANN( [a-z]+\.)?/g))].sort();
}

async function backUp(client: Client): Promise<MemoryDisk> {
  const disk = new MemoryDisk(["/backups"]);
  await saveBackup(client, FILE, { disk });
  return disk;
}

/** Stores data of the customer ANN, in names and values, among the data of another customer. */
async function fill(client: Client): Promise<void> {
  collectWarnings("mails");
  const mails = client.queue<string>("mails");
  await client.put("users/ANN/address", "ANN key.");
  await client.put("users/bob/address", "kept");
  await client.publish("rooms/ANN", "ANN message.");
  await client.actor(cart, "ANN").set("ANN actor.");
  for (const name of ["completed", "failed"]) await mails.push(`ANN ${name}.`, { group: "ANN", attempts: 1 });
  const worker = mails.work(({ data }) =>
    data.includes("failed") ? Promise.reject(new Error(data)) : data.repeat(99),
  );
  await sleep(1_000);
  await worker.close();
  const toJob = (i: number) => ({
    ...(i % 7 === 3 ? { group: "ANN", data: "ANN job.".repeat(99) } : { group: "bob", data: `${i}`.padEnd(999) }),
    id: i % 7 === 3 ? `ANN id.${i}` : `bob ${i}`,
    delayMs: DAY,
  });
  await mails.pushBulk(Array.from({ length: 50 }, (_, i) => toJob(i)));
}

/** The steps of the guide "Back up and restore". */
async function erase(client: Client, customer: string): Promise<void> {
  await client.deletePrefix(`users/${customer}/`);
  await client.actor(cart, customer).erase();
  const states = ["waiting", "delayed", "waiting-children", "completed", "failed"] as const;
  await client.queue("mails").drain({ group: customer, states });
}

for (const ids of [["a"], ["a", "b", "c"]]) {
  test.virtual.slow(
    `with ${ids.length} nodes, a new backup has nothing of an erased customer, and neither have the files of its restore`,
    () =>
      withNodes({}, async (hosts) => {
        const options = { peers: peersOf(...ids), actors: [cart] };
        await hosts.found(ids, options);
        const { client } = hosts.node("a");
        await fill(client);
        assert.ok(findMarkers(await backUp(client)).includes("ANN job.")); // Also writes the payload files.
        // The session of this client keeps the result, until its next command.
        await (await hosts.connectTo(...ids)).transaction({
          then: [{ get: "users/ANN/address" }, { put: "k", value: "" }],
        });
        await erase(client, "ANN");
        // The cluster still has the actor's most recent call with its id, because the caller might repeat that call.
        assert.equal(findMarkers(await backUp(client)), ["ANN"]);
        await sleep(5 * MINUTE);
        const backup = await backUp(client);
        assert.equal(findMarkers(backup), []);
        assert.ok(findMarkers(...hosts.disks.values()).includes("ANN key."));

        await hosts.stopAll();
        for (const id of ids) hosts.disks.set(id, backup.crash());
        await hosts.found(ids, { ...options, restore: FILE });
        const restored = hosts.node("a").client;
        assert.is((await restored.get("users/bob/address"))?.value, "kept");
        for (const i of [0, 2, 4, 49])
          assert.is((await restored.queue("mails").getJob(`bob ${i}`))?.data, `${i}`.padEnd(999));
        assert.equal(findMarkers(...hosts.disks.values()), []);
      }),
    { timeoutMs: 10 * MINUTE },
  );
}

test("a message of a topic is in the files only from a stop to the next start, also if the stop was interrupted", () =>
  withNodes({}, async (hosts) => {
    const findInFiles = () => findMarkers(...hosts.disks.values());
    await hosts.start("a", { peers: peersOf("a") });
    for (const isInterrupted of [false, true]) {
      await hosts.node("a").client.publish("rooms/ANN", "ANN message.");
      await hosts.stop("a");
      assert.equal(findInFiles(), ["ANN", "ANN message."]);
      const disk = hosts.disks.get("a") as MemoryDisk;
      const file = disk.paths().find((path) => path.endsWith("/handover")) as string;
      if (isInterrupted) await disk.rename(file, `${file}.new`);
      await hosts.restart("a");
      assert.equal(findInFiles(), []);
    }
    await hosts.node("a").client.publish("rooms/ANN", "ANN message.");
    await sleep(MINUTE);
    await hosts.stop("a");
    assert.equal(findInFiles(), []);
  }));

/** Returns the key of the oldest change, or the code of the error. */
async function readOldest(client: Client): Promise<string> {
  for await (const { key } of client.watchPrefix("", { fromRevision: 1 })) return key;
  return "";
}

const nextKey = async (watch: AsyncIterator<Change>): Promise<string> => (await watch.next()).value?.key;

async function replaceLeader(cluster: TestCluster): Promise<void> {
  const { id } = await cluster.leader();
  cluster.kill(id);
  await cluster.client.get("the next leader");
  await cluster.restart(id);
}

test("a quiet cluster keeps a change for an hour, drops it within 90 minutes, and then writes nothing", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const status = () => cluster.node(cluster.ids[0] ?? "").status();
  await client.put("first", "1");
  await cluster.advanceTime(29 * MINUTE);
  await client.put("second", "1");
  await client.store.deletePrefix("");
  await cluster.advanceTime(60 * MINUTE);
  assert.is(await readOldest(client), "first");
  const before = status();
  await cluster.advanceTime(MINUTE);
  assert.is(await codeOf(readOldest(client)), "COMPACTED");
  assert.ok(status().stateBytes < before.stateBytes);
  await cluster.advanceTime(30 * DAY);
  assert.is(status().commitIndex, before.commitIndex + 1);
});

test("the histories of locks and queues end by age too, also after a restart from a snapshot", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const [{ client }, [id = ""]] = [cluster, cluster.ids];
  const useAll = async (name: string): Promise<number> => {
    await (await client.lock(name)).release();
    await client.queue("mails").push(null, { id: name });
    await client.queue("mails").remove(name);
    await cluster.advanceTime(61 * MINUTE);
    for await (const _ of client.cluster.backup());
    cluster.kill(id);
    await cluster.restart(id);
    await cluster.advanceTime(31 * MINUTE);
    return cluster.node(id).status().stateBytes;
  };
  assert.is(await useAll("a"), await useAll("a longer name"));
});

test("age ends no watch that waits, is not read, or has not been started, also across failovers", async () => {
  await using cluster = await testCluster();
  const { client } = cluster;
  const [waiting, paused, unstarted] = [
    client.watchPrefix("rare/"),
    client.watchPrefix("busy/"),
    client.watchPrefix(""),
  ];
  const rare = nextKey(waiting).catch(String);
  await client.put("busy/0", "");
  assert.is(await nextKey(paused), "busy/0");
  for (const i of [1, 2]) {
    await cluster.advanceTime(1_000); // The first poll at a node is short, and its response would move the watch on.
    await client.put(`busy/${i}`, "");
    await cluster.advanceTime(DAY);
    await cluster.advanceTime(1_000); // The followers apply the last entry with the next heartbeat.
    await replaceLeader(cluster);
  }
  assert.is(await codeOf(readOldest(client)), "COMPACTED");
  await client.put("rare/0", "");
  assert.equal([await rare, await nextKey(paused), await nextKey(paused)], ["rare/0", "busy/1", "busy/2"]);
  for (const key of ["busy/0", "busy/1", "busy/2", "rare/0"]) assert.is(await nextKey(unstarted), key);
});

test.virtual.slow("a watch that is not read buffers at most one history, and then ends with COMPACTED", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const watch = cluster.client.watchPrefix("");
  for (let i = 0; i < 20; i++) {
    await cluster.client.put(`${i}`, "x".repeat(1_000_000));
    await cluster.advanceTime(2 * 60 * MINUTE);
  }
  for (let i = 0; i < 9; i++) assert.is(await nextKey(watch), `${i}`);
  assert.is(await codeOf(watch.next()), "COMPACTED");
});

test.virtual.slow(
  "watches that fill the buffers of a client do not end a watch with a few unread changes",
  async () => {
    await using cluster = await testCluster({ nodes: 1 });
    const { client } = cluster;
    const [small, ...large] = [
      client.watchPrefix("small/"),
      ...Array.from({ length: 40 }, () => client.watchPrefix("large")),
    ];
    await client.put("large", "x".repeat(900_000));
    for (const key of ["small/1", "small/2"]) {
      await client.put(key, "");
      await cluster.advanceTime(2 * 60 * MINUTE);
    }
    assert.equal(await Promise.all([small, small, ...large.slice(-1)].map(nextKey)), ["small/1", "small/2", "large"]);
  },
);

test("a watch gets the changes that it has missed just before an outage of any length", () =>
  withNodes({}, async (hosts) => {
    const { client } = await hosts.start("a", { peers: peersOf("a") });
    const watcher = await hosts.connectTo("a");
    const watch = watcher.watchPrefix("");
    await watcher.get("the watch has started");
    hosts.cut("host", "a");
    await client.put("missed", "");
    await hosts.stop("a");
    const { timeMs } = standardClock;
    standardClock.timeMs = () => timeMs() + 30 * DAY;
    await (await hosts.restart("a")).client.put("later", "");
    hosts.network.heal();
    assert.equal([await nextKey(watch), await nextKey(watch)], ["missed", "later"]);
  }));

test.run();
