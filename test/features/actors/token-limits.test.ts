/** The limits that an executor applies to one user, and to all users together. The program's own calls are exempt. */

// @slow

import * as assert from "uvu/assert";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import type { ActorResponse } from "../../../src/features/actors/messages.ts";
import { WINDOW_ITEMS } from "../../../src/features/actors/stream-messages.ts";
import { type Maximum, TOKEN_LIMITS } from "../../../src/security/token-limits.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { QUOTA_BYTES, withObservedExecutor } from "./observed-executor.ts";

const test = virtualSuite("actors: limits of tokens");

const RESULT_BYTES = 128 * 1024;
/** Takes 32 kB in a message, and over 3 MB in memory. */
const MAPS = Array.from({ length: 16_000 }, () => new Map());
let lines = 0;
const room = defineOpenActor({
  name: "room",
  state: () => ({ count: 0, maps: [] as unknown[] }),
  interleave: ["wait", "follow", "download", "readLines"],
  methods: {
    add: ({ state }) => ++state.count,
    addWithLargeResult: ({ state }) => new Uint8Array(RESULT_BYTES).fill(++state.count),
    async addSlowly({ state }) {
      await sleep(500);
      return new Uint8Array(RESULT_BYTES).fill(++state.count);
    },
    grow({ state }) {
      state.maps = MAPS;
    },
    async *download(_, delayMs: number) {
      yield "header";
      await sleep(delayMs);
      yield "title";
      yield new Uint8Array(500_000);
    },
    async *readLines(_, count: number) {
      for (lines = 0; lines < count;) yield ++lines;
    },
    wait: () => sleep(3_000),
    async *follow() {
      yield "item";
    },
  },
});

function describe(response: ActorResponse): string {
  if (response.type === "failed") return response.error.code;
  return "isStream" in response ? "stream" : response.type;
}

const distinct = (responses: readonly ActorResponse[]): string[] => [...new Set(responses.map(describe))];

for (const scope of ["subject", "all"] as const) {
  const isAll = scope === "all";
  const users = isAll ? "all users together" : "one user";
  const testWithManyCalls = isAll ? test.virtual.slow : test;
  /** Returns the subjects of as many calls as reach a limit. The first subject is "0". */
  const subjectsFor = (max: Maximum, perCall = 1): string[] =>
    Array.from({ length: max[scope] / perCall }, (_, i) => (isAll ? `${i}` : "0"));

  testWithManyCalls(`the open calls of ${users} are limited until they end, and the program can still call`, () =>
    withObservedExecutor(room, async ({ program, call }) => {
      const open = subjectsFor(TOKEN_LIMITS.calls).map((subject) => call(subject, "wait"));
      await program.actor(room, "1", { timeoutMs: 2_000 }).add();
      assert.is(describe(await call("0", "add")), "moved");
      assert.is(describe(await call("ann", "add")), isAll ? "moved" : "done");
      assert.equal(distinct(await Promise.all(open)), ["done"]);
      assert.is(describe(await call("0", "add")), "done");
    }),
  );

  testWithManyCalls(`the streams of ${users} are limited until they end, and the program can still open one`, () =>
    withObservedExecutor(room, async ({ program, call }) => {
      for (const subjects = subjectsFor(TOKEN_LIMITS.streams); subjects.length > 0;) {
        const opening = subjects.splice(0, TOKEN_LIMITS.calls.all).map((subject) => call(subject, "follow"));
        assert.equal(distinct(await Promise.all(opening)), ["stream"]);
      }
      assert.is(describe(await call("0", "follow")), "BUSY");
      assert.is(describe(await call("ann", "follow")), isAll ? "BUSY" : "stream");
      const items: string[] = [];
      for await (const item of program.actor(room, "1").follow()) items.push(item);
      assert.equal(items, ["item"]);
      await sleep(15_000); // The executor ends streams that have no reader.
      assert.is(describe(await call("0", "follow")), "stream");
    }),
  );

  test(`the results that ${users} can save in a minute are limited, and the program can still save its results`, () =>
    withObservedExecutor(room, async ({ program, call, connectUser, warnings }) => {
      const subjects = subjectsFor(TOKEN_LIMITS.resultBytes(QUOTA_BYTES), RESULT_BYTES);
      for (const subject of subjects) assert.is(describe(await call(subject, "addWithLargeResult")), "done");
      const waiting = (await connectUser("0")).actor<typeof room>("room", "1", { timeoutMs: 90_000 }).add();
      await sleep(1_000);
      assert.is(describe(await call("ann", "wait")), isAll ? "moved" : "done");
      assert.equal([...warnings], ["token-limits"]);
      assert.is((await program.actor(room, "1").addWithLargeResult())[0], subjects.length + 1);
      assert.is(await waiting, subjects.length + 2);
    }));
}

