/** A node whose replicated state differs from that of the majority is detected, stops, and is replaced. */

// @heavy

import * as path from "node:path";
import * as assert from "uvu/assert";
import { encodeQuery } from "../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import type { Client, NodeEvent } from "../../src/index.ts";
import { Machines } from "../../src/machine/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { createParts } from "../../src/server/parts.ts";
import { encodeList } from "../../src/transport/protocol/entry.ts";
import type { NodeMessage } from "../../src/transport/protocol/node.ts";
import { codeOf, eventually } from "../support/network.ts";
import { type Nodes, type ServerOptions, withNodes } from "../support/nodes.ts";
import { defineCounter } from "../support/numbers.ts";
import { virtualSuite } from "../support/suite.ts";
import { createContext, createPeer } from "./context.ts";
import { Replicas, until } from "./discovery/replicas.ts";
import { ASK } from "./requests.ts";

type EventType = NodeEvent["type"];

/** A number for each node that its state machine adds to every command, as a non-deterministic one would. */
const errors = new Map<string, number>();

const counterOf = (id: string) => defineCounter(() => errors.get(id) ?? 0);
const counter = counterOf("client");

const machinesOf = (id: string): Machines => new Machines(new KeyValueMachine(), [counterOf(id)]);

class ComparingCluster {
  readonly cluster: Nodes;
  readonly client: Client;
  readonly #from = new Map<string, number>();

  constructor(cluster: Nodes, client: Client) {
    this.cluster = cluster;
    this.client = client;
  }

  async start(id: string): Promise<void> {
    this.#from.set(id, this.cluster.eventsOf(id).all.length);
    await this.cluster.startServer(id, { machine: machinesOf(id) });
  }

  /** Starts a node that is down with an empty disk. */
  async replace(id: string): Promise<void> {
    const folder = path.join(this.cluster.folder, id);
    for (const name of await realEnvironment.disk.list(folder)) await realEnvironment.disk.remove(`${folder}/${name}`);
    await this.start(id);
    await eventually(`${id} to vote again`, () => this.cluster.server(id).status().role === "follower");
  }

  /** The events of a node since its last start or the last call of `forgetEvents`. */
  newEvents(id: string): NodeEvent[] {
    return this.cluster.eventsOf(id).all.slice(this.#from.get(id) ?? 0);
  }

  forgetEvents(): void {
    for (const id of this.cluster.ids) this.#from.set(id, this.cluster.eventsOf(id).all.length);
  }

  /** Waits for an event. */
  async waitFor(id: string, type: EventType): Promise<NodeEvent> {
    const find = (): NodeEvent | undefined => this.newEvents(id).find((one) => one.type === type);
    await eventually(`${id} to report ${type}`, () => find() !== undefined);
    return find() as NodeEvent;
  }

  /** Compares the states, and waits until all nodes report that they agree. */
  async checkAgreement(): Promise<void> {
    this.forgetEvents();
    await this.client.cluster.compareStates();
    await Promise.all([...this.cluster.servers.keys()].map((id) => this.waitFor(id, "states-agree")));
  }

  /** Applies a command wrongly on one node. */
  async corrupt(id: string): Promise<void> {
    errors.set(id, 5);
    await this.client.machine(counter).add(1);
    await eventually("all nodes to apply the command", () => {
      const nodes = [...this.cluster.servers.values()].map((node) => node.status());
      const lastIndex = Math.max(...nodes.map((node) => node.lastIndex));
      return nodes.every(({ appliedIndex }) => appliedIndex === lastIndex);
    });
    errors.clear();
  }

  state(id: string): string {
    return this.cluster.server(id).status().state;
  }

  value(node: string, options: object = {}): Promise<unknown> {
    return this.client.machine(counter).value(undefined, { node, ...options });
  }
}

const withCluster = (nodes: number, body: (states: ComparingCluster) => Promise<void>): Promise<void> =>
  // Nodes repeat lost digests four times in this period.
  withNodes({ nodes, limits: { sessionTimeoutMs: 2_000 } }, async (cluster) => {
    errors.clear();
    const states = new ComparingCluster(cluster, await cluster.connect());
    await Promise.all(cluster.ids.map((id) => states.start(id)));
    await states.client.machine(counter).add(1);
    await body(states);
  });

const otherThan = (cluster: Nodes, id: string): string => cluster.ids.find((one) => one !== id) ?? "";

const test = virtualSuite("node: diverged states");

test("a follower whose state has diverged stops, and starts again only with an empty disk", () =>
  withCluster(3, async (states) => {
    const { cluster, client } = states;
    await states.checkAgreement();
    const diverged = otherThan(cluster, await cluster.leader());
    await states.corrupt(diverged);
    assert.is(await states.value(diverged), 7, "not detected yet");
    await client.cluster.compareStates();
    const event = await states.waitFor(diverged, "diverged");
    assert.equal(
      "others" in event && event.others,
      cluster.ids.filter((id) => id !== diverged),
    );
    const { role, state, failure } = cluster.server(diverged).status();
    assert.equal([role, state, failure?.code], ["stopped", "diverged", "DIVERGED"]);
    await cluster.stop(diverged);
    assert.is(await codeOf(states.start(diverged)), "DIVERGED");
    await states.replace(diverged);
    await client.machine(counter).add(1);
    assert.is(await states.value(diverged), 3);
    await states.checkAgreement();
    for (const id of cluster.ids) {
      if (id !== diverged) assert.not(cluster.eventsOf(id).all.some(({ type }) => type === "diverged"));
    }
  }));

test("a leader whose state has diverged stops, and each command still takes effect once", () =>
  withCluster(3, async (states) => {
    const { cluster, client } = states;
    await states.checkAgreement();
    const diverged = await cluster.leader();
    await states.corrupt(diverged);
    const results: number[] = [];
    const work = (async () => {
      for (let i = 0; i < 40; i++) results.push(await client.machine(counter).add(1));
    })();
    await client.cluster.compareStates();
    await states.waitFor(diverged, "diverged");
    await work;
    assert.is(await client.machine(counter).value(), 42);
    assert.is(results.at(-1), 42);
    await cluster.stop(diverged);
    await states.replace(diverged);
    assert.is(await states.value(diverged), 42);
    await states.checkAgreement();
  }));

test("a diverged node ends its watches, and serves no read and no request for a backup or a snapshot", () =>
  withCluster(3, async (states) => {
    const { cluster, client } = states;
    const diverged = otherThan(cluster, await cluster.leader());
    await states.corrupt(diverged);
    const node = cluster.ref(cluster.system(), diverged);
    const query = encodeQuery({ op: "changes", prefix: "", isExact: false, fromRevision: 1, limit: 1 });
    const watch = codeOf(node.ask({ type: "poll", id: 1, waitMs: 60_000, query }, ASK));
    const wrong = await node.ask({ type: "take-snapshot" }, ASK);
    assert.ok(wrong.type === "snapshot");
    await client.cluster.compareStates();
    await states.waitFor(diverged, "diverged");
    assert.is(await watch, "UNREACHABLE");
    const queries = encodeList([encodeQuery({ op: "get", key: "a" })]);
    const requests: NodeMessage[] = [
      { type: "queries", consistency: "stale", anywhere: true, minIndex: 0, queries },
      { type: "take-snapshot" },
      { type: "read-snapshot", index: wrong.index, offset: 0 },
    ];
    for (const request of requests) assert.is(await codeOf(node.ask(request, ASK)), "UNREACHABLE", request.type);
  }));

test("the client of a diverged replica finds the next leader, although it has known only its own node", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const programOf = (id: string) => ({ machines: [counterOf(id)] });
    const first = await replicas.found(1, programOf("r1"));
    await first.client.machine(counter).add(1);
    await Promise.all([2, 3].map((number) => replicas.start(number, programOf(`r${number}`))));
    await until(() => first.status().failureTolerance === 1);
    errors.set("r1", 5);
    await first.client.machine(counter).add(1);
    errors.clear();
    await first.client.cluster.compareStates();
    assert.is((await first.stopped)?.code, "DIVERGED");
    assert.is(await first.client.machine(counter).value(), 2);
  }));

