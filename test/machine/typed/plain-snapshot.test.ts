/** A snapshot of a plain state does not change with the state, and is read again completely or rejected. */

// @deno-in-full
// @own-process: it sets flags of V8, and waits for the garbage collector.

import * as v8 from "node:v8";
import * as vm from "node:vm";
import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { PlainStateReader } from "../../../src/machine/typed/plain-snapshot.ts";
import { PlainState } from "../../../src/machine/typed/plain-state.ts";
import { assertInvalid } from "../../platform/codec/invalid-bytes.ts";
import { assertTree, type Containers, copyAsTree, formatValue, stateRoot } from "../../platform/codec/plain-values.ts";
import { runs, suite } from "../../support/suite.ts";
import { runOnBoth, type Step, step } from "./random-steps.ts";

const test = suite("plain state: snapshots");

const hexOf = (pieces: Iterable<Uint8Array>): string[] =>
  Array.from(pieces, (piece) => Buffer.from(piece).toString("hex"));

function readFrom(pieces: Iterable<Uint8Array>): unknown {
  const reader = new PlainStateReader();
  for (const piece of pieces) reader.add(piece);
  return reader.finish();
}

const pieceBytes = fc.oneof(fc.integer({ min: 1, max: 20 }), fc.integer({ min: 20, max: 200 }));

test("a snapshot is read as the state that it was taken of, and equal states give equal pieces", () =>
  fc.assert(
    fc.property(stateRoot, pieceBytes, (root, bytes) => {
      const state = new PlainState(root, bytes);
      const pieces = [...state.snapshot()];
      const read = readFrom(pieces) as Containers;
      assert.is(
        formatValue(read),
        state.read((one) => formatValue(one)),
      );
      assertTree(read);
      assert.equal(hexOf(new PlainState(read, bytes).snapshot()), hexOf(pieces));
    }),
    { numRuns: runs(500) },
  ));

/** One action of the test below. */
interface Action {
  readonly type: "begin" | "read" | "change" | "return" | "replace";
  readonly which: number;
  readonly count: number;
  readonly steps: readonly Step[];
}

const action: fc.Arbitrary<Action> = fc.record({
  type: fc.constantFrom("begin", "read", "read", "read", "change", "change", "change", "return", "replace"),
  which: fc.nat(3),
  count: fc.nat(4),
  steps: fc.array(step, { maxLength: 6 }),
});

interface OpenSnapshot {
  readonly pieces: Iterator<Uint8Array>;
  readonly read: Uint8Array[];
  readonly expected: readonly string[];
}

test("a snapshot contains the state at the time it was taken, however that changes while it is read", () =>
  fc.assert(
    fc.property(stateRoot, pieceBytes, fc.array(action, { maxLength: 30 }), (root, bytes, actions) => {
      let state = new PlainState(root, bytes);
      let model = copyAsTree(state.root);
      const open: OpenSnapshot[] = [];
      const readPieces = ({ pieces, read }: OpenSnapshot, count: number): void => {
        for (let left = count; left > 0; left--) {
          const { value, done } = pieces.next();
          if (done === true) break;
          read.push(value);
        }
      };
      for (const { type, which, count, steps } of actions) {
        const one = open[which % open.length];
        if (type === "begin") {
          const pieces = state.snapshot()[Symbol.iterator]();
          open.push({ pieces, read: [], expected: hexOf(new PlainState(copyAsTree(model), bytes).snapshot()) });
        } else if (type === "change") {
          state.change((draft) => runOnBoth(steps, draft, model));
          model = copyAsTree(model);
        } else if (type === "replace") {
          const value = steps[0]?.value;
          model = copyAsTree((Array.isArray(value) || value instanceof Map ? value : new Map()) as Containers);
          state = new PlainState(model, bytes);
        } else if (type === "read" && one !== undefined) readPieces(one, count);
        else if (type === "return" && one !== undefined) {
          one.pieces.return?.();
          assert.is(one.pieces.next().done, true);
          assert.equal(hexOf(one.read), one.expected.slice(0, one.read.length));
          open.splice(open.indexOf(one), 1);
        }
      }
      for (const one of open) {
        readPieces(one, Number.POSITIVE_INFINITY);
        assert.equal(hexOf(one.read), one.expected);
      }
    }),
    { numRuns: runs(1_500) },
  ));

