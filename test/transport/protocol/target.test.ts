/** Targets of commands and queries: a call can't read or change other keys than those of its target. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { ByteReader, ByteWriter } from "../../../src/base/codec/bytes.ts";
import {
  decodeCommand,
  encodeCommand,
  encodeQuery,
  type KeyValueCommand,
  type KeyValueQuery,
  type Operation,
  type TransactionCommand,
} from "../../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import { decodePage } from "../../../src/features/key-value/responses.ts";
import { defineMachine, Machines } from "../../../src/machine/index.ts";
import { NO_NAME, Tables } from "../../../src/machine/typed/tables.ts";
import { decodeCallResult, encodeCall, type MachineCall } from "../../../src/transport/protocol/machine-calls.ts";
import { readTarget, type Target, targetOf, writeTarget } from "../../../src/transport/protocol/target.ts";
import { CONTEXT } from "../../machine/apply-context.ts";
import { suite } from "../../support/suite.ts";

const test = suite("protocol: target");

/** `assert.equal` distinguishes objects with and without a prototype. */
const PLAIN = { noNullPrototype: true } as const;

const text = fc.string({ maxLength: 40 }).map((given) => given.toWellFormed());
const target: fc.Arbitrary<Target> = fc.record(
  {
    type: fc.constantFrom("command", "query", "changes"),
    machine: text,
    name: text,
    keys: fc.array(text, { maxLength: 4 }),
  },
  PLAIN,
);

test("a decoded target equals the encoded one, and the remaining bytes are unchanged", () =>
  fc.assert(
    fc.property(target, fc.uint8Array({ maxLength: 9 }), (written, rest) => {
      const bytes = writeTarget(new ByteWriter(), written).raw(rest).finish();
      assert.equal(targetOf(bytes), written);
      const reader = new ByteReader(bytes);
      readTarget(reader);
      assert.equal(reader.raw(reader.remaining), rest);
    }),
  ));

/** Changes up to three bytes of a call, like an attacker who wants the target to differ from what the machine decodes. */
const forged = (calls: fc.Arbitrary<Uint8Array>): fc.Arbitrary<Uint8Array> =>
  fc
    .tuple(calls, fc.array(fc.tuple(fc.nat(), fc.oneof(fc.nat(8), fc.nat(255))), { maxLength: 3 }))
    .map(([call, changes]) => {
      const bytes = call.slice();
      for (const [at, byte] of changes) bytes[at % bytes.byteLength] = byte;
      return bytes;
    });

/** Returns null if the target is not valid. */
function tryTargetOf(call: Uint8Array): Target | null {
  try {
    return targetOf(call);
  } catch {
    return null;
  }
}

/** Returns true if the target includes a key: each of its keys stands for all keys that begin with it. */
const isWithin = (target: Target | null, key: string): boolean =>
  target?.keys.some((prefix) => key.startsWith(prefix)) === true;

const KEYS = ["a", "b", "ab", "b/c"] as const;
const key = fc.constantFrom(...KEYS);
const value = fc.constantFrom("", "1", "a", "bb");
const operation: fc.Arbitrary<Operation> = fc.oneof(
  fc.record({ op: fc.constantFrom("get", "delete"), key }, PLAIN),
  fc.record({ op: fc.constantFrom("put", "append"), key, value }, PLAIN),
  fc.record({ op: fc.constant("increment"), key, by: fc.nat(9) }, PLAIN),
);
const transaction: fc.Arbitrary<TransactionCommand> = fc.record(
  {
    op: fc.constant("transaction"),
    compare: fc.array(fc.record({ key, relation: fc.constantFrom("equal", "not"), value }, PLAIN), { maxLength: 1 }),
    success: fc.array(operation, { maxLength: 3 }),
    failure: fc.array(operation, { maxLength: 3 }),
    maxValueBytes: fc.constant(100),
    maxBytes: fc.constant(1_000),
  },
  PLAIN,
);
const command: fc.Arbitrary<KeyValueCommand | TransactionCommand> = fc.oneof(
  fc.record({ op: fc.constant("put"), key, value }),
  fc.record({ op: fc.constant("delete"), key }),
  fc.record({ op: fc.constant("deletePrefix"), prefix: key }),
  fc.record({ op: fc.constant("cas"), key, expected: fc.record({ value }), value }),
  fc.record({ op: fc.constant("increment"), key, by: fc.nat(9) }),
  transaction,
);

/** Returns a key-value store that has all `KEYS`. */
function filledStore(): KeyValueMachine {
  const store = new KeyValueMachine();
  for (const key of KEYS) store.apply(encodeCommand({ op: "put", key, value: "1" }), CONTEXT);
  return store;
}

const entriesOf = (store: KeyValueMachine) =>
  decodePage(store.query(encodeQuery({ op: "list", prefix: "", after: "", limit: 100 }))).entries;

test.random("a manipulated command changes only keys of its target in the key-value store", (runs) =>
  fc.assert(
    fc.property(forged(command.map(encodeCommand)), (call) => {
      const store = filledStore();
      const before = new Map(entriesOf(store).map(({ key, revision }) => [key, revision]));
      store.apply(call, CONTEXT);
      const after = new Map(entriesOf(store).map(({ key, revision }) => [key, revision]));
      const changed = [...new Set([...before.keys(), ...after.keys()])].filter(
        (key) => before.get(key) !== after.get(key),
      );
      const target = tryTargetOf(call);
      for (const key of changed) {
        const isTarget = target?.name === "deletePrefix" ? isWithin(target, key) : target?.keys.includes(key);
        assert.ok(isTarget, `${key} was changed`);
      }
    }),
    { numRuns: runs(2_000) },
  ),
);