test("a part of a snapshot is not sent if the node stops while it reads that part", async () => {
  const readChunks = async () => {
    context.system.stopAsDiverged(5);
    return { bytes: new Uint8Array(1), next: 1, done: true };
  };
  const context = createContext({ store: { all: [], readChunks } });
  const [peer, { promise, resolve: ok, reject: fail }] = [createPeer("n2"), Promise.withResolvers()];
  context.peers.add(peer);
  createParts(context).snapshots.serve(5, 0, peer, { ok, fail });
  assert.is(await codeOf(promise), "BUSY");
});

test("if no majority agrees, all nodes report that at every comparison, and keep running", () =>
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
  }));

test("the digests of a process that is not a member have no effect", () =>
  withCluster(3, async (states) => {
    const { cluster, client } = states;
    await states.checkAgreement();
    const outsider = cluster.system({ name: "outsider", url: "ws://127.0.0.1:1" });
    const leader = await cluster.leader();
    const [a, b] = cluster.ids.filter((id) => id !== leader).map((id) => cluster.ref(outsider, id));
    if (a === undefined || b === undefined) throw new Error("the cluster has three nodes");
    assert.is(await codeOf(b.ask({ type: "compare" }, ASK)), "NOT_LEADER");
    // It has the name of a member, but another incarnation.
    const impostor = cluster.system({
      name: otherThan(cluster, leader),
      url: "ws://127.0.0.1:2",
      incarnation: "another",
    });
    const index = cluster.server(leader).status().appliedIndex + 1;
    const digest = { type: "state-digest", index, digest: "0" } as const;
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
async function waitForAgreement(cluster: Nodes): Promise<void> {
  const from = new Map([...cluster.servers.keys()].map((id) => [id, cluster.eventsOf(id).all.length]));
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
      { nodes: 4, limits: { maxLogBytes: 64 * 1024, maxSegmentBytes: 16 * 1024, activationDelayMs: 1 } },
      async (cluster) => {
        const [joiner] = cluster.members.slice(-1);
        const initial = cluster.members.slice(0, 3);
        if (joiner === undefined) throw new Error("the cluster has four nodes");
        const joining = { members: [], url: joiner.url, joinUrls: initial.map(({ url }) => url) };
        const version = (highestVersion: number): ServerOptions => ({
          members: initial,
          machine: new Machines(new KeyValueMachine(), [counter], highestVersion),
        });
        for (const { id } of initial) await cluster.startServer(id, version(1));
        const client = await cluster.connect();
        const api = client.machine(counter);
        let isOver = false;
        const work = Array.from({ length: 8 }, async (_, i) => {
          while (!isOver) await Promise.all([api.add(1), client.put(`key-${i}`, "x".repeat(200))]).catch(() => {});
        });
        try {
          await waitForAgreement(cluster);
          await cluster.startServer(joiner.id, { ...version(1), ...joining });
          await waitForAgreement(cluster);
          for (const id of cluster.ids) {
            await cluster.stop(id);
            await cluster.startServer(id, { ...version(2), ...(id === joiner.id ? joining : {}) });
            await waitForAgreement(cluster);
          }
          await eventually("version 2", () => cluster.server(joiner.id).status().clusterVersion === 2);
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
    ),
);

test.run();
