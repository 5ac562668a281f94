/**
 * The whole stock is one actor, because its items belong together: an order gets all of its items, or none. It has a row
 * for each shelf, and a row with the items of each order. A method of an order may run again after a crash. Therefore
 * each method ignores a repetition for the same order.
 */

import { defineActor, Rejection } from "../../../../src/index.ts"; // In your program: "conclave".

/** The items on each shelf before the first order. */
export const INITIAL = new Map(Object.entries({ tea: 100_000, cup: 100_000, teapot: 10 }));

export const getShelf = (rows, item) => rows.get(`shelf/${item}`) ?? { available: INITIAL.get(item) ?? 0 };

export const stock = defineActor({
  name: "stock",
  state: () => ({}),
  private: ["reserve", "release"],
  methods: {
    reserve({ rows }, order, items) {
      if (rows.get(`order/${order}`) !== undefined) return;
      for (const [item, count] of Object.entries(items)) {
        const shelf = getShelf(rows, item);
        if (shelf.available < count) throw new Rejection("OUT_OF_STOCK", { item }); // Undoes the items before this one.
        rows.set(`shelf/${item}`, { ...shelf, available: shelf.available - count });
      }
      rows.set(`order/${order}`, items);
    },

    release({ rows }, order) {
      for (const [item, count] of Object.entries(rows.get(`order/${order}`) ?? {})) {
        const shelf = getShelf(rows, item);
        rows.set(`shelf/${item}`, { ...shelf, available: shelf.available + count });
      }
      rows.set(`order/${order}`, {}); // Not deleted, so that a late `reserve` from a paused process has no effect.
    },

    list: ({ rows }) => Array.from(INITIAL.keys(), (item) => ({ item, available: getShelf(rows, item).available })),
  },
});
