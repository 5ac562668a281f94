/** Nodes detect commands that have changed, are not deterministic, or never end. */

import * as assert from "uvu/assert";
import { machineOf } from "../../../src/features/machines.ts";
import {
  type CommandContext,
  defineChanges,
  defineMachine,
  type NodeEvent,
  Rejection,
  realEnvironment,
} from "../../../src/index.ts";
import type { Disk } from "../../../src/platform/runtime/environment.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { type InProcessCluster, type NodeChanges, withNodes } from "../in-process.ts";

const test = virtualSuite("outcomes of commands");

type Pay = (state: { cents: number }, cents: number, context: CommandContext<number>) => unknown;

const original: Pay = (state, cents) => {
  if (cents === 0) throw new Error("no amount");
  if (cents > state.cents) throw new Rejection("TOO_MUCH");
  state.cents -= cents;
};

const bankWith = (pay: Pay) =>
  defineMachine({
    name: "bank",
    version: 1,
    state: () => ({ cents: 100 }),
    changes: defineChanges<number>(),
    commands: { pay, later: (_, cents: number, context) => context.setTimer("later", 1, "pay", cents) },
    queries: { cents: (state) => state.cents },
  });
const bank = bankWith(original);

const start = (cluster: InProcessCluster, id: string, pay: Pay, changes: NodeChanges = {}) =>
  cluster.start(id, { machine: machineOf({ machines: [bankWith(pay)] }), ...changes });

async function restart(cluster: InProcessCluster, pay: Pay, changes: NodeChanges = {}): Promise<void> {
  await Promise.all([...cluster.nodes.keys()].map((id) => cluster.stop(id)));
  await Promise.all(cluster.ids.map((id) => start(cluster, id, pay, changes)));
}

const withBank = (nodes: number, body: (cluster: InProcessCluster) => Promise<void>): Promise<void> =>
  withNodes(nodes, (cluster) => restart(cluster, original).then(() => body(cluster)), { idle: true });

const eventsOf = <Type extends NodeEvent["type"]>(cluster: InProcessCluster, type: Type, ids = cluster.ids) =>
  ids
    .flatMap((id) => cluster.eventsOf(id).all)
    .filter((event): event is NodeEvent & { type: Type } => event.type === type);

async function takeRefusal(cluster: InProcessCluster): Promise<string> {
  await eventually("a node to stop", () => cluster.fatal.all.length > 0);
  const [{ error } = assert.unreachable() as never] = cluster.fatal.all.splice(0);
  assert.is(error.code, "MACHINE_CHANGED");
  return error.message;
}

const outcomeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => "done",
    ({ code }) => code,
  );

/** Reads the balance from each node. */
async function balancesOf(cluster: InProcessCluster): Promise<number[]> {
  const client = await cluster.client();
  const balances: number[] = [];
  for (const id of cluster.nodes.keys()) {
    await eventually("all states to be sound", () =>
      [...cluster.nodes.values()].every((node) => node.status().state === "sound"),
    );
    await client.cluster.transferLeadership(id);
    balances.push(await client.machine(bank).cents());
  }
  return balances;
}

/** Returns a command that does more for the amount 1. */
const extended =
  (more: Pay): Pay =>
  (state, cents, context) => {
    original(state, cents, context);
    return cents === 1 ? more(state, cents, context) : undefined;
  };

const CHANGES: Readonly<Record<string, Pay>> = {
  "a failure": (state, cents, context) => (cents === 0 ? undefined : original(state, cents, context)),
  "the code of a rejection": (state, cents, context) => {
    if (cents > state.cents) throw new Rejection("NO_FUNDS");
    original(state, cents, context);
  },
  "a result": extended(() => true),
  "only the state": extended((state) => void state.cents--),
  "an emitted change": extended((_, cents, context) => context.emit(cents)),
  "a timer": extended((_, cents, context) => context.setTimer("fee", 1e6, "pay", cents)),
  "the command of a timer": (state, cents, context) => original(state, cents === 2 ? 3 : cents, context),
};

