/**
 * Users take all that they can get of a gateway. One user stops no other user, and all users leave capacity for the
 * program.
 */

// @heavy

import * as assert from "uvu/assert";
import { decodeValue, encodeValue } from "../../src/base/codec/value-codec.ts";
import { Feeds } from "../../src/gateway/feeds.ts";
import {
  ChunkReader,
  ChunkWriter,
  FROM_BROWSER_CODEC,
  MAX_CHUNK_BYTES,
  MAX_REQUEST_BYTES,
  REQUEST_WINDOW,
  TO_BROWSER_CODEC,
} from "../../src/gateway/protocol.ts";
import { TOKEN_LIMITS } from "../../src/security/token-limits.ts";
import { eventually } from "../support/network.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { outcomeOf, tokenFor } from "../support/secrets.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { ALL, callOf, RawBrowser, type RawRequest, withGateway } from "./raw-browser.ts";

const test = virtualSuite("gateway: limits");

const MiB = 1024 * 1024;
const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
const EVE = tokenFor("eve", ALL);
const ANN = tokenFor("ann", ALL);
const GET: RawRequest = { type: "get", key: "a" };

const sink = defineOpenActor({
  name: "sink",
  state: () => ({}),
  methods: {
    hang: () => sleep(20_000),
    take: (_, bytes: Uint8Array) => bytes.length,
    count: (_, value: object) => (value instanceof Set ? value.size : Object.keys(value).length),
  },
});
const WITH_SINK = { actors: [sink] };

/** Repeats an attempt until it fails. Returns how often it has succeeded, and the code. */
async function exhaust(attempt: (i: number) => Promise<string>): Promise<readonly [count: number, code: string]> {
  for (let count = 0; ; count++) {
    const outcome = await attempt(count);
    if (outcome !== "done" && outcome !== "accepted") return [count, outcome];
  }
}

test(
  "the connections of each user, and of all users, are limited, also if a connection changes its user",
  withGateway(
    async ({ open, greet }) => {
      const [first, other] = [await open(EVE), await open(ANN)];
      assert.equal(await exhaust(() => greet(EVE)), [4, "BUSY"]);
      other.send({ type: "token", token: EVE });
      await eventually("the response to the token", () => other.outcomeOf(0) === "BUSY");
      assert.equal(await exhaust((i) => greet(tokenFor(`${i}`, {}))), [24, "BUSY"]);
      first.close();
      assert.is(await greet(EVE), "BUSY", "a user with several connections gets none of the second half");
      assert.is(await greet(tokenFor("new", {})), "accepted");
    },
    { maxConnections: 40 },
  ),
);

test(
  "a user who connects again and again has to wait, and other users do not",
  withGateway(async ({ gateway, greet }) => {
    const connectOnce = (): Promise<string> => {
      const browser = new RawBrowser(gateway);
      return browser.greet(EVE).finally(() => browser.close());
    };
    const [first] = await exhaust(connectOnce);
    assert.is(await greet(ANN), "accepted");
    await sleep(1_000);
    const [later] = await exhaust(connectOnce);
    assert.ok(first >= 70 && first <= 80 && later >= 20 && later <= 30, `${first} and ${later} connections`);
  }),
);

test(
  "a user has a limited number of subscriptions and watches over all connections, which no longer count once they end",
  withGateway(async ({ open }) => {
    const follow = (i: number): RawRequest =>
      i % 50 === 0 ? { type: "watch", prefix: "a/", isExact: false } : { type: "subscribe", name: "a", isActor: false };
    const count = TOKEN_LIMITS.subscriptions.subject / 4;
    const browsers = await Promise.all(numbers(4).map(() => open(EVE)));
    for (const browser of browsers) {
      const ids = numbers(count).map((i) => browser.start(follow(i)));
      await eventually("the responses", () => browser.received.length > ids.length);
      assert.ok(ids.every((id) => browser.outcomeOf(id) === "done"));
    }
    const [eve, ann] = [await open(EVE), await open(ANN)];
    for (const i of [0, 1]) assert.equal([await eve.ask(follow(i)), await ann.ask(follow(i))], ["BUSY", "done"]);
    assert.is(await eve.ask(GET), "done");
    browsers[0]?.send({ type: "end", id: 1 });
    assert.equal(await exhaust((i) => eve.ask(follow(i))), [1, "BUSY"]);
    browsers[1]?.close();
    assert.equal([await eve.ask(follow(0)), await eve.ask(follow(1))], ["done", "done"]);
  }),
);

