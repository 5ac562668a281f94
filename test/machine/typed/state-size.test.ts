/** The size of a state follows each command, and is always that of a replica that has just read the state. */

// @deno-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { sizeOf } from "../../../src/machine/size.ts";
import { PlainState } from "../../../src/machine/typed/plain-state.ts";
import { type Containers, copyAsTree, stateRoot } from "../../platform/codec/plain-values.ts";
import { runs, suite } from "../../support/suite.ts";
import { runOnBoth, step } from "./random-steps.ts";

const test = suite("size of a state");

const FILLERS = Array.from({ length: 62 }, (_, i) => `filler ${i}`);

/** Makes the containers for which `isChosen` is true so large that their sizes are remembered, or nearly so. */
function enlarge(value: unknown, isChosen: () => boolean): void {
  if (value instanceof Set) {
    if (isChosen()) for (const filler of FILLERS) value.add(filler);
  } else if (value instanceof Map) {
    for (const item of value.values()) enlarge(item, isChosen);
    if (isChosen()) for (const filler of FILLERS) value.set(filler, 0);
  } else if (Array.isArray(value)) {
    for (const item of value) enlarge(item, isChosen);
    if (isChosen()) value.push(...FILLERS);
  } else if (typeof value === "object" && value !== null && Object.getPrototypeOf(value) === Object.prototype) {
    for (const item of Object.values(value)) enlarge(item, isChosen);
    if (isChosen()) Object.assign(value, Object.fromEntries(FILLERS.map((filler) => [filler, 0])));
  }
}

const programs = fc.array(fc.array(step, { maxLength: 12 }), { minLength: 1, maxLength: 4 });

test("after random commands, a state has the size of a copy of it", () =>
  fc.assert(
    fc.property(stateRoot, fc.infiniteStream(fc.boolean()), programs, (initial, choices, commands) => {
      const root = copyAsTree(initial);
      enlarge(root, () => choices.next().value);
      const state = new PlainState<Containers>(root);
      for (const steps of commands) {
        state.change((draft) => runOnBoth(steps, draft, copyAsTree(state.root)));
        const { bytes } = new PlainState(state.root);
        assert.equal([state.bytes, sizeOf(state.root)], [bytes, bytes]);
      }
    }),
    { numRuns: runs(1_000) },
  ));

test("a command that is not admitted changes neither the state nor its size", () => {
  const state = new PlainState({ names: new Set(FILLERS.concat("a", "b", "c")), count: 0 });
  const before = state.bytes;
  const reject = (): never => {
    throw new Error("no room");
  };
  const add = (draft: typeof state.root): void => {
    draft.names.add("d");
    draft.count++;
  };
  assert.throws(() => state.change(add, { admit: reject }), /no room/);
  assert.equal([state.bytes, sizeOf(state.root), state.root.names.size, state.root.count], [before, before, 65, 0]);
});

test("commands that change or move a large Map, which has grown entry by entry, do not read its entries", () => {
  const state = new PlainState({ young: new Map<number, { n: number }>(), old: new Map<number, { n: number }>() });
  for (let n = 0; n < 200; n++) state.change(({ young }) => void young.set(n, { n }));
  Object.defineProperty(state.root.young, Symbol.iterator, { value: () => assert.unreachable("the Map was read") });
  state.change(({ young }) => void young.delete(7));
  const before = state.bytes;
  state.change((draft) => {
    [draft.young, draft.old] = [draft.old, draft.young];
  });
  assert.is(state.bytes, before);
  state.change(({ old }) => old.clear());
  assert.is(state.bytes, sizeOf({ young: new Map(), old: new Map() }));
});

test.run();
