/** The way back from version 2 of a machine, and the suspension of a machine that members can't run. */

import * as assert from "uvu/assert";
import {
  type AnyMachine,
  type Client,
  connect,
  createSecret,
  defineChanges,
  defineMachine,
  type JoinOptions,
} from "../../src/index.ts";
import { realEnvironment } from "../../src/platform/runtime/real-environment.ts";
import { END_CHUNK_BYTES } from "../../src/storage/snapshot-format.ts";
import { codeOf, eventually } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { type Hosts, peersOf, urlOf, withHosts } from "./hosts.ts";

const test = virtualSuite("node: machine rollback");

const sleep = (ms: number): Promise<void> => new Promise((resolve) => realEnvironment.clock.setTimer(ms, resolve));

const till1 = defineMachine({
  name: "till",
  version: 1,
  state: () => ({ euros: 0 }),
  changes: defineChanges<number>(),
  commands: {
    add(state, euros: number, context) {
      context.emit(euros);
      state.euros += euros;
      return state.euros;
    },
    addLater: (_, { euros, delayMs }: { euros: number; delayMs: number }, context) =>
      context.setTimer(`${euros}`, delayMs, "add", euros),
    addAtEnd: (_, euros: number, context) => context.attach(`${euros}`, "add", euros),
    cancel: (_, euros: number, context) => context.clearTimer(`${euros}`),
    cancelLater: (_, euros: number, context) => context.setTimer("cancel", 1_000, "cancel", euros),
  },
  queries: { read: ({ euros }) => ({ euros, version: 1 }) },
});

const till2 = defineMachine({
  name: "till",
  version: 2,
  state: () => ({ cents: 0 }),
  changes: defineChanges<number>(),
  commands: {
    add(state, euros: number, context) {
      context.emit(euros);
      state.cents += 100 * euros;
      return state.cents / 100;
    },
    addLater: (_, { euros, delayMs }: { euros: number; delayMs: number }, context) =>
      context.setTimer(`${euros}`, delayMs, "add", euros),
    clear(state) {
      state.cents = 0;
    },
    clearLater: (_, delayMs: number, context) => context.setTimer("clear", delayMs, "clear"),
  },
  queries: { read: ({ cents }) => ({ euros: cents / 100, version: 2 }) },
  upgrade: {
    from: till1,
    state: ({ euros }: { euros: number }) => ({ cents: 100 * euros }),
    removed: ["addAtEnd", "cancel", "cancelLater"],
  },
});

const reversible = defineMachine({ ...till2, downgrade: ({ cents }) => ({ euros: cents / 100 }) });

const IDS = ["a", "b", "c"];
const LONG = { timeoutMs: 60_000 };

/** Replaces programs as a deployment does. */
function deployer(hosts: Hosts, ids: readonly string[]) {
  const events: string[] = [];
  const running = new Set<string>();
  const start = async (id: string, ...machines: readonly AnyMachine[]): Promise<void> => {
    if (running.has(id)) await hosts.stop(id);
    running.delete(id);
    const onEvent: JoinOptions["onEvent"] = (event) => void events.push(`${id} ${JSON.stringify(event)}`);
    await hosts.start(id, { peers: peersOf(...ids), machines, onEvent });
    running.add(id);
  };
  const untilReady = (id: string) => eventually(`${id} to be ready`, async () => (await hosts.readyz(id)) === "ok");
  return {
    events,
    start,
    untilReady,
    /** Starts the cluster. */
    found: async (definition: AnyMachine): Promise<Client> => {
      await Promise.all(ids.map((id) => start(id, definition)));
      for (const id of ids) await hosts.untilVoter(id);
      const client = await hosts.client(...ids);
      await client.machine(till1).add(1, LONG);
      return client;
    },
    /** Replaces one after the other, and waits for each. */
    roll: async (...machines: readonly AnyMachine[]): Promise<void> => {
      for (const id of ids) await start(id, ...machines).then(() => untilReady(id));
    },
  };
}

const untilVersion = (client: Client, version: number): Promise<void> =>
  eventually(`version ${version}`, async () => {
    const read = await client
      .machine(till1)
      .read(undefined, LONG)
      .catch(() => null);
    return read?.version === version;
  });

/** Adds a euro and reads, again and again. Returns a function that stops, and returns the last sum. */
function keepAdding(client: Client): () => Promise<number> {
  let isOver = false;
  const adding = (async () => {
    const till = client.machine(till1);
    for (let { euros } = await till.read(undefined, LONG); ; await sleep(5)) {
      const [sum] = await Promise.all([till.add(1, LONG), till.read(undefined, LONG)]);
      assert.is(sum, ++euros);
      if (isOver) return euros;
    }
  })();
  adding.catch(() => {});
  return () => {
    isOver = true;
    return adding;
  };
}

