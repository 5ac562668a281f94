/** Machines whose other functions than commands are broken or have changed, and the remedies for a refused start. */

import * as assert from "uvu/assert";
import { type AnyMachine, defineMachine, type JoinOptions, type NodeEvent } from "../../src/index.ts";
import { MemoryDisk } from "../../src/platform/runtime/memory-disk.ts";
import { codeOf, eventually } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep, virtualHost } from "../support/virtual-time.ts";
import { getVoters, until, withReplicas } from "./discovery/replicas.ts";
import { type Hosts, peersOf, withHosts } from "./hosts.ts";

const test = virtualSuite("node: broken machines");

const IDS = ["a", "b", "c"];
const LONG = { timeoutMs: 60_000 };

const fail = (): never => {
  throw new Error("a bug");
};

const till = defineMachine({
  name: "till",
  version: 1,
  state: () => ({ euros: 0 }),
  key: "clerk",
  commands: {
    add: (state, { euros }: { euros: number; clerk?: string }) => (state.euros += euros),
    fail,
  },
  queries: { euros: (state) => state.euros },
});

const upgradeWith = (state: (old: { euros: number }) => { euros: number }) =>
  defineMachine({ ...till, version: 2, upgrade: { from: till, state } });

/** Returns a function that starts or restarts a member. */
function starter(hosts: Hosts, ids: readonly string[], events: NodeEvent[] = []) {
  const started = new Set<string>();
  return async (id: string, machines: readonly AnyMachine[], options: Partial<JoinOptions> = {}) => {
    if (started.delete(id)) await hosts.stop(id);
    const onEvent = (event: NodeEvent): void => void events.push(event);
    const node = await hosts.start(id, { peers: peersOf(...ids), machines, onEvent, ...options });
    started.add(id);
    return node;
  };
}

const untilReady = (hosts: Hosts, id: string): Promise<void> =>
  eventually(`${id} to be ready`, async () => (await hosts.readyz(id)) === "ok");

async function refusalOf(hosts: Hosts, id: string): Promise<string> {
  await eventually(`${id} to stop`, () => hosts.failureOf(id) !== null);
  assert.is(hosts.failureOf(id), "MACHINE_CHANGED");
  return hosts.node(id).status().failure?.message ?? "";
}

const acceptedIn = (message: string) => ({ acceptReplay: Number(/acceptReplay: (\d+)/.exec(message)?.[1]) });

test(
  "a replay is refused if commands no longer run at all",
  withHosts(async (hosts) => {
    const start = starter(hosts, ["a"]);
    await (await start("a", [till])).client.machine(till).add({ euros: 1, clerk: "ann" }, LONG);
    const { key: _, ...withoutKey } = till;
    for (const changed of [{ ...till, state: () => ({ euros: Number(JSON.parse("not JSON")) }) }, withoutKey]) {
      await start("a", [changed]);
      await refusalOf(hosts, "a");
    }
    assert.is(await (await start("a", [till])).client.machine(till).euros(undefined, LONG), 1);
  }),
);

test(
  "a member on which an upgrade throws copies the state of the others",
  withHosts(async (hosts) => {
    const events: NodeEvent[] = [];
    const start = starter(hosts, IDS, events);
    await Promise.all(IDS.map((id) => start(id, [till])));
    const client = await hosts.client(...IDS);
    await client.machine(till).add({ euros: 1 }, LONG);
    for (const id of IDS) {
      await start(id, [upgradeWith(id === "a" ? fail : (old) => old)]);
      await untilReady(hosts, id);
      if (id === "b") await client.cluster.transferLeadership("b", LONG);
    }
    await eventually("a repair", () => events.some(({ type }) => type === "repaired"));
  }),
);

test(
  "acceptReplay starts a member although the others have run more commands since its message",
  withHosts(async (hosts) => {
    const start = starter(hosts, IDS);
    await Promise.all(IDS.map((id) => start(id, [till])));
    const api = (await hosts.client(...IDS)).machine(till);
    await api.add({ euros: 1 }, LONG);
    await sleep(100);
    const corrected = defineMachine({ ...till, commands: { ...till.commands, add: () => 0 } });
    await start("a", [corrected]);
    const options = acceptedIn(await refusalOf(hosts, "a"));
    for (let i = 0; i < 3; i++) await api.add({ euros: 1 }, LONG).then(() => sleep(100));
    await start("a", [corrected], { acceptReplay: Math.min(options.acceptReplay, 1) }); // As if a snapshot had passed it.
    await untilReady(hosts, "a");
  }),
);

