/** The changes of a command take effect together, or not at all. */

// @deno-in-full

import * as assert from "uvu/assert";
import { PlainState } from "../../../src/machine/typed/plain-state.ts";
import { type Containers, formatValue } from "../../platform/codec/plain-values.ts";
import { suite } from "../../support/suite.ts";
import { messageOf } from "./change-state.ts";

const test = suite("plain state");

const formatState = (state: PlainState<Containers>): string => state.read((root) => formatValue(root));

test("a command changes the state when it has returned, and queries see the new state", () => {
  const state = new PlainState({ accounts: new Map([["a", 1]]), total: 1 });
  const answer = state.change(({ accounts }) => {
    accounts.set("b", 2);
    assert.is(
      state.read((root) => root.accounts.size),
      1,
      "not before it has returned",
    );
    return accounts.size;
  });
  assert.is(answer, 2);
  assert.equal(
    state.read((root) => [...root.accounts]),
    [
      ["a", 1],
      ["b", 2],
    ],
  );
});

test("a command gets and stores copies of binary data, unless its machine shares leaves", () => {
  for (const sharesLeaves of [false, true]) {
    const state = new PlainState({ old: Uint8Array.of(1), added: new Map<string, Uint8Array>() });
    const added = Uint8Array.of(2);
    const run = (draft: typeof state.root): boolean => {
      draft.added.set("a", added);
      return draft.old === state.root.old;
    };
    assert.is(state.change(run, { sharesLeaves }), sharesLeaves);
    assert.is(state.root.added.get("a") === added, sharesLeaves);
    assert.is(state.bytes, new PlainState(state.root).bytes);
  }
});

test("a command that throws changes nothing, and does not affect the next one", () => {
  const state = new PlainState(new Map([["a", { n: 1 }]]));
  const failure = new Error("boom");
  const run = (draft: Map<string, { n: number }>): void => {
    draft.set("b", { n: 2 });
    for (const value of draft.values()) value.n = 9;
    throw failure;
  };
  assert.throws(
    () => state.change(run),
    (error: unknown) => error === failure,
  );
  assert.throws(() => state.read(run), /a query must not change the state/);
  assert.is(formatState(state as PlainState<Containers>), 'Map(1){"a"=>{"n":1}}');
  state.change((draft) => void draft.delete("a"));
  assert.is(formatState(state as PlainState<Containers>), "Map(0){}");
});

test("a draft can't be used after its command or query has ended", () => {
  const state = new PlainState(new Map([["a", 1]]));
  const ended = "the state can't be used after the command or query has ended";
  const taken: Map<string, number>[] = [];
  state.read((root) => void taken.push(root));
  state.change((root) => void taken.push(root));
  const failing = (root: Map<string, number>): void => {
    taken.push(root);
    throw new Error("boom");
  };
  assert.throws(() => state.change(failing), /boom/);
  assert.throws(() => state.read(failing), /boom/);
  assert.is(taken.length, 4);
  for (const root of taken) {
    assert.is(
      messageOf(() => root.set("a", 2)),
      ended,
    );
    assert.is(
      messageOf(() => root.get("a")),
      ended,
    );
  }
});

test("commands and queries can't call commands", () => {
  const state = new PlainState({ n: 1 });
  const increment = (): void => state.change((draft) => void draft.n++);
  assert.is(
    messageOf(() => state.change(increment)),
    "a command must not call another one",
  );
  assert.is(
    messageOf(() => state.read(increment)),
    "a query must not change the state",
  );
  const looks = (): void => {
    state.read(() => {});
    increment();
  };
  assert.is(
    messageOf(() => state.change(looks)),
    "a command must not call another one",
  );
  increment();
  assert.is(
    state.read((root) => root.n),
    2,
  );
});

test("a state copies its root, which has to be plain", () => {
  const root = { map: new Map([["k", [1]]]) };
  const state = new PlainState(root);
  root.map.get("k")?.push(2);
  state.change((draft) => draft.map.set("l", []));
  assert.is(formatValue(root), '{"map":Map(1){"k"=>[1,2]}}');
  assert.is(
    state.read((draft) => formatValue(draft)),
    '{"map":Map(2){"k"=>[1],"l"=>[]}}',
  );
  assert.is(
    messageOf(() => new PlainState({ f: () => 1 })),
    "f: a function can't be stored",
  );
  assert.is(
    messageOf(() => new PlainState({ map: new Map([[[], []]]) })),
    "map: an object as a key or member can't be stored",
  );
  for (const none of [undefined, 1, "text", new Date(0)]) assert.throws(() => new PlainState<unknown>(none), TypeError);
});

test.run();
