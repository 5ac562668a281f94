/** Methods that return while their calls of other actors are open. */

import * as assert from "uvu/assert";
import { type ActorClient, type ActorContext, defineActor, Rejection } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";

const test = virtualSuite("actors: inner calls");

const receiver = defineActor({
  name: "receiver",
  state: () => ({}),
  methods: {
    wait: (_, delayMs: number) => sleep(delayMs),
    fail: () => Promise.reject(new Rejection("NO")),
    async *count() {
      for (;;) yield 1;
    },
  },
});

type Body = (get: (id?: string) => ActorClient<typeof receiver>) => unknown;

const ignore = (): void => {};

/** Runs each body in a method that has changed its state. Returns the outcomes by the titles of the bodies. */
async function runAll(bodies: Readonly<Record<string, Body>>) {
  const warnings = collectWarningsStartingWith("");
  const sender = defineActor({
    name: "sender",
    state: () => ({ isSaved: false }),
    methods: {
      run({ id: title, state, actor }: ActorContext<{ isSaved: boolean }>) {
        state.isSaved = true;
        return bodies[title]?.((id = "a") => actor(receiver, `${title} ${id}`));
      },
      read: ({ state }) => state.isSaved,
    },
  });
  await using cluster = await testCluster({ nodes: 1, actors: [sender, receiver] });
  const outcomes = new Map<string, { error: string; isSaved: boolean }>();
  for (const title of Object.keys(bodies)) {
    const one = cluster.client.actor(sender, title);
    const run = async (): Promise<void> => {
      const result = await one.run();
      if (Symbol.asyncIterator in Object(result)) await Array.fromAsync(result as AsyncIterable<unknown>);
    };
    const error = await run().then(
      () => "",
      ({ code, message }) => `${code} ${message}`,
    );
    outcomes.set(title, { error, isSaved: await one.read() });
  }
  await sleep(2_000);
  assert.equal(warnings, []);
  return outcomes;
}

test("a method fails and saves nothing if it returns without awaiting its call of another actor", async () => {
  const outcomes = await runAll({
    "no await": (get) => void get().wait(0),
    "an await of something else": async (get) => {
      void get().wait(1_000);
      await sleep(10);
    },
    "a call that has already failed": async (get) => {
      void get().fail();
      await sleep(1_000);
    },
    "only a catch": (get) => void get().wait(0).catch(ignore),
    "only a catch, and an await of another call": async (get) => {
      get().wait(1_000).catch(ignore);
      await get("b").wait(10);
    },
    "an async callback of forEach": async (get) => {
      await get().wait(0);
      // biome-ignore lint/nursery/noMisusedPromises: This is the mistake.
      ["b", "c"].forEach(async (id) => await get(id).wait(0).catch(ignore));
    },
    "Promise.allSettled without await": async (get) => void Promise.allSettled([get().wait(0), get("b").wait(0)]),
    // biome-ignore lint/correctness/useYield: An item would save the state.
    async *"the end of a stream"(get) {
      void get().wait(1_000);
    },
  });
  for (const [title, { error, isSaved }] of outcomes) {
    assert.match(error, /^INVALID_ARGUMENT sender\/.* without awaiting its call of receiver\/.*`await .*`send/, title);
    assert.is(isSaved, false, title);
  }
});

test("a method that awaits its calls, or stops waiting for them, gets neither an error nor a warning", async () => {
  const outcomes = await runAll({
    "a returned call": (get) => get().wait(0),
    "a race": (get) => Promise.race([get().wait(0), get("b").wait(1_000)]),
    "a timeout": (get) => Promise.race([get().wait(1_000), sleep(10)]),
    "a timeout that has already passed": async (get) => await Promise.race([get().wait(1_000), Promise.resolve()]),
    "a timeout around a function": (get) => Promise.race([(async () => await get().wait(1_000))(), sleep(10)]),
    "a loser that makes its next call as the method returns": async (get) => {
      const first = get().wait(0);
      const loser = first.then(ignore).then(() => get("b").wait(1_000));
      await Promise.race([first, loser, get("c").wait(1_000)]);
    },
    "Promise.all that rejects early": (get) => Promise.all([get().fail(), get("b").wait(1_000)]).catch(ignore),
    "a failed call that is awaited later": async (get) => {
      const failing = get().fail();
      await sleep(1_000);
      await failing.catch(ignore);
    },
    "a race with a catch": (get) => Promise.race([get().wait(1_000).catch(ignore), sleep(10)]),
    "a failed call that has only a catch": async (get) => {
      get().fail().catch(ignore);
      await sleep(1_000);
    },
    "a call that has succeeded without await": async (get) => {
      void get().wait(0);
      await sleep(1_000);
    },
    "a stream that is read in part": async (get) => {
      for await (const _ of get().count()) break;
    },
    async *"a call that is open at a yield"(get) {
      const waiting = get().wait(1_000);
      yield 1;
      await waiting;
    },
  });
  for (const [title, outcome] of outcomes) assert.equal(outcome, { error: "", isSaved: true }, title);
});

test.run();
