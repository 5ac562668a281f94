/** Machines that are defined with `defineMachine`: commands and queries, timers, changes and snapshots. */

// @deno-in-full

import * as assert from "uvu/assert";
import * as v from "valibot";
import { decodeValue } from "../../../src/base/codec/value-codec.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import type { ApplyContext, Timers } from "../../../src/machine/index.ts";
import { Machines } from "../../../src/machine/machines.ts";
import { UNLIMITED } from "../../../src/machine/quota.ts";
import { type AnyMachine, defineChanges, defineMachine, Rejection } from "../../../src/machine/typed/definition.ts";
import { NO_NAME, Tables } from "../../../src/machine/typed/tables.ts";
import { validateArgs } from "../../../src/machine/typed/validate-args.ts";
import {
  type CallResult,
  decodeCallResult,
  decodeTypedChanges,
  encodeCall,
  type TypedChangesPage,
} from "../../../src/transport/protocol/machine-calls.ts";
import { Numbers } from "../../support/numbers.ts";
import { suite } from "../../support/suite.ts";

const test = suite("typed machine");

type Moved = { readonly from: string; readonly to: string; readonly amount: number };

class Bank extends Numbers {
  readonly history = this.addTable<{ readonly id: string }>("history");

  get opened(): string[] {
    return Array.from(this.history.valuesOf(NO_NAME), ({ id }) => id);
  }
}

const bank = defineMachine({
  name: "bank",
  state: () => new Bank(),
  changes: defineChanges<Moved>({ maxCount: 3 }),
  args: { open: v.object({ name: v.pipe(v.string(), v.minLength(1)) }) },
  commands: {
    open(state, { name }: { name: string }) {
      if (state.get(name) !== null) throw new Rejection("EXISTS", { name });
      state.add(name, 0);
      state.history.put(NO_NAME, { id: name });
      return state.ids.length;
    },
    transfer(state, { from, to, amount }: Moved, context) {
      state.add(to, amount);
      const left = state.add(from, -amount);
      context.emit({ from, to, amount }, amount % 2 === 0 ? "even" : "odd");
      context.setTimer("audit", 1_000, "audit");
      if (left < -100) throw new Rejection("INSUFFICIENT_FUNDS", { left, opened: state.opened });
      if (amount === 13) throw new TypeError("a bug");
      return { left, token: amount === 17 ? Symbol("s") : context.fencingToken() };
    },
    audit(state, _args: undefined, context) {
      state.history.put(NO_NAME, { id: `audited at ${context.loggedAt}` });
    },
  },
  queries: {
    balance: (state, { name }: { name: string }) => state.get(name),
    opened: (state) => state.opened,
    revision: (_state, _args: undefined, context) => context.revision,
  },
});

/** The machines of one node. Each command is a new entry of the log. */
class Fixture {
  readonly set = new Map<string, { readonly delayMs: number; readonly data: Uint8Array }>();
  index = 0;
  version = 1;
  readonly machines: Machines;

  constructor(...definitions: readonly AnyMachine[]) {
    this.machines = new Machines(new KeyValueMachine(), definitions);
  }

  context(position = 0): ApplyContext {
    const timers: Timers = {
      set: (id, delayMs, { data = new Uint8Array(0) } = {}) => void this.set.set(id, { delayMs, data }),
      clear: (id) => void this.set.delete(id),
    };
    return {
      caller: null,
      version: this.version,
      index: ++this.index,
      position,
      loggedAt: 1_000 * this.index,
      elapsedMs: this.index,
      timers,
      quota: UNLIMITED,
      attachments: { hasLease: () => false, attach: () => {}, detach: () => {} },
    };
  }

  fire(id: string): void {
    this.machines.fire(id, this.set.get(id)?.data ?? new Uint8Array(0), this.context());
  }

  do(machineName: string, name: string, args?: unknown): CallResult {
    const call = encodeCall({ name: machineName }, { type: "command", name, args });
    return decodeCallResult(this.machines.apply(call, this.context()));
  }

  ask(machineName: string, name: string, args?: unknown): CallResult {
    return decodeCallResult(this.machines.query(encodeCall({ name: machineName }, { type: "query", name, args })));
  }

  changes(machineName: string, fromRevision: number, topic: string | null = null): TypedChangesPage {
    const bytes = this.machines.query(
      encodeCall({ name: machineName }, { type: "changes", topic, fromRevision, limit: 10 }),
    );
    return decodeTypedChanges(bytes);
  }
}