test.virtual.slow(
  "many users can use all watches of a gateway, which leave capacity for reads and for the program",
  withGateway(async ({ server, open }) => {
    const outcomes: (string | null)[] = [];
    for (const user of numbers(65)) {
      const browser = await open(tokenFor(`${user}`, { keys: [`${user}/`] }));
      const ids = numbers(64).map((i) => browser.start({ type: "watch", prefix: `${user}/${i}/`, isExact: false }));
      await eventually("the responses", () => browser.received.length > ids.length);
      outcomes.push(...ids.map((id) => browser.outcomeOf(id)));
    }
    assert.equal([outcomes.lastIndexOf("done"), outcomes.at(-1)], [4_095, "BUSY"]);
    assert.is(await (await open(ANN)).ask(GET), "done");
    const { revision } = await server.put("a", "1");
    assert.is((await server.watchPrefix("a", { fromRevision: revision }).next()).value.key, "a");
  }),
);

test(
  "a user has a limited number of open reads over all connections, also if it cancels them",
  withGateway(async ({ server, open }) => {
    const browsers = [await open(EVE), await open(EVE)];
    const ann = await open(ANN);
    const held: (() => void)[] = [];
    const get = server.store.get.bind(server.store);
    Object.assign(server.store, {
      get: (key: string) => (key === "slow" ? new Promise((resolve) => held.push(() => resolve(null))) : get(key)),
    });
    const startAll = () =>
      browsers.flatMap((browser) =>
        numbers(20).map(() => ({ browser, id: browser.start({ type: "get", key: "slow" }) })),
      );
    const first = startAll();
    await sleep(100);
    for (const { browser, id } of first) browser.send({ type: "end", id });
    const second = startAll();
    await sleep(100);
    assert.equal([held.length, await ann.ask(GET)], [TOKEN_LIMITS.reads.subject, "done"]);
    await eventually("the waiting reads", () => {
      for (const release of held.splice(0)) release();
      return second.every(({ browser, id }) => browser.outcomeOf(id) === "done");
    });
  }),
);

test(
  "a call counts toward its user until the page has confirmed its outcome",
  withGateway(async ({ gateway, open }) => {
    const { requests } = gateway.limits;
    requests.add("eve", TOKEN_LIMITS.requests(0).subject - 1);
    const [eve, other] = [await open(EVE), await open(EVE)];
    assert.is(await eve.ask(callOf("sink/1", "count", [{}])), "done");
    const waiting = other.start(callOf("sink/1", "count", [{}], "b"));
    await sleep(1_000);
    assert.is(other.outcomeOf(waiting), null);
    eve.send({ type: "end", id: 1 });
    await eventually("the waiting call", () => other.outcomeOf(waiting) === "done");
  }, WITH_SINK),
);

test(
  "an idle page confirms the outcomes of the calls that it has cancelled, so that they do not delay its user",
  withGateway(async ({ gateway, connectBrowser }) => {
    gateway.limits.requests.add("ann", TOKEN_LIMITS.requests(0).subject - 10);
    const [idle, other] = [await connectBrowser(ANN), await connectBrowser(ANN)];
    const cancelling = new AbortController();
    const hang = () => outcomeOf(idle.actor<typeof sink>("sink", "1", { signal: cancelling.signal }).hang());
    const calls = Promise.all(numbers(10).map(hang));
    await sleep(100);
    cancelling.abort();
    await calls;
    await other.actor<typeof sink>("sink", "2", { timeoutMs: 1_000 }).count({});
  }, WITH_SINK),
);

