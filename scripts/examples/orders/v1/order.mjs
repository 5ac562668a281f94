/**
 * An order is "placed", "reserved", "paid" and "shipped", or it is "cancelled" if the payment does not come in time.
 * The actor handles one call at a time, so `pay` and `expire` can't race: the later call sees the new status.
 *
 * A call that a method awaits, to the stock or the carrier, is not saved atomically with the order. Therefore each step
 * first saves its decision, and a later call acts on the decision. If `expire` awaited the return of the items, and its
 * process crashed before the save, the order could still accept a payment.
 */

import { defineActor, Rejection } from "../../../../src/index.ts"; // In your program: "conclave".
import { createShipment } from "../carrier.mjs";
import { stock } from "./stock.mjs";

export const PAY_WITHIN_MS = Number(process.env["PAY_WITHIN_MS"] ?? 60_000);

export const order = defineActor({
  name: "order",
  version: 1,
  state: () => ({ status: "new", items: {}, trackingNumber: null }),
  private: ["expire", "ship"],
  interleave: ["read"], // Responds while `ship` waits for the carrier.
  methods: {
    place({ state, schedule }, items) {
      if (state.status !== "new") return;
      state.status = "placed";
      state.items = items;
      schedule({ delayMs: PAY_WITHIN_MS }, "expire");
    },

    /** Runs after `place` has saved the timer, so `expire` gives the items back even if this call is never saved. */
    async reserve({ id, state, actor }) {
      if (state.status !== "placed") return;
      await actor(stock, "main").reserve(id, state.items);
      state.status = "reserved";
    },

    pay({ id, state, send }) {
      if (state.status === "paid" || state.status === "shipped") return;
      if (state.status !== "reserved") throw new Rejection("NOT_PAYABLE", { status: state.status });
      state.status = "paid";
      send(order, id).ship(); // Saved together with the status, or not at all.
    },

    /** The cluster repeats this call while the carrier fails. The alert `ConclaveActorCallsFailing` reports that. */
    async ship({ id, state, signal }) {
      state.trackingNumber = await createShipment(id, state.items, signal);
      state.status = "shipped";
    },

    expire({ id, state, send }) {
      if (state.status !== "placed" && state.status !== "reserved") return;
      state.status = "cancelled";
      send(stock, "main").release(id);
    },

    read: ({ state }) => state,
  },
});
