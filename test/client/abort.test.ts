/** Abort signals of callers: what happens when they are aborted, and which listeners remain. */

import { getEventListeners } from "node:events";
import * as assert from "uvu/assert";
import { linkAbort, onAbort } from "../../src/base/async/abort.ts";
import { virtualSuite } from "../support/suite.ts";
import { withFakes } from "./fakes.ts";

const test = virtualSuite("client: abort signals");

const listenersOf = ({ signal }: AbortController): number => getEventListeners(signal, "abort").length;

test("a linked controller is aborted with the first signal, and for its reason", () => {
  const [controller, first, second] = [new AbortController(), new AbortController(), new AbortController()];
  const signal = linkAbort(controller, first.signal, undefined, second.signal);
  assert.is(signal, controller.signal);
  assert.not(signal.aborted);
  first.abort("first");
  second.abort("second");
  assert.is(signal.reason, "first");
});

test("a controller that is linked to an aborted signal is aborted at once", () => {
  const aborted = AbortSignal.abort("before");
  assert.is(linkAbort(new AbortController(), new AbortController().signal, aborted).reason, "before");
  assert.is(linkAbort(new AbortController(), aborted, AbortSignal.abort("later")).reason, "before");
});

test("a removed listener is not called, even if another listener removes it while the signal is aborted", () => {
  const controller = new AbortController();
  const called: string[] = [];
  onAbort(controller.signal, () => called.push("removed before"))();
  onAbort(controller.signal, () => {
    called.push("first");
    removeSecond();
  });
  const removeSecond = onAbort(controller.signal, () => called.push("second"));
  onAbort(controller.signal, () => called.push("third"));
  controller.abort();
  assert.equal(called, ["first", "third"]);
});

const NODE_TESTS: Readonly<Record<string, () => void | Promise<void>>> = {
  "an aborted controller leaves no listener on the signals that it was linked to": () => {
    const [controller, longLived] = [new AbortController(), new AbortController()];
    linkAbort(controller, longLived.signal);
    assert.is(listenersOf(longLived), 1);
    controller.abort("done");
    assert.is(listenersOf(longLived), 0);
    assert.not(longLived.signal.aborted);
    linkAbort(controller, longLived.signal);
    assert.is(listenersOf(longLived), 0);
  },

  "twenty calls that share a signal add one listener to it, and remove it when they have ended": () =>
    withFakes(async ({ client }) => {
      const writer = await client();
      const shared = new AbortController();
      const { signal } = shared;
      const calls = Array.from({ length: 20 }, (_, i) => writer.put(`key ${i}`, "1", { signal }));
      assert.is(listenersOf(shared), 1);
      await Promise.all(calls);
      assert.is(listenersOf(shared), 0);
    }),

  "a watch that is never read keeps no listener on its signal": () =>
    withFakes(async ({ client }) => {
      const reader = await client();
      const shared = new AbortController();
      for (let i = 0; i < 20; i++) reader.watchPrefix(`${i}`, { signal: shared.signal });
      await reader.put("a", "1"); // Commands wait until the start of each watch is known.
      assert.is(listenersOf(shared), 0);
    }),
};
const isNode = !("Deno" in globalThis || "Bun" in globalThis);
for (const [name, run] of Object.entries(NODE_TESTS)) {
  if (isNode) test(name, run);
  else test.skip(name, "only Node can list the listeners of a signal");
}

test.run();