test("a user who sends many calls at once can't save much more than its limit of results", () =>
  withObservedExecutor(room, async ({ call }) => {
    const responses = await Promise.all(Array.from({ length: 50 }, () => call("eve", "addWithLargeResult")));
    const savedBytes = responses.filter(({ type }) => type === "done").length * RESULT_BYTES;
    const { subject: maxBytes } = TOKEN_LIMITS.resultBytes(QUOTA_BYTES);
    assert.ok(savedBytes >= maxBytes && savedBytes <= 2 * maxBytes, `${savedBytes} bytes`);
  }));

test("methods that run at the same time save no results beyond their user's limit, and still take effect once", () =>
  withObservedExecutor(room, async ({ program, call, saves }) => {
    const add = (id: number, attempt: number) => call("eve", "addSlowly", { conversation: `${id}`, attempt }, `${id}`);
    const responses = await Promise.all(Array.from({ length: 50 }, (_, id) => add(id, 1)));
    assert.ok(responses.every((response) => response.type === "done" && response.result.byteLength > RESULT_BYTES));
    const kept = saves.flatMap(({ results }) => results).filter(([, result]) => result.byteLength > 0);
    assert.is(kept.length, TOKEN_LIMITS.resultBytes(QUOTA_BYTES).subject / RESULT_BYTES);
    assert.is(describe(await call("ann", "add")), "done");
    await sleep(60_000);
    assert.equal(await add(49, 2), { type: "done", result: new Uint8Array(), isSaved: true });
    assert.is(await program.actor(room, "49").add(), 2);
  }));

for (const source of ["arguments", "copies of the state"]) {
  for (const [method, accepted, refused] of [
    ["wait", "done", "moved"],
    ["follow", "stream", "BUSY"],
  ] as const) {
    test(`the memory of a user's ${source} is limited while "${method}" runs, however small they are when encoded`, () =>
      withObservedExecutor(room, async ({ program, call }) => {
        if (source !== "arguments") await program.actor(room, "1").grow();
        const args = encodeValue(source === "arguments" ? [MAPS] : []);
        const responses = await Promise.all(
          Array.from({ length: 7 }, (_, i) => sleep(100 * i).then(() => call("eve", method, { args }))),
        );
        assert.equal(distinct(responses), [accepted, refused]);
        assert.is(describe(await call("ann", method, { args })), accepted);
        await sleep(20_000);
        assert.is(describe(await call("eve", method, { args })), accepted);
      }));
  }
}

test.virtual.slow(
  "the items that a user does not read count toward the memory of its streams, until the streams end",
  () =>
    withObservedExecutor(room, async ({ call, connectUser }) => {
      const eve = await connectUser("eve");
      for (let i = 0; i < 60; i++)
        await eve
          .actor<typeof room>("room", "1")
          .download(5_000 + 200 * i)
          [Symbol.asyncIterator]()
          .next();
      await sleep(20_000);
      assert.is(describe(await call("eve", "follow")), "BUSY");
      await eve.close();
      await sleep(15_000);
      assert.is(describe(await call("eve", "follow")), "stream");
    }),
);

test("the streams of a user above the limit on their memory get a smaller window, and still reach their end", () =>
  withObservedExecutor(room, async ({ call, connectUser }) => {
    const stream = (await connectUser("eve")).actor<typeof room>("room", "1").readLines(2_000);
    const items = stream[Symbol.asyncIterator]();
    await items.next();
    while (describe(await call("eve", "follow", { args: encodeValue([MAPS]) })) === "stream");
    for (let i = 1; i < 1_024; i++) await items.next();
    await sleep(100);
    assert.is(lines, 1_024 + WINDOW_ITEMS / 4);
    while ((await items.next()).done !== true);
  }));

test("a user above the limit on open calls can cancel these calls, and no others", () =>
  withObservedExecutor(room, async ({ call }) => {
    const open = Array.from({ length: TOKEN_LIMITS.calls.subject }, (_, i) =>
      call("eve", "wait", { conversation: `${i}` }),
    );
    const cancel = async (conversation: string) =>
      describe(await call("eve", "wait", { kind: "cancel", conversation, attempt: 2 }));
    await sleep(100);
    assert.equal([await cancel("unknown"), await cancel("0")], ["moved", "UNKNOWN_OUTCOME"]);
    await Promise.all(open);
  }));

test.run();