test(
  "new replicas whose code has changed get no vote, and those with the same code do",
  withReplicas(async (replicas) => {
    const first = await replicas.found(1, { machines: [till] });
    for (let left = 100; left > 0; left--) await first.client.machine(till).add({ euros: left > 1 ? 1 : 2 }, LONG);
    await sleep(100);
    const add = (state: { euros: number }): number => {
      virtualHost?.block(10); // It takes longer to apply the log than to store it.
      return ++state.euros;
    };
    const machines = [{ ...till, commands: { ...till.commands, add } }];
    const codes = await Promise.all([2, 3].map((number) => codeOf(replicas.start(number, { machines }))));
    await sleep(1_000);
    assert.equal([codes, await getVoters(first)], [["MACHINE_CHANGED", "MACHINE_CHANGED"], "r1"]);
    await Promise.all([4, 5].map((number) => replicas.start(number, { machines: [till] })));
    await until(async () => (await getVoters(first)) === "r1,r4,r5");
  }),
);

test(
  "a replica that leads and stops passes its outcomes on, although every command makes the others diverge",
  withReplicas(async (replicas) => {
    const programOf = (fee: number) => ({
      machines: [{ ...till, commands: { ...till.commands, add: (state: { euros: number }) => (state.euros += fee) } }],
    });
    const first = await replicas.found(1, programOf(1));
    const [second] = await Promise.all([replicas.start(2, programOf(1_000)), replicas.start(3, programOf(1_000))]);
    await until(async () => (await getVoters(first)) === "r1,r2,r3");
    const totals: number[] = [];
    const add = async (): Promise<void> => {
      for (; (totals.at(-1) ?? 0) < 1_000; await sleep(1)) {
        totals.push(await second.client.machine(till).add({ euros: 1 }, LONG));
      }
    };
    await Promise.all([add(), sleep(100).then(() => first.close())]);
    assert.is(totals.at(-1), (totals.at(-2) ?? 0) + 1_000);
    assert.not.match(await getVoters(second), "r1");
  }),
);

test(
  "the only member starts after a crash during its repair",
  withHosts(async (hosts) => {
    const start = starter(hosts, ["a"]);
    await (await start("a", [till])).client.machine(till).add({ euros: 1 }, LONG);
    const changed = { ...till, state: () => ({ euros: 10 }) };
    await start("a", [changed]);
    let image = hosts.imageOf("a");
    const onEvent = ({ type }: NodeEvent): void => {
      if (type === "snapshot-taken") image = hosts.imageOf("a");
    };
    const accepted = acceptedIn(await refusalOf(hosts, "a"));
    await start("a", [changed], { ...accepted, onEvent });
    await untilReady(hosts, "a");
    await hosts.replaceDisk("a", image, { peers: peersOf("a"), machines: [changed], ...accepted });
    await untilReady(hosts, "a");
  }),
);

test(
  "a node that forces a new cluster names a command that has not ended",
  withHosts(async (hosts) => {
    const events: NodeEvent[] = [];
    let image = new MemoryDisk();
    const hang = (): void => {
      image = hosts.imageOf("a");
    };
    const endless = defineMachine({ ...till, commands: { hang } });
    const { client } = await starter(hosts, ["a"])("a", [endless]);
    await client.machine(endless).hang(undefined, LONG);
    const onEvent = (event: NodeEvent): void => void events.push(event);
    await hosts.replaceDisk("a", image, { peers: peersOf("a"), machines: [endless], forceNewCluster: "a", onEvent });
    assert.ok(events.some((event) => event.type === "command-resumed" && event.command === "hang"));
  }),
);

test(
  "a program without a machine starts after a crash right after its removal",
  withHosts(async (hosts) => {
    const { client } = await starter(hosts, ["a"])("a", [till]);
    await client.machine(till).add({ euros: 1 }, LONG);
    const disk = hosts.disks.get("a") as MemoryDisk;
    const rename = disk.rename.bind(disk);
    disk.rename = (from, to) => sleep(500).then(() => rename(from, to));
    await client.cluster.removeMachine("till");
    const node = await hosts.replaceDisk("a", hosts.imageOf("a"), { peers: peersOf("a") });
    await node.client.put("k", "v", LONG);
  }),
);

test.run();
