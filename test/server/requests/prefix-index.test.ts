/** The index of waiting watches, compared with a search through all prefixes. */

import * as assert from "uvu/assert";
import { PrefixIndex } from "../../../src/server/requests/prefix-index.ts";
import { suite } from "../../support/suite.ts";

const test = suite("node: prefix index");

const KEYS = ["", "a", "b", "aa", "ab", "aaa", "aab", "aba", "baab"];

test("a key takes exactly the items of its prefixes, in whichever order items were added, deleted and taken", () => {
  const triples = KEYS.flatMap((a) => KEYS.flatMap((b) => KEYS.map((c) => [a, b, c])));
  for (const prefixes of triples) {
    for (const deleted of prefixes.keys()) {
      for (const firstKey of KEYS) {
        const index = new PrefixIndex<number>();
        const expected = new Map(prefixes.entries());
        for (const [item, prefix] of expected) index.add(prefix, item);
        for (const items of [index, expected]) items.delete(deleted);
        for (const key of [firstKey, ...prefixes]) {
          const matches = [...expected].flatMap(([item, prefix]) => (key.startsWith(prefix) ? [item] : []));
          assert.equal(index.take(key).sort(), matches, `"${key}" in ${prefixes}`);
          for (const item of matches) expected.delete(item);
        }
        assert.equal([...index.items], []);
      }
    }
  }
});

test.run();
