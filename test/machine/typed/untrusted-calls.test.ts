/** Calls of machines and actors from clients that may send anything. */

// @deno-in-full
// @own-process: it writes to built-in objects.

import * as assert from "uvu/assert";
import * as v from "valibot";
import { type ConclaveError, defineActor, defineChanges, defineMachine, Rejection } from "../../../src/index.ts";
import { limitFailures } from "../../../src/machine/failure-reports.ts";
import { encodeValue, TooManyBytes } from "../../../src/platform/codec/value-codec.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { TestMachine } from "../../features/test-machine.ts";
import { codeOf, runtime } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("typed machine: untrusted calls");

const base = {
  name: "rooms",
  version: 1,
  key: "room",
  state: () => ({ seen: [] as unknown[] }),
  queries: { seen: (state: { seen: unknown[] }, _: { room: string }) => state.seen },
};
const note = (state: { seen: unknown[] }, args: unknown): void => void state.seen.push(args);
const rooms = defineMachine({
  ...base,
  args: {
    note: v.object({ room: v.pipe(v.string(), v.trim()), size: v.pipe(v.string(), v.transform(Number)) }),
    keyless: v.object({}),
    seen: v.strictObject({ room: v.string() }),
  },
  commands: { note, keyless: note, later: (_state, _: null, context) => context.setTimer("t", 1, "note", "unchecked") },
});

test.virtual("nodes validate the input of a schema once, also from a client without the schema", async () => {
  await using cluster = await testCluster({ machines: [rooms] });
  const careless = cluster.client.machine(defineMachine({ ...base, commands: { note } }));
  const errors = await Promise.all([
    careless.note({ room: "a", size: new Date(0) }).catch((error) => error),
    careless.seen({ room: "a", more: 1 } as never).catch((error) => error),
    cluster.client
      .machine(rooms)
      .note({ room: "a", size: ["x".repeat(1e5)] as never })
      .catch((error) => error),
  ]);
  for (const { name, code } of errors as ConclaveError[])
    assert.is(`${name} ${code}`, "ConclaveError INVALID_ARGUMENT");
  assert.is(errors[0].message, "rooms.note: the arguments do not match the schema of the cluster");
  assert.match(errors[2].message, /^rooms.note: size: .{1,201}$/);
  await cluster.client.machine(rooms).note({ room: "a", size: "3" });
  assert.equal(await careless.seen({ room: "a" }), [{ room: "a", size: 3 }]);
});

test("a schema can't change or remove the key, and does not apply to timers", () => {
  const replica = new TestMachine(rooms);
  assert.throws(() => replica.command("note", { room: " a", size: "1" }), /INVALID_ARGUMENT/);
  assert.throws(() => replica.command("keyless", { room: "a" }), /INVALID_ARGUMENT/);
  replica.command("keyless", {});
  replica.command("later", null);
  replica.advance(2);
  assert.equal(replica.query("seen", { room: "a" }), [{}, "unchecked"]);
});

const MEGABYTE = "x".repeat(1_000_000);
const copies = (count: number): string[] => Array(count).fill(MEGABYTE);

test("encoding stops at the first part beyond the limit", () => {
  let parts = 0;
  const contentOf = (part: object): object => (++parts > 0 ? part : []);
  assert.throws(
    () => encodeValue(Array(300).fill([MEGABYTE]), { maxBytes: 2_500_000, contentOf }),
    (error: unknown) => error instanceof TooManyBytes,
  );
  assert.is(parts, 4);
});

test("a result, changes, timers or a rejection beyond the limit fail with ANSWER_TOO_LARGE, and change nothing", () => {
  const large = defineMachine({
    name: "large",
    version: 1,
    state: () => ({ count: 0 }),
    changes: defineChanges<string>(),
    commands: {
      send(state, { by, count }: { by: string; count: number }, context) {
        state.count++;
        if (by === "rejection") throw new Rejection("AS_ASKED", copies(count));
        for (const [i, text] of copies(count).entries()) {
          if (by === "emit") context.emit(text);
          if (by === "timer") context.setTimer(`${i}`, 1, "send", text);
        }
        return by === "result" ? copies(count) : null;
      },
    },
    queries: { read: (_, count: number) => copies(count) },
  });
  const replica = new TestMachine(large);
  const before = replica.content;
  for (const by of ["result", "emit", "timer", "rejection"]) {
    assert.throws(() => replica.command("send", { by, count: 300 }), /ANSWER_TOO_LARGE/, by);
  }
  assert.throws(() => replica.query("read", 300), /ANSWER_TOO_LARGE/);
  assert.is(replica.content, before);
  for (const by of ["result", "emit", "timer"]) replica.command("send", { by, count: 7 });
  assert.throws(() => replica.command("send", { by: "rejection", count: 7 }), /AS_ASKED/);
  assert.is(replica.query("read", 7).length, 7);
});

