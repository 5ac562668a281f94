/** The calls of a page take effect once and in order, also through another gateway. */

import * as assert from "uvu/assert";
import { GENERATION_MS } from "../../src/features/actors/machine/saved-calls.ts";
import { Rejection } from "../../src/index.ts";
import { startSite, stateOf } from "../gateway/site.ts";
import { codeOf } from "../os/code-of.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("browser: calls");

const till = defineOpenActor({
  name: "till",
  state: () => ({ left: 0 }),
  interleave: ["read"],
  methods: {
    add: ({ state }) => ++state.left,
    take({ state }) {
      if (state.left === 0) throw new Rejection("EMPTY");
      return --state.left;
    },
    read: ({ state }) => state.left,
    async wait({ state }, ms: number) {
      await sleep(ms);
      return ++state.left;
    },
    async *count(_, count: number) {
      for (let i = 0; i < count; i++) yield i;
    },
  },
});

test("calls whose responses were lost get the same outcomes from another gateway, although their actor has restarted", async () => {
  await using site = await startSite([till]);
  const { tab, browser } = await site.open();
  const one = browser.actor<typeof till>("till", "1");
  await one.read();
  tab.isDeaf = true;
  const taken = one.take().catch(({ code }) => code);
  await sleep(100); // The gateway has the rejection before it gets the next call.
  const added = one.add();
  await sleep(100);
  await site.cluster.restart("n1");
  tab.server = 1;
  tab.drop();
  assert.equal([await taken, await added, await one.read()], ["EMPTY", 1, 1]);
});

test("a call that is repeated after the cluster has forgotten it fails, and does not run again", async () => {
  await using site = await startSite([till]);
  const { tab, browser } = await site.open();
  await browser.actor<typeof till>("till", "1").read();
  tab.isDeaf = true;
  tab.server = null;
  const added = codeOf(browser.actor<typeof till>("till", "1", { timeoutMs: 600_000 }).add());
  await stateOf(browser, "offline");
  for (let i = 0; i < 8; i++) await site.cluster.advanceTime(GENERATION_MS / 2);
  tab.server = 1;
  assert.equal([await added, await site.client.actor(till, "1").read()], ["UNKNOWN_OUTCOME", 1]);
});

test("a call that the page has given up can't take effect after its next call", async () => {
  await using site = await startSite([till]);
  const { tab, browser } = await site.open();
  const giveUp = new AbortController();
  const waited = codeOf(browser.actor<typeof till>("till", "1", { signal: giveUp.signal }).wait(5_000));
  await sleep(1_000);
  tab.server = 1;
  tab.drop();
  giveUp.abort();
  assert.equal([await waited, await browser.actor<typeof till>("till", "1").add()], ["UNKNOWN_OUTCOME", 1]);
});

test("a call is not repeated as another user", async () => {
  await using site = await startSite([till]);
  let subject = "ann";
  const { tab, browser } = await site.open(() => site.tokenOf({ subject, expiresInMs: 5_000 }));
  await browser.actor<typeof till>("till", "1").read();
  tab.isDeaf = true;
  subject = "bob";
  assert.equal(
    [await codeOf(browser.actor<typeof till>("till", "1").add()), await browser.actor<typeof till>("till", "1").read()],
    ["UNKNOWN_OUTCOME", 1],
  );
});

test("a stream continues through another gateway while the first one still holds it", async () => {
  await using site = await startSite([till]);
  const { tab, browser } = await site.open();
  const items: number[] = [];
  for await (const item of browser.actor<typeof till>("till", "1").count(1_000)) {
    items.push(item);
    if (item % 300 !== 100) continue;
    tab.server = 1 - (tab.server ?? 0);
    tab.drop();
  }
  assert.equal(
    items,
    Array.from({ length: 1_000 }, (_, i) => i),
  );
  assert.is(await browser.actor<typeof till>("till", "1", { timeoutMs: 2_000 }).add(), 1);
});

test("a page does not wait for another page that never confirms its outcomes", async () => {
  await using site = await startSite([till]);
  const [stuck, other] = [await site.open(), await site.open()];
  await stuck.browser.actor<typeof till>("till", "1").read();
  stuck.tab.isDeaf = true;
  for (let i = 0; i < 300; i++)
    stuck.browser
      .actor<typeof till>("till", "1")
      .take()
      .catch(() => {});
  await sleep(500);
  assert.is(await other.browser.actor<typeof till>("till", "1", { timeoutMs: 500 }).add(), 1);
});

test("a burst of calls beyond the page's window runs in order", async () => {
  await using site = await startSite([till]);
  const one = (await site.open()).browser.actor<typeof till>("till", "1");
  const numbers = Array.from({ length: 600 }, (_, i) => i + 1);
  assert.equal(await Promise.all(numbers.map(() => one.add())), numbers);
});

test("the calls of a server that closes continue at another server", async () => {
  await using site = await startSite([till]);
  const { tab, browser } = await site.open();
  const waited = browser.actor<typeof till>("till", "1").wait(2_000);
  await sleep(1_000);
  tab.server = 1;
  await site.clients[0]?.close();
  assert.is(await waited, 1);
});

test("a page that leaves a stream while it waits at a new gateway can still call the actor", async () => {
  await using site = await startSite([till]);
  const { tab, browser } = await site.open();
  const one = browser.actor<typeof till>("till", "1");
  const items = one.count(1_000)[Symbol.asyncIterator]();
  await items.next();
  for (let i = 0; i < 3; i++) site.gateways[1]?.work.add("ann", 250);
  tab.server = 1;
  tab.drop();
  await stateOf(browser, "connected");
  await sleep(10);
  await items.return?.();
  await sleep(5_000);
  await site.cluster.restart("n1"); // The actor forgets the call of the stream.
  assert.is(await one.add(), 1);
});

test("a subscription and a call wait until a process runs their type", async () => {
  await using site = await startSite();
  const { browser } = await site.open(() => site.tokenOf({ allow: { actors: ["till/"] } }));
  const one = browser.actor<typeof till>("till", "1");
  const loaded: number[] = [];
  const outcomes = Promise.all([
    one.subscribe(() => {}, { load: "read", onLoad: (left) => loaded.push(left) }),
    one.read(),
  ]);
  await Promise.race([outcomes, sleep(2_000)]);
  await site.cluster.connect({ actors: [till] });
  assert.equal([(await outcomes)[1], loaded], [0, [0]]);
});

test.run();
