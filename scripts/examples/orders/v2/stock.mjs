/**
 * Version 2 of the stock also counts the items that cancelled orders have given back. `upgrade` converts no rows, so
 * `getShelf` adds the new field when it reads an old row. Version 1 can still use the new rows, because it ignores the
 * field and keeps it. The state has not changed, so the actor needs no new `version`.
 */

import { defineActor } from "../../../../src/index.ts"; // In your program: "conclave".
import { getShelf as getOldShelf, INITIAL, stock as v1 } from "../v1/stock.mjs";

const getShelf = (rows, item) => ({ released: 0, ...getOldShelf(rows, item) });

export const stock = defineActor({
  ...v1,
  methods: {
    ...v1.methods,

    release({ rows }, order) {
      for (const [item, count] of Object.entries(rows.get(`order/${order}`) ?? {})) {
        const { available, released } = getShelf(rows, item);
        rows.set(`shelf/${item}`, { available: available + count, released: released + count });
      }
      rows.set(`order/${order}`, {});
    },

    list: ({ rows }) => Array.from(INITIAL.keys(), (item) => ({ item, ...getShelf(rows, item) })),
  },
});
