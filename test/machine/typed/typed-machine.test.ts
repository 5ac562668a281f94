/**
 * Machines that are defined with `defineMachine`: commands and queries, timers, changes, snapshots, backups and upgrades.
 */

// @deno-in-full

import * as assert from "uvu/assert";
import * as v from "valibot";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import type { ApplyContext, Timers } from "../../../src/machine/index.ts";
import { Machines } from "../../../src/machine/machines.ts";
import { UNLIMITED } from "../../../src/machine/quota.ts";
import { type AnyMachine, defineChanges, Rejection } from "../../../src/machine/typed/definition.ts";
import { validateArgs } from "../../../src/machine/typed/validate-args.ts";
import { decodeValue } from "../../../src/platform/codec/value-codec.ts";
import { ConclaveError } from "../../../src/platform/errors.ts";
import {
  type CallResult,
  decodeCallResult,
  decodeTypedChanges,
  encodeCall,
  type TypedChangesPage,
} from "../../../src/transport/protocol/machine-calls.ts";
import { definePlainMachine } from "../../support/plain-machine.ts";
import { suite } from "../../support/suite.ts";

const test = suite("typed machine");

type Moved = { readonly from: string; readonly to: string; readonly amount: number };

const bank = definePlainMachine({
  name: "bank",
  version: 1,
  state: () => ({ accounts: new Map<string, number>(), opened: [] as string[] }),
  changes: defineChanges<Moved>({ maxCount: 3 }),
  args: { open: v.object({ name: v.pipe(v.string(), v.minLength(1)) }) },
  commands: {
    open(state, { name }: { name: string }) {
      if (state.accounts.has(name)) throw new Rejection("EXISTS", { name });
      state.accounts.set(name, 0);
      state.opened.push(name);
      return state.accounts.size;
    },
    transfer(state, { from, to, amount }: Moved, context) {
      state.accounts.set(to, (state.accounts.get(to) ?? 0) + amount);
      const left = (state.accounts.get(from) ?? 0) - amount;
      state.accounts.set(from, left);
      context.emit({ from, to, amount }, amount % 2 === 0 ? "even" : "odd");
      context.setTimer("audit", 1_000, "audit");
      if (left < -100) throw new Rejection("INSUFFICIENT_FUNDS", { left, opened: state.opened });
      if (amount === 13) throw new TypeError("a bug");
      return { left, token: amount === 17 ? Symbol("s") : context.fencingToken() };
    },
    audit(state, _args: undefined, context) {
      state.opened.push(`audited at ${context.loggedAt}`);
    },
  },
  queries: {
    balance: (state, { name }: { name: string }) => state.accounts.get(name) ?? null,
    opened: (state) => state.opened,
    revision: (_state, _args: undefined, context) => context.revision,
  },
});

/** The machines of one node. Each command and activation is a new entry of the log. */
class Fixture {
  readonly set = new Map<string, { readonly delayMs: number; readonly data: Uint8Array }>();
  index = 0;
  readonly machines: Machines;

  constructor(...definitions: readonly AnyMachine[]) {
    this.machines = new Machines(new KeyValueMachine(), definitions);
  }

  activate(name: string, version = 1): void {
    this.index++;
    this.machines.activate({ name, version });
  }