async function checkEqualStates(client: Client, events: string[]): Promise<void> {
  events.length = 0;
  await client.cluster.compareStates(LONG);
  await eventually("three equal states", () => events.some((text) => /states-agree/.test(text)));
  await sleep(1_000);
  assert.equal(
    events.filter((text) => /diverged|differ/.test(text)),
    [],
  );
}

for (const ids of [IDS, ["a"]]) {
  test(
    `with a downgrade, ${ids.length} members go to version 2, back, and to version 2 again, and no call fails`,
    withHosts(async (hosts) => {
      const { found, roll, events } = deployer(hosts, ids);
      const client = await found(till1);
      const changes = client.machine(till1).changes({ fromRevision: 1 });
      const stop = keepAdding(client);
      for (const definition of [reversible, reversible, till1, reversible, till1, till1]) {
        await roll(definition);
        await untilVersion(client, definition.version);
      }
      const sum = await stop();
      for await (const { revision } of changes) if (revision === sum) break;
      assert.not(events.some((text) => /machine-suspended/.test(text)));
      if (ids.length > 1) await checkEqualStates(client, events);
    }),
  );

  test(
    `without a downgrade, ${ids.length} members with version 1 keep locks and keys, and the state waits for a downgrade`,
    withHosts(async (hosts) => {
      const { found, start, untilReady, events } = deployer(hosts, ids);
      const client = await found(till2);
      const lock = await client.lock("l", { ttlMs: 600_000 });
      await client.machine(till2).addLater({ euros: 10, delayMs: 20_000 });
      for (const id of ids) {
        await start(id, till1);
        await client.put("k", id, LONG);
        await sleep(1_000);
      }
      if (ids.length > 1) await start("a", till1); // It has stopped while the others could do without it.
      for (const id of ids) await untilReady(id);
      await sleep(30_000);
      assert.is(await client.tryLock("l"), null);
      await lock.release();
      const error = await client.machine(till1).add(1).catch(String);
      assert.match(`${error}`, /Version 2 of machine "till" is suspended until .* runs a program with that version/);
      assert.ok(events.some((text) => /^a .*machine-suspended/.test(text)));

      for (const id of ids.slice(0, 2)) await start(id, reversible);
      await untilVersion(client, ids.length > 1 ? 1 : 2);
      await eventually("the timer", async () => (await client.machine(till1).read(undefined, LONG)).euros > 1);
      for (const id of ids.slice(0, 2)) await start(id, till1).then(() => untilReady(id));
      assert.equal(await client.machine(till1).read(undefined, LONG), { euros: 11, version: 1 });
      if (ids.length > 1) await checkEqualStates(client, events);
    }),
  );

  test(
    `after an operator has suspended a machine, ${ids.length} members can run without it`,
    withHosts(async (hosts) => {
      const { found, roll } = deployer(hosts, ids);
      const client = await found(till1);
      await client.cluster.suspendMachine("till");
      await roll();
      await client.put("k", "v", LONG);
      assert.is(await codeOf(client.cluster.resumeMachine("till")), "INVALID_ARGUMENT");
      await roll(till2);
      assert.is(await codeOf(client.machine(till1).add(1)), "MACHINE_INACTIVE");
      await client.cluster.resumeMachine("till");
      await untilVersion(client, 2);
      assert.is(await client.machine(till1).add(1), 2);
    }),
  );
}

for (const [what, definition] of [
  ["no downgrade", till2],
  ["a downgrade that throws", defineMachine({ ...till2, downgrade: () => JSON.parse("") })],
] as const) {
  test(
    `with ${what}, one member with version 1 stops with the remedy, and the machine goes on`,
    withHosts(async (hosts) => {
      const { found, start } = deployer(hosts, IDS);
      const client = await found(definition);
      const stop = keepAdding(client);
      await start("a", till1);
      assert.match(
        (await hosts.node("a").stopped)?.message ?? "",
        /version 2 of machine "till".* first deploy a "downgrade"/,
      );
      await stop();
      assert.is((await client.machine(till1).read()).version, 2);
    }),
  );
}

test(
  "if all members start with version 1 at once, they wait for one with version 2, and stop without it",
  withHosts(async (hosts) => {
    const { found, start } = deployer(hosts, IDS);
    const client = await found(reversible);
    await hosts.stopAll();
    const restart = (id: string, definition: AnyMachine) =>
      hosts.start(id, { peers: peersOf(...IDS), machines: [definition] });
    const nodes = await Promise.all(IDS.map((id) => restart(id, till1)));
    const error = await Promise.race(nodes.map(({ stopped }) => stopped));
    assert.is(error?.code, "MACHINE_MISSING");
    assert.match(error?.message ?? "", /on one node again.* wait until each node is ready/);
    await Promise.all(IDS.map((id) => start(id, id === "c" ? reversible : till1)));
    await untilVersion(client, 1);
    assert.equal(await client.machine(till1).read(undefined, LONG), { euros: 1, version: 1 });
  }),
);

