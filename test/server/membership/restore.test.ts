/** A cluster starts from a backup if none of its nodes has data, and uses no number of an earlier generation again. */

// @slow

import * as assert from "uvu/assert";
import { standardClock } from "../../../src/base/async/clock.ts";
import {
  bootstrap,
  type Client,
  connect,
  defineActor,
  type FixedHostsOptions,
  type NodeEvent,
  saveBackup,
} from "../../../src/index.ts";
import { defineMachine } from "../../../src/machine/index.ts";
import { Tables } from "../../../src/machine/typed/tables.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import type { WithMachines } from "../../support/machines.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { type Nodes, peersOf, urlOf, withNodes } from "../../support/nodes.ts";
import { SECRET, secretFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { Tape } from "../../support/tape.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("node: restore");

const ALL = ["a", "b", "c"];
const FILE = "/backups/shop.backup";
const DAY_MS = 86_400_000;

const tickets = defineMachine({
  name: "tickets",
  state: () => new Tables(),
  commands: { next: (_state, _args: undefined, context) => context.fencingToken() },
});

async function backUp(client: Client): Promise<Uint8Array> {
  const disk = new MemoryDisk(["/backups"]);
  await saveBackup(client, FILE, { disk });
  return disk.bytesOf(FILE);
}

function diskWith(backup: Uint8Array): MemoryDisk {
  const disk = new MemoryDisk(["/backups"]);
  disk.putFile(FILE, backup);
  return disk;
}

/** Starts a cluster, and returns a client of it, and a backup in which the key "k" has the value "saved". */
async function prepare(hosts: Nodes, ids = ALL): Promise<{ client: Client; backup: Uint8Array }> {
  await hosts.found(ids);
  const client = await hosts.connectTo(...ids);
  await client.put("k", "saved");
  const backup = await backUp(client);
  await client.put("k", "lost");
  return { client, backup };
}

/** Replaces the disks of all nodes, and starts each with the backup. */
async function restore(
  hosts: Nodes,
  backup: Uint8Array,
  ids = ALL,
  options: WithMachines<Partial<FixedHostsOptions>> = {},
): Promise<void> {
  await hosts.stopAll();
  for (const id of ids) hosts.disks.set(id, diskWith(backup));
  await hosts.found(ids, { peers: peersOf(...ids), restore: FILE, ...options });
}

const valueAt = async (client: Client): Promise<unknown> => (await client.get("k"))?.value;

function recordEvents(): { readonly types: string[]; readonly onEvent: (event: NodeEvent) => void } {
  const types: string[] = [];
  return { types, onEvent: ({ type }) => void (/^(backup-restored|restore-skipped)$/.test(type) && types.push(type)) };
}

/** Moves the time of day of all hosts, until the end of the test. */
function moveClock(byMs: number): void {
  const { timeMs } = standardClock;
  standardClock.timeMs = () => timeMs() + byMs;
}

test.virtual.slow("no token, revision or term is used again, whichever backups are restored in whichever order", () =>
  withNodes({}, async (hosts) => {
    const { client, backup: first } = await prepare(hosts);
    // This machine is not in the first backup.
    const options = { peers: peersOf(...ALL), machines: [tickets] };
    await hosts.stopAll();
    await hosts.found(ALL, options);
    let last = [0, 0, 0, 0];
    const useNumbers = async (): Promise<void> => {
      const ticket = await client.machine(tickets).next();
      await using lock = await client.lock("invoice");
      const numbers = [ticket, lock.fencingToken, (await client.put("n", 1)).revision, client.leader?.term ?? 0];
      assert.ok(
        numbers.every((number, i) => Number.isSafeInteger(number) && number > (last[i] ?? 0)),
        `${numbers} after ${last}`,
      );
      last = numbers;
    };
    await useNumbers();
    const second = await backUp(client);
    await restore(hosts, second, ALL, options);
    await useNumbers();
    const third = await backUp(client);
    for (const backup of [second, third, first, third]) {
      await restore(hosts, backup, ALL, options);
      await useNumbers();
    }
  }),
);

test("a node reads the rows of a backup once, and not again from its own snapshot", () =>
  withNodes({}, async (hosts) => {
    let reads = 0;
    class Marks extends Tables {
      readonly rows = this.addTable("rows", { onChange: () => void reads++ });
    }
    const marks = defineMachine({
      name: "marks",
      state: () => new Marks(),
      commands: { set: (state) => state.rows.put("", { id: "a" }) },
    });
    await hosts.found(["a"], { peers: peersOf("a"), machines: [marks] });
    const client = await hosts.connectTo("a");
    await client.machine(marks).set();
    const backup = await backUp(client);
    reads = 0;
    await restore(hosts, backup, ["a"], { machines: [marks] });
    assert.is(reads, 1);
  }));

test("a running client continues, and what it remembers of the old generation fails", () =>
  withNodes({}, async (hosts) => {
    const { client, backup } = await prepare(hosts);
    const { revision } = await client.put("k", "lost");
    const watched = codeOf(client.watchPrefix("", { fromRevision: revision + 1 }).next());
    const lease = await client.lease({ ttlMs: 600_000 });
    await client.elect("mailer", { value: "lost", ttlMs: 600_000 });
    const leaders = client.watchElection("mailer");
    assert.is((await leaders.next()).value?.value, "lost");
    hosts.cut("a", "b", "c");
    hosts.cut("b", "c");
    const inFlight = codeOf(client.increment("n", 1, { timeoutMs: 60_000 }));
    await sleep(10);
    await hosts.stopAll();
    hosts.network.heal();
    await restore(hosts, backup);
    assert.is(await inFlight, "UNKNOWN_OUTCOME");
    assert.equal([await watched, lease.signal.reason?.code], ["COMPACTED", "LOST"]);
    assert.is((await leaders.next()).value, null);
    assert.is((await client.get("k", { consistency: "stale" }))?.value, "saved");
    await client.put("k", "new");
    assert.not((await client.cas("k", { revision }, "based on the lost value")).swapped);
  }));

for (const when of ["before", "after"]) {
  test(`a lock from ${when} the backup is lost before it is granted again, although its holder does not reach the cluster`, () =>
    withNodes({}, async (hosts) => {
      let { client, backup } = await prepare(hosts, ["a"]);
      const lock = await client.lock("invoice", { ttlMs: 30_000 });
      if (when === "before") backup = await backUp(client);
      await hosts.stopAll();
      hosts.cut("host", "a");
      await restore(hosts, backup, ["a"]);
      const next = await hosts.node("a").client.lock("invoice", { ttlMs: 30_000 });
      assert.equal([lock.signal.reason?.code, next.fencingToken > lock.fencingToken], ["LOST", true]);
    }));
}

test("a lock from after the backup is lost before it is granted with a shorter time to live", () =>
  withNodes({}, async (hosts) => {
    const { client } = await prepare(hosts, ["a"]);
    await (await client.lock("invoice", { ttlMs: 30_000 })).release();
    const backup = await backUp(client);
    const lock = await client.lock("invoice", { ttlMs: 30_000 });
    await hosts.stopAll();
    hosts.cut("host", "a");
    await restore(hosts, backup, ["a"]);
    await hosts.node("a").client.lock("invoice", { ttlMs: 1_000 });
    assert.is(lock.signal.reason?.code, "LOST");
  }));

test("a lease that the old cluster grants while the new one starts is lost when its client moves", () =>
  withNodes({}, async (hosts) => {
    const { backup } = await prepare(hosts, ["a"]);
    const [disk, peers] = [diskWith(backup), peersOf("b", "c")];
    await bootstrap({ id: "b", peers, dataDir: "/data", restore: FILE, environment: { ...realEnvironment, disk } });
    await hosts.replaceDisk("b", disk, { peers });
    const client = await hosts.connectTo("a", "b");
    await sleep(1_000);
    const lease = await client.lease({ ttlMs: 600_000 });
    await hosts.stop("a");
    await hosts.found(["c"], { peers });
    assert.equal([await valueAt(client), lease.signal.reason?.code], ["saved", "LOST"]);
  }));

test("a running process loads its actors from the backup", () =>
  withNodes({}, async (hosts) => {
    const counter = defineActor({
      name: "counter",
      state: () => ({ sum: 0 }),
      methods: { add: ({ state }) => ++state.sum },
    });
    const { client } = await prepare(hosts, ["a"]);
    await using _executor = await connect({ nodes: [urlOf("a")], actors: [counter] });
    const add = (): Promise<number> => client.actor(counter, "one", { timeoutMs: 60_000 }).add();
    await add();
    const backup = await backUp(client);
    assert.equal([await add(), await add()], [2, 3]);
    await restore(hosts, backup, ["a"]);
    assert.is(await add(), 2);
  }));

test("a delayed job of a backup is ready at its time", () =>
  withNodes({}, async (hosts) => {
    const { client } = await prepare(hosts, ["a"]);
    const dueMs = Date.now() + 40_000;
    await client.queue("mails").push("reminder", { delayMs: 40_000 });
    const backup = await backUp(client);
    await hosts.stopAll();
    await sleep(20_000);
    await restore(hosts, backup, ["a"]);
    await using _ = await client.queue("mails").take();
    assert.ok(Date.now() >= dueMs && Date.now() < dueMs + 1_000, `${Date.now() - dueMs} ms late`);
  }));

test("a reader of a stream continues from its cursor, although positions are large after a restore", () =>
  withNodes({}, async (hosts) => {
    const { client, backup } = await prepare(hosts);
    await restore(hosts, backup);
    await eventually("the restored cluster", async () => (await valueAt(client)) === "saved");
    const queue = client.queue("answers");
    await using _worker = queue.work(async (job) => [await job.stream("a", [1]), await job.stream("b", [2])]);
    const id = await queue.push(null);
    const [first, ...rest] = await Array.fromAsync(queue.readStreams(id));
    assert.equal(await Array.fromAsync(queue.readStreams(id, { after: first?.cursor })), rest);
  }));

test("a secret that was revoked before the backup stays revoked on all nodes", () =>
  withNodes({}, async (hosts) => {
    await hosts.found(["a"], { peers: peersOf("a"), secret: [SECRET] });
    const { client } = hosts.node("a");
    await client.cluster.revokeSecret("shop");
    await restore(hosts, await backUp(client), ["a", "b"], { secret: [SECRET] });
    for (const id of ["a", "b"]) {
      await using shop = await connect({ nodes: [urlOf(id)], secret: secretFor({ right: "read", id: "shop" }) });
      assert.is(await codeOf(shop.get("k", { consistency: "stale" })), "SECRET_EXPIRED");
    }
  }));

for (const withOption of [["a"], ["c"], ["b", "c"]]) {
  test(`the backup is restored once if only ${withOption.join(" and ")} of three nodes can restore it`, () =>
    withNodes({}, async (hosts) => {
      const { client, backup } = await prepare(hosts);
      await hosts.stopAll();
      const { types, onEvent } = recordEvents();
      for (const id of ALL) {
        const options = { peers: peersOf(...ALL), onEvent, restore: withOption.includes(id) ? FILE : "" };
        await hosts.replaceDisk(id, id === withOption[0] ? diskWith(backup) : new MemoryDisk(), options);
      }
      for (const id of ALL) await hosts.untilVoter(id);
      assert.equal([await valueAt(client), types], ["saved", ["backup-restored"]]);
    }));
}

test("with the option left in place, a restart or the loss of one disk restores nothing", () =>
  withNodes({}, async (hosts) => {
    const { client, backup } = await prepare(hosts);
    const { types, onEvent } = recordEvents();
    await restore(hosts, backup, ALL, { onEvent });
    await client.put("k", "new");
    await hosts.stopAll();
    // The node that has restored the backup is the first to return, without its disk.
    await hosts.replaceDisk("a", diskWith(backup));
    await sleep(5_000);
    await Promise.all([hosts.restart("b"), hosts.restart("c")]);
    await hosts.untilVoter("a");
    assert.equal([await valueAt(client), types], ["new", ["backup-restored", "restore-skipped", "restore-skipped"]]);
  }));

test("a node without data reports that it restores nothing if another one has data", () =>
  withNodes({}, async (hosts) => {
    const { client, backup } = await prepare(hosts);
    const { types, onEvent } = recordEvents();
    await hosts.replaceDisk("a", diskWith(backup), { peers: peersOf(...ALL), restore: FILE, onEvent });
    await hosts.untilVoter("a");
    assert.equal([await valueAt(client), [...new Set(types)]], ["lost", ["restore-skipped"]]);
  }));

test("a node that is configured alone, and restores after the loss of its disk, does not stop the cluster that has grown", () =>
  withNodes({}, async (hosts) => {
    const { client, backup } = await prepare(hosts, ["a"]);
    for (const id of ["b", "c"]) await hosts.add(id, "a");
    await client.cluster.members();
    await hosts.replaceDisk("a", diskWith(backup), { peers: peersOf("a"), restore: FILE });
    await eventually("the stop of a", () => hosts.failureOf("a") === "WRONG_CLUSTER");
    assert.equal([await valueAt(client), hosts.failureOf("b"), hosts.failureOf("c")], ["lost", null, null]);
  }));

test("nodes that only join each other, and have waited without data, restore a backup", () =>
  withNodes({}, async (hosts) => {
    const { client, backup } = await prepare(hosts);
    await hosts.stopAll();
    const options = { peers: peersOf(...ALL), joinUrls: [urlOf("a"), urlOf("b")] };
    for (const id of ALL) await hosts.replaceDisk(id, diskWith(backup), options);
    await sleep(2_000);
    await hosts.stopAll();
    await hosts.found(ALL, { ...options, restore: FILE });
    assert.is(await valueAt(client), "saved");
  }));

test("bootstrap restores a backup without all nodes, and one that returns with its old data stops", () =>
  withNodes({}, async (hosts) => {
    const { client, backup } = await prepare(hosts);
    await hosts.stopAll();
    const [disk, peers] = [diskWith(backup), peersOf(...ALL)];
    const options = { id: "b", peers, dataDir: "/data", restore: FILE, environment: { ...realEnvironment, disk } };
    await bootstrap(options);
    assert.is(await codeOf(bootstrap(options)), "INVALID_ARGUMENT");
    await hosts.replaceDisk("b", disk);
    await sleep(2_000);
    assert.not(hosts.node("b").isLeader);
    await hosts.replaceDisk("c");
    await hosts.untilVoter("c");
    await hosts.restart("a");
    await eventually("the stop of a", () => hosts.failureOf("a") === "WRONG_CLUSTER");
    assert.is(await valueAt(client), "saved");
  }));

test.virtual.slow("a restore can be repeated after a crash at any disk operation", () =>
  withNodes({}, async (hosts) => {
    const { backup } = await prepare(hosts, ["a"]);
    const disk = diskWith(backup);
    const crashed: MemoryDisk[] = [];
    disk.onOperation = (operation) => {
      if (/sync/.test(operation)) crashed.push(disk.crash(), disk.crash({ namesKept: disk.unsyncedNames }));
    };
    await hosts.replaceDisk("a", disk, { peers: peersOf("a"), restore: FILE });
    disk.onOperation = () => {};
    assert.ok(crashed.length > 10);
    for (const one of crashed) assert.is(await valueAt((await hosts.replaceDisk("a", one)).client), "saved");
  }),
);

test("a node stops without data if the backup is missing or damaged, or has a machine that the program lacks", () =>
  withNodes({}, async (hosts) => {
    const peers = peersOf("a", "b");
    await hosts.found(["a", "b"], { peers, machine: () => new Tape() });
    const { client } = hosts.node("a");
    await client.command(Uint8Array.of(1));
    const backup = await backUp(client);
    await hosts.stop("a");
    await hosts.replaceDisk("b");
    const disk = new MemoryDisk(["/backups"]);
    for (const [content, code] of [
      [null, "INVALID_ARGUMENT"],
      [backup.slice(0, -1), "DATA_CORRUPT"],
      [backup, "MACHINE_MISSING"],
    ] as const) {
      if (content !== null) disk.putFile(FILE, content);
      const error = await (await hosts.replaceDisk("a", disk, { peers, restore: FILE })).stopped;
      assert.equal([error?.code, error?.message.startsWith(`a can't restore ${FILE}: `)], [code, true]);
    }
    const node = await hosts.replaceDisk("a", disk, { peers, restore: FILE, machine: () => new Tape() });
    assert.equal(await node.client.command(Uint8Array.of(1)), Uint8Array.of(2));
  }));

test("nothing is restored while the clock is earlier than the backup or its numbers, unless the difference is passed", () =>
  withNodes({}, async (hosts) => {
    const { backup: first } = await prepare(hosts, ["a"]);
    const options = { peers: peersOf("a"), restore: FILE };
    await hosts.stop("a");
    for (const byMs of [-DAY_MS, -Date.now(), 100_000 * DAY_MS]) {
      moveClock(byMs);
      assert.is(await codeOf(hosts.replaceDisk("a", diskWith(first), options)), "CONFIG_INVALID");
      moveClock(-byMs);
    }
    moveClock(DAY_MS);
    const { client } = await hosts.replaceDisk("a", diskWith(first), options);
    moveClock(-DAY_MS);
    const second = await backUp(client);
    const { revision } = await client.put("k", "lost");
    assert.is(await codeOf(hosts.replaceDisk("a", diskWith(second), options)), "CONFIG_INVALID");
    const node = await hosts.replaceDisk("a", diskWith(second), { ...options, clockOffsetMs: DAY_MS });
    assert.ok((await node.client.put("k", "new")).revision > revision);
  }));

test("all nodes know the time of the last backup, also after a restart, a lost disk and a restore", () =>
  withNodes({}, async (hosts) => {
    const timeAt = async (id: string): Promise<number> =>
      Number(/^conclave_backup_last_success_timestamp_seconds (.*)/m.exec(await hosts.fetchText(id, "/metrics"))?.[1]);
    const untilAllShow = (seconds: number): Promise<void> =>
      eventually(`the time ${seconds}`, async () =>
        (await Promise.all(ALL.map(timeAt))).every((time) => Math.abs(time - seconds) < 10),
      );
    const { client, backup } = await prepare(hosts);
    const savedAt = standardClock.timeMs() / 1_000;
    await untilAllShow(0);
    moveClock(DAY_MS);
    await client.cluster.recordBackup();
    const recordedAt = standardClock.timeMs() / 1_000;
    await backUp(client); // The leader now has the time in a snapshot.
    moveClock(DAY_MS);
    await hosts.stopAll();
    await hosts.found(ALL);
    await untilAllShow(recordedAt);
    await hosts.replaceDisk("b");
    await untilAllShow(recordedAt);
    await restore(hosts, backup);
    await untilAllShow(savedAt);
  }));

test.run();
