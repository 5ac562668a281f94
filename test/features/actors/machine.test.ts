/** The state machine that places and stores virtual actors. */

// @heavy @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import { dueTopic, MAX_TAKEN_ACTORS } from "../../../src/features/actors/machine/due-actors.ts";
import { actors, type SaveRequest } from "../../../src/features/actors/machine/machine.ts";
import { createPatch } from "../../../src/features/actors/machine/patch.ts";
import { type CallAttempt, GENERATION_MS } from "../../../src/features/actors/machine/saved-calls.ts";
import { decodeSlots, SLOTS, type SlotOwner, slotOf } from "../../../src/features/actors/machine/state.ts";
import { MAX_FAILURES } from "../../../src/features/actors/machine/version-1.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("actors: machine");

const newMachine = () => new TestMachine(actors);
type Machine = ReturnType<typeof newMachine>;

/** Each executor has a lease with its name. */
const join = (machine: Machine, executor: string, { version = 1, zone = "", prefer = "" } = {}) =>
  machine.command(
    "join",
    {
      executor,
      types: [{ name: "room", version, prefer: prefer || null }],
      zone: zone || null,
    },
    executor,
  );
const slotsOf = (machine: Machine): readonly SlotOwner[] => decodeSlots(machine.query("placement", { name: "room/" }));
const ownerOf = (machine: Machine, id: string): SlotOwner => {
  const found = slotsOf(machine).find(({ slot }) => slot === slotOf(id));
  assert.ok(found);
  return found;
};
const countsOf = (machine: Machine): Readonly<Record<string, number>> => {
  const counts: Record<string, number> = {};
  for (const { owner } of slotsOf(machine)) counts[`${owner}`] = (counts[`${owner}`] ?? 0) + 1;
  return counts;
};
/** Releases the slots that an executor is asked for. Returns their number. */
const releaseMoving = (machine: Machine, executor: string): number => {
  const moving = slotsOf(machine).filter(({ owner, isMoving }) => owner === executor && isMoving);
  const slots = moving.map(({ slot, token }) => ({ type: "room", slot, token }));
  if (slots.length > 0) machine.command("release", { executor, slots });
  return slots.length;
};
const saveRequest = (machine: Machine, given: Partial<SaveRequest> = {}): SaveRequest => ({
  name: "room/lobby",
  token: ownerOf(machine, "lobby").token,
  revision: 0,
  saveId: 1,
  actor: { version: 1, state: Uint8Array.of(1), timers: [] },
  results: [],
  timeMs: 0,
  ...given,
});
const callOf = (given: Partial<CallAttempt> = {}): CallAttempt => ({
  conversation: "a",
  number: 1,
  attempt: 1,
  sinceMs: 0,
  timer: null,
  ...given,
});
const name = "room/lobby";
const statusOf = (machine: Machine, call: CallAttempt): string => machine.query("status", { name, call }).type;
/** Saves the actor with some calls, as its current owner. */
const save = (machine: Machine, calls: readonly CallAttempt[], given: Partial<SaveRequest> = {}): void => {
  join(machine, "a");
  const results = calls.map((call) => [call, Uint8Array.of(7)] as const);
  machine.command(
    "save",
    saveRequest(machine, { revision: machine.query("load", { name }).revision, results, ...given }),
  );
};
const nextGeneration = (machine: Machine, given: Partial<SaveRequest> = {}): void => {
  machine.advance(GENERATION_MS);
  save(machine, [], given);
};

test("the first executor gets all slots, and each further executor its share, a few at a time", () => {
  const machine = newMachine();
  join(machine, "a");
  assert.equal(countsOf(machine), { a: SLOTS });
  join(machine, "b");
  assert.equal(countsOf(machine), { a: SLOTS }, "the owner first has to release the slots");
  const steps: number[] = [];
  for (let released = releaseMoving(machine, "a"); released > 0; released = releaseMoving(machine, "a"))
    steps.push(released);
  assert.equal(countsOf(machine), { a: SLOTS / 2, b: SLOTS / 2 });
  assert.ok(Math.max(...steps) <= 16, `${steps}`);
});