  context(position = 0): ApplyContext {
    const timers: Timers = {
      set: (id, delayMs, { data = new Uint8Array(0) } = {}) => void this.set.set(id, { delayMs, data }),
      clear: (id) => void this.set.delete(id),
    };
    return {
      caller: null,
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
  fixture.activate("bank");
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

test("calls of unknown names, unknown machines or with invalid bytes are rejected", () => {
  const fixture = bankWithAnn();
  for (const [name, code] of [
    ["missing", "NO_SUCH_COMMAND"],
    ["toString", "NO_SUCH_COMMAND"],
    ["balance", "NO_SUCH_COMMAND"],
  ]) {
    const result = fixture.do("bank", name ?? "");
    assert.is(result.type === "rejected" && result.code, code);
  }
  const result = fixture.ask("bank", "open");
  assert.is(result.type === "rejected" && result.code, "NO_SUCH_QUERY");
  assert.is(fixture.do("unknown", "open").type, "inactive");
  assert.is(fixture.ask("unknown", "open").type, "inactive");
  assert.is(fixture.changes("unknown", 1).type, "inactive");
  const call = encodeCall({ name: "bank" }, { type: "command", name: "open", args: undefined });
  for (const bytes of [call.subarray(0, -1), Uint8Array.of(...call, 1)]) {
    const answer = decodeCallResult(fixture.machines.apply(bytes, fixture.context()));
    assert.is(answer.type === "rejected" && answer.code, "BAD_CALL");
  }
});

test("a machine can't be called before it is activated", () => {
  const fixture = new Fixture(bank);
  assert.is(fixture.do("bank", "open", { name: "ann" }).type, "inactive");
  assert.equal(fixture.machines.supported(), [{ name: "bank", versions: [1], active: null }]);
  fixture.activate("bank");
  assert.equal(fixture.machines.supported(), [{ name: "bank", versions: [1], active: 1 }]);
  assert.is(fixture.do("bank", "open", { name: "ann" }).type, "done");
  assert.throws(() => fixture.activate("other"), /this release of Conclave does not have/);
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
  const notes = definePlainMachine({
    name: "notes",
    version: 1,
    state: () => new Set<string>(),
    timerCommands: ["forget"],
    commands: {
      add(state, id: string, context) {
        state.add(id);
        context.setTimer(id, 10, "forget", id);
      },
      forget: (state, id: string) => state.delete(id),
    },
    queries: { count: (state) => state.size },
  });
  const fixture = new Fixture(notes);
  fixture.activate("notes");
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
  const busy = definePlainMachine({
    name: "busy",
    version: 1,
    state: () => ({}),
    changes: defineChanges<string>(),
    commands: {
      emit(_state, { count, length }: { count: number; length: number }, context) {
        for (let i = 0; i < count; i++) context.emit("x".repeat(length), "other");
      },
    },
  });
  const fixture = new Fixture(busy);
  fixture.activate("busy");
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
    definePlainMachine({
      name: "log",
      version: 1,
      state: () => ({}),
      changes: defineChanges<number>({ maxCount }),
      commands: { emit: (_state, n: number, context) => context.emit(n) },
    });
  const before = new Fixture(log(100));
  before.activate("log");
  for (let n = 1; n <= 50; n++) before.do("log", "emit", n);
  const after = new Fixture(log(10));
  await after.machines.restore(from(piecesOf(before.machines)));
  assert.equal(after.changes("log", 1), { type: "compacted", firstRevision: 41 });
});

test("a topic that a snapshot could not store fails its command, and leaves the size of the state alone", () => {
  const echo = definePlainMachine({
    name: "echo",
    version: 1,
    state: () => ({}),
    changes: defineChanges<number>(),
    commands: { emit: (_state, topic: string, context) => context.emit(1, topic) },
  });
  const fixture = new Fixture(echo);
  fixture.activate("echo");
  const { bytes } = fixture.machines;
  for (const topic of [7, null, {}]) assert.throws(() => fixture.do("echo", "emit", topic), /topic must be/);
  assert.is(fixture.machines.bytes, bytes);
});

test("a subscriber finds the change of its topic after any number of others", () => {
  const busy = definePlainMachine({
    name: "busy",
    version: 1,
    state: () => ({}),
    changes: defineChanges<number>({ maxCount: 65_536 }),
    commands: {
      emit(_state, { topic, count }: { topic: string; count: number }, context) {
        for (let i = 0; i < count; i++) context.emit(i, topic);
      },
    },
  });
  const fixture = new Fixture(busy);
  fixture.activate("busy");
  fixture.do("busy", "emit", { topic: "others", count: 50_000 });
  fixture.do("busy", "emit", { topic: "own", count: 1 });
  for (let fromRevision = 30_001; ; ) {
    const query = { type: "changes", version: 1, topic: "own", fromRevision, limit: 10 } as const;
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

test("a snapshot with a machine that the program does not have is rejected with MACHINE_MISSING", async () => {
  const pieces = piecesOf(bankWithAnn().machines);
  const error = await new Fixture().machines.restore(from(pieces)).catch((reason: unknown) => reason);
  assert.is((error as { code?: string }).code, "MACHINE_MISSING");
});

const bank2 = definePlainMachine({
  name: "bank",
  version: 2,
  state: () => ({ accounts: new Map<string, { balance: number }>(), fees: 0 }),
  changes: defineChanges<Moved>({ maxCount: 2 }),
  commands: {
    open(state, { name }: { name: string }) {
      state.accounts.set(name, { balance: 0 });
    },
    transfer(state, { from: source, to, amount }: Moved, context) {
      const [a, b] = [state.accounts.get(source), state.accounts.get(to)];
      if (a === undefined || b === undefined) throw new Rejection("UNKNOWN");
      a.balance -= amount + 1;
      b.balance += amount;
      state.fees++;
      context.emit({ from: source, to, amount });
    },
    close: (state, { name }: { name: string }) => state.accounts.delete(name),
  },
  queries: { balance: (state, { name }: { name: string }) => state.accounts.get(name)?.balance ?? null },
  upgrade: {
    from: bank,
    state: (old: { accounts: Map<string, number> }) => ({
      accounts: new Map([...old.accounts].map(([name, balance]) => [name, { balance }])),
      fees: 0,
    }),
  },
});

test("a newer program runs the old version until the new one is activated", async () => {
  const [old, mixed] = [new Fixture(bank), new Fixture(bank2)];
  for (const fixture of [old, mixed]) {
    fixture.activate("bank");
    fixture.do("bank", "open", { name: "ann" });
    for (let amount = 1; amount <= 4; amount++) fixture.do("bank", "transfer", { from: "ann", to: "bob", amount });
  }
  assert.equal(piecesOf(mixed.machines), piecesOf(old.machines));
  assert.is(mixed.do("bank", "close", { name: "ann" }).type, "rejected", "the command is new in version 2");
  const pieces = piecesOf(mixed.machines);
  mixed.activate("bank", 2);
  assert.equal(mixed.ask("bank", "balance", { name: "bob" }), { type: "done", value: 10 });
  assert.equal(mixed.changes("bank", 1), { type: "compacted", firstRevision: 3 });
  assert.is(mixed.do("bank", "transfer", { from: "ann", to: "bob", amount: 10 }).type, "done");
  assert.equal(mixed.ask("bank", "balance", { name: "ann" }), { type: "done", value: -21 });
  // A node that restores an older snapshot and applies the same log reaches the same state.
  const late = new Fixture(bank2);
  await late.machines.restore(from(pieces));
  late.index = mixed.index - 2;
  late.activate("bank", 2);
  late.do("bank", "transfer", { from: "ann", to: "bob", amount: 10 });
  assert.equal(piecesOf(late.machines), piecesOf(mixed.machines));
  assert.throws(() => old.activate("bank", 2), /this release of Conclave does not have/);
});

for (const [mistake, definition, why] of [
  ["that can't create its state", { ...bank, state: () => boom() }, /"bank" can't create its state: boom/],
  ["whose upgrade fails", { ...bank2, upgrade: { from: bank, fill: () => boom() } }, /from version 1 to 2: boom/],
] satisfies [string, AnyMachine, RegExp][]) {
  test(`activating a machine ${mistake} fails and changes nothing, and the check before it detects that`, async () => {
    const fixture = new Fixture(definition);
    if (definition.version === 2) await fixture.machines.restore(from(piecesOf(bankWithAnn().machines)));
    const before = piecesOf(fixture.machines);
    const { name, version } = definition;
    for (const use of ["checkActivation", "activate"] as const) {
      const failure = failureOf(() => fixture.machines[use]({ name, version }));
      assert.match(failure.message, why);
      assert.is(failure.code, "MACHINE_FAILED");
      assert.equal(piecesOf(fixture.machines), before);
    }
  });
}

function boom(): never {
  throw new Error("boom");
}

function failureOf(run: () => void): ConclaveError {
  try {
    run();
  } catch (error) {
    if (error instanceof ConclaveError) return error;
    throw error;
  }
  throw new Error("nothing was thrown");
}

test("an upgrade can't change the old state, which the check before it would do on one node only", () => {
  const fill = (_: unknown, old: { value: unknown }): void => void Object.assign(old, { value: null });
  const changing = { ...bank2, upgrade: { from: bank, fill } };
  const fixture = new Fixture(changing);
  fixture.activate("bank", 1);
  fixture.do("bank", "open", { name: "ann" });
  const before = piecesOf(fixture.machines);
  assert.throws(() => fixture.machines.checkActivation({ name: "bank", version: 2 }), /only a command/);
  assert.equal(piecesOf(fixture.machines), before);
  assert.equal(fixture.ask("bank", "opened"), { type: "done", value: ["ann"] });
});

test("checking an activation or upgrade changes nothing", () => {
  const fixture = new Fixture(bank2);
  fixture.machines.checkActivation({ name: "bank", version: 1 });
  assert.equal(piecesOf(fixture.machines), piecesOf(new Fixture(bank2).machines));
  fixture.activate("bank", 1);
  fixture.do("bank", "open", { name: "ann" });
  const before = piecesOf(fixture.machines);
  fixture.machines.checkActivation({ name: "bank", version: 2 });
  assert.equal(piecesOf(fixture.machines), before);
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