test(
  "a user who sends as much as it can is slowed down, and the calls of others are not",
  withGateway(async ({ connectBrowser }) => {
    const [eve, ann] = [await connectBrowser(EVE), await connectBrowser(ANN)];
    const bytes = new Uint8Array(MiB / 2);
    await ann.actor<typeof sink>("sink", "1").take(bytes);
    let sent = 0;
    const take = () => eve.actor<typeof sink>("sink", "1").take(bytes);
    const flood = exhaust(() => outcomeOf(take().then(() => sent++)));
    await sleep(2_000);
    await ann.actor<typeof sink>("sink", "1", { timeoutMs: 50 }).take(bytes);
    assert.ok(sent > 20 && sent < 40, `${sent} calls`);
    await eve.close();
    await flood;
  }, WITH_SINK),
);

test.virtual.slow(
  "the pages of one user that together exceed its rate all get their turn",
  withGateway(async ({ connectBrowser }) => {
    const browsers = await Promise.all(numbers(20).map(() => connectBrowser(EVE)));
    const bytes = new Uint8Array(MiB / 2);
    await Promise.all(
      browsers.map(async (browser) => {
        for (let i = 0; i < 3; i++) await browser.actor<typeof sink>("sink", "1").take(bytes);
      }),
    );
  }, WITH_SINK),
);

test(
  "a user who floods a gateway with heartbeats loses the connection, and gets one again later",
  withGateway(async ({ open, greet }) => {
    const outbox = new ChunkWriter(FROM_BROWSER_CODEC);
    for (let i = 0; i < 1_000; i++) outbox.add({ type: "heartbeat", needsResponse: true });
    const chunk = outbox.takeChunk();
    const eve = await open(EVE);
    let count = 0;
    for (; eve.ending === null && count < 1_000; count++) eve.sendChunk(chunk);
    assert.ok(count > 10, `${count} chunks`);
    assert.equal([eve.ending, await greet(ANN)], ["BUSY", "accepted"]);
    for (let i = 0; i < 10; i++) eve.sendChunk(chunk);
    assert.is(eve.ending, "broken", "the flood continues after the close");
    await sleep(1_000);
    assert.is(await greet(EVE), "accepted");
  }),
);

test(
  "a page that sends empty or needless messages, ignores the window of requests, or announces too much loses the connection",
  withGateway(async ({ open }) => {
    const attacks: ((browser: RawBrowser) => unknown)[] = [
      (browser) => numbers(30_000).map(() => browser.sendChunk(new Uint8Array())),
      ...(["consumed", "end"] as const).map(
        (type) => (browser: RawBrowser) =>
          browser.send(...numbers(15_000).map((consumed) => ({ type, id: 1, consumed }))),
      ),
      (browser) => numbers(3 * REQUEST_WINDOW).map(() => browser.start(GET)),
      (browser) => browser.start(callOf("sink/1", "take", [new Uint8Array(MAX_REQUEST_BYTES)])),
      (browser) => browser.sendChunk(new Uint8Array(MAX_CHUNK_BYTES + 1)),
    ];
    for (const [i, attack] of attacks.entries()) {
      const browser = await open(tokenFor(`${i}`, ALL));
      attack(browser);
      assert.is.not(browser.ending, null, `${attack}`);
    }
  }),
);

test.virtual.slow(
  "the incomplete messages of all users together are limited",
  withGateway(async ({ open }) => {
    const browsers = await Promise.all(numbers(80).map((i) => open(tokenFor(`${i}`, {}))));
    const chunk = new Uint8Array(MAX_CHUNK_BYTES);
    for (const browser of browsers) {
      browser.sendChunk(new Uint8Array(Uint32Array.of(MAX_REQUEST_BYTES).buffer));
      for (let i = 1; i < MAX_REQUEST_BYTES / MAX_CHUNK_BYTES; i++) browser.sendChunk(chunk);
    }
    const openCount = browsers.filter(({ ending }) => ending === null).length;
    assert.ok(openCount > 40 && openCount <= 64, `${openCount} connections are open`);
  }),
);