test("a snapshot is correct if a Map changes after any number of its entries was read", () => {
  for (let changeAfter = 0; changeAfter < 12; changeAfter++) {
    const state = new PlainState({ map: new Map(Array.from({ length: 9 }, (_, i) => [i, `${i}`])) }, 1);
    const expected = hexOf(state.snapshot());
    const pieces = state.snapshot()[Symbol.iterator]();
    const all: Uint8Array[] = [];
    for (let at = 0; at <= expected.length; at++) {
      if (at === changeAfter) {
        state.change(({ map }) => {
          map.delete(0);
          map.set(0, "moved");
          map.set(8, "changed");
          for (let i = 4; i < 7; i++) map.delete(i);
        });
        state.change(({ map }) => map.clear());
      }
      const { value, done } = pieces.next();
      if (done !== true) all.push(value);
    }
    assert.equal(hexOf(all), expected, `changed after ${changeAfter} pieces`);
  }
});

test("pieces have a bounded size, and many small Maps share one", () => {
  const map = new Map(Array.from({ length: 20_000 }, (_, i) => [`key ${i}`, new Set([i, `member ${i}`])]));
  const pieces = [...new PlainState({ map }).snapshot()];
  assert.ok(pieces.length > 5 && pieces.length < 20, `${pieces.length}`);
  for (const { byteLength } of pieces) assert.ok(byteLength < 65 * 1024);
  assert.is(formatValue(readFrom(pieces)), formatValue({ map }));
});

/** Counts the Maps that are copied while `run` runs. Copying calls `keys`. Drafts have their own Maps, by text. */
function copiesIn(run: () => void): number {
  const original = Map.prototype.keys;
  let copies = 0;
  Map.prototype.keys = function (this: Map<unknown, unknown>) {
    if (![...original.call(this)].some((key) => typeof key === "string")) copies++;
    return original.call(this);
  } as typeof original;
  try {
    run();
  } finally {
    Map.prototype.keys = original;
  }
  return copies;
}

test("a piece has the text of a key once, and objects may have any number of other keys", () => {
  const records = new Map(Array.from({ length: 1_000 }, (_, i) => [i, { createdAt: i, [`own${i}`]: true }]));
  const pieces = [...new PlainState(records, 4_000).snapshot()];
  assert.ok(pieces.length > 2);
  for (const piece of pieces) assert.is(Buffer.from(piece).toString("latin1").split("createdAt").length, 2);
  assert.equal(readFrom(pieces), records);
});

test("after a snapshot was read or closed, changes do not copy Maps", () => {
  const state = new PlainState({ map: new Map([[0, 0]]), maps: [] as Map<number, number>[] }, 1);
  const copies = (): number =>
    copiesIn(() => {
      state.change(({ map, maps }) => {
        map.set(0, (map.get(0) ?? 0) + 1);
        maps.at(-1)?.set(0, 0);
        maps.push(new Map());
      });
    });
  assert.is(copies(), 0);
  for (const _ of state.snapshot());
  for (const _ of state.snapshot()) break;
  state.snapshot()[Symbol.iterator]().return?.();
  assert.is(copies(), 0);
  const snapshot = state.snapshot();
  assert.is(copies(), 2);
  assert.is(copies(), 1, "a Map is copied once; this is the one that was added last");
  assert.ok([...snapshot].length > 3);
  assert.is(copies(), 0);
});

test("a Map is not copied if it was read already, and copied only once for several snapshots", () => {
  const state = new PlainState({ first: new Map([[0, 0]]), last: new Map([[0, 0]]) }, 1);
  const pieces = state.snapshot()[Symbol.iterator]();
  for (let i = 0; i < 4; i++) pieces.next();
  assert.is(
    copiesIn(() => state.change(({ first }) => first.set(0, 1))),
    0,
  );
  const others = [state.snapshot(), state.snapshot()];
  assert.is(
    copiesIn(() => state.change(({ last }) => last.set(0, 1))),
    1,
  );
  for (const other of others) assert.is(formatValue(readFrom(other)), '{"first":Map(1){0=>1},"last":Map(1){0=>0}}');
});

const { Bun } = globalThis as { readonly Bun?: { gc(isForced: boolean): void } };

/** Runs the garbage collector. */
function collectGarbage(): void {
  if (Bun !== undefined) {
    Bun.gc(true);
    return;
  }
  v8.setFlagsFromString("--expose-gc");
  vm.runInNewContext("gc")();
}

