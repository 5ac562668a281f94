/** `client.actor` with only the name of a type, in pages and in programs. */

import { inspect } from "node:util";
import * as assert from "uvu/assert";
import { createActorProxy } from "../../../src/features/actors/by-name.ts";
import { defineActor } from "../../../src/index.ts";
import { startSite } from "../../gateway/site.ts";
import { codeOf } from "../../os/code-of.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("actors: by name");

const counter = defineOpenActor({
  name: "counter",
  state: () => ({ count: 0 }),
  methods: {
    add({ state }, by: number) {
      state.count += by;
      return state.count;
    },
    async *list({ state }) {
      yield state.count;
    },
  },
});

test("a page and a program call and stream by name, also with destructured methods", async () => {
  await using site = await startSite([counter]);
  for (const [id, client] of Object.entries({ browser: (await site.open()).browser, program: site.client })) {
    const { add, list } = client.actor<typeof counter>("counter", id);
    assert.equal(await Promise.all([add(1), add(2)]), [1, 3]);
    assert.equal(await Array.fromAsync(list()), [3]);
    assert.is(await codeOf(client.actor("counter", id)["missing"]()), "INVALID_ARGUMENT");
  }
});

test("a stream that fails before a program reads it causes no unhandled rejection", async () => {
  await using site = await startSite([counter]);
  const options = { signal: AbortSignal.abort() };
  const streams = [counter, "counter" as const].map((type) =>
    site.client.actor<typeof counter>(type, "a", options).list(),
  );
  await site.cluster.advanceTime(1_000);
  for (const stream of streams) assert.is(await codeOf(Array.fromAsync(stream)), "ABORTED");
});

test("awaiting, printing or inspecting an actor calls no method", async () => {
  const calls: string[] = [];
  const actor = createActorProxy({ subscribe: null }, (method) => calls.push(method)) as Record<
    string | symbol,
    unknown
  >;
  assert.is(await actor, actor);
  assert.equal([JSON.stringify(actor), `${actor}`], ['{"subscribe":null}', "[object Object]"]);
  inspect(actor, { showHidden: true });
  for (const name of ["$$typeof", "@@iterator", "__v_raw", "asymmetricMatch", Symbol.iterator]) {
    assert.is(actor[name], undefined);
  }
  assert.is(actor["say"], actor["say"]);
  assert.equal(calls, []);
});

test("defineActor rejects a method that can't be called by name", () => {
  for (const name of ["subscribe", "then", "toJSON", "toString", "constructor", "$say", "__say"]) {
    assert.throws(() => defineActor({ ...counter, methods: { [name]() {} } } as never), /can't have a method named/);
  }
});

test("defineActor needs a finite leaveAfterMs of at least 0", () => {
  defineActor({ ...counter, leaveAfterMs: 0 });
  for (const leaveAfterMs of [-1, Number.POSITIVE_INFINITY, Number.NaN]) {
    assert.throws(() => defineActor({ ...counter, leaveAfterMs }), /leaveAfterMs/);
  }
});

test("the error for a wrong type of actors shows the right form", async () => {
  await using site = await startSite([counter]);
  const { browser } = await site.open();
  const form = /client\.actor\("room", id\)/;
  for (const type of [undefined, { name: "counter" }, { name: "counter", methods: { add: null } }]) {
    for (const client of [browser, site.client]) assert.throws(() => client.actor(type as never, "a"), form);
  }
  assert.throws(() => browser.actor(counter as never, "a"), form);
  assert.throws(() => site.client.actor("counter/a", "b"), /needs a name that starts with a letter/);
});

test.run();
