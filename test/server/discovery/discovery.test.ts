/** Cases that the simulator of replicas lacks: options, the name service, wrong programs and data, and messages. */

import * as assert from "uvu/assert";
import { join, type ReplicaOptions, saveBackup } from "../../../src/index.ts";
import { toLogEvent } from "../../../src/join/warnings.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { codeOf } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { Tape } from "../../support/tape.ts";
import { sleep } from "../../support/virtual-time.ts";
import { addressOf, getVoters, Replicas, until } from "./replicas.ts";

const test = virtualSuite("replicas");

const COMMAND = "conclave bootstrap --discover app:7101";
const never = (): Promise<never> => new Promise(() => {});
const errorOf = (promise: Promise<unknown>): Promise<string> => promise.then(() => "no error", String);

test("join rejects invalid options of a replica, and names them", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const invalid = [
      ...["", "app", "app:0", "app:70000", "fd00::1:7101", "http://app:7101", [], 7101].map((discover) => ({
        discover,
      })),
      ...["", "10.0.0.1:7101", "fe80::1%eth0"].map((host) => ({ host })),
      { zone: "z".repeat(256) },
      { id: "a" },
      { peers: {} },
      { forceNewCluster: "a" },
      { claim: true },
      { config: { nodes: [] } },
    ];
    for (const options of invalid) {
      const started = replicas.start(1, options as Partial<ReplicaOptions>);
      assert.match(await errorOf(started), `"${Object.keys(options)}"`, JSON.stringify(options));
      assert.is(await codeOf(started), "INVALID_ARGUMENT");
    }
  }));

test("a new replica to which the name lists only itself is not ready before the members could find it", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    await replicas.found(1);
    await sleep(1_000);
    const environment = replicas.environmentOf(2);
    Object.assign(environment.resolver ?? {}, { lookup: async () => [addressOf(2)] });
    const second = await replicas.start(2, { environment });
    assert.ok(second.status().lastIndex > 0);
  }));

test("a replica in another zone takes a vote from a zone that has two", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const first = await replicas.found(1, { zone: "x" });
    await Promise.all([replicas.start(2, { zone: "x" }), replicas.start(3, { zone: "y" })]);
    await until(async () => (await getVoters(first)) === "r1,r2,r3");
    await replicas.start(4, { zone: "z".repeat(255) });
    await until(async () => (await getVoters(first)) === "r1,r3,r4");
  }));

test("a voter with a full disk loses its vote when another one leaves, so that the rest can commit", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const first = await replicas.found(1);
    const [second] = await Promise.all([replicas.start(2), replicas.start(3)]);
    await until(async () => (await getVoters(first)) === "r1,r2,r3");
    Object.assign(replicas.hosts.disks.get("r2") ?? {}, { freeBytes: 0 });
    await until(() => first.client.put("k", "v".repeat(500_000)).then(() => second.status().isDiskFull));
    await replicas.stop(3);
    assert.equal(replicas.eventsOf(3, "vote-kept"), []);
    assert.is(await getVoters(first), "r1");
    await first.client.put("k", "v");
  }));

test("a cluster with 64 members rejects a replica, and adds it when it has fewer members", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const { client } = await replicas.found(1);
    const ids = Array.from({ length: 63 }, (_, i) => `absent${i}`);
    await client.cluster.change(
      ids.map((id) => ({ type: "add", id, url: "ws://absent:1", votes: false, priority: 0 })),
    );
    const second = await replicas.start(2);
    assert.match(replicas.eventsOf(2, "join-rejected")[0]?.reason ?? "", "has 64 replicas already");
    await until(() => second.status().leader !== null);
  }));

test("replicas of two clusters under one name report each other once, and in a metric", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    replicas.lookup = async () => [];
    const [, { id }] = await Promise.all([replicas.found(1), replicas.found(2)]);
    assert.match(await replicas.page(1, "/metrics"), /server_foreign_replicas\S* 0/);
    replicas.lookup = async () => [...replicas.listed];
    await sleep(12_000);
    const url = "ws://10.0.0.2:7101";
    assert.equal(replicas.eventsOf(1, "second-cluster"), [toLogEvent({ type: "second-cluster", id, url })]);
    assert.match(await replicas.page(1, "/metrics"), /server_foreign_replicas\S* 1/);
  }));

/** Gives these replicas the data of a cluster of one, as an image that contains the data directory does. */
async function copyData(replicas: Replicas, ...numbers: readonly number[]): Promise<void> {
  await replicas.found(9);
  await replicas.stop(9);
  for (const number of numbers)
    replicas.hosts.disks.set(`r${number}`, replicas.hosts.disks.get("r9")?.kill() ?? new MemoryDisk());
}

test("of two replicas with copies of the same data, the second one stops before it leads", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    await copyData(replicas, 1, 2);
    const first = await replicas.start(1);
    assert.is(await codeOf(replicas.start(2)), "DATA_COPIED");
    await first.client.put("k", "v");
  }));

test("copies of the same data that both lead report a second cluster", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    await copyData(replicas, 1, 2);
    replicas.lookup = async () => [];
    await Promise.all([replicas.start(1), replicas.start(2)]);
    replicas.lookup = async () => [...replicas.listed];
    await sleep(6_000);
    assert.is(replicas.eventsOf(1, "second-cluster")[0]?.url, "ws://10.0.0.2:7101");
  }));

/** Starts replicas 1 and 2 without data, and with a backup in which "k" is "saved". */
async function startWithBackup(replicas: Replicas): Promise<void> {
  const { client } = await replicas.found(9);
  await client.put("k", "saved");
  const disk = new MemoryDisk(["/backups"]);
  await saveBackup(client, "/backups/last", { disk });
  await replicas.stop(9);
  for (const number of [1, 2]) replicas.hosts.disks.set(`r${number}`, disk.kill());
  await Promise.all([1, 2].map((number) => replicas.start(number, { restore: "/backups/last" })));
}

