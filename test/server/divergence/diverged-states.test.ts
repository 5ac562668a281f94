/** A node whose replicated state differs from that of the majority is detected, rejects reads, and is repaired. */

import * as path from "node:path";
import * as assert from "uvu/assert";
import type { NodeRef } from "../../../src/client/leader-tracker.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { encodeQuery } from "../../../src/features/key-value/payloads.ts";
import { type AnyMachine, type Client, defineMachine, type NodeEvent, realEnvironment } from "../../../src/index.ts";
import { Machines } from "../../../src/machine/index.ts";
import type { Disk } from "../../../src/platform/runtime/environment.ts";
import { encodeList } from "../../../src/transport/protocol/entry.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { type InProcessCluster, type NodeChanges, withNodes } from "../in-process.ts";
import { ASK } from "../requests.ts";

type EventType = NodeEvent["type"];

/** A number for each node that its state machine adds to every command, as a non-deterministic one would. */
const errors = new Map<string, number>();

const counterOf = (id: string) =>
  defineMachine({
    name: "counter",
    version: 1,
    state: () => ({ value: 0 }),
    commands: {
      add(state, by: number) {
        state.value += by + (errors.get(id) ?? 0);
        return state.value;
      },
      elapsedMs: (_state, _args: undefined, { elapsedMs }) => elapsedMs,
    },
    queries: { value: (state) => state.value },
  });
const counter = counterOf("client");

const machinesOf = (id: string): Machines => new Machines(new KeyValueMachine(), [counterOf(id)]);

class ComparingCluster {
  readonly cluster: InProcessCluster;
  readonly client: Client;
  /** The nodes that have no space for a snapshot. */
  readonly fullDisks = new Set<string>();
  readonly #from = new Map<string, number>();

  constructor(cluster: InProcessCluster, client: Client) {
    this.cluster = cluster;
    this.client = client;
  }

  async start(id: string, changes: NodeChanges = {}, clock = realEnvironment.clock): Promise<void> {
    const { disk } = realEnvironment;
    const limitedDisk: Disk = {
      ...disk,
      open: async (file, mode) => {
        if (this.fullDisks.has(id) && mode === "create" && file.endsWith(".snap.new")) {
          throw Object.assign(new Error("no space"), { code: "ENOSPC" });
        }
        return disk.open(file, mode);
      },
    };
    this.#from.set(id, this.cluster.eventsOf(id).all.length);
    await this.cluster.start(id, {
      machine: machinesOf(id),
      environment: { ...realEnvironment, clock, disk: limitedDisk },
      ...changes,
    });
  }

