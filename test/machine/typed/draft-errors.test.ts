/**
 * Drafts reject values that can't be stored, and any use after they were closed. A failed change does not change the
 * state.
 */

// @deno-in-full

import * as assert from "uvu/assert";
import { openDraft, plainCopy } from "../../../src/machine/typed/draft.ts";
import { formatValue } from "../../platform/codec/plain-values.ts";
import { suite } from "../../support/suite.ts";
import { bank, change, errorOfChange, messageOf } from "./change-state.ts";

const test = suite("draft: errors");

const PROTO = "__proto__";

class Person {}

test("the error for a value that can't be stored contains its path, and nothing has changed", () => {
  type Any = {
    [key: string]: unknown;
    map: Map<unknown, unknown>;
    set: Set<unknown>;
    list: unknown[];
    deep: Map<string, Any[]>;
  };
  const any = (): Any => ({ map: new Map([["k", 1]]), set: new Set(["m"]), list: [1, 2], deep: new Map([["x", []]]) });
  const root = { ...any(), deep: new Map([["x", [any()]]]) };
  const deep = (draft: Any): Any => draft.deep.get("x")?.[0] as Any;
  for (const [run, message] of [
    [(draft) => (draft["f"] = () => 1), "f: a function can't be stored"],
    [(draft) => (draft["constructor"] = Object), "constructor: a function can't be stored"],
    [(draft) => (draft["derived"] = Object.create(draft)), "derived: a class instance (Object) can't be stored"],
    [(draft) => draft.list.push(Object.create(draft.map)), "list[2]: a class instance (Map) can't be stored"],
    [
      (draft) => void draft.map.set("new", { p: new Person() }),
      `map["new"].p: a class instance (Person) can't be stored`,
    ],
    [(draft) => void draft.map.set("k", Promise.resolve()), `map["k"]: a Promise can't be stored`],
    [(draft) => void draft.map.set({}, 1), "map: an object as a key or member can't be stored"],
    [(draft) => void draft.map.set(Symbol("s"), 1), "map[Symbol(s)]: a symbol can't be stored"],
    [(draft) => void draft.set.add([]), "set: an object as a key or member can't be stored"],
    [(draft) => void draft.set.add("\ud800"), `set["\\ud800"]: a string with a lone surrogate can't be stored`],
    [(draft) => void draft.list.push([Symbol("s")]), "list[2][0]: a symbol can't be stored"],
    [(draft) => (draft.list.length = 5), "list[2]: a hole can't be stored"],
    [(draft) => (draft.list[9] = 1), "list[2]: a hole can't be stored"],
    [(draft) => void delete draft.list[0], "list[0]: a hole can't be stored"],
    [(draft) => (draft["\ud800"] = 1), `["\\ud800"]: a string with a lone surrogate can't be stored`],
    [(draft) => (deep(draft)["x"] = { [Symbol("s")]: 1 }), `deep["x"][0].x: a symbol as a key can't be stored`],
    [
      (draft) =>
        void deep(draft).map.set("a", {
          get b() {
            return 1;
          },
        }),
      `deep["x"][0].map["a"].b: an accessor property can't be stored`,
    ],
    [
      (draft) => void deep(draft).list.push(new Map([[{}, 1]])),
      `deep["x"][0].list[2]: an object as a key or member can't be stored`,
    ],
    [(draft) => (draft["big"] = 1n << 600_000n), "big: a bigint of more than 65536 bytes can't be stored"],
  ] as readonly (readonly [(draft: Any) => void, string])[]) {
    const all = (draft: Any): void => {
      draft.map.set("before", 1);
      draft.map.delete("k");
      deep(draft).set.clear();
      run(draft);
      draft.set.add("after");
    };
    assert.is(errorOfChange(root as Any, all), message);
  }
});

test("a Map or Set can't be larger than all runtimes support", () => {
  for (const full of [new Map<number, number>(), new Set<number>()]) {
    Object.defineProperty(full, "size", { value: 2 ** 24 - 1 });
    const add = ({ full }: { full: Map<number, number> | Set<number> }): void =>
      void (full instanceof Map ? full.set(1, 1) : full.add(1));
    assert.is(errorOfChange({ full }, add), "full: more than 16777215 keys or members can't be stored");
  }
});

test("properties that can't be stored are rejected immediately, not only at the commit", () => {
  const root = { list: [1], object: { a: 1 } as Record<PropertyKey, unknown> };
  for (const [run, message] of [
    [(draft) => void Object.assign(draft.list, { name: 1 }), "a property of an array (name) can't be stored"],
    [(draft) => (draft.object[Symbol("s")] = 1), "a symbol as a key (Symbol(s)) can't be stored"],
    [
      (draft) => Object.defineProperty(draft.object, "b", { get: () => 1 }),
      "an accessor, hidden or read-only property (b) can't be stored",
    ],
    [
      (draft) => Object.defineProperty(draft.object, "b", { value: 1 }),
      "an accessor, hidden or read-only property (b) can't be stored",
    ],
    [
      (draft) => Object.defineProperty(draft.object, "a", { writable: false }),
      "an accessor, hidden or read-only property (a) can't be stored",
    ],
    [(draft) => Object.freeze(draft.object), "objects in the state can't be frozen"],
    [(draft) => Object.setPrototypeOf(draft.object, null), "objects in the state can't have another prototype"],
    [(draft) => (draft.object[PROTO] = {}), "__proto__ can't be set: use a Map if keys may be anything"],
  ] as readonly (readonly [(draft: typeof root) => unknown, string])[]) {
    assert.is(errorOfChange(root, run), message);
  }
});

