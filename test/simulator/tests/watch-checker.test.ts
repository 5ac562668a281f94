/** The check of watches detects every kind of wrong change, and accepts correct ones. */

// @node-only

import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/base/errors.ts";
import type { Change, Client } from "../../../src/client.ts";
import {
  encodeCommand,
  type KeyValueCommand,
  type TransactionCommand,
} from "../../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../../src/features/key-value/machine.ts";
import type { ApplyContext } from "../../../src/machine/index.ts";
import { UNLIMITED } from "../../../src/machine/quota.ts";
import { suite } from "../../support/suite.ts";
import { WatchChecker } from "../workloads/key-value/watch-checker.ts";

const test = suite("simulation: watch checker");

const put = (key: string, value: string): KeyValueCommand => ({ op: "put", key, value });
const COMMANDS: readonly KeyValueCommand[] = [
  put("a", "1"),
  put("b", "1"),
  { op: "append", key: "a", value: "2", maxValueBytes: 100 },
  { op: "delete", key: "none" },
  { op: "increment", key: "n", by: 3 },
  { op: "delete", key: "b" },
  { op: "cas", key: "a", expected: { value: "12" }, value: "3" },
  { op: "cas", key: "a", expected: { value: "12" }, value: "4" },
  { op: "increment", key: "b", by: 1 },
];

/** The changes that these commands make. */
const CHANGES = [
  { type: "put", key: "a", value: "1", revision: 1 },
  { type: "put", key: "b", value: "1", revision: 2 },
  { type: "put", key: "a", value: "12", revision: 3 },
  { type: "put", key: "n", value: 3, revision: 4 },
  { type: "delete", key: "b", revision: 5 },
  { type: "put", key: "a", value: "3", revision: 6 },
  { type: "put", key: "b", value: 1, revision: 7 },
] as const satisfies readonly Change[];
const [change1, change2, change3, change4, change5, change6, change7] = CHANGES;

const compacted = (firstRevision: number): ConclaveError =>
  new ConclaveError("COMPACTED", "gone", { details: { firstRevision } });

const createContext = (index: number): ApplyContext => ({
  caller: null,
  index,
  version: 1,
  position: 0,
  loggedAt: 0,
  elapsedMs: 0,
  quota: UNLIMITED,
  timers: { set: () => {}, clear: () => {}, countAsFired: () => {} },
  attachments: { hasLease: () => false, attach: () => {}, detach: () => {} },
});

/** A store with two nodes, and clients whose watches return what the test determines. */
class ObservedStore {
  readonly checker = new WatchChecker();
  readonly #states = [new KeyValueMachine(), new KeyValueMachine()].map((machine) => this.checker.observe(machine));

  apply(commands: readonly (KeyValueCommand | TransactionCommand)[]): void {
    for (const replicated of this.#states) {
      for (const [i, command] of commands.entries()) replicated.apply(encodeCommand(command), createContext(i + 1));
    }
  }

  /** Starts a watch. Each list is what one call of `client.watchPrefix` yields. */
  watch(prefix: string, from: number | null, ...received: readonly (readonly (Change | ConclaveError)[])[]) {
    const remaining = [...received];
    const fromRevisions: (number | undefined)[] = [];
    const watch = async function* (_prefix: string, { fromRevision }: { readonly fromRevision?: number } = {}) {
      fromRevisions.push(fromRevision);
      for (const one of remaining.shift() ?? []) {
        if (one instanceof ConclaveError) throw one;
        yield one;
      }
      throw new ConclaveError("CLOSED", "closed");
    };
    const client = { watchPrefix: watch } as unknown as Client;
    const onExit: ((isHostUp: boolean) => void)[] = [];
    const process = { isAlive: true, onExit: (act: (isHostUp: boolean) => void) => void onExit.push(act) };
    const exit = (): void => {
      process.isAlive = false;
      for (const act of onExit) act(true);
    };
    const expect = this.checker.watch({ client, name: "client", process }, { prefix, isExact: false }, from);
    return { expect, fromRevisions, exit };
  }

