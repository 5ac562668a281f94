/** The values that `npm run bench -- features` stores and sends. */

import { z } from "zod";
import { defineActor } from "../../../src/index.ts";

export const ORDER_SCHEMA = z.object({
  id: z.string(),
  customer: z.object({ name: z.string(), email: z.email() }),
  lines: z.array(
    z.object({
      article: z.string(),
      description: z.string(),
      amount: z.int().positive(),
      price: z.number(),
      isGift: z.boolean(),
      labels: z.array(z.string()),
    }),
  ),
});

export type Order = z.infer<typeof ORDER_SCHEMA>;

const DESCRIPTIONS = ["Desk lamp with a steel arm", "Notebook, ruled, 120 pages", "Crème brûlée dish, set of four"];

/** Returns an order with about `bytes` of JSON. It has nested objects, numbers, and text that is not all ASCII. */
export function createOrder(bytes: number): Order {
  const order: Order = { id: "first", customer: { name: "Ann Smith", email: "ann@example.com" }, lines: [] };
  for (let size = JSON.stringify(order).length, i = 0; size < bytes; i++) {
    const line = {
      article: `A-${10_000 + i}`,
      description: `${DESCRIPTIONS[i % DESCRIPTIONS.length]} (${i})`,
      amount: 1 + (i % 3),
      price: 4.5 + i / 4,
      isGift: i % 10 === 0,
      labels: ["home", "new"],
    };
    order.lines.push(line);
    size += JSON.stringify(line).length + 1;
  }
  // V8 stores the strings of a parsed request differently from concatenated strings.
  return JSON.parse(JSON.stringify(order));
}

export const cart = defineActor({
  name: "cart",
  state: () => ({ order: createOrder(0) }),
  methods: {
    set({ state }, order: Order) {
      state.order = order;
    },
    countLines: ({ state }) => state.order.lines.length,
  },
});