test("the slots of an executor whose lease has ended go to the others at once, with new fencing tokens", () => {
  const machine = newMachine();
  join(machine, "a");
  join(machine, "b");
  const before = ownerOf(machine, "lobby");
  machine.endLease("a");
  assert.equal(countsOf(machine), { b: SLOTS });
  assert.ok(ownerOf(machine, "lobby").token > before.token);
  machine.command("save", saveRequest(machine));
  machine.endLease("b");
  assert.equal(countsOf(machine), { null: SLOTS });
});

test("a former owner can't save, and learns that it has lost the actor", () => {
  const machine = newMachine();
  join(machine, "a");
  const stale = saveRequest(machine);
  assert.is(machine.command("save", stale), 1);
  machine.endLease("a");
  join(machine, "b");
  assert.throws(() => machine.command("save", { ...stale, revision: 1 }), /LOST/);
  assert.is(machine.command("save", saveRequest(machine, { revision: 1 })), 2);
});

test("a save that is sent twice takes effect once, also after later saves and after the actor was deleted", () => {
  const machine = newMachine();
  join(machine, "a");
  const first = saveRequest(machine, { results: [[callOf(), Uint8Array.of(7)]] });
  assert.is(machine.command("save", first), 1);
  assert.is(machine.command("save", first), 1);
  assert.throws(() => machine.command("save", { ...first, saveId: 2 }), /LOST/, "another save with the same revision");
  assert.is(machine.command("save", saveRequest(machine, { revision: 1, actor: null })), 2);
  assert.equal(machine.query("load", { name: "room/lobby" }), { actor: null, revision: 2, joinCount: 0 });
  assert.throws(() => machine.command("save", first), /LOST/);
  assert.is(machine.command("save", saveRequest(machine, { revision: 2 })), 3);
});

test("a change is applied only to the save from which it was computed", () => {
  const machine = newMachine();
  const state = createPatch(Uint8Array.of(1), Uint8Array.of(1, 2));
  const change = (baseId: number, timers: number[] = [], patch = state) =>
    save(machine, [], { saveId: 9, actor: { version: 1, baseId, state: patch, timers } });
  assert.throws(() => change(1), /LOST/, "there is no state");
  save(machine, [], { saveId: 1 });
  assert.throws(() => change(2), /LOST/, "the revision fits, as it may after a restore");
  assert.throws(() => change(1, [0]), /INVALID_ARGUMENT/);
  assert.throws(() => change(1, [], state.subarray(1)), /INVALID_ARGUMENT/);
  change(1);
  const repeated = { revision: 1, saveId: 9, actor: { version: 1, baseId: 1, state, timers: [] } };
  assert.is(machine.command("save", saveRequest(machine, repeated)), 2);
  assert.equal(machine.query("load", { name }).actor?.state, Uint8Array.of(1, 2));
});

test("a call takes effect once, whichever process repeats it", () => {
  const machine = newMachine();
  join(machine, "a");
  const results = [[callOf(), Uint8Array.of(7)]] as const;
  machine.command("save", saveRequest(machine, { results }));
  machine.endLease("a");
  join(machine, "b");
  assert.throws(() => machine.command("save", saveRequest(machine, { revision: 1, results })), /REPEATED/);
  const status = machine.query("status", { name, call: callOf({ attempt: 2 }) });
  assert.equal(status, { type: "saved", result: Uint8Array.of(7) });
});

test("the last call of a conversation replaces the earlier ones, and they can't be saved again", () => {
  const machine = newMachine();
  save(machine, [callOf()]);
  const { bytes } = machine;
  save(machine, [callOf({ number: 2 })]);
  assert.is(machine.bytes, bytes);
  assert.equal(
    [1, 2, 3].map((number) => statusOf(machine, callOf({ number }))),
    ["closed", "saved", "new"],
  );
  assert.throws(() => save(machine, [callOf()]), /REPEATED/);
  assert.throws(() => save(machine, [callOf({ number: 3 }), callOf({ number: 3 })]), /REPEATED/);
  assert.is(
    machine.query("status", { name: "cart/1", call: callOf() }).type,
    "new",
    "other types have other conversations",
  );
  assert.throws(() => save(machine, [callOf({ conversation: "x".repeat(401) })]), /INVALID_ARGUMENT/);
});

