/** Calls of machines and actors from clients that may send anything. */

// @deno-in-full

import * as assert from "uvu/assert";
import { encodeValue, TooManyBytes } from "../../../src/base/codec/value-codec.ts";
import { defineActor, Rejection } from "../../../src/index.ts";
import { defineChanges, defineMachine } from "../../../src/machine/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { TestMachine } from "../../features/test-machine.ts";
import { codeOf } from "../../support/network.ts";
import { Numbers } from "../../support/numbers.ts";
import { suite } from "../../support/suite.ts";

const test = suite("typed machine: untrusted calls");

const MEGABYTE = "x".repeat(1_000_000);
const copies = (count: number): string[] => Array(count).fill(MEGABYTE);

test("encoding stops at the first part beyond the limit", () => {
  let parts = 0;
  const part = {
    get text() {
      parts++;
      return MEGABYTE;
    },
  };
  assert.throws(
    () => encodeValue(Array(300).fill(part), { maxBytes: 2_500_000, isTrusted: true }),
    (error: unknown) => error instanceof TooManyBytes,
  );
  assert.is(parts, 3);
});

test("a result, changes, timers or a rejection beyond the limit count as a bug of the command, and change nothing", () => {
  const large = defineMachine({
    name: "large",
    state: () => new Numbers(),
    changes: defineChanges<string>(),
    commands: {
      send(state, { by, count }: { by: string; count: number }, context) {
        state.add("count");
        if (by === "rejection") throw new Rejection("AS_ASKED", copies(count));
        for (const [i, text] of copies(count).entries()) {
          if (by === "emit") context.emit(text);
          if (by === "timer") context.setTimer(`${i}`, 1, "send", text);
        }
        return by === "result" ? copies(count) : null;
      },
    },
    queries: { read: (_, count: number) => copies(count) },
  });
  const replicated = new TestMachine(large);
  const before = replicated.content;
  for (const by of ["result", "emit", "timer", "rejection"]) {
    assert.throws(
      () => replicated.command("send", { by, count: 300 }),
      (error: unknown) => error instanceof RangeError,
      by,
    );
  }
  assert.throws(() => replicated.query("read", 300), /RESPONSE_TOO_LARGE/);
  assert.is(replicated.content, before);
  for (const by of ["result", "emit", "timer"]) replicated.command("send", { by, count: 7 });
  assert.throws(() => replicated.command("send", { by: "rejection", count: 7 }), /AS_ASKED/);
  assert.is(replicated.query("read", 7).length, 7);
});

test.virtual("the result and the messages of an actor's method are bounded", async () => {
  const large = defineActor({
    name: "large",
    state: () => ({}),
    methods: {
      result: (_, count: number) => copies(count),
      send: ({ broadcast }, count: number) => {
        for (let i = 0; i < count; i++) broadcast(MEGABYTE.slice(1_000));
      },
    },
  });
  await using cluster = await testCluster({ actors: [large] });
  const one = cluster.client.actor(large, "one");
  assert.equal([await codeOf(one.result(300)), await codeOf(one.send(300))], ["TOO_LARGE", "TOO_LARGE"]);
  await Promise.all([one.result(0), one.send(2)]);
});

test.run();
