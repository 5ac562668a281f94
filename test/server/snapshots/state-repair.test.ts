/** A node whose state differs from the majority's replaces it by that of another node, also after restarts and failures. */

import * as assert from "uvu/assert";
import { busy, ConclaveError } from "../../../src/platform/errors.ts";
import { EntryKind, logIndex, type Raft, term } from "../../../src/raft/index.ts";
import { isStateRight, type NodeContext } from "../../../src/server/context.ts";
import { StateRepair } from "../../../src/server/divergence/state-repair.ts";
import type { NodeAnswer, NodeMessage } from "../../../src/transport/protocol/node.ts";
import { turns } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { createContext, createPeer, follow, lead } from "../context.ts";

const ELECTION_TIMEOUT_MAX_MS = 600;

const test = suite("node: state repair");

function appendTo(raft: Raft, index: number, entryTerm: number): void {
  raft.log.append({
    index: logIndex(index),
    term: term(entryTerm),
    kind: EntryKind.noop,
    payload: new Uint8Array(0),
  });
  raft.commitIndex = logIndex(index);
}

/**
 * Node n1, a follower of n3 whose log is committed up to entry 10.
 *
 * @param divergedAt the index of a difference that an earlier process has recorded on the disk
 */
function bench(divergedAt: number | null = null) {
  const state = {
    divergedAt,
    /** Everything that happens, in order. */
    steps: [] as string[],
    /** The answers to the next requests for a snapshot. Further ones are rejected with `BUSY`. */
    answers: [] as (NodeAnswer | Promise<NodeAnswer> | ConclaveError)[],
    /** The next writes fail. */
    failingWrites: 0,
    /** The next writes end after these promises. */
    delays: [] as Promise<void>[],
    isFetchSuccessful: true,
    fetching: Promise.resolve(),
  };
  const write = async (step: string): Promise<void> => {
    await state.delays.shift();
    if (state.failingWrites > 0) {
      state.failingWrites--;
      throw new ConclaveError("DISK_FULL", "the disk is full");
    }
    state.steps.push(step);
  };
  const { clock, ...created } = createContext({
    store: {
      get divergedAt() {
        return state.divergedAt;
      },
      markDiverged: async (index) => {
        await write(`mark suspect ${index}`);
        state.divergedAt = index;
      },
      clearDiverged: async (index) => {
        await write(`clear suspect ${index}`);
        state.divergedAt = null;
        return [3];
      },
    },
  });
  const context: NodeContext = {
    ...created,
    clock,
    wake: () => void state.steps.push("wake"),
    onEvent: (event) => {
      const detail = "reason" in event ? event.reason : "index" in event ? event.index : "";
      state.steps.push(`${event.type} ${detail}`);
    },
  };
  const { raft, health, peers } = context;
  for (let index = 1; index <= 10; index++) appendTo(raft, index, 1);
  follow(raft, "n3");
  const repair = new StateRepair(context, {
    replaceState: async ({ from, snapshot }, isNeeded) => {
      state.steps.push(`fetch ${snapshot.index} of term ${snapshot.term} from ${from}`);
      await state.fetching;
      if (!isNeeded()) return false;
      if (state.isFetchSuccessful) repair.handleRestored(snapshot.index);
      return state.isFetchSuccessful;
    },
    take: async () => {
      await write("take snapshot");
      return 12;
    },
  });
  const answer = async (id: string, message: NodeMessage): Promise<NodeAnswer> => {
    if (message.type !== "take-repair-snapshot") {
      state.steps.push(`${message.type} ${id}`);
      return { type: "done" };
    }
    state.steps.push(`ask ${id} since ${message.agreedAt}`);
    const next = state.answers.shift() ?? busy("not yet", 1);
    if (next instanceof ConclaveError) throw next;
    return next;
  };
  const [n2, n3] = ["n2", "n3"].map((id) => createPeer(id, { answer: (message) => answer(id, message) }));
  if (n2 === undefined || n3 === undefined) throw new Error("both exist");
  const setConnected = (isConnected: boolean, ...changed: readonly (typeof n2)[]): void => {
    for (const peer of changed) {
      if (isConnected) peers.add(peer);
      else peers.remove(peer);
    }
    peers.update();
  };
  setConnected(true, n2, n3);
  /** Advances the time, and returns the steps since the last call. */
  const run = async (ms = 0): Promise<string[]> => {
    await turns();
    for (let left = ms; left > 0; left -= 10) {
      clock.advance(Math.min(10, left));
      await turns(2);
    }
    return state.steps.splice(0);
  };
  const { inputs, replica, failures } = created;
  return Object.assign(state, { clock, raft, replica, health, inputs, failures, repair, n2, n3, setConnected, run });
}

