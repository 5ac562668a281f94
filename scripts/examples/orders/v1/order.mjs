/**
 * An order is "placed", "reserved", "paid" and "shipped", or it is "cancelled" if the payment does not come in time.
 * It handles one call at a time, so either `pay` or `expire` comes first, and the other one sees that.
 *
 * The stock and the carrier are not part of a save. So each step saves its decision first, and a later call acts on it.
 * If `expire` itself gave the items back, and its process crashed before the save, a payment could still be accepted.
 */

import { defineActor, Rejection } from "../../../../src/index.ts"; // In your program: "conclave".
import { createShipment } from "../carrier.mjs";
import { stock } from "./stock.mjs";

export const PAY_WITHIN_MS = Number(process.env["PAY_WITHIN_MS"] ?? 60_000);

export const order = defineActor({
  name: "order",
  version: 1,
  state: () => ({ status: "new", items: {}, trackingNumber: null }),
  private: ["expire", "release", "ship"],
  interleave: ["read"], // Answers while `ship` waits for the carrier.
  methods: {
    place({ state, schedule }, items) {
      if (state.status !== "new") return;
      state.status = "placed";
      state.items = items;
      schedule(Date.now() + PAY_WITHIN_MS, "expire");
    },

    /** Follows `place`, so `expire` gives the items back even if this call is never saved. */
    async reserve({ id, state, machine }) {
      if (state.status !== "placed") return;
      await machine(stock).reserve({ order: id, items: state.items });
      state.status = "reserved";
    },

    pay({ id, state, send }) {
      if (state.status === "paid" || state.status === "shipped") return;
      if (state.status !== "reserved") throw new Rejection("NOT_PAYABLE", { status: state.status });
      state.status = "paid";
      send(order, id).ship(); // Saved together with the status, or not at all.
    },

    /** Is repeated while the carrier fails. After a day it is set aside: watch `conclave_actor_calls_set_aside`. */
    async ship({ id, state, signal }) {
      state.trackingNumber = await createShipment(id, state.items, signal);
      state.status = "shipped";
    },

    expire({ id, state, send }) {
      if (state.status !== "placed" && state.status !== "reserved") return;
      state.status = "cancelled";
      send(order, id).release();
    },

    release: ({ id, machine }) => machine(stock).release({ order: id }),

    read: ({ state }) => state,
  },
});