test("a call is kept for two generations, and can't be saved again after that", () => {
  const machine = newMachine();
  save(machine, [callOf()]);
  nextGeneration(machine);
  assert.is(statusOf(machine, callOf()), "saved");
  const later = callOf({ number: 2, sinceMs: machine.query("generation", undefined) });
  nextGeneration(machine);
  assert.is(statusOf(machine, callOf()), "forgotten");
  assert.throws(() => save(machine, [callOf()]), /REPEATED/);
  save(machine, [later]);
});

test("after a call was closed, only later attempts can be saved", () => {
  const machine = newMachine();
  const close = (attempt: number): string => machine.command("closeCall", { name, call: callOf({ attempt }) }).type;
  assert.is(close(2), "new");
  for (const attempt of [1, 2]) assert.throws(() => save(machine, [callOf({ attempt })]), /REPEATED/);
  save(machine, [callOf({ attempt: 3 })]);
  assert.is(close(4), "saved");
});

test("the calls of a scheduled method are kept until two generations after its timer", () => {
  const machine = newMachine();
  const timers = [{ id: "t", atMs: 0, method: "ring", args: new Uint8Array(), failures: 0 }];
  const actor = { version: 1, state: Uint8Array.of(1), timers };
  const call = callOf({ timer: { name, id: "t", failures: 0 } });
  save(machine, [], { actor });
  for (let i = 0; i < 3; i++) nextGeneration(machine, { actor });
  save(machine, [call], { actor });
  for (let i = 0; i < 3; i++) nextGeneration(machine, { actor });
  save(machine, []);
  nextGeneration(machine);
  assert.is(statusOf(machine, call), "saved");
  nextGeneration(machine);
  assert.is(statusOf(machine, call), "forgotten");
});

const timerAt = (atMs: number, failures = 0) => ({
  id: `${atMs}`,
  atMs,
  method: "ring",
  args: Uint8Array.of(),
  failures,
});
const withTimers = (...timers: ReturnType<typeof timerAt>[]) => ({ version: 1, state: Uint8Array.of(1), timers });

/** Returns the ids of the calls that an executor takes. */
const take = (machine: Machine, executor: string): string[] =>
  machine
    .command("takeCalls", { executor, maxActors: MAX_TAKEN_ACTORS })
    .actors.flatMap((calls) => calls.map(({ id }) => id));

/** Saves an actor with calls that are due, or with none. The id of each call is its number. */
function saveDue(machine: Machine, id: string, ...numbers: number[]): void {
  const name = `room/${id}`;
  const [{ revision }, { token }] = [machine.query("load", { name }), ownerOf(machine, id)];
  const actor = withTimers(...numbers.map((atMs) => timerAt(atMs)));
  machine.command("save", saveRequest(machine, { name, token, revision, actor, timeMs: 10_000 }));
  machine.advance(0);
}

/** Ends the lease of the executor "a", lets it join again, and returns the calls that it takes. */
function crash(machine: Machine): string[] {
  machine.endLease("a");
  join(machine, "a");
  return take(machine, "a");
}

const setAsideOf = (machine: Machine) => machine.query("setAside", { skip: 0 }).calls.map(({ id }) => id);

test("a scheduled call is due after its delay by the clock of its executor, until the actor saves its outcome", () => {
  const machine = newMachine();
  join(machine, "a");
  save(machine, [], { actor: withTimers(timerAt(1_100), timerAt(1_050), timerAt(7), timerAt(5)), timeMs: 1_000 });
  machine.advance(49);
  assert.equal([take(machine, "b"), take(machine, "a"), take(machine, "a")], [[], ["5", "7"], []]);
  save(machine, [], { actor: withTimers(timerAt(1_100), timerAt(7), { ...timerAt(5, 1), atMs: 60 }), timeMs: 0 });
  machine.advance(60);
  assert.equal([take(machine, "a"), machine.changes(dueTopic("a")).length], [[], 1]);
  save(machine, [], { actor: withTimers(timerAt(1_100), timerAt(5, 1)) });
  assert.equal([take(machine, "a"), machine.changes(dueTopic("a")).length], [["1100", "5"], 2]);
  save(machine, [], { actor: null });
  assert.equal([crash(machine), machine.timers], [[], 1]);
});

test("an executor takes the due calls of a limited number of actors, also those that fell due without an executor", () => {
  const machine = newMachine();
  join(machine, "a");
  for (let i = 0; i < MAX_TAKEN_ACTORS + 2; i++) saveDue(machine, `${i}`, i);
  const [first = ""] = crash(machine);
  assert.equal(take(machine, "a"), []);
  saveDue(machine, first);
  assert.is(take(machine, "a").length, 1);
});

