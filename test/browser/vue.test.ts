/** A page that keeps its client and its data in the reactive objects of Vue, which are proxies. */

// @other-packages

import { reactive, readonly, ref } from "@vue/reactivity";
import * as assert from "uvu/assert";
import { hasCode, Rejection } from "../../src/browser.ts";
import { startSite, stateOf } from "../gateway/site.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("browser: Vue");

const room = defineOpenActor({
  name: "room",
  state: () => ({}),
  methods: {
    read: () => "data",
    echo: (_, value: unknown) => value,
    say: ({ broadcast }, text: string) => broadcast(text),
    refuse() {
      throw new Rejection("CLOSED_ROOM");
    },
    async *count() {
      yield* [1, 2];
    },
  },
});

test("the client, and each object that it returns, works inside a ref", async () => {
  await using site = await startSite([room]);
  await site.client.put("news/1", "first");
  const opened = await site.open();
  await stateOf(opened.browser, "connected");
  const browser = ref(opened.browser).value;
  assert.equal([browser.state, browser.error, (await browser.get("news/1"))?.value], ["connected", null, "first"]);

  const actor = ref(browser.actor<typeof room>("room", "1")).value;
  const seen: unknown[] = [];
  const add = (value: unknown): void => void seen.push(value);
  const subscription = ref(await actor.subscribe(add, { load: "read", onLoad: add })).value;
  await actor.say("hello");
  for await (const item of ref(actor.count()).value) add(item);
  for await (const item of ref(await actor.count()).value) add(item);
  for await (const { key } of ref(browser.watchPrefix("news/")).value) {
    add(key);
    break;
  }
  await subscription.close();
  assert.equal(seen, ["data", "hello", 1, 2, 1, 2, "news/1"]);

  assert.instance(ref(await actor.refuse().catch((error) => error)).value, Rejection);
  await browser.close();
  assert.ok(hasCode(ref(browser.error).value, "CLOSED"));
});

test("arguments and options can be reactive, and the error for a ref as an argument names it", async () => {
  await using site = await startSite([room]);
  const { browser } = await site.open();
  const options = reactive({ timeoutMs: 5_000, signal: new AbortController().signal });
  const actor = browser.actor<typeof room>("room", "1", options);
  const value = {
    list: [{ at: new Date(1) }],
    map: new Map([["a", { bytes: new Uint8Array([1]) }]]),
    set: new Set([[1]]),
  };
  for (const proxy of [reactive(value), readonly(reactive(value))]) assert.equal(await actor.echo(proxy), value);
  assert.equal(await actor.echo(reactive({ text: ref("a") })), { text: "a" });
  const error = await actor.echo([ref("a")]).catch((thrown) => thrown);
  assert.ok(hasCode(error, "INVALID_ARGUMENT"));
  assert.match((error as Error).message, "[0][0]: a class instance (RefImpl)");
  assert.is(await browser.get("news/1", options), null);
  await browser.subscribe("news", () => {}, options);
});

test.run();
