/** The pages that hold the rows of an actor, in its executor and in the state machine, compared with a plain Map. */

// @heavy @deno-in-full @bun-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { CallRows } from "../../../src/features/actors/executor/call-rows.ts";
import { RowSet } from "../../../src/features/actors/executor/row-set.ts";
import { actors, type SaveRequest } from "../../../src/features/actors/machine/machine.ts";
import {
  DELETED,
  type EncodedRow,
  MAX_LOADED_BYTES,
  packRows,
  sortChanges,
  unpackRows,
} from "../../../src/features/actors/machine/row-pages.ts";
import { decodeSlots, slotOf } from "../../../src/features/actors/machine/state.ts";
import { MAX_DELETED_PAGES } from "../../../src/features/actors/machine/stored-rows.ts";
import { suite } from "../../support/suite.ts";
import { TestMachine } from "../test-machine.ts";

const test = suite("actors: pages of rows");

/** UTF-8 and JavaScript sort the last three of these differently. */
const LETTERS = ["\0", "a", "b", "é", "\ue000", "\uffff", "😀"];
const key = fc.array(fc.constantFrom(...LETTERS), { maxLength: 3 }).map((letters) => letters.join(""));
const value = fc.tuple(fc.nat(), fc.constantFrom(0, 0, 100, 700, 3_000)).map(([n, size]) => `${n}`.padEnd(size));
/** Null deletes a row. */
const changes = fc.array(fc.tuple(key, fc.option(value, { freq: 3 })), { maxLength: 40, size: "max" });
const bound = fc.option(key, { nil: undefined, freq: 2 });
const listing = fc.record({
  after: bound,
  before: bound,
  reverse: fc.boolean(),
  limit: fc.constantFrom(0, 3, undefined),
});
const sorted = <T>(rows: ReadonlyMap<string, T>): [string, T][] => [...rows].sort(([a], [b]) => (a < b ? -1 : 1));

test.random("the rows of a call behave like a sorted Map, and earlier versions of them do not change", async (runs) => {
  const step = fc.tuple(changes, fc.oneof(fc.constant(""), key), listing);
  const property = fc.property(fc.array(step, { maxLength: 8 }), (steps) => {
    const model = new Map<string, string>();
    const call = new CallRows(
      () => RowSet.EMPTY,
      null,
      () => {},
    );
    const rows = call.forMethod;
    const lists = steps.map(([written, prefix, options]) => {
      for (const [key, value] of written) {
        assert.is(rows.get(key), model.get(key));
        if (value === null) assert.is(rows.delete(key), model.delete(key));
        else rows.set(key, model.set(key, value).get(key));
        assert.is(rows.size, model.size);
      }
      assert.is(call.takeChanges()?.rows.size ?? model.size, model.size);
      const { after, before, reverse, limit } = options;
      const found = sorted(model).filter(
        ([key]) =>
          key.startsWith(prefix) && !(after !== undefined && key <= after) && !(before !== undefined && key >= before),
      );
      return { actual: rows.list(prefix, options), expected: (reverse ? found.reverse() : found).slice(0, limit) };
    });
    for (const { actual, expected } of lists) assert.equal([...actual], expected);
  });
  await fc.assert(property, { numRuns: runs(1_000) });
});

/** A machine with one executor, which saves the actors of the type "bank". */
function newBank() {
  const machine = new TestMachine(actors);
  machine.command("join", { executor: "h", types: [{ name: "bank", version: 1, prefer: null }], zone: null }, "h");
  const slots = decodeSlots(machine.query("placement", { name: "bank/" }));
  const save = (id: string, rows: Uint8Array, given: Partial<SaveRequest> = {}): void => {
    const name = `bank/${id}`;
    const { actor: base, revision } = machine.query("load", { name });
    // An empty state, which is also the patch between two empty states.
    const state = base === null ? new Uint8Array() : Uint8Array.of(0);
    const actor = { version: 1, baseId: base?.saveId, state, timers: [] };
    const token = slots[slotOf(id)]?.token ?? 0;
    machine.command("save", { name, token, revision, saveId: revision, actor, rows, results: [], timeMs: 0, ...given });
  };
  const load = (id: string, maxBytes = MAX_LOADED_BYTES): EncodedRow[] => {
    const pages: Uint8Array[] = [];
    for (let start: string | null = ""; start !== null;) {
      const part = machine.query("pages", { name: `bank/${id}`, start, maxBytes });
      pages.push(...part.pages);
      start = part.next as string | null;
    }
    const rows = pages.flatMap(unpackRows);
    assert.is(machine.query("load", { name: `bank/${id}` }).actor?.rowCount ?? 0, rows.length);
    return rows;
  };
  return { machine, save, load };
}

function rejectGrowth(): never {
  throw new Error("quota full");
}

