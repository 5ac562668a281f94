/** The tables in which built-in machines keep their state. */

// @deno-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { Tables } from "../../../src/machine/typed/tables.ts";
import { suite } from "../../support/suite.ts";

const test = suite("tables");

interface Note {
  readonly id: string;
  readonly text: string;
}

class Notes extends Tables {
  /** An index: the length of all strings. */
  length = 0;
  readonly notes = this.addTable<Note>("notes", {
    sizeOf: ({ text }) => text.length,
    onChange: (_, before, after) => {
      this.length += (after?.text.length ?? 0) - (before?.text.length ?? 0);
    },
  });
  readonly history = this.addTable<Note>("history", { sizeOf: ({ text }) => text.length, isExempt: true });
}

const contentOf = (state: Notes) => [state.bytes, state.length, [...state.snapshot()]];

function load(pieces: Iterable<Uint8Array>): Notes {
  const loader = new Notes().load();
  for (const piece of pieces) loader.add(piece);
  return loader.finish() as Notes;
}

function reject(): never {
  throw new Error("quota full");
}

const writes = fc.array(
  fc.record({ name: fc.constantFrom("a", "b"), id: fc.constantFrom("1", "2", "3"), text: fc.option(fc.string()) }),
);

test.random(
  "a command that is rejected leaves no trace, and a state that was loaded continues like its original",
  async (runs) => {
    await fc.assert(
      fc.property(fc.array(fc.record({ writes, isRejected: fc.boolean() })), (commands) => {
        const original = new Notes();
        let copy = new Notes();
        for (const { writes, isRejected } of commands) {
          const run = ({ notes }: Notes): void => {
            for (const { name, id, text } of writes) {
              if (text === null) notes.delete(name, id);
              else notes.put(name, { id, text });
            }
          };
          if (isRejected) assert.throws(() => original.change(run, reject), /quota full/);
          else for (const state of [original, copy]) state.change(run);
          assert.equal(contentOf(original), contentOf(copy));
          copy = load(copy.snapshot());
        }
      }),
      { numRuns: runs(100) },
    );
  },
);

test("a snapshot has the rows from the moment of its call, and is rejected if any piece is missing", () => {
  const state = new Notes();
  const ids = Array.from({ length: 200 }, (_, i) => `${i}`);
  state.change(({ notes }) => ids.map((id) => notes.put("a", { id, text: id.padEnd(1_000) })));
  const before = contentOf(state);
  const snapshot = state.snapshot();
  state.change(({ notes }) => ids.map((id) => notes.delete("a", id)));
  const pieces = [...snapshot];
  assert.equal([contentOf(load(pieces)), state.bytes], [before, 0]);
  assert.ok(pieces.length > 2);
  for (const i of pieces.keys()) assert.throws(() => load(pieces.toSpliced(i, 1)), /of a state are missing/);
});

test("the quota sees the largest name that grows, with its size before, and no rows that are uncharged", () => {
  const state = new Notes();
  const put = (name: string, id: string, length: number) => state.notes.put(name, { id, text: "x".repeat(length) });
  state.change(() => [put("small", "1", 10), put("large", "1", 100), put("shrinks", "1", 1_000)]);
  const bytes = state.notes.bytesOf("large");
  state.change(({ history }) => {
    history.put("small", { id: "1", text: "x".repeat(5_000) });
    assert.is(state.chargedShare(), null);
    for (const name of ["small", "large", "shrinks"]) put(name, "1", 200);
    assert.equal(state.chargedShare(), { name: "large", bytes });
  });
});

test("a command can name the share that it is charged to, and the next command does not inherit that", () => {
  const state = new Notes();
  state.change(({ notes }) => notes.put("large", { id: "1", text: "x".repeat(100) }));
  state.change(({ notes }) => {
    state.chargeTo("small");
    for (const name of ["small", "large"]) notes.put(name, { id: "2", text: "x" });
    assert.equal(state.chargedShare(), { name: "small", bytes: 0 });
  });
  state.change(() => assert.is(state.chargedShare(), null));
});

test("only a command can change a table, and a query can't", () => {
  const state = new Notes();
  state.change(({ notes }) => notes.put("a", { id: "1", text: "x" }));
  const before = contentOf(state);
  assert.throws(() => state.notes.put("a", { id: "2", text: "x" }), /only a command/);
  assert.throws(() => state.notes.delete("a", "1"), /only a command/);
  assert.equal(contentOf(state), before);
});

test.run();
