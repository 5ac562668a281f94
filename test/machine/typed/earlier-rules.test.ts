/** The ways to change a released machine that `src/README.md` describes, with three releases of one machine. */

import { Readable } from "node:stream";
import * as assert from "uvu/assert";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { args, integer, NAME } from "../../../src/features/shared/arguments.ts";
import { type AnyMachine, Machines, ReplicatedState } from "../../../src/machine/index.ts";
import { type CommandContext, defineMachine, type EarlierRules } from "../../../src/machine/typed/definition.ts";
import { NO_NAME, Tables } from "../../../src/machine/typed/tables.ts";
import { type EntryData, encodeEntryData, stampTimes } from "../../../src/transport/protocol/entry.ts";
import { encodeLeaseCommand } from "../../../src/transport/protocol/leases.ts";
import { decodeCallResult, encodeCall } from "../../../src/transport/protocol/machine-calls.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("typed machine: earlier rules");

type Note = { readonly id: string; readonly size: number };

class FirstState extends Tables {
  readonly notes = this.addTable<Note>("notes");
}

/** The new table comes first, so the old table has another position. */
class NextState extends Tables {
  readonly sheets = this.addTable<{ readonly id: string; readonly pages: number }>("sheets");
  readonly notes = this.addTable<Note>("notes");
}

const FIRST_ARGS = { add: args({ id: NAME, size: integer(0, 9) }) };
const FIRST_COMMANDS = {
  add({ notes }: Pick<FirstState, "notes">, note: Note, context: CommandContext): void {
    notes.put(NO_NAME, note);
    if (note.id === "leased") context.attach(note.id, "remove", note.id);
    else context.setTimer(note.id, 1_000 * note.size, "remove", note.id);
  },
  remove: ({ notes }: Pick<FirstState, "notes">, id: string) => notes.delete(NO_NAME, id),
};

const first = defineMachine({
  name: "notes",
  state: () => new FirstState(),
  args: FIRST_ARGS,
  commands: FIRST_COMMANDS,
  earlier: { 1: { tables: { ids: ["notes"] } } },
});

const version1: EarlierRules<NextState> = {
  tables: { ids: ["notes"] },
  args: FIRST_ARGS,
  commands: FIRST_COMMANDS,
  upgrade({ notes, sheets }, context) {
    for (const { id, size } of [...notes.valuesOf(NO_NAME)]) {
      notes.delete(NO_NAME, id);
      sheets.put(NO_NAME, { id, pages: size });
    }
    context.convertCalls(({ command, args: id }) => ({ command, args: { id } }));
  },
};

/** Moves the rows, renames their field and the argument of their timers, and accepts larger notes. */
const second = defineMachine({
  name: "notes",
  state: () => new NextState(),
  args: { add: args({ id: NAME, size: integer(0, 99) }) },
  commands: {
    add: ({ sheets }, { id, size }: Note) => sheets.put(NO_NAME, { id, pages: size }),
    remove: ({ sheets }, { id }: Pick<Note, "id">) => sheets.delete(NO_NAME, id),
  },
  earlier: { 1: version1 },
});

const withUpgradeTo3 = (upgrade: NonNullable<EarlierRules<NextState>["upgrade"]>) =>
  ({ ...second, earlier: { 1: version1, 2: { upgrade } } }) as AnyMachine;

/** The replicated state of a node whose release has a cluster version. It has one session and one lease. */
class Release {
  readonly state: ReplicatedState;
  #timeMs = 1;
  #number = 1;

  constructor(machine: AnyMachine, highest: number) {
    this.state = new ReplicatedState(new Machines(new KeyValueMachine(), [machine], highest));
    this.apply({ type: "open-session" });
    this.send(encodeLeaseCommand({ type: "open", id: "lease", ttlMs: 100_000 }));
  }

  get sheets() {
    return [...(this.state.getTables("notes") as NextState).sheets.valuesOf(NO_NAME)];
  }

  get pieces() {
    return [...this.state.snapshot().pieces];
  }