const snapshotAt = (index: number): NodeAnswer => ({ type: "snapshot", index, total: 100, origin: new Uint8Array(0) });
const isDiverged = ({ health }: ReturnType<typeof bench>): boolean => health.divergedAt !== null;
const startingWith = (steps: readonly string[], ...starts: readonly string[]): string[] =>
  steps.filter((step) => starts.some((start) => step.startsWith(start)));

test("the disk records the difference before another state is fetched, and the repair before the state is used again", async () => {
  const one = bench();
  assert.not(isDiverged(one));
  one.answers.push(snapshotAt(9));
  one.repair.start(7, ["n2", "n3"]);
  assert.ok(isDiverged(one));
  const { promise: cleared, resolve } = Promise.withResolvers<void>();
  one.delays.push(Promise.resolve(), cleared);
  const steps = await one.run();
  assert.equal(steps, ["diverged 7", "wake", "mark suspect 7", "ask n2 since 7", "fetch 9 of term 1 from n2"]);
  assert.equal(one.n2.messages, [{ type: "release-snapshot", index: 9 }]);
  assert.ok(isDiverged(one), "a crash would lose the repair");
  assert.equal(one.inputs, []);
  resolve();
  assert.equal(await one.run(), ["clear suspect 9", "repaired 9", "wake"]);
  assert.not(isDiverged(one));
  assert.equal(one.inputs, [{ type: "snapshot-lost", index: 3 }]);
  assert.equal(await one.run(10_000), []);
  assert.is(one.clock.timers, 0);
});

test("a restarted node continues the repair that the disk has recorded", async () => {
  const one = bench(7);
  assert.ok(isDiverged(one));
  assert.equal(await one.run(), []);
  one.answers.push(snapshotAt(10));
  one.repair.resume();
  const steps = await one.run();
  assert.equal(steps.slice(0, 3), ["diverged 7", "wake", "ask n2 since 7"]);
  assert.ok(steps.includes("clear suspect 10"));
});

test("members are asked in turn, the leader last; if none knows that its state is right, the leader starts a check", async () => {
  const one = bench();
  one.repair.start(7, []);
  const steps = await one.run(2_000);
  const round = ["ask n2 since 7", "ask n3 since 7", "compare n3"];
  assert.equal(startingWith(steps, "ask", "compare").slice(0, 6), [...round, ...round]);
  const delays = startingWith(steps, "repair-delayed");
  assert.equal(delays, ["repair-delayed not yet"], "reported once, and not in the first round");
  await one.run(60_000);
  const later = await one.run(120_000);
  assert.ok(later.length > 0 && later.length < 40, `${later.length} steps in two minutes`);
  one.answers.push(snapshotAt(9));
  assert.ok((await one.run(60_000)).includes("clear suspect 9"));
});

test("a repair that cannot proceed, because the disk is full or no member is connected, reports that and is retried", async () => {
  const one = bench();
  one.setConnected(false, one.n2, one.n3);
  one.failingWrites = 1;
  one.repair.start(7, ["n2"]);
  const steps = await one.run(1_000);
  assert.equal(steps.slice(0, 5), [
    "diverged 7",
    "wake",
    "repair-delayed the disk is full",
    "mark suspect 7",
    "repair-delayed No other member is connected.",
  ]);
  one.setConnected(true, one.n2);
  one.answers.push(snapshotAt(10));
  assert.ok((await one.run(10_000)).includes("clear suspect 10"));
});