test("a single node refuses code that changes any outcome, and starts again with the previous or harmless code", () =>
  withBank(1, async (cluster) => {
    const api = (await cluster.client()).machine(bank);
    await api.later(2);
    assert.equal([await outcomeOf(api.pay(0)), await outcomeOf(api.pay(500))], ["MACHINE_FAILED", "TOO_MUCH"]);
    await sleep(100);
    await api.pay(5);
    await api.pay(1);
    for (const [name, pay] of Object.entries(CHANGES)) {
      await restart(cluster, pay);
      assert.match(await takeRefusal(cluster), /command "pay" of machine "bank" at index \d+ .*next "version"/, name);
    }
    await cluster.stop("n1");
    await cluster.start("n1", {
      machine: machineOf({ machines: [{ ...bank, state: () => ({ cents: 100, fee: 1 }) }] }),
    });
    assert.match(await takeRefusal(cluster), /the initial state or upgrade of machine "bank"/);
    await restart(cluster, (state, cents) => {
      if (!cents) throw new TypeError("other text");
      if (state.cents < cents) throw new Rejection("TOO_MUCH", { cents }, "other text");
      Object.assign(state, { cents: state.cents - cents });
    });
    assert.is(await api.cents(), 92);
    assert.equal([cluster.fatal.all, eventsOf(cluster, "command-resumed")], [[], []]);
  }));

test("a single node names a command that is not deterministic, and applies it once", () =>
  withBank(1, async (cluster) => {
    const api = (await cluster.client()).machine(bank);
    let runs = 0;
    await restart(
      cluster,
      extended((state) => void Object.assign(state, { runs: runs++ })),
    );
    await api.pay(5);
    await sleep(5_000);
    await outcomeOf(api.pay(500));
    await sleep(5_000);
    assert.equal(eventsOf(cluster, "command-not-deterministic"), []);
    await api.pay(1);
    const reports = eventsOf(cluster, "command-not-deterministic").map(
      ({ machine, command }) => `${machine}.${command}`,
    );
    assert.equal([reports, await api.cents()], [["bank.pay"], 94]);
  }));

test("a member with an empty disk refuses changed code", () =>
  withBank(3, async (cluster) => {
    await (await cluster.client()).machine(bank).pay(1);
    await cluster.stop("n3");
    await cluster.wipe("n3");
    await start(
      cluster,
      "n3",
      extended(() => true),
      { joinUrls: [cluster.urlOf("n1"), cluster.urlOf("n2")] },
    );
    await takeRefusal(cluster);
  }));

test("until its replay is checked, a node writes no snapshot and answers queries of keys, but none of the machine", () =>
  withBank(3, async (cluster) => {
    const client = await cluster.client();
    await client.put("key", "value");
    await client.put("large", "x".repeat(100_000));
    await client.machine(bank).pay(1);
    await sleep(100); // No disk says that the last entry, the record, is committed.
    for (const id of cluster.ids.toSorted(
      (a, b) => Number(cluster.node(a).status().role === "leader") - Number(cluster.node(b).status().role === "leader"),
    )) {
      await cluster.stop(id);
    }
    await start(cluster, "n1", CHANGES["only the state"] as Pay, { limits: { maxLogBytes: 64 * 1024 } });
    const stale = { consistency: "stale", timeoutMs: 5_000 } as const;
    assert.is((await client.get("key", stale))?.value, "value");
    assert.is(await codeOf(client.machine(bank).cents(undefined, stale)), "BUSY");
    assert.equal(eventsOf(cluster, "snapshot-taken"), []);
  }));

test("a success and a rejection are answered only when their record is committed", () =>
  withBank(1, async (cluster) => {
    const api = (await cluster.client()).machine(bank);
    await api.pay(1);
    for (const cents of [1, 500]) {
      await sleep(100);
      const { commitIndex } = cluster.node("n1").status();
      await outcomeOf(api.pay(cents));
      assert.is(cluster.node("n1").status().commitIndex, commitIndex + 2);
    }
  }));

test("the only node records the outcomes of all commands before it stops under load", () =>
  withBank(1, async (cluster) => {
    const api = (await cluster.client()).machine(bank);
    await api.pay(1);
    const calls: Promise<unknown>[] = [];
    const pay = async (): Promise<void> => {
      for (; calls.length < 100; await sleep(0.2)) calls.push(api.pay(-1));
    };
    await Promise.all([pay(), sleep(10).then(() => restart(cluster, original))]);
    await Promise.all(calls);
    assert.equal([eventsOf(cluster, "command-resumed"), await api.cents()], [[], 199]);
  }));