  /** The events of a node since its last start or the last call of `forgetEvents`. */
  newEvents(id: string): NodeEvent[] {
    return this.cluster.eventsOf(id).all.slice(this.#from.get(id) ?? 0);
  }

  forgetEvents(): void {
    for (const id of this.cluster.ids) this.#from.set(id, this.cluster.eventsOf(id).all.length);
  }

  /** Waits for an event without a time limit, because the pauses between attempts to repair a state grow. */
  async waitFor(id: string, type: EventType): Promise<NodeEvent> {
    for (;;) {
      const event = this.newEvents(id).find((one) => one.type === type);
      if (event !== undefined) return event;
      await sleep(1);
    }
  }

  /** Compares the states, and waits until all nodes report that they agree. */
  async checkAgreement(): Promise<void> {
    this.forgetEvents();
    await this.client.cluster.compareStates();
    await Promise.all([...this.cluster.nodes.keys()].map((id) => this.waitFor(id, "states-agree")));
  }

  /** Applies a command wrongly on one node. */
  async corrupt(id: string): Promise<void> {
    errors.set(id, 5);
    await this.client.machine(counter).add(1);
    await eventually("all nodes to apply the command", () => {
      const nodes = [...this.cluster.nodes.values()].map((node) => node.status());
      const lastIndex = Math.max(...nodes.map((node) => node.lastIndex));
      return nodes.every(({ appliedIndex }) => appliedIndex === lastIndex);
    });
    errors.clear();
  }

  state(id: string): string {
    return this.cluster.node(id).status().state;
  }

  value(node: string, options: object = {}): Promise<unknown> {
    return this.client.machine(counter).value(undefined, { node, ...options });
  }

  async filesOf(id: string): Promise<string[]> {
    const names = await realEnvironment.disk.list(path.join(this.cluster.folder, id));
    return names.filter((name) => /snap|diverged/.test(name));
  }
}

const withCluster = (nodes: number, body: (states: ComparingCluster) => Promise<void>): Promise<void> =>
  withNodes(
    nodes,
    async (cluster) => {
      errors.clear();
      const states = new ComparingCluster(cluster, await cluster.client());
      await Promise.all(cluster.ids.map((id) => states.start(id)));
      await states.client.machine(counter).add(1);
      await body(states);
    },
    // Nodes repeat lost digests four times in this period.
    { idle: true, limits: { sessionTimeoutMs: 2_000 } },
  );

const otherThan = (cluster: InProcessCluster, id: string): string => cluster.ids.find((one) => one !== id) ?? "";

const test = virtualSuite("node: diverged states");

test("a follower whose state has diverged is detected and repaired", () =>
  withCluster(3, async (states) => {
    const { cluster, client } = states;
    await states.checkAgreement();
    const diverged = otherThan(cluster, await cluster.leader());
    await states.corrupt(diverged);
    assert.is(await states.value(diverged), 7, "not detected yet");
    states.forgetEvents();
    await client.cluster.compareStates();
    const event = await states.waitFor(diverged, "diverged");
    assert.equal(
      "others" in event && event.others,
      cluster.ids.filter((id) => id !== diverged),
    );
    assert.is(await states.value(diverged), 2, "it answers after the repair");
    await states.waitFor(diverged, "repaired");
    assert.equal(
      cluster.ids.map((id) => states.state(id)),
      ["sound", "sound", "sound"],
    );
    await client.machine(counter).add(1);
    assert.is(await states.value(diverged), 3);
    await states.checkAgreement();
    for (const id of cluster.ids) {
      if (id !== diverged) assert.not(cluster.eventsOf(id).all.some(({ type }) => type === "diverged"));
    }
  }));

test("a leader whose state has diverged transfers leadership, and each command still takes effect once", () =>
  withCluster(3, async (states) => {
    const { cluster, client } = states;
    await states.checkAgreement();
    const diverged = await cluster.leader();
    await states.corrupt(diverged);
    states.forgetEvents();
    const results: number[] = [];
    const work = (async () => {
      for (let i = 0; i < 40; i++) results.push(await client.machine(counter).add(1));
    })();
    await client.cluster.compareStates();
    await states.waitFor(diverged, "diverged");
    await states.waitFor(diverged, "repaired");
    await work;
    assert.is(await client.machine(counter).value(), 42);
    assert.is(await states.value(diverged), 42);
    assert.is(results.at(-1), 42);
    await states.checkAgreement();
  }));

test("a diverged node rejects reads and backups until the leader can send its state, also after a restart", () =>
  withCluster(3, async (states) => {
    const { cluster, client } = states;
    const diverged = otherThan(cluster, await cluster.leader());
    // One snapshot has the right state, and a later one the wrong state.
    for (const isRight of [true, false]) {
      if (!isRight) await states.corrupt(diverged);
      for await (const _ of client.cluster.backup({ node: diverged })) break;
    }
    assert.ok((await states.filesOf(diverged)).some((name) => name.endsWith(".snap")));
    for (const id of cluster.ids) states.fullDisks.add(id);
    states.forgetEvents();
    await client.cluster.compareStates();
    await states.waitFor(diverged, "repair-delayed");
    for (let start = 1; start <= 2; start++) {
      assert.is(states.state(diverged), "diverged");
      // The link of an earlier system could be one to the node before its restart.
      await checkRejectsReads(cluster.ref(cluster.system(), diverged));
      assert.is(await client.machine(counter).value(), 2, "the others answer");
      await client.put("a", String(start));
      if (start === 2) break;
      await cluster.stop(diverged);
      await states.start(diverged);
      const event = await states.waitFor(diverged, "diverged");
      assert.equal("others" in event && event.others, []);
      await states.waitFor(diverged, "repair-delayed");
    }
    await eventually("the node to find the leader", () => cluster.node(diverged).status().leader !== null);
    assert.is(cluster.node(diverged).status().role, "follower", "it still votes and replicates");
    states.fullDisks.clear();
    await states.waitFor(diverged, "repaired");
    assert.is(await states.value(diverged, { consistency: "stale" }), 2);
    assert.is((await states.filesOf(diverged)).length, 1, "the wrong snapshots and the mark on the disk are removed");
    await cluster.stop(diverged);
    await states.start(diverged);
    assert.is(await states.value(diverged), 2);
    await states.checkAgreement();
  }));

async function checkRejectsReads(node: NodeRef): Promise<void> {
  const queries = encodeList([encodeQuery({ op: "get", key: "a" })]);
  for (const consistency of ["linearizable", "lease", "stale"] as const) {
    const read = node.ask({ type: "queries", consistency, anywhere: true, minIndex: 0, queries }, ASK);
    assert.is(await codeOf(read), "DIVERGED", consistency);
  }
  const query = encodeQuery({ op: "changes", prefix: "", fromRevision: 1, limit: 1 });
  assert.is(await codeOf(node.ask({ type: "poll", id: 1, waitMs: 0, query }, ASK)), "DIVERGED");
  assert.is(await codeOf(node.ask({ type: "take-snapshot" }, ASK)), "DIVERGED");
}

test("nodes that have all diverged wait for an operator, and the adoption does not follow the wall clock", () =>
  withCluster(3, async (states) => {
    const { cluster, client } = states;
    const hourMs = 3_600_000;
    const { clock, disk } = realEnvironment;
    const leader = await cluster.leader();
    states.fullDisks.add(leader); // No repair can end.
    for (const id of [...cluster.ids.filter((one) => one !== leader), leader]) {
      await cluster.stop(id);
      await (await disk.open(path.join(cluster.folder, id, `diverged-${"1".padStart(16, "0")}`), "create")).close();
      await states.start(id, {}, { ...clock, timeMs: () => clock.timeMs() + hourMs });
      await client.put("key", id).catch(() => {});
    }
    assert.match(JSON.stringify(await states.waitFor(leader, "no-leader")), "adopt-state");
    assert.is(await codeOf(client.cluster.adoptState(leader)), "TRANSFER_FAILED");
    assert.is(states.state(leader), "diverged");
    states.fullDisks.clear();
    await sleep(5_000);
    await client.cluster.adoptState(leader);
    await eventually("all states to be sound", () => cluster.ids.every((id) => states.state(id) === "sound"));
    const elapsedMs = await client.machine(counter).elapsedMs(undefined);
    assert.ok(elapsedMs < hourMs, `${elapsedMs} ms have elapsed`);
  }));

test("if no majority agrees, all nodes report that at every comparison, until an operator adopts a state", () =>
  withCluster(2, async (states) => {
    const { cluster, client } = states;
    await states.checkAgreement();
    await states.corrupt("n2");
    for (let i = 0; i < 2; i++) {
      states.forgetEvents();
      await client.cluster.compareStates();
      for (const id of cluster.ids) {
        const event = await states.waitFor(id, "states-differ");
        assert.equal("groups" in event && event.groups, [["n1"], ["n2"]]);
        assert.is(states.state(id), "disputed");
      }
    }
    assert.equal([await states.value("n1"), await states.value("n2")], [2, 7]);
    await client.cluster.transferLeadership("n1");
    assert.is(await codeOf(client.cluster.adoptState("n2")), "INVALID_ARGUMENT");
    await client.cluster.adoptState("n1");
    assert.is(await states.value("n2"), 2);
    await states.checkAgreement();
    assert.equal(
      cluster.ids.map((id) => states.state(id)),
      ["sound", "sound"],
    );
  }));

test("the digests of a process that is not a member have no effect", () =>
  withCluster(3, async (states) => {
    const { cluster, client } = states;
    await states.checkAgreement();
    const outsider = cluster.system("outsider", { url: "ws://127.0.0.1:1" });
    const leader = await cluster.leader();
    const [a, b] = cluster.ids.filter((id) => id !== leader).map((id) => cluster.ref(outsider, id));
    if (a === undefined || b === undefined) throw new Error("the cluster has three nodes");
    assert.is(await codeOf(b.ask({ type: "compare" }, ASK)), "NOT_LEADER");
    // It has the name of a member, but another incarnation.
    const impostor = cluster.system(otherThan(cluster, leader), { url: "ws://127.0.0.1:2", incarnation: "another" });
    const index = cluster.node(leader).status().appliedIndex + 1;
    const digest = { type: "state-digest", index, form: "1.0", digest: "0" } as const;
    for (const system of [outsider, impostor]) {
      for (const id of cluster.ids) cluster.ref(system, id).tell(digest);
    }
    await a.ask({ type: "status" }, ASK);
    await client.cluster.compareStates();
    await states.checkAgreement();
    for (const id of cluster.ids) {
      assert.not(cluster.eventsOf(id).all.some(({ type }) => type === "diverged" || type === "states-differ"));
    }
  }));

/** Waits until all running nodes report once more that they agree. */
async function waitForAgreement(cluster: InProcessCluster): Promise<void> {
  const from = new Map([...cluster.nodes.keys()].map((id) => [id, cluster.eventsOf(id).all.length]));
  for (const [id, start] of from) {
    const hasAgreed = (): boolean =>
      cluster
        .eventsOf(id)
        .all.slice(start)
        .some(({ type }) => type === "states-agree");
    await cluster.eventsOf(id).until(`${id} to agree`, hasAgreed);
  }
}

test.virtual.slow(
  "no divergence is reported under load, with snapshots, membership changes, restarts and an upgrade",
  () =>
    withNodes(
      4,
      async (cluster) => {
        const [joiner] = cluster.members.slice(-1);
        const initial = cluster.members.slice(0, 3);
        if (joiner === undefined) throw new Error("the cluster has four nodes");
        const joining = { members: [], url: joiner.url, joinUrls: initial.map(({ url }) => url) };
        const first = counterOf("client");
        const second = defineMachine({
          ...first,
          version: 2,
          upgrade: { from: first, state: ({ value }: { value: number }) => ({ value: -value }) },
        });
        const version = (definition: AnyMachine): NodeChanges => ({
          members: initial,
          machine: new Machines(new KeyValueMachine(), [definition]),
        });
        for (const { id } of initial) await cluster.start(id, version(first));
        const client = await cluster.client();
        const api = client.machine(first);
        let isOver = false;
        const work = Array.from({ length: 8 }, async (_, i) => {
          while (!isOver) await Promise.all([api.add(1), client.put(`key-${i}`, "x".repeat(200))]).catch(() => {});
        });
        try {
          await waitForAgreement(cluster);
          await cluster.start(joiner.id, { ...version(first), ...joining });
          await waitForAgreement(cluster);
          for (const id of cluster.ids) {
            await cluster.stop(id);
            await cluster.start(id, { ...version(second), ...(id === joiner.id ? joining : {}) });
            await waitForAgreement(cluster);
          }
          await client.cluster.transferLeadership(null, { timeoutMs: 10_000 }).catch(() => {});
          await waitForAgreement(cluster);
        } finally {
          isOver = true;
          await Promise.all(work);
        }
        const events = cluster.ids.flatMap((id) => cluster.eventsOf(id).all);
        const count = (type: EventType): number => events.filter((event) => event.type === type).length;
        assert.ok(count("snapshot-taken") > 3, `${count("snapshot-taken")} snapshots`);
        assert.equal([count("diverged"), count("states-differ"), count("comparison-failed")], [0, 0, 0]);
      },
      { idle: true, limits: { maxLogBytes: 64 * 1024, maxSegmentBytes: 16 * 1024 } },
    ),
);

test.run();
