/** Once faults have ended, a connected page's new calls succeed and its data becomes current, or it gets an error. */

// @heavy

import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { startSite, stateOf } from "../gateway/site.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { outcomeOf } from "../support/secrets.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = virtualSuite("browser: recovery");

const game = defineOpenActor({
  name: "game",
  state: () => ({ last: 0, isOrdered: true }),
  methods: {
    move({ state }, number: number) {
      state.isOrdered &&= number > state.last;
      state.last = number;
    },
    read: ({ state }) => state,
  },
});

/** Repeats an action until the result is disposed. */
function every(ms: number, act: () => unknown): Disposable {
  const repeat = (): void => {
    timer = standardClock.setTimer(ms, repeat);
    act();
  };
  let timer = standardClock.setTimer(0, repeat);
  return { [Symbol.dispose]: () => timer.cancel() };
}

/** The ways in which a page gives up its call with this number. */
const LIMITS = {
  "a timeout": () => ({ timeoutMs: 5_000 }),
  "mixed timeouts": (number: number) => ({ timeoutMs: number % 9 === 0 ? 30_000 : 5_000 }),
  "a signal"() {
    const controller = new AbortController();
    void sleep(5_000).then(() => controller.abort());
    return { signal: controller.signal };
  },
};

for (const [everyMs, roundTripMs, limit] of [
  [125, 400, "a timeout"],
  [100, 1_500, "a timeout"],
  [33, 500, "mixed timeouts"],
  [33, 80, "a signal"],
] as const) {
  (everyMs === 125 ? test : test.virtual.slow)(
    `a page that calls every ${everyMs} ms with ${limit} recovers from an outage, with round trips of ${roundTripMs} ms`,
    async () => {
      await using site = await startSite([game]);
      const { tab, browser } = await site.open();
      const getRoom = () => browser.actor<typeof game>("game", "1", LIMITS[limit](number));
      let [number, failures] = [0, 0];
      await getRoom().read();
      Object.assign(tab, { delayMs: roundTripMs / 2 }).drop();
      using _ = every(everyMs, () =>
        getRoom()
          .move(++number)
          .catch(() => failures++),
      );
      await sleep(5_000);
      Object.assign(tab, { server: null }).drop();
      await sleep(7_000);
      tab.server = 1;
      await stateOf(browser, "connected");
      const longCall = browser.actor<typeof game>("game", "1", { timeoutMs: 60_000 }).read();
      await sleep(3 * roundTripMs + 1_000);
      const before = failures;
      await sleep(6_000);
      assert.is(failures, before);
      await longCall;
      const { last, isOrdered } = await site.client.actor(game, "1").read();
      assert.ok(isOrdered && last > number - roundTripMs / everyMs - 2);
    },
  );
}

/** Opens a board on a link with 50 kB/s. Each message has the time of its method. */
async function openBoard(loadBytes: number, options: { timeoutMs?: number } = {}) {
  const frameOf = (bytes: number) => ({ atMs: standardClock.nowMs(), data: new Uint8Array(bytes) });
  const board = defineOpenActor({
    name: "board",
    interleave: ["download"],
    state: () => ({}),
    methods: {
      read: () => frameOf(loadBytes),
      draw({ broadcast }, bytes: number, count = 1) {
        for (let i = 0; i < count; i++) broadcast(frameOf(bytes));
      },
      upload: (_context, _bytes: Uint8Array) => {},
      async *download() {
        for (;;) yield new Uint8Array(10_000);
      },
    },
  });
  const site = await startSite([board]);
  const { tab, browser } = await site.open();
  const seen = { atMs: 0, loads: 0, messages: 0, maxAgeMs: 0 };
  const show = (counter: "loads" | "messages") => (frame: { atMs: number }) => {
    if (seen.loads > 0) seen.maxAgeMs = Math.max(seen.maxAgeMs, standardClock.nowMs() - seen.atMs);
    seen.atMs = frame.atMs;
    seen[counter]++;
  };
  const own = browser.actor<typeof board>("board", "1");
  await own.subscribe(show("messages"), { ...options, load: "read", onLoad: show("loads") });
  Object.assign(tab, { bytesPerMs: 50, delayMs: 50 });
  return { ...site, tab, browser, board, own, seen, draw: site.client.actor(board, "1").draw };
}

for (const bytesPerMs of [20, 50, 90]) {
  (bytesPerMs === 50 ? test : test.virtual.slow)(
    `a page with ${bytesPerMs} of the 100 kB/s that it needs skips ahead, and its calls stay quick`,
    async () => {
      await using board = await openBoard(5_000);
      const { tab, seen, own, draw } = board;
      tab.bytesPerMs = bytesPerMs;
      using _ = every(50, () => draw(5_000));
      await sleep(60_000);
      const startMs = standardClock.nowMs();
      await own.read();
      assert.ok(standardClock.nowMs() - startMs < 4_000);
      assert.ok(seen.maxAgeMs < 10_000 && seen.loads > 1 && seen.loads < 25, JSON.stringify(seen));
    },
  );
}