test("a repaired state is not used until the disk has recorded the repair, which is retried", async () => {
  const one = bench(7);
  one.failingWrites = 3;
  one.answers.push(snapshotAt(10));
  one.repair.resume();
  assert.not((await one.run()).includes("clear suspect 10"));
  assert.ok(isDiverged(one));
  assert.equal(await one.run(2_000), ["clear suspect 10", "repaired 10", "wake"]);
  assert.not(isDiverged(one));
});

test("after a failed fetch, the next member is asked", async () => {
  const one = bench();
  one.isFetchSuccessful = false;
  one.answers.push(snapshotAt(9), new ConclaveError("DIVERGED", "its state is wrong, too"), snapshotAt(10));
  one.repair.start(7, ["n2", "n3"]);
  await one.run();
  one.isFetchSuccessful = true;
  const steps = startingWith(await one.run(3_000), "ask", "fetch");
  assert.equal(steps, ["ask n3 since 7", "ask n2 since 7", "fetch 10 of term 1 from n2"]);
});

test("a snapshot with a higher index is fetched once the log has reached that index", async () => {
  const one = bench();
  one.answers.push(snapshotAt(12));
  one.repair.start(7, ["n2", "n3"]);
  assert.equal(startingWith(await one.run(1_000), "fetch"), []);
  for (const index of [11, 12]) appendTo(one.raft, index, 2);
  assert.ok((await one.run(100)).includes("fetch 12 of term 2 from n2"));
});

test("a snapshot is released and not fetched if the log does not reach its index, or starts after it", async () => {
  const behind = bench();
  behind.answers.push(snapshotAt(12));
  behind.repair.start(7, ["n2", "n3"]);
  assert.equal(startingWith(await behind.run(11_000), "fetch"), []);
  assert.equal(behind.n2.messages, [{ type: "release-snapshot", index: 12 }]);

  const compacted = bench();
  compacted.raft.log.compact(logIndex(9));
  compacted.answers.push(snapshotAt(8));
  compacted.repair.start(7, ["n2", "n3"]);
  assert.equal(startingWith(await compacted.run(), "fetch"), []);
});

test("a fetched snapshot is not used if the leader has replaced the state first", async () => {
  const one = bench();
  const { promise, resolve } = Promise.withResolvers<void>();
  one.fetching = promise;
  one.answers.push(snapshotAt(10));
  one.repair.start(7, ["n2", "n3"]);
  await one.run();
  one.repair.handleRestored(9);
  resolve();
  assert.equal(await one.run(10_000), ["clear suspect 9", "repaired 9", "wake"]);
});

test("a snapshot from the leader ends the repair", async () => {
  const one = bench();
  one.repair.start(7, ["n2", "n3"]);
  await one.run();
  one.repair.handleRestored(20);
  assert.equal(await one.run(5_000), ["clear suspect 20", "repaired 20", "wake"]);
  assert.not(isDiverged(one));
  assert.equal(await one.run(60_000), []);
});

test("a state that agrees with the majority again is used once a new snapshot has replaced the older ones", async () => {
  const one = bench(7);
  one.repair.resume();
  await one.run();
  one.repair.confirm(6);
  assert.equal(startingWith(await one.run(), "take snapshot"), [], "the difference was found later");
  assert.not(isStateRight(one.health));
  one.failingWrites = 1;
  one.repair.confirm(7);
  assert.ok(isStateRight(one.health), "snapshots may be written");
  assert.ok(isDiverged(one));
  const steps = await one.run(1_000);
  assert.equal(startingWith(steps, "take", "clear", "agrees"), ["take snapshot", "clear suspect 12", "agrees-again 7"]);
  assert.not(isDiverged(one));
  assert.equal(await one.run(60_000), []);
});