test.virtual(
  "a node that lacks a machine does not start with a snapshot that is damaged after the list of the machines",
  withHosts(async (hosts) => {
    await deployer(hosts, IDS).found(till2);
    await eventually("a snapshot", () => hosts.node("a").status().snapshotIndex > 0);
    const disk = hosts.imageOf("a");
    const path = disk.paths().findLast((one) => one.endsWith(".snap")) ?? "";
    const bytes = disk.durableBytesOf(path)?.byteLength ?? 0;
    disk.flipBit(path, 8 * (bytes - END_CHUNK_BYTES - 1));
    const started = hosts.replaceDisk("a", disk, { peers: peersOf(...IDS), machines: [till1] });
    assert.is(await codeOf(started), "DATA_CORRUPT");
  }),
);

test(
  "a node that lacks a machine does not forbid what a limited secret may do with it",
  withHosts(async (hosts) => {
    const notes = defineMachine({
      name: "notes",
      version: 1,
      state: () => ({}),
      key: "name",
      access: { read: "read" },
      commands: {},
      queries: { read: (_, { name }: { name: string }) => name },
    });
    const options = { peers: peersOf(...IDS), secret: createSecret() };
    await hosts.found(IDS, { ...options, machines: [notes] });
    const accessToken = hosts.node("a").client.accessToken({ allow: { notes: ["ann"] }, expiresInMs: 600_000 });
    const user = await connect({ nodes: [urlOf("a")], accessToken });
    try {
      assert.is(await user.machine(notes).read({ name: "ann" }, LONG), "ann");
      await hosts.stopAll();
      await hosts.start("a", options);
      const read = user.machine(notes).read({ name: "ann" }, { ...LONG, consistency: "stale" });
      await Promise.race([read, sleep(1_000)]);
      await hosts.stop("a");
      await Promise.all(IDS.map((id) => hosts.start(id, { ...options, machines: [notes] })));
      assert.is(await read, "ann");
    } finally {
      await user.close();
    }
  }),
);

test(
  "the only member refuses version 1 after a crash of version 2, until that has stopped in an orderly way",
  withHosts(async (hosts) => {
    const client = await deployer(hosts, ["a"]).found(reversible);
    const withMachines = (...machines: AnyMachine[]) => ({ peers: peersOf("a"), machines });
    await eventually("a snapshot", () => hosts.node("a").status().snapshotIndex > 0);
    const error = await hosts.replaceDisk("a", hosts.imageOf("a"), withMachines(till1)).catch(String);
    assert.match(`${error}`, /stop that one in an orderly way/);
    await hosts.start("a", withMachines(reversible));
    await client.machine(till1).add(1, LONG);
    await hosts.stop("a");
    assert.is(
      await codeOf(hosts.start("a", withMachines())),
      "MACHINE_MISSING",
      "another process may have the machine",
    );
    await hosts.start("a", withMachines(till1));
    assert.equal(await client.machine(till1).read(undefined, LONG), { euros: 2, version: 1 });
  }),
);

test(
  "timers and leases that end during a suspension take effect afterwards, in order, also after a restart",
  withHosts(async (hosts) => {
    const { found, roll } = deployer(hosts, ["a"]);
    const client = await found(till1);
    const till = client.machine(till1);
    const lease = await client.lease();
    await till.addAtEnd(2, { lease });
    for (const euros of [5, 3, 4]) await till.addLater({ euros, delayMs: 1_000 * euros });
    await till.cancelLater(4);
    await client.cluster.suspendMachine("till");
    const changes = till.changes();
    const first = changes.next();
    first.catch(() => {});
    await lease.release();
    await sleep(10_000);
    await roll(till1);
    await client.cluster.resumeMachine("till");
    const added = [await first, await changes.next(), await changes.next()].map(({ value }) => value?.change);
    assert.equal(added, [2, 3, 5]);
    await changes.return?.();
  }),
);

test(
  "a timer of a command that version 1 lacks is reported after a rollback",
  withHosts(async (hosts) => {
    const { found, roll, events } = deployer(hosts, ["a"]);
    await (await found(reversible)).machine(till2).clearLater(20_000);
    await roll(till1);
    await sleep(20_000);
    await eventually("a report", () => events.some((text) => /machine-failed.*has no command \\"clear/.test(text)));
  }),
);

test(
  "only machines of programs can be suspended",
  withHosts(async (hosts) => {
    const client = await deployer(hosts, ["a"]).found(till1);
    for (const name of ["locks", "other"])
      assert.is(await codeOf(client.cluster.suspendMachine(name)), "INVALID_ARGUMENT");
  }),
);

test.run();
