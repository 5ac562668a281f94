// @deno-in-full @bun-in-full
// @own-process: it replaces `fetch`, `Date.now` and `setInterval`.

/** A page asks no node while its tab is hidden. */

import { setImmediate } from "node:timers/promises";
import * as assert from "uvu/assert";
import { outagesOf } from "../../src/live-page/browser/leaders.ts";
import { Recordings } from "../../src/live-page/browser/recordings.ts";
import { suite } from "../support/suite.ts";
import { event, healthyCluster, recording, START_MS } from "./recordings.ts";

const test = suite("live page: hidden tab");

test("after a pause, the page is connecting until each node has responded, or has refused after another's response", async () => {
  const originals = { fetch, setInterval, now: Date.now };
  let nowMs = START_MS;
  let down: readonly string[] = [];
  let onTick = (): void => {};
  const untilResponse = (): Promise<void> => setImmediate().then(() => setImmediate());
  const tick = (): Promise<void> => {
    onTick();
    return untilResponse();
  };
  Date.now = () => nowMs;
  Object.assign(globalThis, {
    setInterval(callback: () => void) {
      onTick = callback;
    },
    async fetch({ searchParams }: URL) {
      const id = searchParams.get("node") ?? "n2";
      if (down.includes(id)) throw new TypeError("refused");
      return { ok: true, json: () => setImmediate(recording(id, [], { nowMs })) };
    },
  });
  try {
    const recordings = new Recordings("http://page/");
    const stateOf = () => [recordings.connection(nowMs), recordings.isReady];
    recordings.start(() => true);
    await tick();
    await tick();
    assert.equal(stateOf(), ["connected", true]);

    nowMs += 60_000;
    down = ["n1"];
    recordings.resume();
    assert.equal(stateOf(), ["connecting", false]);
    await untilResponse();
    assert.equal(stateOf(), ["connected", false]);
    await tick();
    assert.equal(stateOf(), ["connected", true]);
    assert.is(recordings.history.node("n1").outages.at(-1)?.toMs, null);

    nowMs += 60_000;
    down = ["n1", "n2", "n3"];
    recordings.resume();
    await untilResponse();
    nowMs += 4_000;
    await tick();
    assert.equal(stateOf(), ["lost", true]);
  } finally {
    Date.now = originals.now;
    Object.assign(globalThis, { fetch: originals.fetch, setInterval: originals.setInterval });
  }
});

for (const isDown of [true, false]) {
  test(`a node that ${isDown ? "went down" : "fell silent"} in a pause is away since the others lost their links`, () => {
    const history = healthyCluster();
    history.add(recording("n2", [event(40_000, "link-lost", { peer: "n1" })]), 0, START_MS + 60_000);
    history.addSilence("n1", isDown, START_MS + 60_000);
    assert.is(outagesOf(history, history.node("n1")).at(-1)?.fromMs, START_MS + 40_000);
  });
}

test.run();
