/** A `StateMachine` as the option `machine`. */

import * as assert from "uvu/assert";
import { defineActor, type NodeEvent, Rejection, type StateMachine, saveBackup } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { peersOf, withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { Tape } from "../../support/tape.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("StateMachine");

const ONE = Uint8Array.of(1);
const NOTHING = new Uint8Array();

/** Returns the option for a tape with other members. */
const tapeWith = (members: object) => (): StateMachine => Object.assign(new Tape(), members);
const fail = (): never => {
  throw new Error("a bug");
};
const errorOf = (promise: Promise<unknown>): Promise<string> =>
  promise.then(
    () => "no error",
    ({ code, message }) => `${code} ${message}`,
  );

test("a restarted node restores a snapshot of several pieces, and applies only the later commands", async () => {
  await using cluster = await testCluster({ machine: () => new Tape() });
  const large = Uint8Array.from({ length: 200_000 }, (_, i) => i % 251);
  await cluster.client.command(large);
  for await (const _ of cluster.client.cluster.backup()); // The leader takes a snapshot.
  await cluster.client.command(ONE);
  for (const id of cluster.ids) await cluster.restart(id);
  for (const node of cluster.ids) {
    assert.ok(Buffer.concat([large, ONE]).equals(await cluster.client.query(NOTHING, { node })), node);
  }
});

test("keys, locks, queues, actors and backups work beside a StateMachine", async (host) => {
  await host.disk.makeFolder("/backups");
  const restore = "/backups/first";
  const page = defineActor({ name: "page", state: () => ({ n: 0 }), methods: { visit: ({ state }) => ++state.n } });
  const program = { nodes: 1, machine: () => new Tape(), actors: [page] };
  for (const round of [1, 2]) {
    await using cluster = await testCluster(round === 1 ? program : { ...program, restore });
    const { client } = cluster;
    await (await client.lock("door")).release();
    await client.queue("mails").push("hello");
    const counts = [
      (await client.command(ONE))[0],
      await client.counter("rounds").add(),
      (await client.queue("mails").getJobCounts()).waiting,
      await client.actor(page, "home").visit(),
    ];
    assert.equal(counts, [round, round, round, round]);
    await saveBackup(client, restore);
  }
});

test("Conclave reads no other member of a StateMachine than its four methods", async () => {
  const read = new Set<PropertyKey>();
  const machine = (): StateMachine =>
    new Proxy(new Tape(), { get: (tape, name) => read.add(name) && Reflect.get(tape, name)?.bind(tape) });
  const cluster = await testCluster({ machine });
  await cluster.client.command(ONE);
  await cluster.client.query(ONE);
  await cluster.close();
  assert.equal([...read].sort(), ["apply", "query", "restore", "snapshot"]);
});

test("a StateMachine may change and reuse the bytes that it gets and returns", async () => {
  const machine = (): StateMachine => {
    const sum = new Uint8Array(1);
    return {
      apply(command) {
        sum[0] = (sum[0] ?? 0) + (command[0] ?? 0);
        command.fill(100);
        return sum;
      },
      query: () => sum,
      snapshot: () => sum,
      restore: (snapshot) => sum.set(snapshot),
    };
  };
  await using cluster = await testCluster({ machine });
  cluster.kill("n3");
  const results = await Promise.all([1, 2, 3].map(() => cluster.client.command(ONE)));
  assert.equal(results, [Uint8Array.of(1), Uint8Array.of(2), Uint8Array.of(3)]);
  await cluster.restart("n3");
  assert.equal(await cluster.client.query(NOTHING, { node: "n3" }), Uint8Array.of(3));
});

for (const [mistake, method, reason] of [
  ["throws", fail, "a bug"],
  ["returns a text", () => "1", "must return a Uint8Array, not a value of the type string"],
  ["is asynchronous", async () => fail(), "must not be asynchronous"],
  ["returns too many bytes", () => new Uint8Array(9_000_000), "has returned 9000000 bytes"],
] as const) {
  test(`if apply or query ${mistake}, the call fails with MACHINE_FAILED, and the node continues`, async () => {
    const failures: string[] = [];
    const onEvent = (_id: string, event: NodeEvent): void => {
      if (event.type === "machine-failed") failures.push(event.error);
    };
    await using cluster = await testCluster({ nodes: 1, machine: tapeWith({ apply: method, query: method }), onEvent });
    assert.is(await codeOf(cluster.client.command(ONE)), "MACHINE_FAILED");
    assert.match(failures.join(), reason);
    assert.match(await errorOf(cluster.client.query(ONE)), new RegExp(`^MACHINE_FAILED .*${reason}`));
    await cluster.client.put("k", "v");
  });
}

test("a Rejection of apply reaches the caller, and earlier changes of the command stay", async () => {
  class Refusing extends Tape {
    override apply(command: Uint8Array): never {
      super.apply(command);
      throw new Rejection("SOLD_OUT");
    }
  }
  await using cluster = await testCluster({ machine: () => new Refusing() });
  const error = await cluster.client.command(ONE).catch((reason: unknown) => reason);
  assert.ok(error instanceof Rejection && error.code === "SOLD_OUT");
  assert.equal(await cluster.client.query(NOTHING), ONE);
});

test("a stale query works before the machine is active, and needs no leader", async () => {
  await using cluster = await testCluster({ nodes: 2 });
  await cluster.restart("n1", { machine: () => new Tape() });
  cluster.kill("n2");
  assert.equal(await (await cluster.connect()).query(NOTHING, { consistency: "stale", node: "n1" }), NOTHING);
});

test("commands fail until every node has the option, and until then a deployment can be rolled back", () =>
  withNodes({}, async (hosts) => {
    const ids = ["a", "b", "c"];
    const agreeing = new Set<string>();
    const start = (id: string, machine?: () => StateMachine) => {
      const onEvent = (event: NodeEvent): void => void (event.type === "states-agree" && agreeing.add(id));
      return hosts.start(id, { peers: peersOf(...ids), machine, onEvent });
    };
    const untilReady = (id: string) =>
      eventually(`${id} to be ready`, async () => (await hosts.fetchText(id, "/readyz")) === "ok");
    await Promise.all(ids.map((id) => start(id)));
    await Promise.all(ids.map(untilReady));
    const client = await hosts.connectTo(...ids);
    const checkAgreement = async (running: readonly string[]): Promise<void> => {
      agreeing.clear();
      await client.cluster.compareStates();
      await eventually("the states to agree", () => running.every((id) => agreeing.has(id)));
      for (const id of running) assert.is(hosts.node(id).status().failure, null);
    };
    const checkInactive = async (running: readonly string[]): Promise<void> => {
      await sleep(20_000); // The leader has several chances to activate the machine.
      assert.is(await codeOf(client.command(ONE)), "MACHINE_INACTIVE");
      await checkAgreement(running);
    };
    const withTape = () => new Tape();

    for (const machine of [withTape, undefined, withTape]) {
      for (const id of ["a", "b"]) {
        await hosts.stop(id);
        await start(id, machine);
        await untilReady(id);
        await client.cluster.transferLeadership(id);
        await checkInactive(ids);
        for await (const _ of client.cluster.backup()); // The next start of this node reads a snapshot.
      }
    }
    await hosts.stop("c");
    await checkInactive(["a", "b"]);

    await start("c", withTape);
    await eventually("a command to succeed", async () => (await errorOf(client.command(ONE))) === "no error");
    for (const node of ids) assert.equal(await client.query(NOTHING, { node }), ONE);
    await checkAgreement(ids);
  }));

test("the option must return a new object with all four methods", async () => {
  const tape = new Tape();
  assert.match(await errorOf(testCluster({ machine: () => tape })), /^INVALID_ARGUMENT .*same object twice/);
  const incomplete = tapeWith({ restore: undefined });
  assert.match(await errorOf(testCluster({ machine: incomplete })), /^INVALID_ARGUMENT .*without the method "restore"/);
});

test("a command for a cluster without a StateMachine fails, and names the option", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  assert.match(await errorOf(cluster.client.command(ONE)), /^MACHINE_INACTIVE .*option `machine`/);
});