test("of the calls that ran in crashed processes, only the one that ran alone in the third is set aside", () => {
  const machine = newMachine();
  join(machine, "a");
  saveDue(machine, "x", 1, 2, 3);
  assert.equal([take(machine, "a"), crash(machine), crash(machine)], [["1", "2", "3"], ["1", "2", "3"], ["1"]]);
  saveDue(machine, "x", 2, 3);
  assert.equal([take(machine, "a"), crash(machine), setAsideOf(machine)], [["2"], ["3"], ["2"]]);
  assert.is(machine.metrics["conclave_actor_calls_set_aside"], 1);
  saveDue(machine, "x");
  assert.equal(setAsideOf(machine), []);
});

test("a suspect that has crashed beside other calls runs alone before it is set aside", () => {
  const machine = newMachine();
  join(machine, "a");
  saveDue(machine, "x", 1);
  assert.equal([take(machine, "a"), crash(machine), crash(machine)], [["1"], ["1"], ["1"]]);
  saveDue(machine, "y", 2);
  assert.equal([take(machine, "a"), crash(machine), take(machine, "a")], [["2"], ["1"], []]);
  assert.equal([setAsideOf(machine), crash(machine), setAsideOf(machine)], [[], ["2"], ["1"]]);
});

test("calls that are only due, or that an executor has returned, are not blamed for crashes", () => {
  const machine = newMachine();
  join(machine, "a");
  saveDue(machine, "x", 1);
  for (let i = 0; i < 5; i++) {
    machine.endLease("a");
    join(machine, "a");
    assert.equal(take(machine, "a"), ["1"]);
    machine.command("returnCalls", { executor: "a", name: "room/x", ids: ["1"] });
    assert.equal(crash(machine), []);
    machine.advance(60_000);
  }
  assert.equal(setAsideOf(machine), []);
});

test("slots stay in the preferred zone as long as an executor of it lives", () => {
  const machine = newMachine();
  join(machine, "a", { zone: "eu", prefer: "us" });
  join(machine, "b", { zone: "us", prefer: "us" });
  while (releaseMoving(machine, "a") > 0);
  assert.equal(countsOf(machine), { b: SLOTS });
  machine.endLease("b");
  assert.equal(countsOf(machine), { a: SLOTS });
});

test("a type of actors is deleted when no executor runs it and none of its actors was saved", () => {
  const machine = newMachine();
  const joinWith = (name: string) =>
    machine.command("join", { executor: "a", types: [{ name, version: 1, prefer: null }], zone: null }, "a");
  for (let i = 0; i < 200; i++) {
    joinWith(`type-${i}`);
    machine.endLease("a");
  }
  join(machine, "a");
  machine.command("save", saveRequest(machine));
  machine.endLease("a");
  assert.is(machine.query("load", { name: "room/lobby" }).revision, 1);
});

test("an executor that leaves keeps its slots until it has released them, whatever other executors do", () => {
  const machine = newMachine();
  join(machine, "a");
  const { token } = ownerOf(machine, "lobby");
  machine.command("join", { executor: "a", types: [], zone: null }, "a"); // Its current calls still run.
  join(machine, "b");
  machine.endLease("b");
  assert.equal([ownerOf(machine, "lobby").owner, ownerOf(machine, "lobby").token], ["a", token]);
  machine.endLease("a");
  assert.equal(slotsOf(machine), []);
});

test("old calls are forgotten without a save, which may be rejected for the quota", () => {
  const machine = newMachine();
  save(machine, [callOf()]);
  machine.advance(GENERATION_MS);
  assert.is(statusOf(machine, callOf()), "saved");
  machine.advance(GENERATION_MS);
  assert.is(statusOf(machine, callOf()), "forgotten");
  assert.is(machine.timers, 0, "without calls, nothing is written");
});

test("a list has only the actors whose names begin with its prefix", () => {
  const machine = newMachine();
  save(machine, []);
  const list = (prefix: string) => machine.query("list", { name: prefix, slot: slotOf("lobby") }).ids;
  assert.equal([list("room/"), list("room/lob"), list("room/team/")], [["lobby"], ["lobby"], []]);
});

