// @own-process: it replaces `fetch` and `setInterval`.

/** On a busy host, the browser and the server of the page are slow. That must not count against the nodes. */

import { setImmediate } from "node:timers/promises";
import * as assert from "uvu/assert";
import { Recordings } from "../../src/live-page/browser/recordings.ts";
import { suite } from "../support/suite.ts";
import { IDS, recording, START_MS } from "./recordings.ts";

const test = suite("live page: slow host");

const FAILURES = {
  "the request times out in the browser": () => Promise.reject(new DOMException("too late", "TimeoutError")),
  "the request times out in conclave ui": async () => ({ ok: false, status: 504 }),
};

for (const [how, fail] of Object.entries(FAILURES)) {
  test(`if ${how}, a node counts as silent only when another node keeps responding`, async () => {
    const originals = { fetch, setInterval };
    let slow: readonly string[] = [];
    let onTick = (): void => {};
    const poll = async (times: number): Promise<void> => {
      for (let i = 0; i < times; i++) {
        onTick();
        await setImmediate();
      }
    };
    Object.assign(globalThis, {
      setInterval(callback: () => void) {
        onTick = callback;
      },
      fetch: async ({ searchParams }: URL) => {
        const id = searchParams.get("node") ?? "n2";
        return slow.includes(id) ? fail() : { ok: true, json: async () => recording(id, [], { nowMs: START_MS }) };
      },
    });
    try {
      const recordings = new Recordings("http://page/");
      const lost = () =>
        IDS.flatMap((id) => {
          const outages = recordings.history.node(id).outages.filter(({ toMs }) => toMs === null);
          return outages.map(({ isDown }) => `${id} ${isDown ? "down" : "silent"}`);
        });
      slow = ["n1", "n3"];
      recordings.start(() => true);
      await poll(3);
      assert.equal([recordings.isReady, lost()], [false, []], "the page is still loading");
      slow = [];
      await poll(1);
      assert.equal([recordings.isReady, lost()], [true, []]);

      slow = IDS;
      await poll(20);
      slow = ["n1", "n3"];
      await poll(2);
      assert.equal(lost(), [], "all nodes were slow, and n2 is the first to respond again");

      slow = ["n1"];
      await poll(6);
      assert.equal(lost(), ["n1 silent"]);
    } finally {
      Object.assign(globalThis, originals);
    }
  });
}

test.run();