test("the target of a transaction has the keys of all conditions and operations", () =>
  fc.assert(
    fc.property(transaction, (sent) => {
      const { compare, success, failure } = sent;
      const keys = [...compare, ...success, ...failure].map(({ key }) => key);
      assert.equal(targetOf(encodeCommand(sent)), { type: "command", machine: "", name: "transaction", keys });
      assert.equal(decodeCommand(encodeCommand(sent)), sent);
    }),
  ));

const query: fc.Arbitrary<KeyValueQuery> = fc.oneof(
  fc.record({ op: fc.constant("get"), key }),
  fc.record({ op: fc.constant("list"), prefix: key, after: fc.constantFrom("", ...KEYS), limit: fc.nat(9) }),
);

test.random("a manipulated query returns only keys of its target from the key-value store", (runs) =>
  fc.assert(
    fc.property(forged(query.map(encodeQuery)), (call) => {
      const target = tryTargetOf(call);
      if (target?.name === "changes") return; // Its response has another format.
      for (const { key } of decodePage(filledStore().query(call)).entries) {
        assert.ok(isWithin(target, key), `${key} was returned`);
      }
    }),
    { numRuns: runs(2_000) },
  ),
);

class Rooms extends Tables {
  readonly notes = this.addTable<{ readonly id: string; readonly note: string }>("notes");
}

/** A machine whose calls have a key: the room. */
const rooms = defineMachine({
  name: "rooms",
  key: "room",
  state: () => new Rooms(),
  commands: {
    write: (state, { room, note }: { room: string; note: string }) => state.notes.put(NO_NAME, { id: room, note }),
    clear({ notes }) {
      for (const { id } of notes.valuesOf(NO_NAME)) notes.delete(NO_NAME, id);
    },
  },
  queries: {
    read: (state, { room }: { room: string }) => state.notes.get(NO_NAME, room)?.note ?? null,
    all: (state) => new Map(Array.from(state.notes.valuesOf(NO_NAME), ({ id, note }) => [id, note])),
  },
});

function filledRooms(): Machines {
  const machines = new Machines(new KeyValueMachine(), [rooms]);
  for (const room of KEYS) {
    machines.apply(encodeCall(rooms, { type: "command", name: "write", args: { room, note: "full" } }), CONTEXT);
  }
  return machines;
}

function notesIn(machines: Machines): ReadonlyMap<string, string> {
  const result = decodeCallResult(machines.query(encodeCall(rooms, { type: "query", name: "all", args: undefined })));
  if (result.type !== "done") throw new Error(result.message);
  return result.value as ReadonlyMap<string, string>;
}

const call: fc.Arbitrary<MachineCall> = fc.oneof(
  fc.record({ type: fc.constant("command"), name: fc.constant("write"), args: fc.record({ room: key, note: value }) }),
  fc.record({ type: fc.constant("command"), name: fc.constant("clear"), args: fc.constant(undefined) }),
);

test.random("a manipulated command changes only the key of its target in a typed machine", (runs) =>
  fc.assert(
    fc.property(forged(call.map((sent) => encodeCall(rooms, sent))), (bytes) => {
      const machines = filledRooms();
      machines.apply(bytes, CONTEXT);
      const notes = notesIn(machines);
      for (const room of [...KEYS, ...notes.keys()]) {
        const hasChanged = notes.get(room) !== (KEYS.some((known) => known === room) ? "full" : undefined);
        if (hasChanged) assert.ok(isWithin(tryTargetOf(bytes), room), `${room} was changed`);
      }
    }),
    { numRuns: runs(2_000) },
  ),
);

test("the key of a call is encoded only in the target, and a second one in the arguments is rejected", () => {
  const sent = encodeCall(rooms, { type: "command", name: "write", args: { note: "x", room: "a" } });
  assert.equal(targetOf(sent), { type: "command", machine: "rooms", name: "write", keys: ["a"] });
  const machines = filledRooms();
  machines.apply(sent, CONTEXT);
  assert.is(notesIn(machines).get("a"), "x");
  assert.is(notesIn(machines).get("b"), "full");

  // The caller's own definition has another key.
  const other = { name: "rooms", key: "own" };
  const args = { own: "a", room: "b", note: "forged" };
  const result = decodeCallResult(machines.apply(encodeCall(other, { type: "command", name: "write", args }), CONTEXT));
  assert.is(result.type === "rejected" && result.code, "BAD_CALL");
  assert.is(notesIn(machines).get("b"), "full");
});

test("a call without a key has all keys as its target", () => {
  const keysOf = (sent: MachineCall): readonly string[] => targetOf(encodeCall(rooms, sent)).keys;
  assert.equal(keysOf({ type: "command", name: "clear", args: undefined }), [""]);
  assert.equal(keysOf({ type: "command", name: "write", args: { room: 7, note: "" } }), [""]);
  assert.equal(keysOf({ type: "changes", topic: null, fromRevision: 0, limit: 1 }), [""]);
  assert.equal(keysOf({ type: "changes", topic: "a", fromRevision: 0, limit: 1 }), ["a"]);
});

test.run();