test("a node without the option stops with MACHINE_MISSING, and keeps the data", () =>
  withNodes({}, async (hosts) => {
    const options = { peers: peersOf("a"), machine: () => new Tape() };
    await (await hosts.start("a", options)).client.command(ONE);
    await hosts.stop("a");
    const stopped = hosts.start("a", { peers: options.peers }).then(async (node) => Promise.reject(await node.stopped));
    assert.match(await errorOf(stopped), /^MACHINE_MISSING .*option `machine`/);
    await hosts.stopAll();
    assert.equal(await (await hosts.start("a", options)).client.query(NOTHING), ONE);
  }));

test("a snapshot method that throws is reported, and keys continue", () =>
  withNodes({}, async (hosts) => {
    const events: NodeEvent[] = [];
    const onEvent = (event: NodeEvent): void => void events.push(event);
    const { client } = await hosts.start("a", { peers: peersOf("a"), machine: tapeWith({ snapshot: fail }), onEvent });
    await client.command(ONE);
    assert.is(await codeOf(client.cluster.backup()[Symbol.asyncIterator]().next()), "MACHINE_FAILED");
    assert.ok(events.some((event) => event.type === "machine-failed" && /snapshot\(\): a bug/.test(event.error)));
    await client.put("k", "v");
  }));

test("a node whose restore method throws does not start, and says why", () =>
  withNodes({}, async (hosts) => {
    const { client } = await hosts.start("a", { peers: peersOf("a"), machine: () => new Tape() });
    await client.command(ONE);
    for await (const _ of client.cluster.backup());
    await hosts.stop("a");
    const starting = hosts.start("a", { peers: peersOf("a"), machine: tapeWith({ restore: fail }) });
    assert.match(await errorOf(starting), /^MACHINE_FAILED .*restore\(\): a bug/);
  }));

class RandomState extends Tape {
  override apply(): Uint8Array {
    super.apply(Buffer.from(`${Math.random()}`));
    return ONE;
  }
}

class ChangingQuery extends Tape {
  override query(): Uint8Array {
    return this.apply(ONE);
  }
}

for (const [mistake, machine, finding] of [
  ["stores a random number", () => new RandomState(), "different states"],
  ["returns a random number", tapeWith({ apply: () => Buffer.from(`${Math.random()}`) }), "different states"],
  ["changes its state in a query", () => new ChangingQuery(), "different states"],
  ["does not restore its state", tapeWith({ restore() {} }), "After restore()"],
] as const) {
  test(`a test cluster fails at its close if its StateMachine ${mistake}`, async () => {
    const cluster = await testCluster({ machine });
    await cluster.client.command(ONE);
    await cluster.client.query(ONE);
    const error = await errorOf(cluster.close());
    assert.ok(error.startsWith("DIVERGED ") && error.includes(finding), error);
    assert.is(cluster.node("n1").status().role, "stopped");
  });
}

test("a test cluster compares a node that was cut off until the close", async () => {
  const cluster = await testCluster({ machine: () => new Tape() });
  await cluster.restart("n3", { machine: () => new RandomState() });
  cluster.partition(["n3"], ["n1", "n2", "client"]);
  await cluster.client.command(ONE);
  assert.match(await errorOf(cluster.close()), /^DIVERGED .*n1 and n3/);
});

test.run();
