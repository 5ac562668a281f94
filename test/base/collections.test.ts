/** Tests of the collections, against a `Set` and a `Map`. */

// @heavy

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { MAX_UNSEEDED_KEYS, SeededMap } from "../../src/base/collections/seeded-map.ts";
import { List, type ListNode, ShortLivedMap } from "../../src/base/collections/short-lived.ts";
import { countLowerKeys, emptyTree, keyAt } from "../../src/base/collections/tree.ts";
import { suite } from "../support/suite.ts";

const test = suite("base: collections");

test("a list holds the added and not removed items, in order", () =>
  fc.assert(
    fc.property(fc.array(fc.oneof(fc.constant("add" as const), fc.nat(20))), (steps): void => {
      const list = new List<number>();
      const model: { readonly item: number; readonly place: ListNode<number> }[] = [];
      let added = 0;
      for (const step of steps) {
        if (step === "add") model.push({ item: added, place: list.add(added++) });
        else {
          const [gone] = model.splice(step % Math.max(1, model.length), 1);
          if (gone === undefined) continue;
          assert.ok(list.remove(gone.place));
          assert.not(list.remove(gone.place));
        }
        assert.equal(
          [...list],
          model.map(({ item }) => item),
        );
        assert.equal([list.size, list.first], [model.length, model[0]?.item]);
      }
    }),
  ));

test("a removed node refers to no other node", () => {
  const list = new List<string>();
  const places = ["a", "b", "c"].map((item) => list.add(item));
  for (const place of places) list.remove(place);
  assert.equal(
    places.map(({ before, after }) => [before, after]),
    [
      [null, null],
      [null, null],
      [null, null],
    ],
  );
});

test("a map behaves like a Map, also after it has copied itself", async () => {
  const map = new ShortLivedMap<number, number>();
  const model = new Map<number, number>();
  const random = await fc.sample(fc.nat(), { numRuns: 20_000, seed: 7 });
  for (const [i, number] of random.entries()) {
    const key = number % 500;
    if (i % 3 === 0) assert.is(map.delete(key), model.delete(key));
    else {
      map.set(key, i);
      model.set(key, i);
    }
    assert.is(map.get(key), model.get(key));
    assert.is(map.has(key), model.has(key));
    assert.is(map.size, model.size);
  }
  assert.equal([...map.values()].sort(), [...model.values()].sort());
  map.clear();
  assert.equal([map.size, map.get(random[0] ?? 0)], [0, undefined]);
});

test("a seeded map has the entries of a Map, in the same order, while it grows and shrinks", () =>
  fc.assert(
    fc.property(
      fc.array(fc.tuple(fc.boolean(), fc.nat(3 * MAX_UNSEEDED_KEYS), fc.nat(2 * MAX_UNSEEDED_KEYS))),
      (steps) => {
        const [map, model] = [new SeededMap<number>(), new Map<string, number>()];
        for (const [isSet, start, count] of steps) {
          for (let i = start; i < start + count; i++) {
            const key = `${["", "/", "//", "a"][i % 4]}${i >> 2}`;
            assert.ok(map.get(key) === model.get(key) && map.has(key) === model.has(key), key);
            if (isSet) for (const one of [map, model]) one.set(key, count);
            else assert.is(map.delete(key), model.delete(key));
          }
          assert.is([map.size, ...map, ...map.values()].join(), [model.size, ...model, ...model.values()].join());
        }
      },
    ),
    { numRuns: 20 },
  ));

test("a seeded map keeps keys with equal hashes apart", () => {
  // About 19 pairs of these keys have the same hash of 30 bits.
  const keys = Array.from({ length: 200_000 }, (_, i) => `key ${i}`);
  const map = new SeededMap<number>();
  for (const [i, key] of keys.entries()) map.set(key, i);
  assert.ok(keys.every((key, i) => map.get(key) === i));
  assert.ok(keys.every((key, i) => i % 2 === 1 || map.delete(key)));
  assert.ok(keys.every((key, i) => map.get(key) === (i % 2 === 1 ? i : undefined)));
  assert.is(map.size, keys.length / 2);
});

test("a tree finds the index of a key and the key at an index, also after deletions and in a clone", () => {
  const tree = emptyTree<number, undefined>();
  for (let i = 0; i < 5_000; i++) tree.set((i * 7_919) % 5_000, undefined);
  const clone = tree.clone();
  for (let key = 0; key < 5_000; key++) if (key % 3 === 0 || (key > 1_000 && key < 3_000)) tree.delete(key);
  for (const one of [tree, clone, emptyTree<number, undefined>()]) {
    for (const [index, key] of one.keysArray().entries()) {
      assert.equal(
        [keyAt(one, index), countLowerKeys(one, key), countLowerKeys(one, key + 0.5)],
        [key, index, index + 1],
      );
    }
    assert.equal([keyAt(one, one.size), countLowerKeys(one, -1), countLowerKeys(one, 5_000)], [undefined, 0, one.size]);
  }
});

test.run();
