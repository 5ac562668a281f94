/** The hash of a change depends on the states before and after it, and on nothing else. */

// @deno-in-full

import * as assert from "uvu/assert";
import { PlainState } from "../../../src/machine/typed/plain-state.ts";
import { suite } from "../../support/suite.ts";

const test = suite("hashes of changes");

const createState = () => ({
  count: 1 as unknown,
  user: { name: "ann", age: 30 } as Record<string, unknown>,
  list: [{ n: 1 }, { n: 2 }],
  map: new Map<unknown, { n: number }>([
    ["a", { n: 1 }],
    [1, { n: 2 }],
  ]),
  set: new Set<unknown>(["a", "b"]),
  bytes: Uint8Array.of(1, 2),
  date: new Date(5),
});
type State = ReturnType<typeof createState>;
type Change = (state: State) => unknown;

function hashOf(change: Change): number {
  let hash = Number.NaN;
  const onHash = (value: number): void => {
    hash = value;
  };
  new PlainState(createState()).change((state) => void change(state), { onHash });
  return hash;
}

const set = (changes: (state: State) => Partial<State>): Change => {
  return (state) => Object.assign(state, changes(state));
};

/** The changes in each group lead to the same state. */
const GROUPS: readonly (readonly Change[])[] = [
  [
    () => {},
    (s) => [s.list[0]?.n, s.map.get("a"), s.bytes, s.date],
    set(createState),
    (s) => s.set.delete("a") && s.set.add("a"),
  ],
  ...[2, "2", 2n, -0, 0, null, undefined, Number.NaN, true, [], {}, new Map(), new Set()].map((count) => [
    set(() => ({ count })),
  ]),
  [
    (s) => Object.assign(s.user, { age: 31 }),
    set((s) => ({ user: { ...s.user, age: 31 } })),
    set(() => ({ user: { age: 31, name: "ann" } })),
  ],
  [(s) => Object.assign(s.user, { name: 30, age: "ann" })],
  [(s) => Object.assign(s.user, { x: { a: 1, b: 2 } }), (s) => Object.assign(s.user, { x: { b: 2, a: 1 } })],
  [(s) => Reflect.deleteProperty(s.user, "age"), set(() => ({ user: { name: "ann" } }))],
  [(s) => s.list.push({ n: 3 }), set((s) => ({ list: [...s.list, { n: 3 }] }))],
  [(s) => s.list.shift(), set((s) => ({ list: s.list.slice(1) })), set(() => ({ list: [{ n: 2 }] }))],
  [(s) => s.list.pop(), set((s) => ({ list: s.list.filter(({ n }) => n === 1) }))],
  [(s) => s.list.reverse(), (s) => s.list.map((item) => Object.assign(item, { n: 3 - item.n }))],
  [
    (s) => Object.assign(s.map.get("a") ?? {}, { n: 5 }),
    (s) => s.map.set("a", { n: 5 }),
    set((s) => ({ map: new Map([...s.map, ["a", { n: 5 }]]) })),
  ],
  [(s) => s.map.set(1, { n: 5 })],
  [(s) => s.map.set("1", { n: 5 })],
  [(s) => s.map.delete("a"), set(() => ({ map: new Map([[1, { n: 2 }]]) }))],
  [(s) => s.map.clear(), (s) => s.map.delete("a") && s.map.delete(1), set(() => ({ map: new Map() }))],
  [(s) => s.set.add("c"), set((s) => ({ set: new Set([...s.set, "c"]) }))],
  [(s) => s.set.delete("a"), (s) => [s.set.clear(), s.set.add("b")]],
  [(s) => s.bytes.fill(7), set(() => ({ bytes: Uint8Array.of(7, 7) }))],
  [(s) => s.date.setTime(6), set(() => ({ date: new Date(6) }))],
];

test("changes that lead to the same state have the same hash", () => {
  for (const group of GROUPS) assert.is(new Set(group.map(hashOf)).size, 1, group.join("\n"));
});

test("changes that lead to different states have different hashes", () => {
  assert.is(new Set(GROUPS.flat().map(hashOf)).size, GROUPS.length);
});

test("a hash is the same on every runtime and in every release, because logs contain it", () => {
  assert.is(
    hashOf(
      set(() => ({
        count: [1.5, "é", 2n, null, new Date(1), Float32Array.of(1), new Map([[1, { a: new Set([1]) }]])],
      })),
    ),
    -1442478968,
  );
});

test.run();
