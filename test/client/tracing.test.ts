/** The tracing channels of commands and queries. */

import { tracingChannel } from "node:diagnostics_channel";
import * as assert from "uvu/assert";
import { tracing } from "../../src/base/tracing.ts";
import type { ConclaveError, TraceContexts } from "../../src/client.ts";
import { codeOf } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { failing, scriptedError, times, withFakes } from "./fakes.ts";

const TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

/** Subscribes to the start of commands while a function runs. */
async function withSubscriber(
  subscriber: (command: TraceContexts["conclave.command"]) => void,
  run: () => Promise<unknown>,
): Promise<void> {
  const unsubscribe = tracing.command.subscribe("start", subscriber);
  try {
    await run();
  } finally {
    unsubscribe();
  }
}

const test = virtualSuite("client: tracing");

test("the trace context that a subscriber sets is sent with its command, and nothing is sent without one", () =>
  withFakes(async ({ client, n1 }) => {
    const one = await client();
    const put = (key: string): Promise<unknown> => one.put(key, "1");
    await put("a");
    const setTraceparent = (command: TraceContexts["conclave.command"]): void => {
      if (command.keys[0] === "c") command.traceparent = TRACEPARENT;
    };
    await withSubscriber(setTraceparent, () => Promise.all([put("b"), put("c")]));
    await withSubscriber(setTraceparent, () => put("d"));
    await put("c");
    assert.equal(
      n1.batches.all.map(({ traceparents }) => traceparents),
      [undefined, ["", TRACEPARENT], undefined, undefined],
    );
  }));

test("an invalid trace context of a subscriber is not sent, and its command succeeds", () =>
  withFakes(async ({ client, n1 }) => {
    const one = await client();
    const setInvalid = (command: TraceContexts["conclave.command"]): void => {
      command.traceparent = `${TRACEPARENT}0`;
    };
    await withSubscriber(setInvalid, () => one.put("a", "1"));
    assert.equal(n1.batches.all[0]?.traceparents, undefined);
  }));

test("subscribers receive the names, keys, attempts and log index of commands and queries, but no values", () =>
  withFakes(async ({ client, n1 }) => {
    const one = await client();
    await one.put("warm", "1");
    const events: unknown[] = [];
    const subscribers = (["conclave.command", "conclave.query"] as const).map((name) => {
      const channel = tracingChannel(name);
      const subscriber = (context: unknown): void => void events.push(context);
      channel.asyncEnd.subscribe(subscriber);
      return () => channel.asyncEnd.unsubscribe(subscriber);
    });
    n1.commandScript = [times(1, failing(scriptedError("BUSY")))];
    await one.put("a", "secret");
    await one.get("a");
    assert.is(await codeOf(one.increment("a")), "NOT_A_NUMBER");
    for (const unsubscribe of subscribers) unsubscribe();
    await one.put("b", "1");
    const [put, get, increment] = events as { readonly error?: ConclaveError }[];
    const call = { machine: "", keys: ["a"] };
    assert.equal(put, { ...call, name: "put", attempts: 2, index: 3, result: undefined });
    assert.equal(get, { ...call, name: "get", consistency: "linearizable", result: undefined });
    assert.is(increment?.error?.code, "NOT_A_NUMBER");
    assert.is(events.length, 3);
  }));

test.run();