test.virtual.slow(
  "a page that does not read has to wait, and the largest buffers are dropped if all users buffer too much",
  withGateway(async ({ server, open }) => {
    await server.put("a", new Uint8Array(MiB / 2));
    const stall = async (user: number, count: number): Promise<RawBrowser> => {
      const browser = await open(tokenFor(`${user}`, ALL));
      browser.isReading = false;
      for (let i = 0; i < count; i++) browser.start(GET);
      await sleep(100);
      return browser;
    };
    const [small, large] = [await stall(0, 1), await stall(1, 16)];
    await sleep(3_000);
    const waiting = large.start({ type: "subscribe", name: "news", isActor: false });
    await sleep(1_000);
    assert.equal([await server.publish("news", 1), large.outcomeOf(waiting)], [0, null]);
    for (const user of numbers(16)) await stall(user + 2, 8);
    await eventually("the end of the largest buffer", () => large.ending === "broken");
    assert.is(small.ending, null);
  }),
);

test(
  "a user can't send a large set of numbers, whose hashes could collide, nor a value with too many parts to decode quickly",
  withGateway(async ({ server, open }) => {
    const properties = (count: number) => Object.fromEntries(numbers(count).map((i) => [`p${i}`, 0]));
    const eve = await open(EVE);
    await server.actor(sink, "1").count({});
    for (const [i, [allowed, rejected]] of (
      [
        [new Set(numbers(1_000)), new Set(numbers(1_025))],
        [properties(1_000), properties(33_000)],
        [numbers(32_000), numbers(33_000)],
      ] as const
    ).entries()) {
      assert.is(await eve.ask(callOf("sink/1", "count", [allowed], `a${i}`)), "done");
      assert.is(await eve.ask(callOf("sink/1", "count", [rejected], `b${i}`)), "INVALID_ARGUMENT");
      assert.is(await outcomeOf(server.actor(sink, "1").count(rejected)), "done");
    }
  }, WITH_SINK),
);

test(
  "denied requests with long names, and connections without a token, add little to the log",
  withGateway(async ({ open, greet, events }) => {
    for (const i of numbers(40)) {
      const browser = await open(tokenFor(`${i}`, {}));
      for (let j = 0; j < 2; j++) assert.is(await browser.ask({ type: "get", key: "x".repeat(10_000) }), "FORBIDDEN");
      assert.is(await greet("x".repeat(10_000)), "WRONG_SECRET");
    }
    assert.is(events.length, 100);
    assert.ok(JSON.stringify(events).length < 50_000);
  }),
);

test(
  "connections without a token are limited in size and time, and do not keep a user out",
  withGateway(async ({ gateway, open }) => {
    const ann = await open(ANN);
    const silent = new RawBrowser(gateway);
    const hasty = new RawBrowser(gateway);
    hasty.send(
      { type: "hello", version: 1, token: EVE },
      ...numbers(2_000).map(() => ({ type: "end", id: 1 }) as const),
    );
    assert.is(hasty.ending, "broken");
    const large = new RawBrowser(gateway);
    large.send({ type: "hello", version: 1, token: "x".repeat(3 * MAX_CHUNK_BYTES) });
    assert.equal([large.ending, await (await open(EVE)).ask(GET)], ["broken", "done"]);
    await sleep(30_000);
    assert.is(silent.ending, "broken");
    assert.is(await ann.ask(GET), "done");
  }),
);

test.virtual.slow(
  "a user who fills the buffers with many connections loses those, and not the larger buffer of another user",
  withGateway(async ({ open }) => {
    const upload = async (token: string, chunks: number): Promise<RawBrowser> => {
      const browser = await open(token);
      browser.sendChunk(new Uint8Array(Uint32Array.of(MAX_REQUEST_BYTES).buffer));
      for (let i = 0; i < chunks; i++) browser.sendChunk(new Uint8Array(MAX_CHUNK_BYTES));
      await sleep(100);
      return browser;
    };
    const browsers = [await upload(ANN, 60)];
    for (const _ of numbers(90)) browsers.push(await upload(EVE, 50));
    assert.equal([browsers[0]?.ending, browsers.some(({ ending }) => ending === "broken")], [null, true]);
  }),
);