/** Returns a bank with the account "ann". */
const bankWithAnn = (): Fixture => {
  const fixture = new Fixture(bank);
  assert.equal(fixture.do("bank", "open", { name: "ann" }), { type: "done", value: 1 });
  return fixture;
};

const piecesOf = (machines: Machines): Uint8Array[] => [...machines.snapshot()].map((piece) => piece.slice());

async function* from(pieces: readonly Uint8Array[]): AsyncGenerator<Uint8Array> {
  yield* pieces;
}

test("a command changes the state and returns its result", () => {
  const fixture = bankWithAnn();
  const result = fixture.do("bank", "transfer", { from: "ann", to: "bob", amount: 5 });
  assert.equal(result, { type: "done", value: { left: -5, token: 1 } });
  assert.equal(fixture.ask("bank", "balance", { name: "bob" }), { type: "done", value: 5 });
  assert.equal(fixture.ask("bank", "opened"), { type: "done", value: ["ann"] });
});

test("a command that throws changes nothing, whether it is a rejection or a bug", () => {
  const fixture = bankWithAnn();
  fixture.do("bank", "transfer", { from: "ann", to: "bob", amount: 5 });
  const [before, timers] = [piecesOf(fixture.machines), [...fixture.set]];
  const result = fixture.do("bank", "transfer", { from: "ann", to: "bob", amount: 500 });
  assert.is(result.type === "rejected" && result.code, "INSUFFICIENT_FUNDS");
  assert.equal(result.type === "rejected" && result.details, { left: -505, opened: ["ann"] });
  assert.throws(() => fixture.do("bank", "transfer", { from: "ann", to: "bob", amount: 13 }), /a bug/);
  assert.throws(
    () => fixture.do("bank", "transfer", { from: "ann", to: "bob", amount: 17 }),
    /token: a symbol can't be stored/,
  );
  assert.equal(piecesOf(fixture.machines), before);
  assert.equal([...fixture.set], timers);
});

const UNAVAILABLE = { type: "error", code: "MACHINE_INACTIVE", message: "", details: undefined };

test("calls of unknown names, unknown machines or with invalid bytes are rejected", () => {
  const fixture = bankWithAnn();
  for (const name of ["missing", "toString", "balance"]) assert.equal(fixture.do("bank", name), UNAVAILABLE);
  assert.equal(fixture.ask("bank", "open"), UNAVAILABLE);
  assert.equal(fixture.do("unknown", "open"), UNAVAILABLE);
  assert.equal(fixture.ask("unknown", "open"), UNAVAILABLE);
  const call = encodeCall({ name: "bank" }, { type: "command", name: "open", args: undefined });
  for (const bytes of [call.subarray(0, -1), Uint8Array.of(...call, 1)]) {
    const response = decodeCallResult(fixture.machines.apply(bytes, fixture.context()));
    assert.is(response.type === "rejected" && response.code, "BAD_CALL");
  }
});

test("below the cluster version that has added a command, the command is rejected like an unknown one", () => {
  const fixture = new Fixture({ ...bank, since: { open: 2 } });
  assert.equal(fixture.do("bank", "open", { name: "ann" }), UNAVAILABLE);
  fixture.version = 2;
  assert.equal(fixture.do("bank", "open", { name: "ann" }), { type: "done", value: 1 });
});

test("a timer applies its command, and its id is separate from those of other machines", () => {
  const fixture = bankWithAnn();
  fixture.do("bank", "transfer", { from: "ann", to: "bob", amount: 1 });
  assert.is(fixture.set.get("bank:audit")?.delayMs, 1_000);
  fixture.fire("bank:audit");
  const opened = ["ann", `audited at ${1_000 * fixture.index}`];
  assert.equal(fixture.ask("bank", "opened"), { type: "done", value: opened });
});

test("a client can't call a command that only timers may call", () => {
  const notes = defineMachine({
    name: "notes",
    state: () => new Numbers(),
    timerCommands: ["forget"],
    commands: {
      add(state, id: string, context) {
        state.add(id);
        context.setTimer(id, 10, "forget", id);
      },
      forget: (state, id: string) => state.delete(id),
    },
    queries: { count: (state) => state.ids.length },
  });
  const fixture = new Fixture(notes);
  fixture.do("notes", "add", "a");
  const called = fixture.do("notes", "forget", "a");
  assert.is(called.type === "rejected" && called.code, "BAD_CALL");
  assert.equal(fixture.ask("notes", "count"), { type: "done", value: 1 });
  fixture.fire("notes:a");
  assert.equal(fixture.ask("notes", "count"), { type: "done", value: 0 });
});

