/** The rows of actors, as programs use them. */

// @heavy

import * as assert from "uvu/assert";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { packRows } from "../../../src/features/actors/machine/row-pages.ts";
import { type ActorContext, defineActor, defineRows, Rejection } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { withNodes } from "../../support/nodes.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { outcomeOf, SECRET, secretFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { withObservedExecutor } from "./observed-executor.ts";

const test = virtualSuite("actors: rows");

const KiB = 1024;
const IDLE_MS = 1_000;
const SAVE_MS = 100;

type Context = ActorContext<{ text: string }>;
/** The functions that `run` and `peek` call, by their index. A test's actors run in its own process. */
const bodies: ((context: Context) => unknown)[] = [];
const store = defineOpenActor({
  name: "store",
  state: () => ({ text: "" }),
  idleAfterMs: IDLE_MS,
  interleave: ["peek"],
  methods: {
    run: async (context, body: number) => bodies[body]?.(context),
    peek: async (context, body: number) => bodies[body]?.(context),
    async *setEach({ rows }, keys: readonly string[]) {
      for (const key of keys) {
        rows.set(key, 1);
        if (key === "bad") throw new Rejection("BAD");
        yield rows.size;
      }
    },
  },
});

type Client = Awaited<ReturnType<typeof testCluster>>["client"];

function storeOf(client: Client, id = "1") {
  const actor = client.actor(store, id);
  const run = (body: (context: Context) => unknown) => actor.run(bodies.push(body) - 1);
  const peek = (body: (context: Context) => unknown) => actor.peek(bodies.push(body) - 1);
  /** Returns the rows, after checking that the actor has the same rows when it is loaded again. */
  const read = async (): Promise<unknown> => {
    const all = () => run(({ rows }) => ({ size: rows.size, rows: Object.fromEntries(rows.list()) }));
    const awake = (await all()) as { size: number; rows: object };
    await sleep(3 * IDLE_MS);
    assert.equal(await all(), awake);
    assert.is(awake.size, Object.keys(awake.rows).length);
    return awake.rows;
  };
  return { actor, run, peek, read };
}

const withStore = (body: (actor: ReturnType<typeof storeOf>) => Promise<void>): Promise<void> =>
  withObservedExecutor(store, ({ program }) => body(storeOf(program)));

test("a method that throws, or whose result is too large, changes no row", () =>
  withStore(async ({ run, read }) => {
    await run(({ rows }) => rows.set("a", 1));
    const change = ({ rows }: Context): void => {
      rows.delete("a");
      rows.set("b", 2);
    };
    const refuse = (context: Context) => Promise.reject(change(context) ?? new Rejection("NO"));
    assert.is(await run(refuse).catch(({ code }) => code), "NO");
    assert.is(await outcomeOf(run((context) => change(context) ?? new Uint8Array(300 * KiB))), "TOO_LARGE");
    assert.equal(await read(), { a: 1 });
  }));

test("set stores a copy of a value, and get returns a copy", () =>
  withStore(async ({ run, read }) => {
    await run(({ rows }) => {
      const value = { at: new Date(5), tags: new Set(["a"]) };
      rows.set("__proto__", value);
      value.tags.add("b");
      (rows.get("__proto__") as typeof value).tags.add("c");
    });
    assert.equal(Object.entries((await read()) as object), [["__proto__", { at: new Date(5), tags: new Set(["a"]) }]]);
  }));

test("invalid keys, values and options fail with a clear error", () =>
  withStore(async ({ run, read }) => {
    const mistakes: ((context: Context) => unknown)[] = [
      ({ rows }) => rows.get(1 as never),
      ({ rows }) => rows.set("k".repeat(1_025), 1),
      ({ rows }) => rows.delete("\ud800"),
      ({ rows }) => rows.set("a", undefined),
      ({ rows }) => rows.list({ prefix: "a" } as never),
      ({ rows }) => rows.list("", { limit: -1 }),
    ];
    for (const mistake of mistakes) assert.is(await outcomeOf(run(mistake)), "INVALID_ARGUMENT", `${mistake}`);
    assert.is(await outcomeOf(run(({ rows }) => rows.set("a", { run }))), "ACTOR_FAILED");
    assert.equal(await read(), {});
  }));

test("a call can write 256 KiB of rows, however often it replaces one of them", () =>
  withStore(async ({ run }) => {
    const write = (keys: readonly string[]) =>
      outcomeOf(run(({ rows }) => keys.map((key, i) => rows.set(key, `${i}`.padEnd(127 * KiB)))));
    assert.is(await write(["a", "b", "c"]), "TOO_LARGE");
    assert.is(await write(["a", "b", "a", "b"]), "done");
    assert.is(await run(({ rows }) => rows.size), 2);
  }));

