/** A page in a browser without Temporal gets a clear error for such a value, and goes on. */

// @heavy

import * as assert from "uvu/assert";
import { startSite } from "../gateway/site.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { virtualSuite } from "../support/suite.ts";
import { replace, sleep } from "../support/virtual-time.ts";

const test = virtualSuite("browser: Temporal");

const due = Temporal.Instant.from("2027-01-09T10:00Z");
const calendar = defineOpenActor({
  name: "calendar",
  state: () => ({}),
  methods: {
    read: () => due,
    echo: (_, value: unknown) => value,
    announce: ({ broadcast }) => broadcast(due),
    async *stream() {
      yield due;
    },
  },
});

test("a page sends and gets the values of Temporal", async () => {
  await using site = await startSite([calendar]);
  const { browser } = await site.open();
  assert.ok(due.equals((await browser.actor<typeof calendar>("calendar", "1").echo(due)) as Temporal.Instant));
});

test("without Temporal, each way to get such a value fails with the remedy", async () => {
  await using site = await startSite([calendar]);
  const { browser, tab } = await site.open();
  const actor = browser.actor<typeof calendar>("calendar", "1");
  await site.client.put("news/due", due);
  const untilError = (subscribe: (onError: (error: unknown) => void) => Promise<unknown>) =>
    new Promise((_, reject) => subscribe(reject).catch(reject));
  const ways = {
    call: () => actor.read(),
    stream: async () => Array.fromAsync(await actor.stream()),
    get: async () => (await browser.get("news/due"))?.value,
    watch: async () => (await browser.watch("news/due").next()).value.value,
    load: () => actor.subscribe(() => {}, { load: "read", onLoad() {} }),
    broadcast: () => untilError((onError) => actor.subscribe(() => {}, { onError }).then(() => actor.announce())),
  };
  const restore = replace(globalThis, { Temporal: undefined });
  try {
    for (const [name, get] of Object.entries(ways)) {
      const error = await get().then(
        () => null,
        (thrown) => thrown,
      );
      assert.equal(
        [error?.code, /Temporal\.Instant.*polyfill/.test(error?.message)],
        ["NOT_SUPPORTED", true],
        `${name}: ${error}`,
      );
    }
  } finally {
    restore();
  }
  await sleep(1_000);
  assert.equal([await actor.echo(1), tab.dials], [1, 1]);
});

test.run();