test("followers with other outcomes name the command and copy the leader's state, even if they are the majority", () =>
  withBank(3, async (cluster) => {
    const leader = await cluster.leader();
    const followers = cluster.ids.filter((id) => id !== leader);
    const api = (await cluster.client()).machine(bank);
    await api.pay(5);
    for (const id of followers) {
      await cluster.stop(id);
      await start(cluster, id, CHANGES["only the state"] as Pay);
      await sleep(200);
    }
    await api.pay(1);
    await eventually("both repairs", () => eventsOf(cluster, "repaired").length === 2);
    assert.equal(
      eventsOf(cluster, "outcomes-differ", followers).map(({ machine, commands }) => `${machine} ${commands}`),
      ["bank pay", "bank pay"],
    );
    assert.equal(await balancesOf(cluster), [94, 94, 94]);
    assert.equal(eventsOf(cluster, "command-resumed"), []);
  }));

/** Runs the command that the nodes name. */
async function adoptAsAdvised(cluster: InProcessCluster): Promise<void> {
  const findId = (): string | undefined =>
    /adopt-state (\w+)/.exec(JSON.stringify(eventsOf(cluster, "no-leader")))?.[1];
  await eventually("the advice", () => findId() !== undefined);
  await (await cluster.client()).cluster.adoptState(findId() ?? "");
}

/** Returns a command that has another outcome at each run. */
function createDrifting(): Pay {
  let runs = 0;
  return extended((state) => void Object.assign(state, { cents: state.cents - ++runs }));
}

for (const areStopped of [false, true]) {
  const when = areStopped ? "while its diverged followers restart" : "before its followers are repaired";
  test(`a leader that is closed ${when} saves its state, which no replay gives again`, () =>
    withBank(3, async (cluster) => {
      const client = await cluster.client();
      const drifting = createDrifting();
      const rename: Disk["rename"] = (from, to) =>
        from.endsWith(".part")
          ? sleep(60_000).then(() => Promise.reject(new Error("slow")))
          : realEnvironment.disk.rename(from, to);
      await restart(cluster, drifting, {
        environment: { ...realEnvironment, disk: { ...realEnvironment.disk, rename } },
      });
      for (let i = 0; i < 2; i++)
        await client
          .machine(bank)
          .pay(1)
          .then(() => sleep(100));
      const cents = await client.machine(bank).cents();
      const leader = await cluster.leader();
      if (areStopped) for (const id of cluster.ids) if (id !== leader) await cluster.stop(id);
      await cluster.stop(leader);
      await restart(cluster, original);
      assert.equal(await balancesOf(cluster), [cents, cents, cents]);
    }));
}

test("a state is adopted although the majority needs a node that waits for a snapshot of it", () =>
  withBank(3, async (cluster) => {
    const client = await cluster.client();
    const api = client.machine(bank);
    await client.cluster.transferLeadership("n1");
    await cluster.stop("n3");
    await api.pay(2);
    await sleep(100);
    await cluster.ref(cluster.system(), "n2").ask({ type: "take-snapshot" }, { timeoutMs: 5_000 });
    await api.pay(1);
    await sleep(100);
    // The second write tells n2 that the command is committed. It does not learn that of the record.
    await api.pay(2);
    await api.pay(2);
    await Promise.all(["n2", "n1"].map((id) => cluster.stop(id)));
    const drifting = createDrifting();
    await Promise.all(["n2", "n3"].map((id) => start(cluster, id, drifting, { acceptReplay: 1_000 })));
    await adoptAsAdvised(cluster);
    await api.pay(2, { timeoutMs: 60_000 });
    assert.is(new Set(await balancesOf(cluster)).size, 1);
  }));

