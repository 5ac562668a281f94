/** Thousands of actors load and stop without blocking the event loop. */

// @heavy

import * as assert from "uvu/assert";
import type { Clock } from "../../../src/base/environment.ts";
import { Actors } from "../../../src/features/actors/client.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { type Client, defineActor } from "../../../src/index.ts";
import { createClientEnvironment } from "../../../src/os/client-environment.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { TurnCounter } from "../../support/turn-counter.ts";

const test = virtualSuite("actors: pacing");

/** No other timer has this delay. */
const IDLE_AFTER_MS = 123_456;

const sleeper = defineActor({
  name: "sleeper",
  state: () => ({}),
  methods: { wake: () => {} },
  idleAfterMs: IDLE_AFTER_MS,
});

/** Starts an executor, and calls `count` actors together. An actor counts as stopped when it cancels its idle timer. */
async function wakeActors(client: Client, count: number) {
  const [loads, stops] = [new TurnCounter(), new TurnCounter()];
  const environment = await createClientEnvironment({});
  const setTimer: Clock["setTimer"] = (delayMs, fire) => {
    const timer = environment.clock.setTimer(delayMs, fire);
    const cancel = (): void => {
      if (delayMs === IDLE_AFTER_MS) stops.add();
      timer.cancel();
    };
    return { cancel };
  };
  const machine = client.machine(actors);
  const load: typeof machine.load = (request, options) => {
    loads.add();
    return machine.load(request, options);
  };
  const executor = new Actors({
    environment: { ...environment, clock: { ...environment.clock, setTimer } },
    messenger: client.messenger,
    leases: client.leases,
    definitions: [sleeper],
    zone: null,
    machine: () => ({ ...machine, load }),
  });
  await Promise.all(Array.from({ length: count }, (_, i) => executor.get(sleeper, `${i}`, {}).wake()));
  return { executor, loads, stops };
}

test("actors that are called together load over several turns", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { executor, loads } = await wakeActors(cluster.client, 500);
  await executor.leave();
  assert.is(loads.total, 500);
  assert.ok(loads.maxPerTurn <= 200, `${loads.maxPerTurn} actors loaded in one turn`);
});

test("a closing process stops its actors over several turns", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { executor, stops } = await wakeActors(cluster.client, 2_500);
  await executor.leave();
  assert.is(stops.total, 2_500);
  assert.ok(stops.maxPerTurn <= 2_000, `${stops.maxPerTurn} actors stopped in one turn`);
});

test.run();