test("a repair that ends after a new difference was found does not make the state usable", async () => {
  const one = bench(7);
  one.repair.resume();
  await one.run();
  const { promise, resolve } = Promise.withResolvers<void>();
  one.delays.push(Promise.resolve(), promise);
  one.repair.handleRestored(20);
  one.repair.handleRestored(21);
  await one.run();
  assert.not(isDiverged(one));
  one.repair.start(22, ["n2", "n3"]);
  resolve();
  const steps = startingWith(await one.run(), "mark", "clear", "repaired");
  assert.equal(steps, ["clear suspect 21", "mark suspect 22"]);
  assert.ok(isDiverged(one));
});

test("a difference that is found while the disk records the last repair is recorded after it", async () => {
  const one = bench(7);
  one.repair.resume();
  await one.run();
  const { promise, resolve } = Promise.withResolvers<void>();
  one.delays.push(promise);
  one.repair.handleRestored(20);
  await one.run();
  assert.ok(one.repair.startByOutcomes(22));
  await one.run();
  resolve();
  assert.equal(startingWith(await one.run(), "mark", "clear", "repaired"), ["clear suspect 20", "mark suspect 22"]);
  assert.is(one.divergedAt, 22);
});

test("a state can be repaired several times, and further differences during a repair are ignored", async () => {
  const one = bench();
  for (const index of [7, 9]) {
    one.answers.push(snapshotAt(10));
    one.repair.start(index, ["n2", "n3"]);
    one.repair.start(index + 1, ["n2", "n3"]);
    assert.equal(startingWith(await one.run(1_000), "diverged"), [`diverged ${index}`]);
    assert.not(isDiverged(one));
  }
});

test("a leader with other outcomes lets a voter lead that can't check its replay without a record", async () => {
  const one = bench();
  lead(one.raft);
  one.repair.startByOutcomes(7);
  await one.run();
  assert.equal(one.inputs, [{ type: "transfer", to: "n2" }]);
});

test("a node that becomes the leader stops waiting for the state of a follower that needs its snapshot", async () => {
  const one = bench();
  one.answers.push(new Promise(() => {}), new ConclaveError("DIVERGED", "wrong, too"));
  one.repair.startByOutcomes(7);
  assert.equal(startingWith(await one.run(), "ask"), ["ask n3 since 0"]);
  lead(one.raft);
  one.repair.maintain();
  assert.equal(await one.run(1_000), []);
  Object.assign(one.raft.role, { followers: new Map([["n3", { pendingSnapshot: { index: 5, term: 1 } }]]) });
  one.repair.maintain();
  assert.equal(startingWith(await one.run(1_000), "ask", "state-kept"), ["ask n2 since 0", "state-kept 7"]);
});

test("a leader with a wrong state transfers its leadership, and tries again after four election timeouts", () => {
  const { repair, raft, clock, inputs } = bench();
  repair.start(7, ["n2", "n3"]);
  repair.maintain();
  assert.equal(inputs, []);
  lead(raft);
  for (let i = 0; i < 2; i++) repair.maintain();
  assert.equal(inputs, [{ type: "transfer", to: null }]);
  clock.block(4 * ELECTION_TIMEOUT_MAX_MS);
  repair.maintain();
  assert.equal(inputs.slice(1), [{ type: "transfer", to: "n2" }]);
});

test("a leader with a wrong state tries each connected voter in turn, because the best one may be suspect, too", () => {
  const { repair, raft, clock, inputs, n2, setConnected } = bench(7);
  lead(raft);
  const getTargets = (count: number): unknown[] => {
    for (let i = 0; i < count; i++) {
      repair.maintain();
      clock.block(4 * ELECTION_TIMEOUT_MAX_MS);
    }
    return inputs.splice(0).map((input) => input.type === "transfer" && input.to);
  };
  assert.equal(getTargets(4), [null, "n2", "n3", null]);
  setConnected(false, n2);
  assert.equal(new Set(getTargets(2)), new Set([null, "n3"]));
});

test("a stopped node has no timer left, and does not continue a repair", async () => {
  const one = bench();
  one.repair.start(7, ["n2", "n3"]);
  await one.run();
  one.repair.stop();
  one.repair.handleRestored(9);
  one.repair.confirm(9);
  assert.equal(await one.run(60_000), []);
  assert.is(one.clock.timers, 0);
});

test.run();