test("a snapshot that is no longer referenced is garbage collected, even if it was not closed", async () => {
  const state = new PlainState({ map: new Map([[0, 0]]) }, 1);
  const begin = (): WeakRef<object> => {
    const pieces = state.snapshot();
    pieces[Symbol.iterator]().next();
    return new WeakRef(pieces);
  };
  const abandoned = begin();
  // `deref` keeps its target alive until the current task ends.
  const nextTask = (): Promise<void> => new Promise((resolve) => setTimeout(resolve, 0));
  for (let round = 0; round < 20 && abandoned.deref() !== undefined; round++) {
    state.change(({ map }) => map.set(0, round));
    await nextTask();
    collectGarbage();
    await nextTask();
  }
  assert.is(abandoned.deref(), undefined);
});

test("missing, repeated, reordered or damaged pieces are rejected", () => {
  const state = new PlainState({ map: new Map(Array.from({ length: 30 }, (_, i) => [i, new Set([i])])) }, 20);
  const pieces = [...state.snapshot()];
  assert.ok(pieces.length > 5);
  const assertRejected = (some: readonly Uint8Array[]): void => {
    const reader = new PlainStateReader();
    assert.throws(
      () => {
        for (const piece of some) reader.add(piece);
        reader.finish();
      },
      (error: unknown) => error instanceof RangeError,
    );
  };
  assertRejected([]);
  for (let i = 0; i < pieces.length; i++) {
    assertRejected(pieces.slice(0, i));
    assertRejected(pieces.toSpliced(i, 1));
    assertRejected(pieces.toSpliced(i, 0, pieces[i] as Uint8Array));
    if (i > 0) assertRejected(pieces.toSpliced(i - 1, 2, pieces[i] as Uint8Array, pieces[i - 1] as Uint8Array));
    assertRejected(pieces.with(i, Buffer.concat([pieces[i] as Uint8Array, Uint8Array.of(0)])));
  }
  assertRejected([...pieces, Uint8Array.of(pieces.length, 1)]);
  const map = [
    ...new PlainState(
      new Map([
        [1, 1],
        [2, 2],
      ]),
      1,
    ).snapshot(),
  ];
  for (let i = 0; i < map.length; i++) assertRejected(map.slice(0, i));
});

test("a piece with a changed byte gives a valid state or is rejected", () =>
  fc.assert(
    fc.property(stateRoot, pieceBytes, fc.nat(), fc.nat(), fc.nat(255), (root, bytes, which, at, byte) => {
      const pieces = Array.from(new PlainState(root, bytes).snapshot(), (piece) => piece.slice());
      const damaged = pieces[which % pieces.length] as Uint8Array;
      damaged[at % damaged.byteLength] = byte;
      try {
        assertTree(new PlainState(readFrom(pieces) as Containers).root);
      } catch (error) {
        const isExpected = error instanceof RangeError || error instanceof TypeError;
        assert.ok(isExpected && !/stack/.test(error.message), `${error}`);
      }
    }),
    { numRuns: runs(2_000) },
  ));

test("the limit for nested Maps applies across pieces", () => {
  const nested = (depth: number): Uint8Array[] => {
    const pieces = [Uint8Array.of(0, 17)];
    for (let i = 1; i < depth; i++) pieces.push(Uint8Array.of(i, 1, 128, 17));
    return [...pieces, Uint8Array.of(depth, 0)];
  };
  assert.instance(readFrom(nested(100)), Map);
  assertInvalid((piece) => readFrom([...nested(101).slice(0, -1), piece]), Uint8Array.of(101, 0));
});

test("repeated keys, and objects as keys, are rejected", () => {
  assertInvalid((piece) => readFrom([piece]), Uint8Array.of(0, 17, 2, 128, 1, 128, 1));
  assertInvalid((piece) => readFrom([piece]), Uint8Array.of(0, 18, 1, 10, 0));
});

test("the root that a reader returns is copied only if a second state uses it", () => {
  const root = readFrom(new PlainState(new Map([["a", 1]])).snapshot()) as Map<string, number>;
  const state = new PlainState(root);
  const other = new PlainState(root);
  state.change((draft) => draft.set("a", 2));
  assert.is(root.get("a"), 2);
  assert.is(
    other.read((one) => one.get("a")),
    1,
  );
});

test.run();