  /** Returns the first mistake after all watches have ended. */
  async getError(): Promise<string | null> {
    await new Promise<void>((resolve) => setImmediate(resolve));
    return this.checker.error;
  }
}

test("the watch checker accepts correct changes, whatever command has made them", async () => {
  const store = new ObservedStore();
  store.apply(COMMANDS);
  assert.is(store.checker.revision, 7);
  store.watch("", 1, CHANGES);
  store.watch("a", 2, [change3, change6]);
  store.watch("b", 3, [change5], []);
  assert.is(await store.getError(), null);
});

const wrongValue: Change = { type: "put", key: "b", value: "2", revision: 2 };
const wrongRevision: Change = { type: "put", key: "b", value: "1", revision: 3 };

for (const [mistake, prefix, received, error] of [
  ["misses a change", "", [change1, change3], /receives revision 3 and misses 2/],
  ["misses the first change", "a", [change3], /receives revision 3 and misses 1/],
  ["receives a change twice", "", [change1, change1], /receives revision 1 after 1/],
  ["receives changes in the wrong order", "", [change1, change2, change3, change2], /receives revision 2 after 3/],
  ["receives a wrong value", "", [change1, wrongValue], /instead of {"type":"put","key":"b","value":"1"/],
  ["receives a wrong revision", "", [change1, wrongRevision], /instead of {"type":"put","key":"a"/],
  ["receives a change that was not made", "", [...CHANGES, { ...change1, revision: 8 }], /instead of undefined/],
  ["receives a change of another key", "a", [change1, change2], /receives the unwanted {"type":"put","key":"b"/],
  ["fails", "", [change1, new ConclaveError("BAD_MESSAGE", "no")], /fails: .*no/],
  ["has to continue where it is", "", [change1, compacted(2)], /continue at revision 2 instead of 2, of 7/],
  ["has to continue after the last change", "", [change1, compacted(9)], /continue at revision 9 instead of 2, of 7/],
] as const) {
  test(`a watch that ${mistake} is detected`, async () => {
    const store = new ObservedStore();
    store.apply(COMMANDS);
    store.watch(prefix, 1, received as readonly Change[]);
    assert.match((await store.getError()) ?? "no error", error);
  });
}

test("the changes of deletePrefix are accepted, and a missing one is detected", async () => {
  const deletions = [
    { type: "delete", key: "a/1", revision: 4 },
    { type: "delete", key: "a/2", revision: 5 },
  ] as const;
  for (const [received, error] of [
    [deletions, /no error/],
    [deletions.slice(1), /receives revision 5 and misses 4/],
  ] as const) {
    const store = new ObservedStore();
    store.apply([put("a/2", ""), put("b", ""), put("a/1", ""), { op: "deletePrefix", prefix: "a/" }]);
    store.watch("a/", 4, received);
    assert.match((await store.getError()) ?? "no error", error);
  }
});

test("a watch continues with the first change that was not discarded", async () => {
  const store = new ObservedStore();
  store.apply(COMMANDS);
  const { fromRevisions } = store.watch("", 1, [change1, compacted(4)], [change4, change5]);
  assert.is(await store.getError(), null);
  assert.equal(fromRevisions, [1, 4]);
});

/** The second command makes three changes. The third one is rejected, because a value becomes too large. */
const TRANSACTIONS: readonly (KeyValueCommand | TransactionCommand)[] = [
  put("a", "1"),
  {
    op: "transaction",
    compare: [{ key: "a", relation: "equal", value: "1" }],
    success: [
      { op: "put", key: "b", value: "2" },
      { op: "get", key: "b" },
      { op: "append", key: "a", value: "3" },
      { op: "delete", key: "none" },
      { op: "increment", key: "n", by: 4 },
    ],
    failure: [{ op: "delete", key: "a" }],
    maxValueBytes: 100,
    maxBytes: 1_000,
  },
  {
    op: "transaction",
    compare: [],
    success: [
      { op: "put", key: "c", value: "1" },
      { op: "increment", key: "a", by: 1 },
      { op: "append", key: "b", value: "0".repeat(200) },
    ],
    failure: [],
    maxValueBytes: 100,
    maxBytes: 1_000,
  },
  put("c", "2"),
];
const TRANSACTION_CHANGES = [
  { type: "put", key: "a", value: "1", revision: 1 },
  { type: "put", key: "b", value: "2", revision: 2, more: true },
  { type: "put", key: "a", value: "13", revision: 3, more: true },
  { type: "put", key: "n", value: 4, revision: 4 },
  { type: "put", key: "c", value: "2", revision: 5 },
] as const satisfies readonly Change[];
const [before, inTransaction1, inTransaction2, inTransaction3, after] = TRANSACTION_CHANGES;

test("the changes of a transaction are accepted if `more` announces those that follow", async () => {
  const store = new ObservedStore();
  store.apply(TRANSACTIONS);
  assert.is(store.checker.revision, 5);
  store.watch("", 1, TRANSACTION_CHANGES);
  store.watch("a", 2, [{ type: "put", key: "a", value: "13", revision: 3 }]);
  store.watch("", 1, [before, compacted(5)], [after]);
  assert.is(await store.getError(), null);
});

for (const [mistake, prefix, received, error] of [
  ["lacks `more`", "", [{ ...inTransaction1, more: undefined }], /instead of .*"more":true/],
  ["has `more` after the last change", "n", [{ ...inTransaction3, more: true }], /receives .*"more":true/],
  ["has `more` before a change that it does not receive", "a", [inTransaction2], /receives .*"more":true/],
  ["has to continue within a transaction", "", [compacted(3)], /continue at revision 3 instead of 2, of 5/],
] as const) {
  test(`a watch that ${mistake} is detected`, async () => {
    const store = new ObservedStore();
    store.apply(TRANSACTIONS);
    store.watch(prefix, 2, received as readonly (Change | ConclaveError)[]);
    assert.match((await store.getError()) ?? "no error", error);
  });
}

for (const [mistake, received, error] of [
  ["an old change", [change3, change4, change5], /starts with the old revision 3, after 3/],
  ["a change after one that it must not miss", [change6, change7], /starts with revision 6 and misses 5/],
] as const) {
  test(`a watch for new changes that starts with ${mistake} is detected`, async () => {
    const store = new ObservedStore();
    store.apply(COMMANDS.slice(0, 3));
    const { expect } = store.watch("", null, received);
    store.apply(COMMANDS.slice(3));
    expect(5);
    assert.match((await store.getError()) ?? "no error", error);
  });
}

test("a watch for new changes may start with any of them", async () => {
  for (const received of [[change4, change5], [change5, change6], []]) {
    const store = new ObservedStore();
    store.apply(COMMANDS.slice(0, 3));
    const { expect } = store.watch("", null, received);
    store.apply(COMMANDS.slice(3));
    assert.is(await store.getError(), null);
    expect(5);
    assert.is(await store.getError(), null);
  }
});

test("allReceived waits for watches that miss changes, until a mistake is found", async () => {
  const store = new ObservedStore();
  store.apply(COMMANDS);
  store.watch("a", 1, [change1, change3, change6]);
  store.watch("x", 1, []);
  store.watch("", null, []);
  await store.getError();
  await store.checker.allReceived();

  store.watch("b", 1, [change2, change5]); // Misses the last change.
  let isDone = false;
  void store.checker.allReceived().then(() => {
    isDone = true;
  });
  await store.getError();
  assert.not(isDone);
  store.watch("", 1, [change2]);
  await store.getError();
  assert.ok(isDone);
});

test("allReceived stops waiting for a watch when its process exits", async () => {
  const store = new ObservedStore();
  store.apply(COMMANDS);
  const { exit } = store.watch("b", 1, [change2]);
  let isDone = false;
  void store.checker.allReceived().then(() => {
    isDone = true;
  });
  await store.getError();
  assert.not(isDone);
  exit();
  assert.is(await store.getError(), null);
  assert.ok(isDone);
});

test.run();