test("calls that each reach the limits of state, rows and result can be made together", () =>
  withStore(async ({ run }) => {
    const fill = (_: unknown, i: number) =>
      run(({ state, rows }) => {
        state.text = `${i % 10}`.repeat(1_000 * KiB);
        rows.set(`${i}`, new Uint8Array(255 * KiB));
        return new Uint8Array(255 * KiB);
      });
    await Promise.all(Array.from({ length: 6 }, fill));
    await sleep(3 * IDLE_MS);
    assert.is(await run(({ rows }) => [...rows.list()].length), 6);
  }));

test("a save has only the rows that were changed, and a call that changes none is not saved", () =>
  withObservedExecutor(store, async ({ program, saves }) => {
    const { run } = storeOf(program);
    await run(({ rows }) => Array.from({ length: 10_000 }, (_, i) => rows.set(`${i}`, i)).length);
    await run(({ rows }) => rows.set("7", 8));
    await run(({ rows }) => [rows.set("7", 8), rows.delete("none")]);
    assert.equal(
      saves.slice(1).map(({ rows }) => `${rows}`),
      [`${packRows([["7", encodeValue(8)]])}`],
    );
  }));

test("a change that destroy would drop fails its call, but a one-way call after destroy arrives", () =>
  withObservedExecutor(store, async (executor) => {
    const { run, read } = storeOf(executor.program);
    await run(({ rows }) => rows.set("old", 1));
    const setRow = ({ rows }: Context) => rows.set("new", 1);
    for (const change of [
      setRow,
      ({ schedule }: Context) => schedule({ delayMs: 1 }, "run", 0),
      ({ state }: Context) => Object.assign(state, { text: "new" }),
    ]) {
      assert.match(
        await run((context) => [context.destroy(), change(context)]).then(String, String),
        "after `destroy()`",
      );
    }
    assert.equal(await read(), { old: 1 });
    await run(({ id, rows, destroy, send }) => [
      destroy(),
      rows.delete("old"),
      send(store, id).run(bodies.push(setRow) - 1),
    ]);
    await sleep(IDLE_MS);
    assert.equal(await read(), { new: 1 });
  }));

test("destroy deletes all rows, also if later calls share its save", () =>
  withObservedExecutor(store, async (executor) => {
    const { run, read } = storeOf(executor.program);
    await run(({ rows }) => rows.set("old", 1));
    executor.beforeSave = () => sleep(SAVE_MS);
    await Promise.all([
      run(({ rows }) => rows.set("saving", 1)),
      run(({ rows }) => rows.set("unsaved", 1)),
      run(({ rows, destroy }) => [rows.set("destroyed", 1), destroy()]),
      run(({ rows }) => rows.set("new", rows.size)),
    ]);
    assert.is(executor.saves.at(-1)?.results.length, 3);
    assert.equal(await read(), { new: 0 });
    await run(({ destroy }) => destroy());
    assert.equal(await read(), {});
  }));

test("a method that interleaves reads the rows of the last save, and can't change them", () =>
  withObservedExecutor(store, async (executor) => {
    const { run, peek } = storeOf(executor.program);
    await run(({ rows }) => rows.set("a", 1));
    executor.beforeSave = () => sleep(SAVE_MS);
    const saved = run(({ rows }) => rows.set("a", 2));
    await sleep(SAVE_MS / 2);
    const slow = peek(async ({ rows }) => [rows.get("a"), await saved, rows.get("a")]);
    assert.equal(await slow, [1, undefined, 2]);
    assert.is(await peek(({ rows }) => rows.get("a")), 2);
    assert.is(await outcomeOf(peek(({ rows }) => rows.delete("a"))), "INVALID_ARGUMENT");
  }));

test("a stream saves its rows at each item, and keeps them if it fails later", () =>
  withStore(async ({ actor, read }) => {
    const sizes: number[] = [];
    const readAll = async (): Promise<void> => {
      for await (const size of actor.setEach(["a", "b", "bad"])) sizes.push(size);
    };
    assert.equal([await readAll().catch(({ code }) => code), sizes], ["BAD", [1, 2]]);
    assert.equal(await read(), { a: 1, b: 1 });
  }));

test("writes after a method has returned, or was aborted, change no row", () =>
  withObservedExecutor(store, async ({ program }) => {
    const { run, read } = storeOf(program);
    const writeLater = ({ rows }: Context) => sleep(SAVE_MS).then(() => rows.set("late", 1));
    await run((context) => [context.rows.set("a", 1), void writeLater(context)]);
    const aborted = outcomeOf(run(writeLater));
    await sleep(SAVE_MS / 2);
    await program.actors.abort(store, "1");
    assert.is(await aborted, "ABORTED");
    await run(({ rows }) => sleep(SAVE_MS).then(() => rows.set("b", 2)));
    assert.equal(await read(), { a: 1, b: 2 });
  }));

