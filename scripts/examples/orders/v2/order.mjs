/**
 * Version 2 of an order has a parcel, with the time of its shipment. During a deployment, processes of both versions
 * run orders and call each other. Therefore the methods keep their names and arguments, and `read` only adds a field.
 */

import { defineActor } from "../../../../src/index.ts"; // In your program: "conclave".
import { createShipment } from "../carrier.mjs";
import { PAY_WITHIN_MS, order as v1 } from "../v1/order.mjs";
import { stock } from "./stock.mjs";

const upgrade = ({ status, items, trackingNumber }) => ({ status, parcel: { items, trackingNumber, shippedAt: null } });

export const order = defineActor({
  ...v1,
  version: 2,
  state: () => upgrade(v1.state()),
  upgrade,
  // An order loses `shippedAt` if version 1 changes it.
  downgrade: ({ status, parcel: { items, trackingNumber } }) => ({ status, items, trackingNumber }),
  methods: {
    ...v1.methods, // `pay` and `expire` use only the status.

    place({ state, schedule }, items) {
      if (state.status !== "new") return;
      state.status = "placed";
      state.parcel.items = items;
      schedule({ delayMs: PAY_WITHIN_MS }, "expire");
    },

    async reserve({ id, state, actor }) {
      if (state.status !== "placed") return;
      await actor(stock, "main").reserve(id, state.parcel.items);
      state.status = "reserved";
    },

    async ship({ id, state, signal }) {
      // The request has to stay the same: version 1 may have sent it before, with the same idempotency key.
      state.parcel.trackingNumber = await createShipment(id, state.parcel.items, signal);
      state.parcel.shippedAt = new Date();
      state.status = "shipped";
    },

    read: ({ state }) => ({ status: state.status, ...state.parcel }),
  },
});
