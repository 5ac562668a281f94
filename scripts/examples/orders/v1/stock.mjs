/**
 * The stock is a state machine, because its items belong together: an order gets all of its items, or none. A method of
 * an order may run again after a crash. Therefore each command ignores a repetition for the same order.
 */

import { defineMachine, Rejection } from "../../../../src/index.ts"; // In your program: "conclave".

export const stock = defineMachine({
  name: "stock",
  version: 1,
  state: () => ({
    available: new Map(Object.entries({ tea: 100_000, cup: 100_000, teapot: 10 })),
    reservations: new Map(), // The items that each order has.
  }),
  commands: {
    reserve({ available, reservations }, { order, items }) {
      if (reservations.has(order)) return;
      for (const [item, count] of Object.entries(items)) {
        const left = (available.get(item) ?? 0) - count;
        if (left < 0) throw new Rejection("OUT_OF_STOCK", { item }); // Undoes the items before this one.
        available.set(item, left);
      }
      reservations.set(order, items);
    },
    release({ available, reservations }, { order }) {
      for (const [item, count] of Object.entries(reservations.get(order) ?? {})) {
        available.set(item, available.get(item) + count);
      }
      reservations.set(order, {}); // Not deleted, so that a late `reserve` from a paused process has no effect.
    },
  },
  queries: {
    list: ({ available }) => Array.from(available, ([item, count]) => ({ item, available: count })),
  },
});