const ONE = encodeValue(1);
const accounts = (first: number, count: number): Uint8Array =>
  packRows(Array.from({ length: count }, (_, i) => [`account/${`${first + i}`.padStart(6, "0")}`, ONE]));

test.random(
  "the machine keeps the rows of each actor apart, through rejected saves, deletions and snapshots",
  async (runs) => {
    const step = fc.tuple(fc.constantFrom("a", "aa"), changes, fc.constantFrom("save", "save", "reject", "destroy"));
    const property = fc.property(fc.array(step, { maxLength: 10 }), async (steps) => {
      const { machine, save, load } = newBank();
      const models = { a: new Map<string, Uint8Array>(), aa: new Map<string, Uint8Array>() };
      for (const [id, written, outcome] of steps) {
        const encoded = new Map(written.map(([key, value]) => [key, value === null ? DELETED : encodeValue(value)]));
        const packed = packRows(sortChanges(encoded));
        if (outcome === "reject") {
          // The quota rejects a save only after the rows have changed.
          const before = machine.content;
          machine.quota = { ...machine.quota, findShortage: rejectGrowth };
          assert.throws(() => save(id, packed), /quota full/);
          machine.quota = { ...machine.quota, findShortage: () => null };
          assert.is(machine.content, before);
        } else if (outcome === "destroy") {
          save(id, packed, { actor: null });
          models[id].clear();
        } else {
          save(id, packed);
          for (const [key, value] of encoded) value === DELETED ? models[id].delete(key) : models[id].set(key, value);
        }
      }
      const [content, bytes] = [machine.content, machine.quotaBytes];
      for (const maxBytes of [1, MAX_LOADED_BYTES]) {
        for (const id of ["a", "aa"] as const) assert.is(`${load(id, maxBytes)}`, `${sorted(models[id])}`);
        await machine.restart();
      }
      assert.equal([machine.content, machine.quotaBytes], [content, bytes]);
    });
    await fc.assert(property, { numRuns: runs(100) });
  },
);

test("a small row takes less than 40 bytes of the quota, which a save without a base frees again", () => {
  const { machine, save, load } = newBank();
  save("main", accounts(0, 0));
  const emptyBytes = machine.quotaBytes;
  for (let i = 0; i < 1_000; i++) save("main", accounts(i, 1));
  save("main", accounts(1_000, 9_000));
  assert.is(load("main").length, 10_000);
  assert.ok(machine.quotaBytes - emptyBytes < 40 * 10_000, `${machine.quotaBytes - emptyBytes} bytes`);
  save("main", accounts(0, 0), { actor: { version: 1, state: new Uint8Array(), timers: [] } });
  assert.equal([load("main"), machine.quotaBytes < emptyBytes + 100], [[], true]);
});

test("deleting most rows frees the memory of their pages", () => {
  const { machine, save, load } = newBank();
  save("main", accounts(0, 0));
  const emptyBytes = machine.quotaBytes;
  save("main", accounts(0, 10_000));
  const deleted = load("main").filter((_, i) => i % 50 > 0);
  save("main", packRows(deleted.map(([key]) => [key, DELETED])));
  assert.is(load("main").length, 200);
  assert.ok(machine.quotaBytes - emptyBytes < 40 * 200, `${machine.quotaBytes - emptyBytes} bytes`);
});

test("the rows of a large actor are gone at once when it is destroyed, and their pages are deleted in batches", async () => {
  const { machine, save, load } = newBank();
  const emptyBytes = machine.quotaBytes;
  const large = new Uint8Array(1_100);
  save("main", packRows(Array.from({ length: 2.5 * MAX_DELETED_PAGES }, (_, i) => [`${10_000 + i}`, large])));
  const fullBytes = machine.quotaBytes;
  save("main", accounts(0, 0), { actor: null });
  assert.ok(machine.quotaBytes > fullBytes / 2);
  save("main", accounts(0, 3));
  assert.is(load("main").length, 3);
  await machine.restart();
  machine.advance(1);
  assert.equal([load("main").length, machine.quotaBytes < emptyBytes + 5_000], [3, true]);
});

test("the machine rejects rows that are cut off, out of order, too large, or not UTF-8", () => {
  const { machine, save } = newBank();
  save("main", accounts(0, 3));
  const before = machine.content;
  const invalid = [
    accounts(0, 3).subarray(0, -1),
    Uint8Array.from([...accounts(1, 1), ...accounts(0, 1)]),
    Uint8Array.from([...accounts(1, 1), ...accounts(1, 1)]),
    packRows([["k".repeat(1_025), ONE]]),
    packRows([["k", new Uint8Array(256 * 1024 + 1)]]),
    Uint8Array.of(1, 0xff, 1, 129),
  ];
  for (const rows of invalid) assert.throws(() => save("main", rows), /INVALID_ARGUMENT/);
  assert.is(machine.content, before);
});

test.run();