type Tree = { [key: string]: Tree };
const newTree = (): Tree =>
  ({
    all: {},
    list: [],
    map: new Map(),
    set: new Set(),
    date: new Date(0),
    bytes: new Uint8Array(),
    text: "",
  }) as never;

function setAt(root: Tree, path: string): void {
  const keys = path.split(".");
  let at = root;
  for (const key of keys.slice(0, -1)) at = at[key] ??= {};
  at[keys.at(-1) ?? ""] = "polluted" as never;
}

const PATHS = [...Object.keys(newTree()), "new"].flatMap((start) =>
  [
    "__proto__.isAdmin",
    "__proto__.__proto__.isAdmin",
    "constructor.isAdmin",
    "constructor.keys",
    "constructor.prototype.toString",
    "constructor.prototype.__proto__",
    "constructor.__proto__.isAdmin",
    "toString.call",
  ].map((path) => `${start}.${path}`),
);

/** Returns the paths at which a new tree has the value of `setAt`. */
const polluted = (): string[] =>
  PATHS.filter((path) => {
    const value = path.split(".").reduce<Tree | undefined>((at, key) => at?.[key], { ...newTree(), new: {} });
    return typeof value === "string";
  });

process.removeAllListeners("warning"); // The one about undone writes is expected.

test("no path from the state or the arguments of a command, query or upgrade changes a built-in object", () => {
  type Args = { readonly path: string; readonly tree: Tree };
  const functions = {
    state: newTree,
    commands: {
      set: (state: Tree, { path }: Args) => setAt(state, path),
      setInArgs: (_: Tree, { path, tree }: Args) => setAt(tree, path),
    },
    queries: { get: (state: Tree, { path }: Args) => setAt(state, path), all: (state: Tree) => state["all"]?.["ann"] },
  };
  const from = defineMachine({ name: "tree", version: 1, ...functions });
  const state = (old: Tree): Tree => (setAt(old, "all.__proto__.isAdmin") ?? old) as Tree;
  const replica = new TestMachine(
    defineMachine({ name: "tree", version: 2, ...functions, upgrade: { from, state } }),
    1,
  );
  for (const path of PATHS) {
    const args = { path, tree: newTree() };
    for (const run of [
      () => replica.query("get", args),
      () => replica.command("set", args),
      () => replica.command("setInArgs", args),
    ]) {
      try {
        run();
      } catch {
        // Some writes throw, and others are undone.
      }
      assert.equal(polluted(), [], path);
    }
  }
  replica.activate(2);
  assert.equal(polluted(), []);
  replica.command("set", { path: "all.ann.name", tree: {} });
  assert.equal(replica.query("all", undefined as never), { name: "polluted" });
});

test("a write to a built-in object is undone also if the command has decoded its path", () => {
  const commands = { set: (_: Tree, encoded: string) => setAt(newTree(), atob(encoded)) };
  const replica = new TestMachine(defineMachine({ name: "tree", version: 1, state: newTree, commands }));
  for (const path of ["text.constructor.isAdmin", "date.toString.call", "map.constructor.prototype.toString"]) {
    replica.command("set", btoa(path));
    assert.equal(polluted(), [], path);
  }
});

test.virtual("the write of a command is undone before the next command of the same entry runs", async () => {
  const commands = { set: (_: Tree, path: string) => [polluted(), setAt(newTree(), path)][0] };
  const tree = defineMachine({ name: "tree", version: 1, state: newTree, commands });
  await using cluster = await testCluster({ nodes: 1, machines: [tree] });
  const paths = ["text.constructor.isAdmin", "date.toString.call", "all.constructor.keys", "list.push.isAdmin"];
  const seen = await Promise.all(paths.map((path) => cluster.client.machine(tree).set(path)));
  assert.equal([seen.flat(), Object.keys(Array.prototype.push)], [[], []]);
});

test("writes to built-in objects are undone together, also those with the names that undoing them uses", () => {
  const commands = {
    set(_: Tree, paths: readonly string[]) {
      for (const path of paths) setAt({}, path);
    },
  };
  const replica = new TestMachine(defineMachine({ name: "tree", version: 1, state: newTree, commands }));
  for (const name of ["get", "set", "value", "writable", "return", "next", "done", "then"]) {
    replica.command("set", ["all.constructor.keys", `all.__proto__.${name}`]);
    assert.equal([polluted(), name in {}], [[], false], name);
  }
});

