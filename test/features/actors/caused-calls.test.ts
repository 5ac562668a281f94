/** The calls that a user's call leads to count toward that user, wherever they run, and never wait for the user's limits. */

// @slow

import * as assert from "uvu/assert";
import type { PageClient } from "../../../src/browser.ts";
import { type Client, defineActor } from "../../../src/index.ts";
import { HANDLED_BYTES_PER_MS, TOKEN_LIMITS } from "../../../src/platform/security/token-limits.ts";
import { ALL } from "../../pages/raw-page.ts";
import { eventually } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { SECRET, tokenFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";

const test = virtualSuite("actors: calls that a user causes");

const QUOTA_BYTES = 32 * 1024 * 1024;
const LIMIT_BYTES = TOKEN_LIMITS.resultBytes(QUOTA_BYTES).subject;
const LARGE_BYTES = 30_000;
/** A call of an inbox with a state of this size counts as 10 ms of work. */
const HEAVY_BYTES = 10 * HANDLED_BYTES_PER_MS;
/** In virtual time, a call takes this long only if it has waited for a limit. */
const SERVED_MS = 100;

const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

/** The runs of `inbox.add`, and how many of the next runs of `relay.pass` throw after their inner call. */
const counts = { adds: 0, failures: 0 };

const inbox = defineActor({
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

const relay = defineActor({
  name: "relay",
  state: () => ({}),
  methods: {
    async pass({ actor }, to: string, resultBytes: number) {
      await actor(inbox, to).add(resultBytes);
      if (counts.failures-- > 0) throw new Error("on purpose");
    },
    passLater: ({ send, id }, to: string, resultBytes: number): void => send(relay, id).pass(to, resultBytes),
    keep: (_, _bytes: Uint8Array) => {},
  },
});

const room = defineActor({
  name: "room",
  state: () => ({ timer: "" }),
  maxCloseMs: 100,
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
    read: ({ actor }, to: string, count: number) => Promise.all(numbers(count).map(() => actor(inbox, to).read())),
    sendBytes: ({ send }, bytes: Uint8Array) => send(relay, "1").keep(bytes),
    scheduleBytes: ({ schedule }, bytes: Uint8Array) => void schedule({ delayMs: 60_000 }, "sendBytes", bytes),
    postpone({ state, schedule, cancel }, bytes: Uint8Array) {
      cancel(state.timer);
      state.timer = schedule({ delayMs: 60_000 }, "sendBytes", bytes);
    },
    async tick({ actor, schedule }) {
      await actor(inbox, "eve").add(LARGE_BYTES);
      schedule({ delayMs: 50 }, "tick");
    },
  },
});

const hall = defineActor({
  name: "hall",
  state: () => ({}),
  methods: {},
  onJoin: async ({ actor }, user) => void (await actor(inbox, user).add(LARGE_BYTES)),
});

const roomOf = (page: PageClient, id = "lobby") => page.actor<typeof room>("room", id, { timeoutMs: 120_000 });
type Room = ReturnType<typeof roomOf>;

interface Scene {
  readonly program: Client;
  /** The page of the user who attacks. */
  readonly eve: PageClient;
  /** Returns by how much the state of the cluster has grown. */
  getGrowth(): number;
  /** Repeats a call of the user `eve` for this long. Meanwhile, checks that `ann` can use the same room without a delay. */
  flood(durationMs: number, call: (lobby: Room) => Promise<unknown>): Promise<number>;
}

/** @param isSpread whether each type of actors runs in a process of its own */
const withScene = (isSpread: boolean, body: (scene: Scene) => Promise<void>): Promise<void> =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect, connectPage }) => {
    collectWarningsStartingWith("");
    const node = await start("n1", {
      quotaBytes: QUOTA_BYTES,
      actors: isSpread ? [room, hall] : [room, hall, relay, inbox],
    });
    if (isSpread) for (const type of [relay, inbox]) await connect({ secret: SECRET, actors: [type] });
    const [eve, ann] = [await connectPage(tokenFor("eve", ALL)), await connectPage(tokenFor("ann", ALL))];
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
    await body({ program: node.client, eve, flood, getGrowth: () => node.status().stateBytes - before });
  });

