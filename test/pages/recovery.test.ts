/** Once faults have ended, a connected page's new calls succeed and its data becomes current, or it gets an error. */

import * as assert from "uvu/assert";
import { defineActor } from "../../src/index.ts";
import { standardClock } from "../../src/platform/runtime/clock.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { startSite, stateOf } from "./site.ts";

const test = virtualSuite("pages: recovery");

const game = defineActor({
  name: "game",
  state: () => ({ last: 0, isOrdered: true }),
  methods: {
    move({ state }, number: number) {
      state.isOrdered &&= number > state.last;
      state.last = number;
    },
    read: ({ state }) => state,
  },
});

/** Repeats an action until the result is disposed. */
function every(ms: number, act: () => unknown): Disposable {
  const repeat = (): void => {
    timer = standardClock.setTimer(ms, repeat);
    act();
  };
  let timer = standardClock.setTimer(0, repeat);
  return { [Symbol.dispose]: () => timer.cancel() };
}

for (const [everyMs, roundTripMs] of [
  [125, 400],
  [33, 80],
  [100, 1_500],
] as const) {
  test(`a page that calls every ${everyMs} ms recovers from an outage, with round trips of ${roundTripMs} ms`, async () => {
    await using site = await startSite([game]);
    const { tab, page } = await site.open();
    const room = page.actor<typeof game>("game", "1", { timeoutMs: 5_000 });
    let [number, failures] = [0, 0];
    await room.read();
    Object.assign(tab, { delayMs: roundTripMs / 2 }).drop();
    using _ = every(everyMs, () => room.move(++number).catch(() => failures++));
    await sleep(5_000);
    Object.assign(tab, { server: null }).drop();
    await sleep(7_000);
    tab.server = 1;
    await stateOf(page, "connected");
    const patient = page.actor<typeof game>("game", "1", { timeoutMs: 60_000 }).read();
    await sleep(5 * roundTripMs + 1_000);
    const before = failures;
    await sleep(6_000);
    assert.is(failures, before);
    await patient;
    const { last, isOrdered } = await site.client.actor(game, "1").read();
    assert.ok(isOrdered && last > number - roundTripMs / everyMs - 2);
  });
}

test.run();
