/** Nodes that have different versions of a machine, as during an upgrade of Conclave. */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { type ClusterNode, ConclaveError, type NodeEvent } from "../../src/index.ts";
import type { AnyMachine } from "../../src/machine/index.ts";
import { clusterWithMachines, joinWithMachines } from "../support/machines.ts";
import { definePlainMachine } from "../support/plain-machine.ts";
import { virtualSuite } from "../support/suite.ts";
import { choosePorts } from "../support/virtual-time.ts";

const test = virtualSuite("embed: versions");

type Notes = { last: string };

const NOTES = {
  name: "notes",
  state: (): Notes => ({ last: "" }),
  commands: { note: (state: Notes, { text }: { readonly text: string }) => void Object.assign(state, { last: text }) },
  queries: { last: (state: Notes) => state.last },
};
const notes1 = definePlainMachine({ ...NOTES, version: 1 });
const notes2 = definePlainMachine({
  ...NOTES,
  version: 2,
  commands: { ...NOTES.commands, clear: (state: Notes) => void Object.assign(state, { last: "" }) },
  upgrade: { from: notes1, state: (old: Notes) => old },
});

/** A small log, which is soon replaced by a snapshot. */
const LIMITS = { maxLogBytes: 64 * 1024 };
/** After this many commands there is a snapshot. */
const ENOUGH = 100;

interface Cluster {
  start(id: string, ...machines: readonly AnyMachine[]): Promise<ClusterNode>;
  close(...ids: readonly string[]): Promise<void>;
  write(count: number): Promise<void>;
  /** True if the node has emitted this event since its last start. */
  hasEvent(id: string, event: string): boolean;
}

async function withCluster(body: (cluster: Cluster) => Promise<void>): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-versions-"));
  const [directoryPort, ...ports] = await choosePorts(4);
  const config = {
    cluster: "versions",
    directories: [{ url: `ws://127.0.0.1:${directoryPort}` }], // No process runs it.
    nodes: ports.map((port, i) => ({ id: `n${i + 1}`, url: `ws://127.0.0.1:${port}` })),
    limits: LIMITS,
  };
  const nodes = new Map<string, ClusterNode>();
  const eventsOf = new Map<string, string[]>();
  try {
    await body({
      start: async (id, ...machines) => {
        const events: string[] = [];
        eventsOf.set(id, events);
        const onEvent = ({ type }: { readonly type: string }): void => void events.push(type);
        const node = await joinWithMachines({ id, config, dataDir: folder, machines, onEvent });
        nodes.set(id, node);
        return node;
      },
      close: async (...ids) => {
        await Promise.all(ids.map((id) => nodes.get(id)?.close()));
        for (const id of ids) nodes.delete(id);
      },
      write: async (count) => {
        const api = [...nodes.values()][0]?.client.machine(notes2);
        for (let i = 0; i < count; i++) await api?.note({ text: "x".repeat(2_000) }, { timeoutMs: 20_000 });
      },
      hasEvent: (id, event) => eventsOf.get(id)?.includes(event) === true,
    });
  } finally {
    await Promise.all([...nodes.values()].map((node) => node.close()));
    rmSync(folder, { recursive: true, force: true });
  }
}

const IDS = ["n1", "n2", "n3"];

/** Starts a program with version 1, and returns the error with which it stops, at its start or later. */
const stopErrorOf = async ({ start }: Cluster): Promise<unknown> => {
  try {
    return await (await start("n3", notes1)).stopped;
  } catch (error) {
    return error;
  }
};

function checkError(error: unknown): void {
  assert.instance(error, ConclaveError);
  const { code, message } = error as ConclaveError;
  assert.is(code, "MACHINE_MISSING");
  assert.match(message, /version 2 of machine "notes", which this release of Conclave does not have/);
}

/** Checks that the node continues with its data after an update of the program. */
async function checkContinues({ start, close, write }: Cluster): Promise<void> {
  await close("n3");
  const node = await start("n3", notes2);
  await write(1);
  assert.is((await node.client.machine(notes2).last()).length, 2_000);
}

test("a program with an old version of a machine stops when it reads a newer version from its log", () =>
  withCluster(async (cluster) => {
    await Promise.all(IDS.map((id) => cluster.start(id, notes2)));
    await cluster.write(1);
    await cluster.close("n3");
    checkError(await stopErrorOf(cluster));
    await checkContinues(cluster);
  }));