test(
  "a watch with a long prefix fails at once, also while its page is too far behind to read the keys",
  withGateway(async ({ server, open }) => {
    await server.put("a", new Uint8Array(MiB));
    const eve = await open(EVE);
    eve.isReading = false;
    eve.start(GET);
    await sleep(100);
    const watch = server.store.watchPrefix.bind(server.store);
    let watchCount = 0;
    Object.assign(server.store, {
      watchPrefix: (prefix: string, options: object) => ++watchCount && watch(prefix, options),
    });
    const id = eve.start({ type: "watch", prefix: `a/${"x".repeat(2_000)}`, isExact: false });
    await sleep(100);
    eve.isReading = true;
    await sleep(100);
    assert.equal([eve.outcomeOf(id), watchCount], ["TOO_LARGE", 0]);
  }),
);

test(
  "a gateway fetches a change at most four times, even if a user watches every folder of its key",
  withGateway(async ({ server, open }) => {
    const watch = server.store.watchPrefix.bind(server.store);
    const prefixes: string[] = [];
    Object.assign(server.store, {
      watchPrefix: (prefix: string, options: object) => prefixes.push(prefix) && watch(prefix, options),
    });
    const eve = await open(EVE);
    const folders = numbers(20).map((i) => "a/".repeat(20 - i));
    for (const folder of folders) {
      for (const isExact of [true, false]) await eve.ask({ type: "watch", prefix: `${folder}a`, isExact });
    }
    await server.put(`${"a/".repeat(19)}a`, "1");
    const getCounts = (): number[] => numbers(40).map((i) => eve.itemsOf(i + 1).length);
    await eventually("the changes", () => getCounts().filter(Boolean).length >= 20);
    assert.equal(prefixes, folders.slice(-4));
    assert.equal(getCounts(), [0, 0, 1, 1, ...numbers(18).flatMap(() => [0, 1])]);
  }),
);

test("the buffers of a page keep only the memory that they count", () => {
  const slab = new Uint8Array(16 * 1024);
  const outbox = new ChunkWriter(TO_BROWSER_CODEC);
  outbox.add({ type: "item", id: 1, value: slab.subarray(0, 100) });
  slab.fill(1);
  const [item] = new ChunkReader(TO_BROWSER_CODEC, MiB).add(outbox.takeChunk());
  assert.ok(item?.type === "item");
  assert.equal([item.value[0], item.value.buffer.byteLength], [0, 102]);
});

test(
  "a user who subscribes to one topic many times gets its messages at a limited rate, and other users get them at once",
  withGateway(async ({ server, gateway, open }) => {
    const [eve, ann] = [await open(EVE), await open(ANN)];
    const subscribe: RawRequest = { type: "subscribe", name: "news", isActor: false };
    for (const browser of [ann, ...numbers(7).map(() => eve)]) await browser.ask(subscribe);
    const countItems = (browser: RawBrowser): number => browser.received.filter(({ type }) => type === "item").length;
    await server.subscribe("news", () => gateway.sending.add("eve", 250)); // Uses up the burst.
    void server.publish("news", new Uint8Array(MiB / 2));
    await eventually("the first message", () => countItems(ann) === 1);
    assert.ok(countItems(eve) < 4, `${countItems(eve)} messages`);
    await eventually("all messages", () => countItems(eve) === 7);
  }),
);

test(
  "a message counts fully toward the buffer of a user, however often that user subscribes to it",
  withGateway(async ({ server, gateway, open }) => {
    const subscribe: RawRequest = { type: "subscribe", name: "news", isActor: false };
    const [stalled, other] = [await open(EVE), await open(EVE)];
    for (const browser of [stalled, other, other, other]) await browser.ask(subscribe);
    stalled.isReading = false;
    let bufferedBytes = 0;
    gateway.updateBuffers = (browser) => {
      bufferedBytes = browser.bufferedBytes;
    };
    await server.publish("news", new Uint8Array(100_000));
    await eventually("the messages", () => other.received.filter(({ type }) => type === "item").length === 3);
    other.close();
    await sleep(100);
    assert.ok(bufferedBytes > 100_000, `${bufferedBytes} bytes`);
  }),
);

