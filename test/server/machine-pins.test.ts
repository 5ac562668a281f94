/** Pins and removals of machines. The scripts golden/rollback-*.txt show the usual cases. */

import * as assert from "uvu/assert";
import { type AnyMachine, type Client, defineChanges, defineMachine } from "../../src/index.ts";
import { ConclaveError } from "../../src/platform/errors.ts";
import type { MemoryDisk } from "../../src/platform/runtime/memory-disk.ts";
import { codeOf } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { type Hosts, peersOf, urlOf, withHosts } from "./hosts.ts";

const test = virtualSuite("node: machine pins");

const notes1 = defineMachine({
  name: "notes",
  version: 1,
  state: () => ({ texts: [] as string[] }),
  changes: defineChanges<null>(),
  commands: {
    add(state, text: string, context) {
      context.emit(null);
      return state.texts.push(text);
    },
    addLater(_, text: string, context) {
      context.setTimer("timer", 5_000, "add", text);
      context.attach("attachment", "add", text);
    },
  },
});
const keep = (state: { texts: string[] }) => state;
const oneWay = defineMachine({ ...notes1, version: 2, upgrade: { from: notes1, state: keep } });
const notes2 = defineMachine({ ...oneWay, downgrade: keep });

const IDS = ["a", "b", "c"];
const LONG = { timeoutMs: 60_000 };

/** Starts one node for each definition, with the first as the leader, and adds one note. */
async function start(hosts: Hosts, ...definitions: readonly AnyMachine[]): Promise<Client> {
  const ids = IDS.slice(0, definitions.length);
  await Promise.all(
    ids.map((id, i) => hosts.start(id, { peers: peersOf(...ids), machines: definitions.slice(i, i + 1) })),
  );
  const client = await hosts.client(...ids);
  await client.machine(notes1).add("first", LONG);
  if (!hosts.node("a").isLeader) await client.cluster.transferLeadership("a");
  await sleep(500);
  return client;
}

async function stateOf(client: Client): Promise<string> {
  const { version, isPinned } = (await client.machines()).find(({ name }) => name === "notes") ?? {};
  return `${version} ${isPinned ? "pinned" : "not pinned"}`;
}

/** Calls `before` ahead of the last step of each snapshot of a host. */
function delaySnapshots(hosts: Hosts, id: string, before: () => Promise<void>): void {
  const disk = hosts.disks.get(id) as MemoryDisk;
  const rename = disk.rename.bind(disk);
  disk.rename = (from, to) => (to.endsWith(".snap") ? before().then(() => rename(from, to)) : rename(from, to));
}

for (const [what, definitions, message] of [
  ["the leader lacks the downgrade", [oneWay], /program of a has no "downgrade"/],
  ["followers lack the downgrade", [notes2, oneWay, oneWay], /program of b, c has no "downgrade"/],
  ["the downgrade throws", [{ ...oneWay, downgrade: () => JSON.parse("") }], /can't be downgraded from version 2 to 1/],
] as const) {
  test(
    `a pin fails and changes nothing if ${what}`,
    withHosts(async (hosts) => {
      const client = await start(hosts, ...definitions);
      assert.match(await client.cluster.pinMachine("notes", 1).then(String, String), message);
      assert.is(await stateOf(client), "2 not pinned");
    }),
  );
}

test(
  "only a program's machine can be pinned or removed, and only at a version that it has had",
  withHosts(async (hosts) => {
    const { cluster } = await start(hosts, notes1);
    const calls = [
      ...[0, 2, 1.5, 2 ** 40].map((version) => cluster.pinMachine("notes", version)),
      ...["locks", "typo", ""].flatMap((name) => [cluster.removeMachine(name), cluster.unpinMachine(name)]),
    ];
    assert.equal(
      await Promise.all(calls.map(codeOf)),
      calls.map(() => "INVALID_ARGUMENT"),
    );
  }),
);

test(
  "a pin waits for slow snapshots through a change of the leader, and names a member whose snapshot fails",
  withHosts(async (hosts) => {
    const client = await start(hosts, notes2, notes2, notes2);
    delaySnapshots(hosts, "b", () => sleep(3_000));
    delaySnapshots(hosts, "c", () => Promise.reject(new ConclaveError("DISK_FAILED", "No snapshot.")));
    const pinned = client.cluster.pinMachine("notes", 1);
    await sleep(500);
    await hosts.stop("a");
    await hosts.start("a");
    assert.equal(
      (await pinned).unprepared.filter((id) => id !== "a"),
      ["c"],
    );
    assert.is(await stateOf(client), "1 pinned");
  }),
);

test(
  "a new member with the old program gets a snapshot, although a slow follower lacks the log before the pin",
  withHosts(async (hosts) => {
    const client = await start(hosts, notes1);
    await client.cluster.change([{ type: "add", id: "b", url: urlOf("b"), votes: false, priority: 0 }]);
    const options = (id: string) => ({ peers: peersOf("a"), url: urlOf(id), joinUrls: [urlOf("a")] });
    await hosts.start("b", { ...options("b"), machines: [notes1] });
    const disk = hosts.disks.get("b") as MemoryDisk;
    let isLog = false;
    disk.onOperation = (_, path) => (isLog = path.includes("/wal-"));
    disk.delay = () => (isLog ? sleep(1_000) : null);
    await sleep(500);
    const removed = client.cluster.removeMachine("notes");
    await sleep(100);
    await hosts.start("c", options("c"));
    await removed;
    assert.is(hosts.failureOf("c"), null);
    await hosts.untilVoter("c");
  }),
);

test(
  "a new node with the old program gets no vote while it loads the snapshot that it can't run",
  withHosts(async (hosts) => {
    const client = await start(hosts, notes2);
    const options = { peers: peersOf("a"), url: urlOf("b"), joinUrls: [urlOf("a")], machines: [notes1] };
    void client.cluster.change([{ type: "add", id: "b", url: urlOf("b"), votes: true, priority: 0 }]).catch(() => {});
    await sleep(10);
    await client.cluster.pinMachine("notes", 2); // With this snapshot, b has caught up.
    const node = await hosts.start("b", options);
    const disk = hosts.disks.get("b") as MemoryDisk;
    const open = disk.open.bind(disk);
    disk.open = (path, mode) => sleep(path.endsWith(".snap") ? 500 : 0).then(() => open(path, mode));
    assert.is((await node.stopped)?.code, "MACHINE_MISSING");
    await sleep(1_000);
    assert.is(await client.machine(notes1).add("second"), 2);
  }),
);

test(
  "a removal frees the memory of a machine, and nothing of it returns when it is added again",
  withHosts(async (hosts) => {
    const { client } = await hosts.start("a", { peers: peersOf("a"), machines: [notes1] });
    const notes = client.machine(notes1);
    const lease = await client.lease();
    const text = "x".repeat(20_000);
    const changes = client.machine(notes1).changes({ fromRevision: 1 });
    await notes.add(text, LONG);
    await notes.addLater(text, { lease });
    await changes.next();
    const ended = codeOf(changes.next());
    await client.cluster.removeMachine("notes");
    assert.ok(hosts.node("a").status().stateBytes < text.length);
    await client.cluster.unpinMachine("notes");
    await sleep(6_000);
    await lease.release();
    assert.equal([await notes.add("new"), await ended], [1, "COMPACTED"]);
  }),
);

test.run();
