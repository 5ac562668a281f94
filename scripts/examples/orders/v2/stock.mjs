/**
 * Version 2 of the stock also counts the items that cancelled orders have given back. The cluster upgrades when all
 * nodes have version 2, and goes back when a node starts with version 1. Both versions accept the same arguments, and
 * the results of version 2 only have an additional field.
 */

import { defineMachine, Rejection } from "../../../../src/index.ts"; // In your program: "conclave".
import { stock as v1 } from "../v1/stock.mjs";

const upgrade = ({ available, reservations }) => ({
  shelves: new Map(Array.from(available, ([item, count]) => [item, { available: count, released: 0 }])),
  reservations,
});

export const stock = defineMachine({
  name: "stock",
  version: 2,
  state: () => upgrade(v1.state()),
  upgrade: { from: v1, state: upgrade },
  // A rollback loses `released`.
  downgrade: ({ shelves, reservations }) => ({
    available: new Map(Array.from(shelves, ([item, { available }]) => [item, available])),
    reservations,
  }),
  commands: {
    reserve({ shelves, reservations }, { order, items }) {
      if (reservations.has(order)) return;
      for (const [item, count] of Object.entries(items)) {
        if ((shelves.get(item)?.available ?? 0) < count) throw new Rejection("OUT_OF_STOCK", { item });
        shelves.get(item).available -= count;
      }
      reservations.set(order, items);
    },
    release({ shelves, reservations }, { order }) {
      for (const [item, count] of Object.entries(reservations.get(order) ?? {})) {
        shelves.get(item).available += count;
        shelves.get(item).released += count;
      }
      reservations.set(order, {});
    },
  },
  queries: {
    list: ({ shelves }) => Array.from(shelves, ([item, shelf]) => ({ item, ...shelf })),
  },
});
