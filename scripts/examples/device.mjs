/**
 * A "digital twin": an actor that knows the last state of a device, even while the device is offline.
 * Run it with `node scripts/examples/device.mjs`.
 *
 * The actor sleeps most of the time. A report of the device wakes it. If the reports stop, a timer wakes the actor,
 * which then marks the device as offline.
 */

import { EventEmitter, once } from "node:events";
import * as v from "valibot";
import { defineActor } from "../../src/client.ts"; // In your program: "conclave/client".
import { testCluster } from "../../src/tools/testing/index.ts"; // In production: `join` or `connect`.

const SILENCE_MS = 500;

const settings = v.strictObject({ brightness: v.pipe(v.number(), v.minValue(0), v.maxValue(100)) });

const device = defineActor({
  name: "device",
  state: () => ({ isOnline: false, reported: {}, desired: {} }),
  args: { report: v.tuple([settings]), set: v.tuple([settings]), read: v.tuple([]) },
  private: ["silent"],
  methods: {
    /** Called by the device. Returns the settings that the device should change. */
    report({ state, schedule, cancel, broadcast }, reported) {
      if (!state.isOnline) broadcast("online");
      if (state.timer !== undefined) cancel(state.timer);
      state.timer = schedule({ delayMs: SILENCE_MS }, "silent");
      Object.assign(state, { isOnline: true, reported });
      return Object.fromEntries(Object.entries(state.desired).filter(([name, value]) => reported[name] !== value));
    },
    /** Called by a user, also while the device is offline. */
    set({ state }, desired) {
      Object.assign(state.desired, desired);
    },
    silent({ state, broadcast }) {
      state.isOnline = false;
      broadcast("offline");
    },
    read: ({ state }) => state,
  },
  idleAfterMs: 100,
});

const cluster = await testCluster({ actors: [device] });
const lamp = cluster.client.actor(device, "lamp");
const events = new EventEmitter();
await lamp.subscribe((event) => {
  console.log(`the lamp is ${event}`);
  events.emit(event);
});

await lamp.set({ brightness: 70 });
console.log("the lamp has to change", await lamp.report({ brightness: 20 }));
console.log("the lamp has to change", await lamp.report({ brightness: 70 }));
await once(events, "offline");
console.log("last known brightness:", (await lamp.read()).reported.brightness);
await cluster.close();
