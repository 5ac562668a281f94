/** Committed entries are applied in order and in slices, from memory or from the disk. */

import * as assert from "uvu/assert";
import { type Entry, EntryKind, logIndex, term } from "../../src/raft/index.ts";
import { createParts } from "../../src/server/parts.ts";
import { encodeBatch, encodeEntryData } from "../../src/transport/protocol/entry.ts";
import { ManualClock, turns } from "../support/network.ts";
import { suite } from "../support/suite.ts";
import { createContext } from "./context.ts";

const KiB = 1024;

const command = (session: number, first: number, bytes: number): Uint8Array =>
  encodeBatch({ type: "commands", session, floor: 1, first, commands: [new Uint8Array(bytes)] });

interface LogRead {
  readonly from: number;
  readonly through: number;
  /** Returns these entries. */
  resolve(indexes: readonly number[]): Promise<void>;
}

/** A log with an empty entry, a session, and `count` commands of `bytes` each. */
function setUp(count: number, bytes: number) {
  const clock = new ManualClock();
  const state = { costMs: 0, applied: [] as number[], reads: [] as LogRead[] };
  const apply = (given: Uint8Array): Uint8Array => {
    clock.advance(state.costMs);
    return given.subarray(0, 0);
  };
  const all: Entry[] = [
    { index: logIndex(1), term: term(1), kind: EntryKind.noop, data: new Uint8Array(0) },
    { index: logIndex(2), term: term(1), kind: EntryKind.command, data: encodeEntryData({ type: "open-session" }) },
    ...Array.from({ length: count }, (_, i) => ({
      index: logIndex(3 + i),
      term: term(1),
      kind: EntryKind.command,
      data: command(2, 1 + i, bytes),
    })),
  ];
  const context = createContext({
    clock,
    machine: { apply },
    readLog: (from, through) => {
      const { promise, resolve } = Promise.withResolvers<readonly Entry[]>();
      const read = async (indexes: readonly number[]): Promise<void> => {
        resolve(all.filter(({ index }) => indexes.includes(index)));
        await turns();
      };
      state.reads.push({ from, through, resolve: read });
      return promise;
    },
  });
  const { log } = context.raft;
  for (const entry of all) log.append(entry);
  const { applier } = createParts(context);
  /** One turn. */
  const run = (): void => {
    for (const { entry } of applier.run()) state.applied.push(entry.index);
  };
  /** The entries that were requested from the disk. */
  const getRanges = (): string[] => state.reads.map(({ from, through }) => `${from}-${through}`);
  return Object.assign(state, { context, applier, log, clock, run, getRanges });
}

const upTo = (last: number): number[] => Array.from({ length: last }, (_, i) => i + 1);

const test = suite("node: applier");

test("only committed entries are applied, in order and once", () => {
  const node = setUp(8, 10);
  node.run();
  assert.equal(node.applied, []);
  node.applier.commit(logIndex(4));
  node.run();
  node.run();
  assert.equal(node.applied, upTo(4));
  node.applier.commit(logIndex(3));
  assert.ok(node.applier.isCurrent, "the commit index never decreases");
  node.applier.commit(logIndex(10));
  assert.not(node.applier.isCurrent);
  node.run();
  assert.equal(node.applied, upTo(10));
});

test("a committed entry that is missing in the log is an error, not an endless loop", () => {
  const node = setUp(8, 10);
  node.applier.commit(logIndex(11));
  assert.throws(() => node.run(), /entry 11 is committed and not in the log/);
  assert.equal(node.applied, upTo(10));
});

test("a turn ends after a few milliseconds, whether its entries come from memory or from the disk", async () => {
  const fromMemory = setUp(40, 10);
  fromMemory.costMs = 1;
  fromMemory.applier.commit(logIndex(42));
  fromMemory.run();
  assert.ok(fromMemory.applied.length < 10, `${fromMemory.applied.length} entries`);
  const node = setUp(40, 10);
  node.log.evict(logIndex(42), 0);
  node.costMs = 1;
  node.applier.commit(logIndex(42));
  node.run();
  await node.reads[0]?.resolve(upTo(42));
  node.run();
  assert.ok(node.applied.length < 10, `${node.applied.length} entries`);
  while (!node.applier.isCurrent) node.run();
  assert.equal([node.applied, node.reads.length], [upTo(42), 1]);
});

test("many committed entries are applied in several turns", () => {
  const node = setUp(40, 64 * KiB);
  node.costMs = 1;
  node.applier.commit(logIndex(42));
  node.run();
  assert.is(node.context.wakes, 1);
  assert.ok(node.applied.length < 20, `${node.applied.length} entries`);
  while (!node.applier.isCurrent) node.run();
  assert.equal(node.applied, upTo(42));
});

test("entries that are not in memory are read from the disk, with one read at a time", async () => {
  const node = setUp(8, KiB);
  node.log.evict(logIndex(6), 4 * KiB + 4 * 64);
  node.applier.commit(logIndex(9));
  node.run();
  node.run();
  assert.equal(node.getRanges(), ["1-9"]);
  await node.reads[0]?.resolve([1, 2, 3]);
  node.run();
  assert.equal(node.applied, upTo(3));
  assert.equal(node.getRanges(), ["1-9", "4-9"]);
  await node.reads[1]?.resolve([4, 5, 6]);
  node.run();
  assert.equal(node.applied, upTo(9), "the rest is in memory");
});

test.run();