test("changes are kept in order, up to the declared number", () => {
  const fixture = bankWithAnn();
  assert.equal(fixture.changes("bank", 0), { type: "changes", changes: [], nextRevision: 1 });
  for (let amount = 1; amount <= 5; amount++) fixture.do("bank", "transfer", { from: "ann", to: "bob", amount });
  assert.equal(fixture.changes("bank", 2), { type: "compacted", firstRevision: 3 });
  const page = fixture.changes("bank", 4);
  const seen = page.type === "changes" ? page.changes.map(({ revision, bytes }) => [revision, decodeValue(bytes)]) : [];
  assert.equal(seen, [
    [4, { from: "ann", to: "bob", amount: 4 }],
    [5, { from: "ann", to: "bob", amount: 5 }],
  ]);
});

test("subscribers of a topic receive only its changes, and wait while there are none", () => {
  const fixture = bankWithAnn();
  for (let amount = 1; amount <= 3; amount++) fixture.do("bank", "transfer", { from: "ann", to: "bob", amount });
  const page = fixture.changes("bank", 1, "even");
  assert.equal(page.type === "changes" && page.changes.map(({ revision }) => revision), [2]);
  assert.is(page.type === "changes" && page.nextRevision, 4);
  assert.equal(fixture.ask("bank", "revision"), { type: "done", value: 3 });
  const ask = (topic: string, fromRevision: number): Uint8Array | null =>
    fixture.machines.poll(encodeCall({ name: "bank" }, { type: "changes", topic, fromRevision, limit: 10 }));
  assert.is(ask("even", 3), null);
  assert.ok(ask("odd", 3));
});

test("subscribers of a quiet topic continue from a later revision before older changes are dropped", () => {
  const fixture = bankWithAnn();
  const reported: string[] = [];
  fixture.machines.onChange((notice) => void reported.push(notice.type === "changed" ? notice.key : notice.type));
  const query = (fromRevision: number): Uint8Array =>
    encodeCall({ name: "bank" }, { type: "changes", topic: "even", fromRevision, limit: 10 });
  assert.equal(fixture.machines.topicOf(query(1)), { machine: "bank", prefix: "4:even" });
  let next = 1;
  for (let i = 0; i < 10; i++) {
    fixture.do("bank", "transfer", { from: "ann", to: "bob", amount: 1 });
    const bytes = reported.splice(0).includes("progress") ? fixture.machines.poll(query(next)) : null;
    const page = bytes === null ? null : decodeTypedChanges(bytes);
    if (page === null) continue;
    assert.is(page.type, "changes");
    if (page.type === "changes") next = page.nextRevision;
  }
  fixture.do("bank", "transfer", { from: "ann", to: "bob", amount: 2 });
  assert.equal(reported.slice(0, 1), ["4:even"]);
  const page = fixture.changes("bank", next, "even");
  assert.equal(page.type === "changes" && page.changes.map(({ revision }) => revision), [11]);
});

test("subscribers of a quiet topic continue from a later revision also if large changes follow many small ones", () => {
  const busy = defineMachine({
    name: "busy",
    state: () => new Tables(),
    changes: defineChanges<string>(),
    commands: {
      emit(_state, { count, length }: { count: number; length: number }, context) {
        for (let i = 0; i < count; i++) context.emit("x".repeat(length), "other");
      },
    },
  });
  const fixture = new Fixture(busy);
  fixture.do("busy", "emit", { count: 9_000, length: 100 });
  let next = 9_001;
  let isDue = false;
  fixture.machines.onChange(({ type }) => {
    isDue ||= type === "progress";
  });
  for (let i = 0; i < 60; i++) {
    fixture.do("busy", "emit", { count: 1, length: 300_000 });
    if (!isDue) continue;
    isDue = false;
    const call = encodeCall({ name: "busy" }, { type: "changes", topic: "quiet", fromRevision: next, limit: 10 });
    const bytes = fixture.machines.poll(call);
    const page = bytes === null ? null : decodeTypedChanges(bytes);
    if (page?.type === "changes") next = page.nextRevision;
    else assert.is(page, null);
  }
  assert.ok(next > 9_040);
});

test("a snapshot with more changes than the machine keeps now can be restored", async () => {
  const log = (maxCount: number) =>
    defineMachine({
      name: "log",
      state: () => new Tables(),
      changes: defineChanges<number>({ maxCount }),
      commands: { emit: (_state, n: number, context) => context.emit(n) },
    });
  const before = new Fixture(log(100));
  for (let n = 1; n <= 50; n++) before.do("log", "emit", n);
  const after = new Fixture(log(10));
  await after.machines.restore(from(piecesOf(before.machines)));
  assert.equal(after.changes("log", 1), { type: "compacted", firstRevision: 41 });
});

