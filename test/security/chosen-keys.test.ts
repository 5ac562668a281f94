/**
 * Users choose many names and ids, which could all have the same hash. No Map or Set of the runtime gets many of them,
 * so the time stays linear however the runtime hashes.
 */

// @slow
// @own-process: it replaces methods of Map and Set.

import * as assert from "uvu/assert";
import { encodeValue } from "../../src/base/codec/value-codec.ts";
import { MAX_UNSEEDED_KEYS, SeededMap } from "../../src/base/collections/seeded-map.ts";
import { readCall } from "../../src/features/actors/executor/remote-calls.ts";
import { slotOf } from "../../src/features/actors/machine/state.ts";
import type { CallMessage } from "../../src/features/actors/messages.ts";
import { ALL, callOf, type Scene, withGateway } from "../gateway/raw-browser.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { tokenFor } from "../support/secrets.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("security: keys that users choose");

const MARK = "chosen";
const NAMES = Array.from({ length: MAX_UNSEEDED_KEYS + 300 }, (_, i) => `${MARK}-${i}`);

const room = defineOpenActor({
  name: "room",
  state: () => ({ count: 0 }),
  methods: {
    read: ({ state }) => state.count,
    add({ state, schedule }): void {
      state.count++;
      schedule({ delayMs: 3_600_000 }, "read");
    },
    store({ rows }, keys: string[]) {
      for (const key of keys) rows.set(key, 0);
      return rows.size;
    },
  },
});

const CALL: CallMessage = {
  kind: "call",
  conversation: "a",
  number: 1,
  attempt: 1,
  sinceMs: 0,
  timer: null,
  place: null,
  version: 1,
  method: "add",
  args: encodeValue([]),
  token: 0,
  timeoutMs: 5_000,
  chain: [],
  traceparent: null,
};

/** Replaces a method that adds a key. Returns a function that restores the method. */
function spy(prototype: object, method: string, onLarge: () => void): () => void {
  const original = Reflect.get(prototype, method);
  Reflect.set(prototype, method, function (this: Set<unknown>, ...args: unknown[]) {
    const isChosen = (key: unknown): boolean => typeof key === "string" && key.includes(MARK);
    // The margin is for keys whose seeded hashes are equal.
    const max = MAX_UNSEEDED_KEYS + 10;
    if (isChosen(args[0]) && this.size > max && [...this.keys()].filter(isChosen).length > max) onLarge();
    return original.apply(this, args);
  });
  return () => Reflect.set(prototype, method, original);
}

/** Fails with the stack of the first place that puts too many of `NAMES` into a Map or Set. */
const withUsers = (body: (scene: Scene) => Promise<void>) =>
  withGateway(
    async (scene) => {
      const { server } = scene;
      await server.actor(room, "first").read();
      let stack: string | undefined;
      const onLarge = (): void => {
        stack ??= new Error("A Map or Set has too many keys of a user.").stack;
      };
      const restores = [spy(Map.prototype, "set", onLarge), spy(Set.prototype, "add", onLarge)];
      try {
        await body(scene);
      } finally {
        for (const restore of restores) restore();
      }
      assert.ok(stack === undefined, stack);
    },
    { actors: [room] },
  );

for (const method of ["add", "read"]) {
  test(
    `no Map or Set gets many ids of actors or conversations from a user who calls the method ${method}`,
    withUsers(async ({ server, open }) => {
      const eve = await open(tokenFor("eve", ALL));
      let id = "";
      for (const [index, conversation] of NAMES.entries()) {
        // All actors are in one slot, because an executor has a map for each slot.
        for (let i = 0; i === 0 || slotOf(id) !== 0; i++) id = `${conversation}-${i}`;
        assert.is(await eve.ask(callOf(`room/${id}`, method, [], conversation)), "done");
        eve.send({ type: "end", id: index + 1 });
      }
      assert.is(await server.actor(room, id).read(), Number(method === "add"));
    }),
  );
}

test(
  "no Map or Set gets many keys of rows from a user",
  withUsers(async ({ connectBrowser }) => {
    assert.is(
      await (await connectBrowser(tokenFor("eve", ALL))).actor<typeof room>("room", "eve").store(NAMES),
      NAMES.length,
    );
  }),
);

for (const type of ["subscribe", "watch"] as const) {
  test(
    `no Map or Set gets many names from users who ${type}`,
    withUsers(async ({ open }) => {
      const [eve, mallory] = [await open(tokenFor("eve", ALL)), await open(tokenFor("mallory", ALL))];
      for (const [i, name] of NAMES.map((one) => `a/${one}`).entries()) {
        assert.is(
          await (i % 2 === 0 ? eve : mallory).ask({ type, name, prefix: `${name}/`, isActor: false, isExact: false }),
          "done",
        );
      }
    }),
  );
}

test("a small seeded map passes no array index to the runtime, because Deno keeps each key that it looks up", async () => {
  const original = Map.prototype.get;
  const keys: unknown[] = [];
  Map.prototype.get = (key) => void keys.push(key);
  try {
    for (const key of ["7", "4294967294"]) new SeededMap().get(key);
  } finally {
    Map.prototype.get = original;
  }
  assert.equal(keys.map(Number), [Number.NaN, Number.NaN]);
});

test("an executor reads all fields of a call, and creates no property for any other name", async () => {
  const call = { ...CALL, root: "a.1", timer: { name: "room/1", id: "1", failures: 0 } };
  const padding = Object.fromEntries(NAMES.map((name) => [name, 0]));
  assert.equal(readCall({ body: encodeValue({ ...call, ...padding }) } as never), call);
});

test.run();
