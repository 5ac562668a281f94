/** Tests of `join`. */

import { once } from "node:events";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { type ConclaveError, connect, join, Rejection } from "../../src/index.ts";
import { defineChanges, defineMachine } from "../../src/machine/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { codeOf, Events } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { Numbers } from "../support/numbers.ts";
import { virtualSuite } from "../support/suite.ts";
import { Tape } from "../support/tape.ts";
import { choosePorts } from "../support/virtual-time.ts";

const test = virtualSuite("embed: join");

type Transfer = { readonly from: string; readonly to: string; readonly amount: number };

const bank = defineMachine({
  name: "bank",
  state: () => new Numbers(),
  changes: defineChanges<Transfer>(),
  commands: {
    open(state, { name, balance }: { name: string; balance: number }) {
      if (state.get(name) !== null) throw new Rejection("EXISTS", { name });
      state.add(name, balance);
    },
    transfer(state, { from, to, amount }: Transfer, context) {
      const balance = state.get(from) ?? 0;
      state.add(from, -amount);
      if (balance < amount) throw new Rejection("INSUFFICIENT_FUNDS", { balance });
      state.add(to, amount);
      context.emit({ from, to, amount });
      return balance - amount;
    },
    remind(state, { name, delayMs }: { name: string; delayMs: number }, context) {
      state.add(name, 0);
      context.setTimer(name, delayMs, "reminded", { name });
    },
    reminded(state, { name }: { name: string }, context) {
      state.add(name, context.loggedAt);
      context.emit({ from: name, to: name, amount: 0 });
    },
  },
  queries: { balance: (state, { name }: { name: string }) => state.get(name) },
});

test("three nodes in one program replicate a machine", () =>
  withNodes({ nodes: 3, machines: [bank] }, async ({ start, leader, node }) => {
    const [a, b, c] = await Promise.all(["n1", "n2", "n3"].map((id) => start(id)));
    if (a === undefined || b === undefined || c === undefined) throw new Error("three nodes were started");
    await a.client.machine(bank).open({ name: "ann", balance: 10 });
    assert.is(await b.client.machine(bank).transfer({ from: "ann", to: "bob", amount: 4 }), 6);
    assert.is(await c.client.machine(bank).balance({ name: "bob" }), 4);
    assert.is(await c.client.machine(bank).balance({ name: "eve" }, { consistency: "stale" }), null);
    await c.client.put("key", "value");
    assert.is((await a.client.get("key"))?.value, "value");
    const rejection = await b.client
      .machine(bank)
      .transfer({ from: "ann", to: "bob", amount: 40 })
      .then(
        () => null,
        (error: unknown) => error,
      );
    assert.ok(rejection instanceof Rejection);
    assert.equal([rejection.code, rejection.details], ["INSUFFICIENT_FUNDS", { balance: 6 }]);
    assert.is(await c.client.machine(bank).balance({ name: "ann" }), 6);
    assert.ok(node(await leader()).status().sessions >= 2);
  }));

test("a node that has joined a cluster restarts without `url` and `joinUrls`", () =>
  withNodes({ nodes: 1, machines: [bank] }, async ({ start, peers }) => {
    const { client } = await start("n1");
    const [port] = await choosePorts(1);
    const url = `ws://127.0.0.1:${port}`;
    assert.is(await codeOf(start("n2")), "CONFIG_INVALID");
    assert.is(await codeOf(start("n2", { url })), "INVALID_ARGUMENT", "a new node joins by a member");
    const isVoter = async (): Promise<boolean> =>
      (await client.cluster.members()).some(({ id, role }) => id === "n2" && role === "voter");
    const added = await start("n2", { url, joinUrls: [peers["n1"] ?? ""] });
    while (!(await isVoter())) await client.put("k", "1");
    await added.close();
    const again = await start("n2");
    await client.put("k", "2"); // Both are needed for this.
    assert.is((await again.client.get("k"))?.value, "2");
    assert.is((await client.cluster.members()).find(({ id }) => id === "n2")?.url, url);
  }));

test("the commands of one client take effect in the order of their calls, from the first one on", () =>
  withNodes({ nodes: 1, machines: [bank] }, async ({ start }) => {
    const { client } = await start("n1");
    const api = client.machine(bank);
    const results = await Promise.all([
      api.open({ name: "a", balance: 100 }),
      ...Array.from({ length: 50 }, (_, i) => api.transfer({ from: "a", to: "b", amount: i % 2 })),
    ]);
    assert.equal(
      results.slice(1),
      Array.from({ length: 50 }, (_, i) => 100 - Math.ceil(i / 2)),
    );
  }));

test("a subscriber gets every change once, from the revision that it asks for", () =>
  withNodes({ nodes: 3, machines: [bank] }, async ({ start, peers }) => {
    const [a] = await Promise.all(["n1", "n2", "n3"].map((id) => start(id)));
    const api = a?.client.machine(bank);
    await api?.open({ name: "ann", balance: 100 });
    for (let i = 0; i < 5; i++) await api?.transfer({ from: "ann", to: "bob", amount: i });
    const other = await connect({ nodes: Object.values(peers) });
    const seen: number[] = [];
    for await (const { revision, change } of other.machine(bank).changes({ fromRevision: 2 })) {
      assert.is(revision, change.amount + 1);
      if (seen.push(change.amount) === 4) break;
    }
    assert.equal(seen, [1, 2, 3, 4]);
    await other.close();
  }));