test("a topic that a snapshot could not store fails its command, and leaves the size of the state alone", () => {
  const echo = defineMachine({
    name: "echo",
    state: () => new Tables(),
    changes: defineChanges<number>(),
    commands: { emit: (_state, topic: string, context) => context.emit(1, topic) },
  });
  const fixture = new Fixture(echo);
  const { bytes } = fixture.machines;
  for (const topic of [7, null, {}]) assert.throws(() => fixture.do("echo", "emit", topic), /topic must be/);
  assert.is(fixture.machines.bytes, bytes);
});

test("a subscriber finds the change of its topic after any number of others", () => {
  const busy = defineMachine({
    name: "busy",
    state: () => new Tables(),
    changes: defineChanges<number>({ maxCount: 65_536 }),
    commands: {
      emit(_state, { topic, count }: { topic: string; count: number }, context) {
        for (let i = 0; i < count; i++) context.emit(i, topic);
      },
    },
  });
  const fixture = new Fixture(busy);
  fixture.do("busy", "emit", { topic: "others", count: 50_000 });
  fixture.do("busy", "emit", { topic: "own", count: 1 });
  for (let fromRevision = 30_001; ;) {
    const query = { type: "changes", topic: "own", fromRevision, limit: 10 } as const;
    const page = decodeTypedChanges(fixture.machines.poll(encodeCall({ name: "busy" }, query)) ?? new Uint8Array());
    if (page.type !== "changes") throw new Error(page.type);
    fromRevision = page.nextRevision;
    if (page.changes.length === 0) continue;
    assert.equal(
      page.changes.map(({ revision }) => revision),
      [50_001],
    );
    break;
  }
});

test("a snapshot contains the state, changes and tokens at the time it was taken", async () => {
  const fixture = bankWithAnn();
  await fixture.machines.apply(new Uint8Array([1]), fixture.context());
  for (let amount = 1; amount <= 5; amount++) fixture.do("bank", "transfer", { from: "ann", to: "bob", amount });
  const taken = fixture.machines.snapshot();
  const before = piecesOf(fixture.machines);
  const next = fixture.do("bank", "transfer", { from: "ann", to: "bob", amount: 6 });
  const pieces = [...taken];
  assert.equal(pieces, before);
  const other = new Fixture(bank);
  await other.machines.restore(from(pieces));
  assert.equal(piecesOf(other.machines), before);
  other.index = fixture.index - 1;
  assert.equal(other.do("bank", "transfer", { from: "ann", to: "bob", amount: 6 }), next);
  assert.equal(piecesOf(other.machines), piecesOf(fixture.machines));
});

/** The first byte of the root machine's pieces. The replicated state checks their number. */
const ROOT = 3;

test("restoring a snapshot without one of its pieces fails and changes nothing", async () => {
  const fixture = bankWithAnn();
  const pieces = piecesOf(fixture.machines);
  const other = bankWithAnn();
  other.do("bank", "open", { name: "eve" });
  const before = piecesOf(other.machines);
  for (const [i] of pieces.filter((piece) => piece[0] !== ROOT).entries()) {
    const damaged = pieces.filter((_, at) => at !== i);
    const error = await other.machines.restore(from(damaged)).then(
      () => null,
      (reason: unknown) => reason,
    );
    assert.instance(error, Error, `without piece ${i}`);
    assert.equal(piecesOf(other.machines), before);
  }
});

test("a snapshot with a machine that the node does not have is rejected", async () => {
  const pieces = piecesOf(bankWithAnn().machines);
  const error = await new Fixture().machines.restore(from(pieces)).catch((reason: unknown) => reason);
  assert.is(String(error), 'RangeError: there is no machine "bank"');
});

test("arguments are validated with their schema, which has to be synchronous", () => {
  assert.equal(validateArgs(bank, "open", { name: "a", more: 1 }), { name: "a" });
  assert.equal(validateArgs(bank, "transfer", "anything"), "anything");
  assert.throws(() => validateArgs(bank, "open", { name: "" }), /bank\.open: name: /);
  const auction = { name: "auction", args: { bid: v.tuple([v.object({ cents: v.number() })]) } };
  assert.throws(() => validateArgs(auction, "bid", [{ cents: "7" }]), /auction\.bid: args\[0\]\.cents: /);
  const slow = { "~standard": { version: 1 as const, vendor: "test", validate: async () => ({ value: 1 }) } };
  assert.throws(() => validateArgs({ ...bank, args: { open: slow } }, "open", 1), /must be synchronous/);
});

test.run();
