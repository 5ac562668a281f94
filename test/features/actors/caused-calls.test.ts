/** The calls that a user's call leads to count toward that user, wherever they run, and never wait for the user's limits. */

// @slow

import * as assert from "uvu/assert";
import type { BrowserClient } from "../../../src/browser.ts";
import { CausedMemory } from "../../../src/features/actors/machine/caused-memory.ts";
import { GENERATION_MS } from "../../../src/features/actors/machine/saved-calls.ts";
import type { Client } from "../../../src/index.ts";
import { TOKEN_LIMITS } from "../../../src/security/token-limits.ts";
import { HANDLED_BYTES_PER_MS } from "../../../src/security/token-rates.ts";
import { eventually } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { outcomeOf, SECRET, tokenFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";

const ALL = { actors: ["inbox/", "relay/", "room/", "hall/"] };

const test = virtualSuite("actors: calls that a user causes");

const QUOTA_BYTES = 32 * 1024 * 1024;
const LIMIT_BYTES = TOKEN_LIMITS.causedBytes(QUOTA_BYTES).subject;
const LARGE_BYTES = 30_000;
/** A call of an inbox with a state of this size counts as 10 ms of work. */
const HEAVY_BYTES = 10 * HANDLED_BYTES_PER_MS;
/** In virtual time, a call takes this long only if it has waited for a limit. */
const SERVED_MS = 100;

const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

/** The runs of `inbox.add`, and how many of the next runs of `relay.pass` throw after their inner call. */
const counts = { adds: 0, failures: 0 };

const inbox = defineOpenActor({
  name: "inbox",
  state: () => ({ count: 0, padding: "" }),
  methods: {
    add({ state }, resultBytes: number) {
      counts.adds++;
      return new Uint8Array(resultBytes).fill(++state.count);
    },
    read: ({ state }) => state.count,
    grow({ state }) {
      state.padding = "x".repeat(HEAVY_BYTES);
    },
  },
});

const relay = defineOpenActor({
  name: "relay",
  state: () => ({}),
  methods: {
    async pass({ actor }, to: string, resultBytes: number) {
      await actor(inbox, to).add(resultBytes);
      if (counts.failures-- > 0) throw new Error("on purpose");
    },
    passLater: ({ send }, to: string, resultBytes: number): void => send(relay, "next").pass(to, resultBytes),
    keep: (_, _bytes: Uint8Array, delayMs: number) => sleep(delayMs),
  },
});

const room = defineOpenActor({
  name: "room",
  state: () => ({}),
  interleave: ["streamed"],
  methods: {
    inner: async ({ actor }, to: string, bytes: number) => void (await actor(inbox, to).add(bytes)),
    nested: ({ actor }, to: string, bytes: number) => actor(relay, to).pass(to, bytes),
    oneWay: ({ send }, to: string, bytes: number) => send(relay, to).pass(to, bytes),
    oneWayTwice: ({ send }, to: string, bytes: number) => send(relay, to).passLater(to, bytes),
    scheduled: ({ schedule }, to: string, bytes: number) => void schedule({ delayMs: 0 }, "inner", to, bytes),
    async *streamed({ actor }, to: string) {
      for (;;) yield await actor(inbox, to).add(0);
    },
    async *exclusive({ actor }, to: string, count: number) {
      for (const _ of numbers(count)) yield await actor(inbox, to).add(0);
    },
    fanOut({ send }, count: number) {
      for (const i of numbers(count)) send(inbox, `${i}`).read();
    },
    read: ({ actor }, to: string, count: number) => Promise.all(numbers(count).map(() => actor(inbox, to).read())),
    sendBytes: ({ send }, bytes: number, delayMs: number) => send(relay, "1").keep(new Uint8Array(bytes), delayMs),
    async tick({ actor, schedule }) {
      await actor(inbox, "eve").add(LARGE_BYTES);
      schedule({ delayMs: 50 }, "tick");
    },
  },
});

const hall = defineOpenActor({
  name: "hall",
  state: () => ({}),
  methods: {},
  async onJoin({ actor, id }, user) {
    // In this hall, each join makes many calls with small results, which are never omitted.
    const sizes = id.startsWith("busy") ? numbers(50).fill(0) : [LARGE_BYTES];
    await Promise.all(sizes.map((bytes) => actor(inbox, user).add(bytes)));
  },
});

const roomOf = (browser: BrowserClient, id = "lobby") => browser.actor<typeof room>("room", id, { timeoutMs: 120_000 });
type Room = ReturnType<typeof roomOf>;

interface Scene {
  readonly program: Client;
  /** The page of the user who attacks. */
  readonly eve: BrowserClient;
  readonly ann: BrowserClient;
  readonly warnings: readonly string[];
  restart(): Promise<unknown>;
  /** Returns by how much the state of the cluster has grown. */
  getGrowth(): number;
  /** Repeats a call of the user `eve` for this long. Also checks that `ann` can use the same room without a delay. */
  flood(durationMs: number, call: (lobby: Room) => Promise<unknown>): Promise<number>;
}

/** @param isSpread whether each type of actors runs in a process of its own */
const withScene = (isSpread: boolean, body: (scene: Scene) => Promise<void>): Promise<void> =>
  withNodes({ nodes: 1, secret: SECRET }, async (hosts) => {
    const { start, connect, connectBrowser } = hosts;
    const warnings = collectWarningsStartingWith("");
    const node = await start("n1", {
      quotaBytes: QUOTA_BYTES,
      actors: isSpread ? [room, hall] : [room, hall, relay, inbox],
    });
    if (isSpread) for (const type of [relay, inbox]) await connect({ secret: SECRET, actors: [type] });
    const [eve, ann] = [await connectBrowser(tokenFor("eve", ALL)), await connectBrowser(tokenFor("ann", ALL))];
    await roomOf(ann).nested("ann", 0);
    const before = node.status().stateBytes;
    Object.assign(counts, { adds: 0, failures: 0 });
    const flood: Scene["flood"] = async (durationMs, call) => {
      const endMs = performance.now() + durationMs;
      let calls = 0;
      const repeat = async (): Promise<void> => {
        for (; performance.now() < endMs; calls++) await Promise.all([call(roomOf(eve)), sleep(10)]);
      };
      repeat().catch(() => {}); // The last call waits until its page closes.
      for (; performance.now() < endMs; await sleep(500)) {
        const served = roomOf(ann).nested("ann", 0);
        assert.is.not(await Promise.race([served, sleep(SERVED_MS).then(() => "waiting")]), "waiting");
      }
      return calls;
    };
    await body({
      program: node.client,
      eve,
      ann,
      warnings,
      restart: () => hosts.stop("n1").then(() => hosts.restart("n1")),
      flood,
      getGrowth: () => node.status().stateBytes - before,
    });
  });

for (const isSpread of [false, true]) {
  const where = isSpread ? "in other processes" : "in the same process";

  for (const method of ["inner", "nested", "oneWay", "oneWayTwice", "scheduled"] as const) {
    test(`the saved results of "${method}" calls ${where} stay near the user's limit, and delay no other user`, () =>
      withScene(isSpread, async ({ flood, getGrowth }) => {
        await flood(3_000, (lobby) => lobby[method]("eve", LARGE_BYTES));
        assert.ok(getGrowth() < 1.5 * LIMIT_BYTES, `${getGrowth()} bytes`);
      }));
  }

  // No response tells the sender of a one-way call about the work in another process.
  for (const method of ["inner", "nested", "scheduled", ...(isSpread ? [] : (["oneWay"] as const))] as const) {
    test(`the work of "${method}" calls ${where} slows their user down, and no other user`, () =>
      withScene(isSpread, async ({ program, flood }) => {
        await program.actor(inbox, "eve").grow();
        const calls = await flood(8_000, (lobby) => lobby[method]("eve", 0));
        // An eighth of the 8 s, and of the burst of 2 s, is the time for 125 calls.
        assert.ok(calls > 50 && calls < 150, `${calls} calls`);
      }));
  }

  test(`the work of a stream's inner calls ${where} slows the stream down`, () =>
    withScene(isSpread, async ({ program, eve }) => {
      await program.actor(inbox, "eve").grow();
      const startMs = performance.now();
      for await (const _ of roomOf(eve).streamed("eve")) if (counts.adds >= 125) break;
      assert.ok(performance.now() - startMs > 7_000);
    }));

  test(`a stream that holds its actor is slowed down by its calls ${where} only until another user calls`, () =>
    withScene(isSpread, async ({ program, eve, ann }) => {
      await program.actor(inbox, "eve").grow();
      const read = async (): Promise<void> => {
        for await (const _ of roomOf(eve).exclusive("eve", 100));
      };
      const reading = read();
      await sleep(3_000);
      assert.ok(counts.adds < 100, `${counts.adds} items`);
      const startMs = performance.now();
      await roomOf(ann).fanOut(0);
      assert.ok(performance.now() - startMs < 5 * SERVED_MS, `${performance.now() - startMs} ms`);
      await reading;
    }));

  test(`one-way calls to many actors ${where} slow their user down like inner calls`, () =>
    withScene(isSpread, async ({ flood }) => {
      const calls = await flood(2_000, (lobby) => lobby.fanOut(100));
      // An eighth of the 2 s, and of the burst of 2 s, is the time for 2,000 attempts.
      assert.ok(calls > 10 && calls < 25, `${calls} calls`);
    }));

  test(`methods that start together save no inner results ${where} beyond the limit, and all succeed`, () =>
    withScene(isSpread, async ({ eve, getGrowth }) => {
      await Promise.all(numbers(100).map((i) => roomOf(eve, `${i}`).inner(`${i}`, 200_000)));
      assert.is(counts.adds, 100);
      assert.ok(getGrowth() < 2 * LIMIT_BYTES, `${getGrowth()} bytes`);
    }));
}

test("the inner calls of one-way calls in other processes count, even if their results are empty", () =>
  withScene(true, async ({ flood, getGrowth }) => {
    await flood(10_000, (lobby) => Promise.all(numbers(5).map(() => lobby.oneWay("eve", 0))));
    assert.ok(getGrowth() < 1.5 * LIMIT_BYTES, `${getGrowth()} bytes`);
  }));

test("inner calls that only read take no memory", () =>
  withScene(false, async ({ flood }) => {
    const calls = await flood(8_000, (lobby) => lobby.read("eve", 4));
    assert.ok(calls > 700, `${calls} calls`);
  }));

test("the inner calls of a user's hooks save no results beyond the user's limit", () =>
  withScene(false, async ({ eve, getGrowth }) => {
    await Promise.all(numbers(100).map((i) => eve.actor<typeof hall>("hall", `${i}`).subscribe(() => {})));
    await eventually("all hooks", () => counts.adds === 100);
    assert.ok(getGrowth() < 1.5 * LIMIT_BYTES, `${getGrowth()} bytes`);
  }));

test("a one-way method that fails gets the results of its inner calls again, even if its user is above the limit", () =>
  withScene(false, async ({ program, eve }) => {
    counts.failures = 20;
    await Promise.all(numbers(20).map((i) => roomOf(eve).oneWay(`${i}`, 200_000)));
    await eventually("the repetitions", () => counts.failures === -20);
    assert.equal([counts.adds, await program.actor(inbox, "19").read()], [20, 1]);
  }));

test("one-way calls count toward their user until they have run", () =>
  withScene(true, async ({ eve, flood }) => {
    assert.ok((await flood(3_000, (lobby) => lobby.sendBytes(LARGE_BYTES, 0))) > (3 * LIMIT_BYTES) / LARGE_BYTES);
    const calls = await flood(3_000, (lobby) => lobby.sendBytes(LARGE_BYTES, 1_000));
    assert.ok(calls < (1.1 * LIMIT_BYTES) / LARGE_BYTES, `${calls} calls`);
    await roomOf(eve).sendBytes(0, 0);
  }));

test("a user whose started calls go far beyond the limit does not use up the limit of all users", () => {
  const memory = new CausedMemory();
  const call = { causedBy: "eve", args: new Uint8Array(LIMIT_BYTES) };
  const admitted = (quotaBytes: number) => ["eve", "ann"].filter((user) => memory.hasCapacity(user, quotaBytes));
  for (const _ of numbers(15)) memory.update(undefined, call);
  assert.equal(
    [admitted(QUOTA_BYTES), admitted(16 * QUOTA_BYTES), admitted(QUOTA_BYTES)],
    [["ann"], ["eve", "ann"], ["ann"]],
  );
  for (const _ of numbers(15)) memory.update(call, undefined);
  assert.equal(admitted(QUOTA_BYTES), ["eve", "ann"]);
});

test(
  "a user above the limit is warned about, stays above it through a restart, and can call again when the results expire",
  () =>
    withScene(false, async ({ eve, flood, restart, warnings }) => {
      await flood(2_000, (lobby) => lobby.inner("eve", LARGE_BYTES));
      await restart();
      assert.is.not(await outcomeOf(roomOf(eve, "other").inner("eve", 0)), "done");
      assert.match(warnings.join(), /The calls of user "eve" wait, .* raise `quotaBytes`/);
      await sleep(GENERATION_MS);
      await roomOf(eve, "other").inner("eve", 0);
    }),
  { timeoutMs: 600_000 },
);

test("a method that keeps scheduling itself belongs to its actor, and does not slow the user who has started it", () =>
  withScene(false, async ({ program, eve, flood, getGrowth }) => {
    await program.actor(inbox, "eve").grow();
    await roomOf(eve, "game").tick();
    assert.ok((await flood(5_000, (lobby) => lobby.sendBytes(0, 0))) > 400);
    assert.ok(getGrowth() < LIMIT_BYTES, `${getGrowth()} bytes`);
  }));

test(
  "a user above the limit joins no further actor until the results expire, while other users join",
  () =>
    withScene(false, async ({ eve, ann, getGrowth, warnings }) => {
      const join = (browser: BrowserClient, id: string) => browser.actor<typeof hall>("hall", id).subscribe(() => {});
      for (const i of numbers(60)) await Promise.all([join(eve, `busy ${i}`), sleep(100)]);
      const { adds } = counts;
      assert.ok(adds < 50 * 50 && getGrowth() < 1.5 * LIMIT_BYTES, `${adds} calls, ${getGrowth()} bytes`);
      assert.match(warnings.join(), /User "eve" joins no further actors/);
      await join(ann, "busy 59");
      await eventually("the other user's hook", () => counts.adds === adds + 50);
      await sleep(2.5 * GENERATION_MS);
      assert.is(counts.adds, 61 * 50);
    }),
  { timeoutMs: 600_000 },
);

test.run();
