/** The core starts with the newest snapshot and the valid entries after it, wherever a crash has interrupted the node. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { ConclaveError } from "../../src/base/errors.ts";
import {
  EMPTY_CONFIGURATION,
  EntryKind,
  encodeConfiguration,
  logIndex,
  type Snapshot,
  term,
} from "../../src/raft/index.ts";
import { Recovery } from "../../src/server/recovery.ts";
import type { WalEntry } from "../../src/storage/index.ts";
import { suite } from "../support/suite.ts";

const MAX_CACHE_BYTES = 1_000_000;

const test = suite("node: recovery");

const snapshotAt = (index: number, lastTerm: number): Snapshot => ({
  index: logIndex(index),
  term: term(lastTerm),
  configuration: EMPTY_CONFIGURATION,
});

const entryOf = (index: number, entryTerm: number): WalEntry => ({
  index,
  term: entryTerm,
  kind: EntryKind.noop,
  data: new Uint8Array(0),
});

/** The terms of the recovered entries. */
function termsOf({ recovered }: Recovery): number[] {
  const { log } = recovered;
  const { index } = log.base;
  return Array.from({ length: log.lastIndex - index }, (_, i) => log.termAt(logIndex(index + 1 + i)) ?? -1);
}

/** Recovers a log that has never been compacted. */
function recoverWith(snapshot: Snapshot): Recovery {
  const recovery = new Recovery(snapshot, MAX_CACHE_BYTES);
  recovery.base(0, 0);
  return recovery;
}

test("an entry that this release can't apply refuses the start, unless a later record has replaced it", () => {
  const recovery = new Recovery(snapshotAt(0, 0), MAX_CACHE_BYTES, () => new ConclaveError("DATA_TOO_NEW", "newer"));
  recovery.base(0, 0);
  for (const entry of [entryOf(1, 1), { ...entryOf(2, 1), kind: EntryKind.command }, entryOf(3, 1), entryOf(3, 2)]) {
    recovery.entry(entry);
  }
  assert.throws(recovery.end, /newer/);
  recovery.entry(entryOf(2, 3));
  assert.not.throws(recovery.end);
});

test("all entries are recovered, including those that the snapshot covers", () => {
  const recovery = recoverWith(snapshotAt(3, 2));
  for (const [i, entryTerm] of [1, 1, 2, 2, 2].entries()) recovery.entry(entryOf(i + 1, entryTerm));
  assert.equal(termsOf(recovery), [1, 1, 2, 2, 2]);
  assert.is(recovery.recovered.needsReset, false);
});

test("entries from before the log was reset to a received snapshot are void, whatever their terms are", () => {
  const recovery = recoverWith(snapshotAt(5, 4));
  for (let index = 1; index <= 7; index++) recovery.entry(entryOf(index, 3));
  recovery.reset(5, 4);
  recovery.entry(entryOf(6, 4));
  assert.equal(termsOf(recovery), [4]);
  assert.is(recovery.recovered.needsReset, false);
});

test("after a crash before the log was reset to a received snapshot, its entries are void and it needs the reset", () => {
  const recovery = recoverWith(snapshotAt(5, 4));
  for (let index = 1; index <= 7; index++) recovery.entry(entryOf(index, 3));
  assert.equal(termsOf(recovery), []);
  assert.is(recovery.recovered.needsReset, true);
});

test("a log that ends before the snapshot needs a reset", () => {
  const recovery = recoverWith(snapshotAt(5, 1));
  for (let index = 1; index <= 3; index++) recovery.entry(entryOf(index, 1));
  assert.is(recovery.recovered.needsReset, true);
  assert.is(recovery.recovered.log.lastIndex, 5);
});

test("a compacted log is recovered, unless entries between the snapshot and its start are missing", () => {
  const recovery = new Recovery(snapshotAt(5, 2), MAX_CACHE_BYTES);
  recovery.base(4, 2);
  recovery.entry(entryOf(5, 2));
  recovery.entry(entryOf(6, 2));
  assert.equal(termsOf(recovery), [2, 2]);
  const withGap = new Recovery(snapshotAt(3, 2), MAX_CACHE_BYTES);
  assert.throws(() => withGap.base(4, 2), /starts after entry 4, but the newest snapshot ends at entry 3/);
});

test("an entry that replaces the base of the oldest segment becomes the base of the log", () => {
  const recovery = new Recovery(snapshotAt(5, 2), MAX_CACHE_BYTES);
  recovery.base(4, 1);
  for (const index of [3, 4, 5]) recovery.entry(entryOf(index, 2));
  assert.equal([recovery.recovered.log.base, termsOf(recovery)], [{ index: 3, term: 2 }, [2, 2]]);
});

test("configurations are recovered from their entries, except from overwritten ones", () => {
  const data = encodeConfiguration(EMPTY_CONFIGURATION);
  const recovery = recoverWith(snapshotAt(0, 0));
  recovery.entry(entryOf(1, 1));
  for (const index of [2, 3]) recovery.entry({ ...entryOf(index, 1), kind: EntryKind.configuration, data });
  recovery.entry(entryOf(3, 2));
  assert.equal(
    recovery.recovered.configurations.map(({ index }) => index),
    [2],
  );
});

test("after any sequence of appended and overwritten entries and resets, the valid entries are recovered", async () => {
  const stepOf = fc.record({ overwritten: fc.nat(3), count: fc.integer({ min: 1, max: 4 }), isReset: fc.boolean() });
  await fc.assert(
    fc.property(fc.array(stepOf, { maxLength: 12 }), (steps) => {
      let base = { index: 0, term: 0 };
      /** The terms of the valid entries after the base. */
      let valid: number[] = [];
      const records: ((recovery: Recovery) => void)[] = [];
      for (const [i, { overwritten, count, isReset }] of steps.entries()) {
        const newTerm = i + 1;
        if (isReset) {
          base = { index: base.index + valid.length + count, term: newTerm };
          valid = [];
          const { index } = base;
          records.push((recovery) => recovery.reset(index, newTerm));
          continue;
        }
        valid = valid.slice(0, Math.max(0, valid.length - overwritten));
        for (let n = 0; n < count; n++) {
          valid.push(newTerm);
          const index = base.index + valid.length;
          records.push((recovery) => recovery.entry(entryOf(index, newTerm)));
        }
      }
      const recovery = recoverWith(snapshotAt(base.index, base.term));
      for (const record of records) record(recovery);
      assert.equal(termsOf(recovery), valid);
      assert.is(recovery.recovered.needsReset, false);
    }),
  );
});

test.run();