for (const nodes of [1, 3]) {
  test(`${nodes} nodes of a machine that is not deterministic give outcomes up only once for each decision`, () =>
    withBank(nodes, async (cluster) => {
      const api = (await cluster.client()).machine(bank);
      await api.pay(1);
      await sleep(100);
      const drifting = createDrifting();
      await restart(cluster, drifting);
      const acceptReplay = Number(/acceptReplay: (\d+)/.exec(await takeRefusal(cluster))?.[1]);
      await restart(cluster, drifting, { acceptReplay });
      cluster.fatal.all.length = 0;
      if (nodes > 1) await adoptAsAdvised(cluster);
      await eventually("the decision in the log", () => eventsOf(cluster, "state-adopted").length > 0);
      const balances = await balancesOf(cluster);
      assert.is(new Set(balances).size, 1);
      await restart(cluster, original);
      assert.equal(await balancesOf(cluster), balances);
      await api.pay(1);
      await restart(cluster, drifting, { acceptReplay });
      if (nodes === 1) await takeRefusal(cluster);
      else assert.is(await codeOf(sleep(5_000).then(() => api.cents())), "NO_LEADER");
    }));

  test(`${nodes} nodes name a command that has not ended before they run it again, and can skip it`, () =>
    withBank(nodes, async (cluster) => {
      /** Stops each node in the command, as far as its disk and the others can tell. */
      const startEndless = async (): Promise<void> => {
        await Promise.all([...cluster.nodes.keys()].map((id) => cluster.stop(id)));
        for (const id of cluster.ids) {
          let hasRun = false;
          const endless = extended(() => {
            hasRun = true;
          });
          const own = machineOf({ machines: [bankWith(endless)] });
          own.trim = () => assert.not(hasRun, "The node hangs.");
          await cluster.start(id, { machine: own });
        }
      };
      await startEndless();
      const api = (await cluster.client()).machine(bank);
      await api.pay(5);
      await sleep(100);
      const calls = [2, 1, 4].map((cents) => outcomeOf(api.pay(cents, { timeoutMs: 600_000 })));
      await eventually("a node to stop", () => cluster.fatal.all.length > 0);
      await startEndless();
      await eventually("a report", () => eventsOf(cluster, "command-resumed").length > 1);
      const { id = "" } = eventsOf(cluster, "command-resumed")[1] ?? {};
      assert.match(id, /^bank\.pay@\d+\.1$/);
      await restart(cluster, original, { skipCommands: [id] });
      assert.equal(await Promise.all(calls), ["done", "MACHINE_FAILED", "done"]);
      await eventually("the snapshots", () => eventsOf(cluster, "snapshot-taken").length >= nodes);
      await restart(cluster, original);
      assert.equal(await balancesOf(cluster), Array(nodes).fill(89));
    }));
}

test("a member that was down skips the command that the others have skipped, without the option", () =>
  withBank(3, async (cluster) => {
    const api = (await cluster.client()).machine(bank);
    await api.pay(5);
    await cluster.stop("n3");
    await sleep(100);
    const { lastIndex } = cluster.node(await cluster.leader()).status();
    const skipCommands = Array.from({ length: 30 }, (_, i) => `bank.pay@${lastIndex + i}.0`);
    const rename: Disk["rename"] = (from, to) =>
      to.endsWith(".snap")
        ? Promise.reject(new Error("No snapshot replaces the log."))
        : realEnvironment.disk.rename(from, to);
    const disk = { ...realEnvironment.disk, rename };
    for (const id of ["n1", "n2"]) {
      await cluster.stop(id);
      await start(cluster, id, original, { skipCommands, environment: { ...realEnvironment, disk } });
    }
    assert.is(await outcomeOf(api.pay(1)), "MACHINE_FAILED");
    await start(cluster, "n3", original);
    assert.equal(await balancesOf(cluster), [95, 95, 95]);
    assert.equal([cluster.fatal.all, eventsOf(cluster, "snapshot-installed")], [[], []]);
  }));

test("a command that a leader has completed is not skipped", () =>
  withBank(1, async (cluster) => {
    const api = (await cluster.client()).machine(bank);
    await restart(cluster, (_state, _cents, { index }) => index);
    const id = `bank.pay@${await api.pay(1)}.0`;
    await restart(cluster, (_state, _cents, { index }) => index, { skipCommands: [id] });
    assert.match(await takeRefusal(cluster), `remove "${id}" from the option skipCommands`);
  }));

test.run();