test("timers of a machine fire once, and start again under a new leader", () =>
  withNodes({ nodes: 3, machines: [bank] }, async ({ start, leader, node, nodes }) => {
    const [a] = await Promise.all(["n1", "n2", "n3"].map((id) => start(id)));
    const first = node(await leader());
    const other = [...nodes.values()].find((node) => node !== first) ?? a;
    const api = other?.client.machine(bank);
    const changes = api?.changes({ fromRevision: 1 });
    await api?.remind({ name: "soon", delayMs: 20 });
    assert.equal((await changes?.next())?.value?.change.from, "soon");
    await api?.remind({ name: "later", delayMs: 300 });
    nodes.delete(first.id);
    await first.close();
    assert.equal((await changes?.next())?.value?.change.from, "later");
    const balance = await api?.balance({ name: "later" });
    assert.ok(Math.abs(Number(balance) - realEnvironment.clock.timeMs()) < 60_000);
    await changes?.return?.();
  }));

test("a node without a machine that its cluster uses stops with MACHINE_MISSING, and warns of it", () =>
  withNodes({ nodes: 3, machines: [bank] }, async ({ start, nodes }) => {
    await Promise.all(["n1", "n2", "n3"].map((id) => start(id, { machines: undefined, machine: () => new Tape() })));
    await nodes.get("n1")?.client.command(Uint8Array.of(1));
    await nodes.get("n3")?.close();
    const warned = once(process, "warning") as Promise<[Error]>;
    const poor = await start("n3", { onEvent: undefined as never });
    const why = await poor.stopped;
    assert.is(why?.code, "MACHINE_MISSING");
    assert.match(why?.message ?? "", /option `machine`/);
    assert.match((await warned)[0].message, "Node n3 has stopped: ");
  }));

test("a closed node does not report itself as leader", () =>
  withNodes({ nodes: 1, machines: [bank] }, async ({ start }) => {
    const node = await start("n1");
    await node.client.put("a", "1");
    assert.ok(node.isLeader);
    await node.close();
    assert.not(node.isLeader);
    assert.equal([node.status().role, node.status().leader], ["stopped", null]);
  }));

test("an error of a state machine becomes one process warning if there is no onEvent", () =>
  withNodes({ nodes: 1, machines: [bank] }, async ({ start }) => {
    const apply = (): never => {
      throw new Error("a bug");
    };
    const { client } = await start("n1", {
      machines: undefined,
      machine: () => Object.assign(new Tape(), { apply }),
      onEvent: undefined as never,
    });
    const warnings = new Events<string>();
    const listen = ({ name, message }: Error): void => {
      if (name === "ConclaveWarning") warnings.add(message);
    };
    process.on("warning", listen);
    for (let i = 0; i < 2; i++) assert.is(await codeOf(client.command(Uint8Array.of(1))), "MACHINE_FAILED");
    const [warning] = await warnings.first(1);
    process.off("warning", listen);
    assert.is(warning, "A state machine has failed: custom.apply: a bug");
    assert.is(warnings.all.length, 1);
  }));

test("a node runs the directory that the configuration assigns to it", () =>
  withNodes({ nodes: 2, machines: [bank] }, async ({ folder, nodes, peers }) => {
    const [url, directory] = [peers["n1"], peers["n2"] ?? ""];
    const config = { cluster: "test", directories: [{ url: directory, node: "n1" }], nodes: [{ id: "n1", url }] };
    nodes.set("n1", await join({ id: "n1", dataDir: folder, config }));
    const client = await connect({ directories: [directory] });
    await client.put("a", "1");
    await client.close();
  }));

test.real(
  "a second node with the same data directory or port is rejected, and the error says that this process uses it",
  () =>
    withNodes({ nodes: 1, machines: [bank] }, async ({ start, folder }) => {
      await start("n1");
      const errorOf = async (dataDir: string): Promise<string> =>
        start("n1", { dataDir }).then(String, (error: ConclaveError) => `${error.code}: ${error.message}`);
      assert.match(await errorOf(folder), /^DATA_LOCKED: This process .* already uses the data directory/);
      assert.match(
        await errorOf(path.join(folder, "other")),
        /^ADDRESS_IN_USE: .*This process uses it itself: close that node/,
      );
    }),
);

test.real("a URL with wss:// is rejected without a server that has TLS", () =>
  withNodes({ nodes: 1, machines: [bank] }, async ({ start }) => {
    const starting = start("n1", { peers: { n1: "wss://127.0.0.1:7101" } });
    assert.is(await codeOf(starting), "LISTEN_FAILED");
  }),
);

test.real("join rejects invalid options", async () => {
  const dataDir = "nowhere";
  assert.is(await codeOf(join({ id: "a", dataDir })), "INVALID_ARGUMENT");
  const other = { peers: { a: "ws://127.0.0.1:1" }, url: "ws://127.0.0.1:2", joinUrls: ["ws://127.0.0.1:1"], dataDir };
  assert.is(await codeOf(join({ id: "../a", ...other })), "INVALID_ARGUMENT", "an id is the name of a folder");
  assert.is(await codeOf(join({ id: "a", dataDir, peers: { b: "ws://127.0.0.1:1" } })), "CONFIG_INVALID");
  assert.is(await codeOf(join({ id: "a", dataDir, peers: { a: "nonsense" } })), "CONFIG_INVALID");
  assert.is(await codeOf(join({ id: "a", dataDir, config: "none.json" })), "CONFIG_INVALID");
});

test.run();
