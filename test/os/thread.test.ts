/** Calls, connections and shared values between threads. Both sides run on one thread here. */

import { once } from "node:events";
import { getHeapStatistics } from "node:v8";
import * as assert from "uvu/assert";
import { Bridge } from "../../src/base/async/thread-bridge.ts";
import { ConclaveError } from "../../src/base/errors.ts";
import { SharedJson } from "../../src/os/thread/shared-json.ts";
import { type SocketFunctions, ThreadSockets } from "../../src/os/thread/sockets.ts";
import { startThread } from "../../src/os/thread/start.ts";
import { codeOf, turns } from "../support/network.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("os: thread");

type Functions = Record<string, (...args: never[]) => unknown>;

/** Returns one side of a bridge. Its messages wait until `deliver` is called, as those for a blocked thread do. */
function createSide<Remote extends Functions>() {
  const sent: unknown[] = [];
  const bridge = new Bridge<Remote>({ postMessage: (message) => void sent.push(structuredClone(message)) });
  const deliver = async (to: Pick<Bridge<Functions>, "serve">, functions: Functions = {}): Promise<void> => {
    for (const message of sent.splice(0)) to.serve(functions)(message as never);
    await turns(1);
  };
  return { bridge, deliver };
}

test("a call rejects with a copy of the error, and also if its result can't be copied", async () => {
  const functions = {
    fail: () => Promise.reject(new ConclaveError("BUSY", "Later.", { details: { retryAfterMs: 5 }, cause: "load" })),
    getFunction: () => () => {},
  };
  const [near, far] = [createSide<typeof functions>(), createSide()];
  const calls = Promise.all([
    near.bridge.ask("fail").catch((error) => error),
    near.bridge.ask("getFunction").catch(String),
  ]);
  await near.deliver(far.bridge, functions);
  await far.deliver(near.bridge);
  const [error, text] = await calls;
  assert.instance(error, ConclaveError);
  assert.equal([error.code, error.message, error.details], ["BUSY", "Later.", { retryAfterMs: 5 }]);
  assert.is(error.cause.message, "load");
  assert.match(String(text), "DataCloneError");
});

test("at most 10,000 calls wait for a blocked thread", async () => {
  const { bridge } = createSide<{ log(): void }>();
  for (let i = 0; i < 10_000; i++) void bridge.ask("log");
  assert.is(await codeOf(bridge.ask("log")), "BUSY");
});

test("a connection counts the bytes that the other thread has not received, and delivers them before its end", async () => {
  const [near, far] = [createSide<SocketFunctions>(), createSide<SocketFunctions>()];
  const [nearSockets, farSockets] = [new ThreadSockets(near.bridge), new ThreadSockets(far.bridge)];
  const seen: unknown[] = [];
  const handlersOf = (side: string) => ({
    onOpen: () => void seen.push(`${side} open`),
    onMessage: (message: Uint8Array) => void seen.push([...message], message.buffer.byteLength),
    onText: () => {},
    onClose: (code: number, reason: string) => void seen.push(`${side} ${code} ${reason}`),
  });
  const socket = nearSockets.connect(handlersOf("near"), (end) => farSockets.attach(end).handle(handlersOf("far")));
  socket.send(Uint8Array.of(1, 2, 3, 4).subarray(1, 3));
  socket.close(1000, "done");
  socket.terminate();
  await turns(1);
  assert.is(socket.bufferedBytes, 2);
  await near.deliver(far.bridge, farSockets.functions);
  assert.is(socket.bufferedBytes, 0);
  assert.equal(seen, ["near open", "near 1000 done", [2, 3], 2, "far 1000 done"]);
});

test("a reader of shared JSON gets the newest value", () => {
  const writer = new SharedJson<string>();
  const reader = new SharedJson<string>(writer.memory);
  for (const values of [["a long text with €"], ["b"], ["c", "d"]]) {
    for (const value of values) writer.write(value);
    assert.is(reader.read(), values.at(-1));
  }
});

test("a thread whose file is missing is not started", async () => {
  assert.match(await startThread(`${import.meta.dirname}/missing.js`, null).then(String, String), "is missing");
});

if ("Deno" in globalThis) {
  test("on Deno, a node's thread has 24 MiB for new objects, and keeps the program's limit for old objects", async () => {
    const worker = await startThread(`${import.meta.dirname}/heap-limit-program.ts`, null);
    afterTest(() => worker.terminate());
    const [limit] = await once(worker, "message");
    const oldBytes = getHeapStatistics().heap_size_limit - 96 * 2 ** 20;
    assert.is((limit - oldBytes) / 2 ** 20, 24);
  });
}

test.run();
