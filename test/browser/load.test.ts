/** A subscription with `load` keeps a page's copy of an actor's data current, without a lost or doubled change. */

// @heavy

import * as assert from "uvu/assert";
import { Rejection } from "../../src/index.ts";
import { startSite } from "../gateway/site.ts";
import { codeOf } from "../os/code-of.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = virtualSuite("browser: load");

const list = defineOpenActor({
  name: "list",
  state: () => ({ numbers: [] as number[], isLocked: false }),
  interleave: ["peek"],
  methods: {
    async add({ state, broadcast }, ms = 0) {
      broadcast(state.numbers.push(state.numbers.length + 1));
      if (ms > 0) await sleep(ms);
    },
    read({ state }) {
      if (state.isLocked) throw new Rejection("LOCKED");
      return state.numbers;
    },
    async peek({ state }) {
      await sleep(3);
      return state.numbers;
    },
    lock: ({ state }) => void Object.assign(state, { isLocked: true }),
    async *stream() {
      yield 1;
    },
  },
});

type Browser = Awaited<ReturnType<Awaited<ReturnType<typeof startSite>>["open"]>>["browser"];

/** Follows the list, and records each number that is not the next one. */
function follow(browser: Browser, load: "read" | "peek" = "read", options = {}) {
  const copy = { count: 0, loads: 0, wrong: [] as number[] };
  const onLoad = ({ length }: number[]) => Object.assign(copy, { count: length, loads: copy.loads + 1 });
  const onMessage = (number: number) => number === ++copy.count || copy.wrong.push(number);
  return { copy, opened: browser.actor<typeof list>("list", "1").subscribe(onMessage, { ...options, load, onLoad }) };
}

for (const method of ["read", "peek"] as const) {
  test(`pages that load with ${method} while others write get each change once, also through new connections`, async () => {
    await using site = await startSite([list]);
    const writer = site.client.actor(list, "1");
    const followers = [];
    for (let i = 0; i < 20; i++) {
      const { tab, browser } = await site.open();
      followers.push(follow(browser, method).copy);
      for (let j = 0; j < 10; j++) void sleep(j).then(() => writer.add(j % 2));
      await sleep(i % 2 === 0 ? 7 : 200);
      if (i % 2 === 1) tab.drop();
    }
    await sleep(5_000);
    assert.equal(
      followers.map(({ count, wrong }) => [count, wrong]),
      Array(20).fill([200, []]),
    );
  });
}

test("a page that subscribes while offline, or loses the result of a load, gets the data when it is back", async () => {
  await using site = await startSite([list]);
  const { tab, browser } = await site.open();
  tab.server = null;
  const { copy, opened } = follow(browser);
  await site.client.actor(list, "1").add();
  await sleep(120_000);
  tab.server = 0;
  await opened;
  assert.is(copy.count, 1);
  const slow = site.client.actor(list, "1", { timeoutMs: 100_000 }).add(90_000);
  tab.drop();
  await slow; // The loads time out in the meantime.
  await site.client.actor(list, "1").add();
  await sleep(20_000);
  assert.equal(copy, { count: 3, loads: 2, wrong: [] });
});

test("a page loads again when a new token has changed its user", async () => {
  await using site = await startSite([list]);
  const subjects = ["ann"];
  const { browser } = await site.open(() => site.tokenOf({ subject: subjects.pop() ?? "bob", expiresInMs: 20_000 }));
  const { copy } = follow(browser);
  await sleep(60_000);
  assert.is(copy.loads, 2);
});

test("a load that fails for good ends the subscription", async () => {
  await using site = await startSite([list]);
  const { tab, browser } = await site.open();
  const errors: string[] = [];
  const { copy, opened } = follow(browser, "read", { onError: ({ code }: Rejection) => errors.push(code) });
  await opened;
  await site.client.actor(list, "1").lock();
  tab.drop();
  await sleep(1_000);
  await site.client.actor(list, "1").add();
  await sleep(1_000);
  assert.equal([errors, copy.count], [["LOCKED"], 0]);
  assert.is(await follow(browser).opened.catch(({ code }) => code), "LOCKED");
  const untyped = browser.actor("list", "1");
  for (const load of ["stream", "missing", undefined]) {
    assert.is(await codeOf(untyped.subscribe(() => {}, { load, onLoad: () => {} } as never)), "INVALID_ARGUMENT");
  }
});

test("a load that throws ends a new subscription, and is tried again after its first success", async () => {
  let isDown = true;
  const read = (): number[] => (isDown ? assert.unreachable("the database is down") : [1]) as number[];
  collectWarningsStartingWith("list/1.read has failed");
  await using site = await startSite([defineOpenActor({ name: "list", state: () => ({}), methods: { read } })]);
  const { tab, browser } = await site.open();
  assert.is(await codeOf(follow(browser).opened), "ACTOR_FAILED");
  isDown = false;
  const { copy, opened } = follow(browser, "read", { onError: assert.unreachable });
  await opened;
  isDown = true;
  tab.drop();
  await sleep(60_000);
  isDown = false;
  await sleep(20_000);
  assert.is(copy.loads, 2);
});

test("a subscription that is aborted during its load calls no listener", async () => {
  await using site = await startSite([list]);
  const { browser } = await site.open();
  void site.client.actor(list, "1").add(500);
  const stopping = new AbortController();
  const { copy, opened } = follow(browser, "read", { signal: stopping.signal });
  await sleep(100);
  stopping.abort();
  assert.is(await codeOf(opened), "ABORTED");
  await browser.actor<typeof list>("list", "1").add();
  assert.equal(copy, { count: 0, loads: 0, wrong: [] });
});

test.run();