test(
  "a page that sends new tokens again and again has to wait, and delays no other user",
  withGateway(async ({ gateway, open }) => {
    const eve = await open(EVE);
    eve.send(...numbers(200).map(() => ({ type: "token", token: EVE }) as const));
    await sleep(1_000);
    assert.ok(eve.received.length > 60 && eve.received.length < 90, `${eve.received.length} tokens`);
    assert.ok(gateway.work.waitMs("ann") < -1_900);
  }),
);

test.virtual.slow(
  "the calls that an executor has no capacity for are repeated at the rate of their user",
  withGateway(async ({ server, open }) => {
    const eve = await open(EVE);
    for (const i of numbers(500)) eve.start(callOf(`sink/${i}`, "hang", [new Uint8Array(2_000)], `${i}`));
    await sleep(100);
    for (const i of numbers(500)) eve.start(callOf(`sink/${i}`, "hang", [new Uint8Array(2_000)], `more ${i}`));
    await sleep(3_000);
    const { messenger } = server;
    const send = messenger.send.bind(messenger);
    let count = 0;
    messenger.send = (route, message, options) => {
      if ("args" in Object(message)) count++;
      return send(route, message, options);
    };
    await sleep(2_000);
    assert.ok(count > 600 && count < 1_000, `${count} attempts`);
  }, WITH_SINK),
);

test.virtual.slow(
  "a user who confirms calls can't make a gateway repeat the later calls faster than the user's rate",
  withGateway(async ({ server, open }) => {
    const eve = await open(EVE);
    const { messenger } = server;
    const send = messenger.send.bind(messenger);
    let count = 0;
    // With falling ids, the window of a sequence does not hold calls back.
    const call = (id: number) =>
      eve.call({ id, name: "sink/1", method: "count", value: encodeValue([{}]), conversation: `${id}` });
    for (const i of numbers(50)) call(1_000 - i);
    await eventually("the first responses", () => eve.responseCount === 50);
    messenger.send = async (route, message, options) => {
      if (!("args" in Object(message))) return send(route, message, options);
      count++;
      await sleep(1);
      return 0; // The executor seems to be unreachable.
    };
    for (const i of numbers(200)) call(900 - i);
    for (const i of numbers(49)) await sleep(10).then(() => eve.send({ type: "end", id: 951 + i }));
    assert.ok(count < 1_500, `${count} attempts`);
  }, WITH_SINK),
);

test.virtual.slow(
  "all users together can wake only a limited number of actors in a minute by subscribing",
  withGateway(async ({ gateway }) => {
    const feeds = new Feeds(
      { ...gateway.context, listen: () => new Promise(() => {}) },
      gateway.cluster,
      gateway.volatile,
    );
    const follower = { onlyKey: null, onValue: () => {}, onVolatile: () => {}, onActive: () => {}, onError: () => {} };
    const visit = async (i: number) => feeds.follow("actor", `sink/${i}`, { ...follower, subject: `${i % 100}` })();
    assert.equal(await exhaust((i) => outcomeOf(visit(i))), [64_000, "BUSY"]);
    await sleep(60_000);
    await visit(0);
  }),
);

const table = defineOpenActor({
  name: "table",
  state: () => ({}),
  interleave: ["follow"],
  methods: {
    add: ({ rows }) => rows.set("a", 1),
    async *follow({ rows }) {
      await sleep(100);
      yield rows.size;
    },
  },
});

test(
  "a stream that a page marks as a load keeps no old version of the rows",
  withGateway(
    async ({ server, open }) => {
      const eve = await open(EVE);
      eve.start({ ...callOf("table/1", "follow"), isLoad: true } as RawRequest);
      await sleep(50);
      await server.actor(table, "1").add();
      await sleep(100);
      assert.equal(
        eve.received.flatMap((message) => (message.type === "item" ? [decodeValue(message.value)] : [])),
        [1],
      );
    },
    { actors: [table] },
  ),
);

test.run();