test.virtual("a method of an actor changes no built-in object, and its result and messages are bounded", async () => {
  const tree = defineActor({
    name: "tree",
    state: newTree,
    methods: {
      set: ({ state }, path: string) => setAt(state, path),
      setLater: ({ state }, path: string) => Promise.resolve().then(() => setAt(state, path)),
      all: ({ state }) => state["all"]?.["ann"],
      result: (_, count: number) => copies(count),
      send: ({ broadcast }, count: number) => {
        for (let i = 0; i < count; i++) broadcast(MEGABYTE.slice(1_000));
      },
    },
  });
  await using cluster = await testCluster({ actors: [tree] });
  const one = cluster.client.actor(tree, "one");
  await one.set("all.ann.name");
  for (const path of ["all.__proto__.isAdmin", "all.ann.constructor.isAdmin", "list.__proto__.isAdmin"]) {
    await one.set(path);
    assert.equal(polluted(), [], path);
    await one.setLater(path);
    assert.equal(polluted(), [], path);
  }
  assert.equal(await one.all(), { name: "polluted" });
  assert.equal([await codeOf(one.result(300)), await codeOf(one.send(300))], ["TOO_LARGE", "TOO_LARGE"]);
  await Promise.all([one.result(0), one.send(2)]);
});

/** Changes built-in objects as packages do. Returns a function that asserts that the changes are there, and removes them. */
function extendBuiltIns(): () => void {
  const { parse } = Date;
  const spy = Object.assign(() => ++spy.calls, { calls: 0 });
  Date.parse = spy;
  Object.defineProperty(String.prototype, "loud", { get: () => "LOUD", enumerable: true, configurable: true });
  Object.assign(Array, { version: "1" });
  Object.assign(Map.prototype, { version: "1" });
  return () => {
    const found = [Reflect.get(String.prototype, "loud"), Reflect.get(Array, "version"), "version" in new Map()];
    assert.equal([...found, Date.parse === spy, spy.calls > 0], ["LOUD", "1", true, true, true]);
    assert.ok([spy, parse, Object.keys, Array.prototype.push].every(Object.isExtensible));
    Date.parse = parse;
    Reflect.deleteProperty(String.prototype, "loud");
    for (const object of [Array, Map.prototype]) Reflect.deleteProperty(object, "version");
  };
}

/** Returns a cluster with an actor whose method `wait` runs until `resume` is called. */
async function startWaitingActor() {
  const [entered, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const definition = defineActor({
    name: "waiting",
    state: () => ({ path: "" }),
    methods: {
      store: ({ state }, path: string) => Object.assign(state, { path }),
      set: (_, path: string) => setAt(newTree(), path) ?? Date.parse(""),
      async wait({ state }) {
        await null;
        setAt(newTree(), state.path);
        entered.resolve();
        await resumed.promise;
        return Date.parse("");
      },
    },
  });
  const cluster = await testCluster({ nodes: 1, actors: [definition] });
  const [one, other] = [cluster.client.actor(definition, "one"), cluster.client.actor(definition, "other")];
  return { cluster, one, other, entered: entered.promise, resume: resumed.resolve };
}

test.virtual("the program's changes of built-in objects stay when the write of a later call is undone", async () => {
  const { cluster, one } = await startWaitingActor();
  await using _ = cluster;
  await one.set("list.constructor.isAdmin");
  const assertExtended = extendBuiltIns();
  for (const path of ["list.constructor.version", "map.__proto__.isAdmin"]) await one.set(path);
  assertExtended();
  await one.set("text.__proto__.isAdmin");
  assert.equal([polluted(), "version" in Array, "loud" in String.prototype], [[], false, false]);
});

test.virtual("the program's changes of built-in objects stay if it makes them while a method waits", async () => {
  const { cluster, one, entered, resume } = await startWaitingActor();
  await using _ = cluster;
  await one.store("Which constructor leads?");
  const waiting = one.wait();
  await entered;
  const assertExtended = extendBuiltIns();
  resume();
  await waiting;
  assertExtended();
});

for (const path of ["all.constructor.keys", "all.toString.call", "text.__proto__.isAdmin"]) {
  test.virtual(`a write to the stored path ${path} is undone while its method still waits`, async () => {
    const { cluster, one, other, entered, resume } = await startWaitingActor();
    await using _ = cluster;
    await one.store(path);
    await cluster.restart("n1");
    const waiting = one.wait();
    await entered;
    if (runtime === "bun") await cluster.client.get("a"); // It restores in the next turn of a mailbox.
    assert.equal(polluted(), []);
    await other.store("");
    resume();
    await waiting;
  });
}

test("a replica reports ten failures of its machine in ten seconds, with short texts", () => {
  const lengths: number[] = [];
  let elapsedMs = 0;
  const report = limitFailures(
    (_, error) => lengths.push(error.length),
    () => elapsedMs,
  );
  for (let i = 0; i < 100; i++) report(i, MEGABYTE);
  elapsedMs = 10_000;
  report(100, "short");
  assert.equal(lengths, [...Array(10).fill(1_001), 5]);
});

test.run();