test("a load starts again if the actor is saved between two of its queries", () =>
  withObservedExecutor(store, async (executor) => {
    const { run } = storeOf(executor.program);
    for (const key of ["a", "b", "c"]) await run(({ rows }) => rows.set(key, "x".repeat(200 * KiB)));
    await sleep(3 * IDLE_MS);
    const last = executor.saves.at(-1);
    assert.ok(last?.actor);
    const actor = { ...last.actor, baseId: last.saveId };
    const rows = packRows(["a", "c"].map((key) => [key, encodeValue(key)]));
    const late = { ...last, revision: last.revision + 1, saveId: 1, actor, rows, results: [] };
    executor.beforePages = (start) => start !== "" && executor.program.machine(actors).save(late);
    assert.equal(await run(({ rows }) => [rows.get("a"), rows.get("c")].map((one) => `${one}`[0])), ["a", "c"]);
  }));

test("at the quota, a call that adds rows fails and changes nothing, and deleting rows frees capacity", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start }) => {
    const { client } = await start("n1", { quotaBytes: 4 * KiB * KiB, actors: [store] });
    const { run } = storeOf(client);
    const add = () => outcomeOf(run(({ rows }) => rows.set(`${rows.size}`, new Uint8Array(200 * KiB))));
    let count = 0;
    while (count < 25 && (await add()) === "done") count++;
    assert.equal(
      [await add(), await run(({ rows }) => [rows.size, rows.get(`${count}`)])],
      ["QUOTA_EXCEEDED", [count, undefined]],
    );
    assert.is(await run(({ rows }) => rows.delete(`${count - 1}`)), true);
    assert.is(await add(), "done");
    await run(({ destroy }) => destroy());
    for (let i = 0; i < count; i++) assert.is(await add(), "done");
  }));

test("calls that replace rows by as many others can't use up all capacity, so deleting still works", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    const { client } = await start("n1", { quotaBytes: 4 * KiB * KiB, actors: [store] });
    const { run } = storeOf(client);
    const keyOf = (i: number): string => `${100_000 + i}`;
    const value = "x".repeat(400);
    let next = 0;
    const add = ({ rows }: Context): void => rows.set(keyOf(next++), value);
    for (const length of [500, 20, 1]) {
      while ((await outcomeOf(run((context) => void Array.from({ length }, () => add(context))))) === "done");
    }
    // Each old page keeps some of its rows, so the new rows need additional pages.
    const replace = (first: number, length: number) => (context: Context) => {
      for (let i = first; i < first + length; i += 4) if (context.rows.delete(keyOf(i))) add(context);
    };
    let first = 0;
    for (const length of [400, 4])
      while (first < 7_000 && (await outcomeOf(run(replace(first, length)))) === "done") first += length;
    for (const i of [1, 5, 9, 13]) {
      const other = storeOf(await connect({ secret: secretFor({ right: "write" }) }));
      assert.is(await other.run(({ rows }) => rows.delete(keyOf(i)) && value.repeat(10)), value.repeat(10));
    }
  }));

test("the rows that a user's call reads count toward the rate of that user", () =>
  withObservedExecutor(store, async (executor) => {
    const { run } = storeOf(executor.program);
    await run(({ rows }) => rows.set("a", new Uint8Array(250 * KiB)));
    const readOften = bodies.push(({ rows }) => Array.from({ length: 100 }, () => rows.get("a")).length) - 1;
    const call = async (user: string) => (await executor.call(user, "run", { args: encodeValue([readOften]) })).type;
    assert.is(await call("eve"), "done");
    assert.is.not(await call("eve"), "done");
    assert.is(await call("ann"), "done");
  }));

test("rows keep their declared types, and stay as they are through an upgrade and a rollback", async () => {
  interface ShopRows {
    [key: `stock/${string}`]: number;
    [key: `order/${string}`]: { item: string };
  }
  const shop1 = defineActor({
    name: "shop",
    state: () => ({}),
    rows: defineRows<ShopRows>(),
    methods: {
      order({ rows }, id: string, item: string): number {
        rows.set(`order/${id}`, { item });
        rows.set(`stock/${item}`, (rows.get(`stock/${item}`) ?? 10) - 1);
        // @ts-expect-error: a stock is a number.
        void (() => rows.set(`stock/${item}`, { item }));
        // @ts-expect-error: there is no such kind of key.
        rows.get("stocks");
        return Array.from(rows.list("stock/t"), ([, count]) => count)[0] ?? 0;
      },
      items: ({ rows }) => Array.from(rows.list("ord"), ([, { item }]) => item),
    },
  });
  const shop2 = defineActor({ ...shop1, version: 2, upgrade: () => ({}), downgrade: () => ({}) });
  await using cluster = await testCluster({ nodes: 1 });
  const left: number[] = [];
  for (const shop of [shop1, shop2, shop1]) {
    await using executor = await cluster.connect({ actors: [shop] });
    left.push(await executor.actor(shop, "main").order(`${left.length}`, "tea"));
    assert.is((await executor.actor(shop, "main").items()).length, left.length);
  }
  assert.equal(left, [9, 8, 7]);
});

test.run();