  apply(content: EntryData) {
    const data = encodeEntryData(content);
    stampTimes(data, { timeMs: this.#timeMs, clockMs: this.#timeMs });
    return this.state.apply(this.state.appliedIndex + 1, data);
  }

  send(command: Uint8Array) {
    const first = this.#number++;
    const applied = this.apply({ type: "commands", session: 1, first, floor: first, commands: [command] });
    const [outcome] = applied?.type === "outcomes" ? applied.outcomes : [];
    return outcome?.type === "applied" ? outcome.result : assert.unreachable("the command has failed");
  }

  add(id: string, size: number) {
    const call = encodeCall(first, { type: "command", name: "add", args: { id, size } });
    if (id !== "leased") return decodeCallResult(this.send(call) as Uint8Array).type;
    return this.send(encodeLeaseCommand({ type: "call", id: "lease", handle: 1, call }));
  }

  tickAt(timeMs: number): void {
    this.#timeMs = timeMs;
    this.apply({ type: "tick", readings: [] });
  }
}

test("until the activation, a new release rejects, stores and writes exactly what the old release does", () => {
  const releases = [new Release(first, 1), new Release(second, 2)];
  for (const release of releases) assert.equal([release.add("a", 1), release.add("large", 10)], ["done", "error"]);
  assert.equal(releases[1]?.pieces, releases[0]?.pieces);
  releases[1]?.apply({ type: "activate-version", version: 2 });
  assert.is(releases[1]?.add("large", 10), "done");
});

test("an activation converts rows, timers and attachments, which keep their due times and their leases", () => {
  const release = new Release(second, 2);
  for (const [id, size] of Object.entries({ soon: 1, later: 5, leased: 0 })) release.add(id, size);
  release.tickAt(500);
  release.apply({ type: "activate-version", version: 2 });
  const getIds = () => release.sheets.map(({ id }) => id).join(" ");
  release.tickAt(1_001);
  assert.is(getIds(), "soon later leased");
  release.tickAt(1_002);
  assert.is(getIds(), "later leased");
  release.send(encodeLeaseCommand({ type: "end", id: "lease" }));
  assert.equal([release.sheets, release.state.failureCount], [[{ id: "later", pages: 5 }], 0]);
});

test("a snapshot of version 1 is converted by one activation of version 3, through each version in order", async () => {
  const old = new Release(first, 1);
  old.add("a", 4);
  const third = withUpgradeTo3(({ sheets }, { version }) => {
    for (const sheet of sheets.valuesOf(NO_NAME)) sheets.put(NO_NAME, { ...sheet, pages: 10 * sheet.pages + version });
  });
  const release = new Release(third, 3);
  await release.state.restore(old.state.appliedIndex, Readable.from(old.pieces));
  release.apply({ type: "activate-version", version: 3 });
  assert.equal(release.sheets, [{ id: "a", pages: 43 }]);
});

test("a conversion may exceed the quota, and set more timers than a command", () => {
  const third = withUpgradeTo3((_, context) => {
    for (let i = 0; i < 100; i++) context.setTimer(`${i}`, 1, "remove", { id: "x".repeat(100_000) });
  });
  const release = new Release(third, 3);
  release.apply({ type: "set-quota", bytes: 100_000, canRaise: true });
  release.apply({ type: "activate-version", version: 3 });
  assert.is([...release.state.deadlines.list("timer")].length, 100);
});

test("a conversion that throws stops the node, and is not skipped like a command", () => {
  const release = new Release(
    withUpgradeTo3(() => assert.unreachable("a bug")),
    3,
  );
  const activate = () => release.apply({ type: "activate-version", version: 3 });
  assert.throws(activate, /can't be converted to cluster version 3: a bug\. The stored data is intact/);
});

test("from version 2, a snapshot with an unknown table is refused, and the error names that table", async () => {
  const release = new Release(second, 2);
  release.apply({ type: "activate-version", version: 2 });
  release.add("a", 1);
  const restoring = new Release(first, 2).state.restore(release.state.appliedIndex, Readable.from(release.pieces));
  assert.is(await codeOf(restoring), "DATA_TOO_NEW");
  assert.match(String(await restoring.catch(String)), 'the table "sheets"');
});

test("rows in a table that version 1 lacks can't be written as version 1", () => {
  const release = new Release({ ...second, earlier: { 1: { tables: { ids: ["notes"] } } } }, 2);
  release.add("a", 1);
  assert.throws(() => release.pieces, /"sheets" has rows in cluster version 1/);
});

test.run();