test("a list continues after the last id of the previous page", () => {
  const machine = newMachine();
  join(machine, "a");
  const ids = Array.from({ length: 2_000 }, (_, i) => `x${i}`).filter((id) => slotOf(id) === 0);
  for (const id of ids) saveDue(machine, id);
  const [after, ...rest] = ids.toSorted();
  assert.equal(machine.query("list", { name: "room/", slot: 0, after }), { ids: rest, more: false });
});

/** Lets the one-way calls that are due fail, and waits until they are due again. Returns their ids. */
function failDue(machine: Machine): string[] {
  const calls = machine.command("takeCalls", { executor: "a", maxActors: 256 }).actors.flat();
  const receipts = calls.map(({ id, failures }) => ({ id, failures, repeatMs: 1_000 }));
  save(machine, [], { receipts });
  if (calls.length > 0) assert.throws(() => save(machine, [], { receipts }), /REPEATED/);
  machine.advance(1_000);
  return calls.map(({ id }) => id);
}

const failingOf = (machine: Machine) => machine.query("failing", { after: null }).calls.map(({ id }) => id);

test("version 2 repeats a one-way call that was failing in version 1, but none that version 1 has set aside", async () => {
  const machine = newMachine();
  machine.version = 1;
  const send = () => save(machine, [], { sent: [[name, "say", Uint8Array.of(1)]] });
  send();
  const [old = ""] = failDue(machine);
  send();
  for (let failures = 2; failures < MAX_FAILURES; failures++) failDue(machine);
  const young = failDue(machine).find((id) => id !== old);
  assert.equal([setAsideOf(machine), failingOf(machine)], [[old], [young]]);
  machine.version = 2;
  await machine.restart();
  for (let i = 0; i < 3; i++) assert.equal(failDue(machine), [young]);
  assert.equal([setAsideOf(machine), failingOf(machine)], [[old], [young]]);
  machine.command("resumeSetAside", { id: old, isDiscarded: false });
  for (let i = 0; i < 3; i++) assert.equal(failDue(machine), [young, old]);
  assert.equal([setAsideOf(machine), machine.metrics["conclave_actor_calls_failing"]], [[], 2]);
});

test("the slots with due calls take turns, also after a rejected save and after a snapshot", async () => {
  const machine = newMachine();
  join(machine, "a");
  const [x1 = "", x2 = ""] = Array.from({ length: 2_000 }, (_, i) => `x${i}`).filter((id) => slotOf(id) === 0);
  for (const [i, id] of [x1, x2, "y", "z"].entries()) saveDue(machine, id, i);
  const takeUpTo = (maxActors: number) =>
    machine.command("takeCalls", { executor: "a", maxActors }).actors.map(([call]) => call?.name);
  assert.equal(takeUpTo(1), [`room/${x1}`]);
  const { content } = machine;
  const receipts = [{ id: "2", failures: 0, repeatMs: null }];
  const rejected = saveRequest(machine, { name: "room/y", token: ownerOf(machine, "y").token, revision: 1, receipts });
  assert.throws(() => machine.command("save", rejected), /REPEATED/);
  assert.is(machine.content, content);
  assert.equal(takeUpTo(2), ["room/y"]);
  await machine.restart();
  assert.equal(takeUpTo(4), ["room/z", `room/${x2}`]);
});

test("the memory of old calls is freed, even if they are too many for one command", () => {
  const machine = newMachine();
  save(machine, [callOf()]);
  machine.advance(3 * GENERATION_MS);
  const { quotaBytes } = machine;
  const sinceMs = machine.query("generation", undefined);
  const calls = Array.from({ length: 6_000 }, (_, i) => callOf({ conversation: `${i}`, sinceMs }));
  machine.command("save", saveRequest(machine, { revision: 1, results: calls.map((call) => [call, Uint8Array.of()]) }));
  machine.advance(2 * GENERATION_MS);
  assert.equal([machine.quotaBytes, machine.timers], [quotaBytes, 0]);
});

test("an executor that takes the slots of an ended executor needs no capacity for them", () => {
  const machine = newMachine();
  save(machine, []);
  machine.endLease("a");
  machine.quota = { ...machine.quota, findShortage: () => ({ machine: "actors", name: "" }) };
  join(machine, "b");
  assert.is(machine.query("executors", undefined).length, 1);
});

test.run();