for (const isSpread of [false, true]) {
  const where = isSpread ? "in other processes" : "in the same process";

  for (const method of ["inner", "nested", "oneWay", "oneWayTwice", "scheduled"] as const) {
    test(`the saved results of "${method}" calls ${where} stay near the user's limit, and delay no other user`, () =>
      withScene(isSpread, async ({ flood, getGrowth }) => {
        await flood(30_000, (lobby) => lobby[method]("eve", LARGE_BYTES));
        assert.ok(getGrowth() < 4 * LIMIT_BYTES, `${getGrowth()} bytes`);
      }));
  }

  test(`the records of inner calls ${where} count, even if their results are empty`, () =>
    withScene(isSpread, async ({ flood, getGrowth }) => {
      await flood(40_000, (lobby) => lobby.nested("eve", 0));
      assert.ok(getGrowth() < 1.5 * LIMIT_BYTES, `${getGrowth()} bytes`);
    }));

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

  test(`methods that start together save no inner results ${where} beyond the limit, and all succeed`, () =>
    withScene(isSpread, async ({ eve, getGrowth }) => {
      await Promise.all(numbers(100).map((i) => roomOf(eve, `${i}`).inner(`${i}`, 200_000)));
      assert.is(counts.adds, 100);
      assert.ok(getGrowth() < 2 * LIMIT_BYTES, `${getGrowth()} bytes`);
    }));

  test(`inner calls ${where} that only read do not count as saved results`, () =>
    withScene(isSpread, async ({ flood }) => {
      const calls = await flood(10_000, (lobby) => lobby.read("eve", 3));
      assert.ok(calls > 900, `${calls} calls`);
    }));

  // Above its rate, the user has to repeat calls, and the cluster then saves that their inner calls are closed.
  test(`inner calls ${where} that only read count as saved results if they are repeated`, () =>
    withScene(isSpread, async ({ flood, getGrowth }) => {
      await flood(20_000, (lobby) => lobby.read("eve", 20));
      assert.ok(getGrowth() < 1.5 * LIMIT_BYTES, `${getGrowth()} bytes`);
    }));
}

test("the inner calls of a user's hooks save no results beyond the user's limit", () =>
  withScene(false, async ({ eve, getGrowth }) => {
    await Promise.all(numbers(100).map((i) => eve.actor<typeof hall>("hall", `${i}`).subscribe(() => {})));
    await eventually("all hooks", () => counts.adds === 100);
    assert.ok(getGrowth() < 1.5 * LIMIT_BYTES, `${getGrowth()} bytes`);
  }));

test("a one-way method that fails gets the results of its inner calls again, even if its user is above the limit", () =>
  withScene(false, async ({ program, eve }) => {
    counts.failures = 10;
    await Promise.all(numbers(10).map((i) => roomOf(eve).oneWay(`${i}`, 200_000)));
    await eventually("the repetitions", () => counts.failures === -10);
    assert.equal([counts.adds, await program.actor(inbox, "9").read()], [10, 1]);
  }));

for (const method of ["sendBytes", "scheduleBytes"] as const) {
  test(`the arguments that "${method}" saves count toward the user`, () =>
    withScene(true, async ({ flood }) => {
      const calls = await flood(5_000, (lobby) => lobby[method](new Uint8Array(LARGE_BYTES)));
      assert.is(calls, Math.ceil(LIMIT_BYTES / LARGE_BYTES));
    }));
}

test("a scheduled call that replaces another does not count toward the user's limit", () =>
  withScene(false, async ({ flood }) => {
    const calls = await flood(2_000, (lobby) => lobby.postpone(new Uint8Array(LARGE_BYTES)));
    assert.ok(calls > (2 * LIMIT_BYTES) / LARGE_BYTES, `${calls} calls`);
  }));

test("a method that keeps scheduling itself belongs to its actor, and does not slow the user who has started it", () =>
  withScene(false, async ({ eve, flood, getGrowth }) => {
    await roomOf(eve, "game").tick();
    assert.ok((await flood(5_000, (lobby) => lobby.postpone(new Uint8Array()))) > 400);
    assert.ok(getGrowth() < LIMIT_BYTES, `${getGrowth()} bytes`);
  }));

test.run();