test("one replica restores the backup, and a second bootstrap during that founds no second cluster", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    await startWithBackup(replicas);
    const gate = replicas.hosts.disks.get("r1")?.hold("read");
    const first = replicas.bootstrap();
    await gate?.reached;
    assert.match(await errorOf(replicas.bootstrap()), "a cluster may exist at ws://10.0.0.1:7101");
    gate?.release();
    await first;
    const { client } = await replicas.start(3);
    assert.is((await client.get("k"))?.value, "saved");
    assert.equal(
      [1, 2].map((number) => replicas.eventsOf(number, "backup-restored").length),
      [1, 0],
    );
  }));

test("a command that waits for the name service until a cluster was forced does not force another one", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    await replicas.found(1);
    const [{ id, client }] = await Promise.all([replicas.start(2), replicas.start(3)]);
    await client.counter("c").add();
    await until(() => replicas.areReady(1, 2, 3));
    for (const number of [1, 3]) replicas.kill(number);
    await until(() => replicas.reasonOf(2) !== "");
    assert.match(replicas.reasonOf(2), /It needs a majority of the voters, and waits for r1-.*, r3-/);
    assert.match(replicas.reasonOf(2), `"${COMMAND} --force-new-cluster ${id}"`);
    const late = errorOf(replicas.bootstrap(id));
    const { lookup } = replicas;
    await sleep(0);
    replicas.lookup = (name) => sleep(5_000).then(() => lookup(name));
    await sleep(100);
    replicas.lookup = lookup;
    await replicas.bootstrap(id);
    await late;
    await sleep(6_000);
    assert.is(replicas.eventsOf(2, "new-cluster-forced").length, 1);
    assert.is(await client.counter("c").add(), 2);
  }));

test("replicas that lack an active machine get no vote, and their join rejects", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const first = await replicas.found(1, { machine: () => new Tape() });
    await first.client.put("k", "v");
    const codes = await Promise.all([2, 3].map((number) => codeOf(replicas.start(number)).catch(String)));
    await sleep(1_000);
    assert.is(await getVoters(first), "r1");
    assert.equal(codes, ["MACHINE_MISSING", "MACHINE_MISSING"]);
    await first.client.put("k", "v");
  }));

test("a replica joins through one name while another one can't be resolved", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const { id } = await replicas.found(1);
    replicas.lookup = async (name) => (name === "app" ? [addressOf(1)] : Promise.reject(new Error("EAI_AGAIN")));
    const second = await replicas.start(2, { discover: ["gone:7101", "app:7101"] });
    assert.is(second.status().leader, id);
  }));

test("a name service that never responds stops neither join nor close, and replicas go on when it is back", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const { id } = await replicas.found(1);
    replicas.lookup = never;
    const second = await replicas.start(2);
    await until(() => replicas.reasonOf(2).includes("can't be resolved: the name service does not respond"));
    replicas.lookup = async () => [addressOf(1)];
    await until(() => second.status().leader === id);
    await replicas.stop(2);
    replicas.lookup = never;
    const startMs = performance.now();
    await replicas.stop(1);
    assert.ok(performance.now() - startMs < 20_000);
  }));

test("the last replica asks again before it stops, if a listed process has not said who it is", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    await (await replicas.found(1)).client.put("k", "v");
    const peers = { a: `ws://${addressOf(2)}:7101` };
    const other = await join({ id: "a", dataDir: "/other", peers, environment: replicas.environmentOf(2) });
    replicas.listed.add(addressOf(2));
    const stopped = replicas.stop(1);
    await sleep(100);
    await other.close();
    const [{ client }] = await Promise.all([replicas.start(2), stopped]);
    assert.is((await client.get("k"))?.value, "v");
  }));

test("a replica without a cluster says what it has found, and what its claim has done", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const cases = [
      [undefined, `If this is the first start, run "${COMMAND}" once.`],
      [() => false, `Another replica has claimed the first start. If its data is lost, run "${COMMAND}" once.`],
      [never, 'The option "claim" has not responded.'],
      [() => Promise.reject(new Error("no database")), 'The option "claim" has failed: no database'],
      [() => 1 as unknown as boolean, 'The option "claim" has failed: it has to return true or false'],
    ] as const;
    replicas.lookup = async () => [addressOf(99)];
    await Promise.all(cases.map(([claim], i) => replicas.start(i + 1, { claim })));
    for (const [i, [, text]] of cases.entries()) {
      assert.match(replicas.reasonOf(i + 1), "app:7101 has 1 addresses. No response from ws://10.0.0.99:7101");
      assert.match(replicas.reasonOf(i + 1), text);
    }
  }));

test("replicas and nodes with fixed peers do not join each other", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const fixedAt = (number: number) => ({
      id: "a",
      dataDir: "/data",
      peers: { a: `ws://${addressOf(number)}:7101` },
      environment: replicas.environmentOf(number),
    });
    const mixed = "Either all nodes of a cluster use `discover`, or none";
    const fixed = await join(fixedAt(8));
    replicas.listed.add(addressOf(8));
    await replicas.start(1);
    assert.match(replicas.reasonOf(1), mixed);
    assert.match(await errorOf(replicas.bootstrap()), mixed);
    await fixed.close();
    await replicas.bootstrap();
    const reasons: string[] = [];
    await join({
      ...fixedAt(9),
      joinUrls: ["ws://10.0.0.1:7101"],
      onEvent: (event) => event.type === "join-rejected" && reasons.push(event.reason),
    });
    await until(() => reasons.length > 0);
    assert.match(reasons[0] ?? "", mixed);
  }));

test.run();