test("a program with an old version of a machine stops when its snapshot has a newer version", () =>
  withCluster(async (cluster) => {
    await Promise.all(IDS.map((id) => cluster.start(id, notes2)));
    await cluster.write(ENOUGH);
    assert.ok(cluster.hasEvent("n3", "snapshot-taken"));
    await cluster.close("n3");
    checkError(await stopErrorOf(cluster));
    await checkContinues(cluster);
  }));

test("a program with an old version of a machine stops when its leader sends a snapshot with a newer version", () =>
  withCluster(async (cluster) => {
    const [first] = await Promise.all(IDS.map((id) => cluster.start(id)));
    await first?.client.put("k", "v");
    await cluster.close("n3");
    for (const id of ["n2", "n1"]) {
      await cluster.close(id);
      await cluster.start(id, notes2);
    }
    await cluster.write(ENOUGH);
    checkError(await stopErrorOf(cluster));
    assert.ok(cluster.hasEvent("n3", "snapshot-installed"));
    await checkContinues(cluster);
  }));

test("after a failed upgrade the cluster keeps the old version until a program with a working upgrade is deployed", async () => {
  const broken = definePlainMachine({
    ...NOTES,
    version: 2,
    upgrade: {
      from: notes1,
      state: () => {
        throw new Error("it has a bug");
      },
    },
  });
  const failed = Promise.withResolvers<string>();
  const onEvent = (_node: string, event: NodeEvent): void => {
    if (event.type === "activation-failed") failed.resolve(event.reason);
  };
  await using cluster = await clusterWithMachines({ machines: [notes1], onEvent });
  await cluster.client.machine(notes1).note({ text: "before" });
  for (const id of cluster.ids) await cluster.deploy(id, [broken]);
  assert.match(await failed.promise, /"notes" can't be upgraded from version 1 to 2: it has a bug/);
  await cluster.client.machine(notes1).note({ text: "after" });
  assert.is(await cluster.client.machine(broken).last(), "after");
  for (const id of cluster.ids) await cluster.deploy(id, [notes2]);
  await cluster.client.machine(notes2).clear();
  assert.is(await cluster.client.machine(notes2).last(), "");
});

test("a new machine is activated in the newest version that all members have", async () => {
  await using cluster = await clusterWithMachines({ machines: [] });
  for (const id of ["n2", "n3"]) await cluster.deploy(id, [notes2]);
  await cluster.client.cluster.transferLeadership("n2");
  await cluster.deploy("n1", [notes1]);
  await cluster.client.machine(notes2).note({ text: "in version 1" });
  assert.is(await cluster.client.machine(notes1).last(), "in version 1");
});

test("during a rolling deployment programs of both versions work, and the deployment can be rolled back", async () => {
  await using cluster = await clusterWithMachines({ machines: [notes1] });
  const { client } = cluster;
  const deploy = async (id: string, notes: typeof notes1): Promise<void> => {
    const node = await cluster.deploy(id, [notes]);
    const text = `${id} has version ${notes.version}`;
    await node.client.machine(notes).note({ text });
    for (const reader of [notes1, notes2]) assert.is(await client.machine(reader).last(), text);
  };
  const clearing = (): Promise<unknown> =>
    client
      .machine(notes2)
      .clear(undefined, { timeoutMs: 500 })
      .catch((error) => error);

  await deploy("n1", notes2);
  await deploy("n2", notes2);
  cluster.kill("n3");
  await client.machine(notes1).note({ text: "n3 is away" });
  const rejection = await clearing();
  assert.instance(rejection, ConclaveError);
  const { code, message } = rejection as ConclaveError;
  assert.is(code, "MACHINE_INACTIVE", "a new command has to wait for the new version");
  assert.match(message, /runs version 1 of machine "notes", and "clear" is new in version 2\. .*finish the deployment/);

  for (const id of ["n3", "n2", "n1"]) await deploy(id, notes1);
  for (const id of cluster.ids) await deploy(id, notes2);
  assert.is(await clearing(), undefined);
  await client.machine(notes1).note({ text: "an old client" });
});

test.run();