test("__proto__ can be an own key of an object", () => {
  const before = { own: JSON.parse('{"__proto__": {"a": 1}}'), other: {} as Record<string, unknown> };
  const { root } = change(before, (draft) => {
    draft.own[PROTO].a = 2;
    draft.other = { ...draft.own };
    Object.defineProperty(draft.other, "x", { value: 1, writable: true, enumerable: true, configurable: true });
    draft.own["b"] = 1;
    draft.own[PROTO] = { a: 3 };
  });
  assert.is(formatValue(root), '{"own":{"__proto__":{"a":3},"b":1},"other":{"__proto__":{"a":2},"x":1}}');
  assert.is(Object.getPrototypeOf(root.own), Object.prototype);
});

/** All operations that change an array, an object, a Map or a Set. */
const WRITES: readonly ((draft: ReturnType<typeof bank>) => unknown)[] = [
  (draft) => (draft.settings.fee = 2),
  (draft) => (draft.settings.fee = 1),
  (draft) => delete (draft.settings as { fee?: number }).fee,
  (draft) => Object.assign(draft.settings, { fee: 3 }),
  (draft) => Object.defineProperty(draft.settings, "fee", { value: 3 }),
  (draft) => Object.freeze(draft.settings),
  (draft) => Object.setPrototypeOf(draft.settings, null),
  (draft) => draft.list.push({ id: 4 }),
  (draft) => draft.list.pop(),
  (draft) => draft.list.shift(),
  (draft) => draft.list.splice(0, 1),
  (draft) => draft.list.reverse(),
  (draft) => draft.list.sort(() => -1),
  (draft) => draft.list.fill({ id: 0 }),
  (draft) => draft.list.copyWithin(0, 1),
  (draft) => (draft.list.length = 0),
  (draft) => draft.accounts.delete("a"),
  (draft) => draft.accounts.clear(),
  (draft) => draft.accounts.set("a", { owner: "", tags: new Set(), opened: new Date(), log: [] }),
  (draft) => draft.accounts.getOrInsert("z", { owner: "", tags: new Set(), opened: new Date(), log: [] }),
  (draft) => draft.accounts.get("a")?.tags.add("z"),
  (draft) => draft.accounts.get("a")?.tags.delete("x"),
  (draft) => draft.accounts.get("a")?.tags.clear(),
];

test("a read-only draft can't be changed", () => {
  const root = bank();
  const before = formatValue(root);
  const draft = openDraft(root, { readonly: true });
  for (const write of WRITES)
    assert.is(
      messageOf(() => write(draft.root)),
      "a query must not change the state",
      `${write}`,
    );
  draft.root.accounts.get("a")?.opened.setTime(9);
  draft.root.settings.bytes[0] = 9;
  assert.throws(() => draft.commit(), /a query must not change the state/);
  draft.close();
  assert.is(formatValue(root), before);
});

test("a closed draft can't be read or changed", () => {
  for (const end of ["commit", "close"] as const) {
    const draft = openDraft(bank(), { readonly: false });
    const { accounts, settings, list } = draft.root;
    const a = accounts.get("a");
    if (a === undefined) throw new Error("there is one");
    const { tags } = a;
    const begun = [accounts.entries(), accounts.keys(), tags.values(), list.values()];
    for (const iterator of begun) iterator.next();
    begun.push(accounts.keys(), tags.values());
    const root = draft[end]() ?? bank();
    const ended = "the state can't be used after the command or query has ended";
    const reads = [
      () => settings.fee,
      () => Object.keys(list),
      () => "fee" in settings,
      () => [...accounts],
      () => tags.size,
    ];
    const more = [
      () => accounts.size,
      () => tags.has("x"),
      () => accounts.has("a"),
      () => accounts.get("a"),
      () => plainCopy(a),
    ];
    const copies = [() => plainCopy({ tags }), () => plainCopy([accounts]), () => draft.commit()];
    for (const read of [...reads, ...more, ...copies, ...begun.map((one) => () => one.next())]) {
      assert.is(messageOf(read), ended, `${read}`);
    }
    for (const write of WRITES) {
      const parts = { accounts, settings, list } as unknown as ReturnType<typeof bank>;
      assert.is(
        messageOf(() => write(parts)),
        ended,
        `${write}`,
      );
    }
    assert.is(
      messageOf(() => tags.add("z")),
      ended,
    );
    assert.is(
      messageOf(() => change(root, (next) => void next.accounts.set("c", a))),
      ended,
      "a later draft can't contain it either",
    );
  }
});

test("plainCopy rejects values that can't be stored, with the given name in their path", () => {
  assert.is(
    messageOf(() => plainCopy({ a: [() => 1] }, "result")),
    "result.a[0]: a function can't be stored",
  );
  assert.is(
    messageOf(() => plainCopy(() => 1, "result")),
    "result: a function can't be stored",
  );
  assert.is(
    messageOf(() => plainCopy([new Person()])),
    "[0]: a class instance (Person) can't be stored",
  );
  assert.is(formatValue(plainCopy(new Map([[[1], 2]]))), "Map(1){[1]=>2}");
  assert.is(plainCopy("text"), "text");
});

test("the root of a state is an object, array, Map or Set", () => {
  for (const root of [null, undefined, 1, "text", new Date(0), new Uint8Array(1)]) {
    assert.throws(() => openDraft(root, { readonly: true }), /a state is an object, an array, a Map or a Set/);
  }
});

test.run();