test.virtual.slow(
  "a large load on a slow link causes no further load, even if it outlasts the chosen timeout",
  async () => {
    await using board = await openBoard(900_000, { timeoutMs: 5_000 });
    const { tab, seen, draw } = board;
    using _ = every(200, () => draw(5_000));
    tab.drop();
    await sleep(90_000);
    assert.is(seen.loads, 2);
    assert.ok(standardClock.nowMs() - seen.atMs < 1_000);
  },
);

test("a large message arrives on a slow link, and so do the messages behind it", async () => {
  await using board = await openBoard(0);
  const { seen, draw } = board;
  await draw(900_000);
  for (let i = 0; i < 100; i++) await Promise.all([draw(2_000), sleep(200)]);
  await sleep(10_000);
  assert.equal([seen.loads, seen.messages], [1, 101]);
});

test.virtual.slow("a burst reaches a distant page with a fast link without a gap", async () => {
  await using board = await openBoard(0);
  const { tab, seen, draw } = board;
  Object.assign(tab, { bytesPerMs: 10_000, delayMs: 200 });
  await draw(2_000, 1_000);
  await sleep(10_000);
  assert.equal([seen.loads, seen.messages], [1, 1_000]);
});

test.virtual.slow("loads that exceed the buffer of the gateway together do not repeat", async () => {
  await using site = await openBoard(900_000);
  const { tab, browser, client, board } = site;
  Object.assign(tab, { bytesPerMs: 500, bufferBytes: 100_000 });
  let loads = 0;
  const ids = [..."abcdefgh"];
  for (const id of ids) void browser.actor("board", id).subscribe(() => {}, { load: "read", onLoad: () => loads++ });
  using _ = every(1_000, () => ids.map((id) => client.actor(board, id).draw(50)));
  await sleep(40_500);
  assert.is(loads, ids.length);
});

test("a page that reads its data in onGap does not get a gap from that", async () => {
  await using site = await openBoard(900_000);
  const { browser, client, board } = site;
  const other = browser.actor<typeof board>("board", "2");
  let gaps = 0;
  await other.subscribe(() => {}, { onGap: () => gaps++ });
  using _ = every(200, () => client.actor(board, "2").draw(2_000));
  await other.read();
  await sleep(10_100);
  assert.is(gaps, 0);
});

test.virtual.slow(
  "a busy room causes no gap in a quiet room, and a large quiet room does not keep a busy room behind",
  async () => {
    await using site = await openBoard(900_000);
    const { browser, client, board, seen, draw } = site;
    let gaps = 0;
    await browser.actor("board", "busy").subscribe(() => {}, { onGap: () => gaps++ });
    using _ = every(50, () => [client.actor(board, "busy").draw(5_000), draw(10)]);
    await sleep(20_025);
    assert.ok(gaps > 1 && seen.loads === 1 && seen.maxAgeMs < 10_000, JSON.stringify({ gaps, seen }));
  },
);

test("an upload on a slow link does not delay the messages to the page", async () => {
  await using site = await openBoard(0);
  const { tab, own, seen, draw } = site;
  Object.assign(tab, { sentBytesPerMs: 50 }).drop();
  await sleep(2_000);
  Object.assign(seen, { atMs: standardClock.nowMs(), maxAgeMs: 0 });
  using _ = every(200, () => draw(2_000));
  await own.upload(new Uint8Array(900_000));
  await sleep(1_100);
  assert.ok(seen.loads === 2 && seen.maxAgeMs < 1_000, JSON.stringify(seen));
});

test.virtual.slow("an endless stream that fills the link does not starve a subscription", async () => {
  await using board = await openBoard(0);
  const { seen, own, draw } = board;
  using _ = every(200, () => draw(1_000));
  let count = 0;
  for await (const _ of own.download()) if (++count === 300) break;
  assert.ok(seen.loads === 1 && seen.maxAgeMs < 5_000, JSON.stringify(seen));
});

test("a load above maxValueBytes causes a warning at the server, and a higher limit opens the room", async () => {
  const warnings = collectWarningsStartingWith("The result of large/1.read can't be sent.");
  const large = defineOpenActor({
    name: "large",
    state: () => ({}),
    methods: { read: () => new Uint8Array(3_000_000) },
  });
  const outcomes = [];
  for (const options of [{}, { maxValueBytes: 3_100_000 }]) {
    await using site = await startSite([large], options);
    const { browser } = await site.open();
    outcomes.push(await outcomeOf(browser.actor("large", "1").subscribe(() => {}, { load: "read", onLoad() {} })));
  }
  assert.equal(outcomes, ["TOO_LARGE", "done"]);
  assert.match(warnings.join(), /^[^,]*maxValueBytes[^,]*$/);
});

test("a broadcast above maxValueBytes causes a warning and a gap", async () => {
  const warnings = collectWarningsStartingWith('A broadcast of "loud/1"');
  const loud = defineOpenActor({
    name: "loud",
    state: () => ({}),
    methods: { shout: ({ broadcast }) => broadcast(new Uint8Array(200_000)) },
  });
  await using site = await startSite([loud], { maxValueBytes: 100_000 });
  const own = (await site.open()).browser.actor<typeof loud>("loud", "1");
  await own.shout();
  await new Promise<void>((onGap) => own.subscribe(assert.unreachable, { onGap }).then(() => own.shout()));
  assert.match(warnings.join(), "maxValueBytes");
});

test.run();
