/** Snapshots are written often enough that the log stays within its limit, and never of a wrong state. */

import * as assert from "uvu/assert";
import { type Configuration, createConfiguration, EntryKind, logIndex, term } from "../../../src/raft/index.ts";
import type { NodeContext } from "../../../src/server/context.ts";
import { SnapshotRule } from "../../../src/server/snapshots/snapshot-rule.ts";
import { SnapshotWriter } from "../../../src/server/snapshots/snapshot-writer.ts";
import type { SnapshotInfo } from "../../../src/storage/index.ts";
import { NO_PAYLOADS } from "../../../src/storage/payload-format.ts";
import { codeOf, turns } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { createContext } from "../context.ts";

const MAX_LOG_BYTES = 1_000;
const ENTRY_BYTES = 10;
const FOUNDERS = createConfiguration([{ id: "n1", url: "ws://n1:7000" }]);

const test = suite("node: snapshot writer");

/** A cluster of one node, whose log can be compacted at any entry. */
function setUp(maxLogBytes = MAX_LOG_BYTES) {
  const state = {
    /** The indexes of all snapshots. */
    written: [] as number[],
    logBytesMost: 0,
    /** The size that snapshots seem to have. */
    snapshotBytes: null as number | null,
    latest: null as SnapshotInfo | null,
    isDiskFailing: false,
    isDiskBlocked: false,
    /** How long it takes to read each of the 10 pieces of the state. */
    pieceMs: 0,
    /** How long each entry takes to apply. */
    entryMs: 0,
  };
  let firstIndex = 1;
  let lastIndex = 0;
  const bytesAfter = (index: number): number => (lastIndex - Math.max(index, firstIndex - 1)) * ENTRY_BYTES;
  const created = createContext({
    configuration: FOUNDERS,
    limits: { maxLogBytes },
    machine: {
      *snapshot() {
        for (let i = 0; i < 10; i++) {
          created.clock.block(state.pieceMs);
          yield new Uint8Array(1);
        }
      },
    },
    wal: {
      get bytes() {
        return bytesAfter(0);
      },
      bytesAfter,
      indexWithin: () => lastIndex,
      compact: async (through) => {
        await turns(3); // More entries are appended before the files are removed.
        firstIndex = through + 1;
      },
    },
    store: {
      get latest() {
        return state.latest;
      },
      write: async ({ index, term: lastTerm, configuration }, pieces): Promise<SnapshotInfo> => {
        if (state.isDiskFailing) throw new Error("the disk fails");
        let bytes = 0;
        for await (const piece of pieces) {
          bytes += (piece as Uint8Array).byteLength;
          while (state.isDiskBlocked) await turns(1);
        }
        const info = {
          ...NO_PAYLOADS,
          index,
          term: lastTerm,
          configuration,
          bytes: state.snapshotBytes ?? bytes,
          checksum: 0,
        };
        state.latest = info;
        return info;
      },
      keepOnly: () => Promise.resolve(),
    },
  });
  const { raft, replicated, events } = created;
  const context: NodeContext = {
    ...created,
    submit: (input) => {
      if (input.type === "snapshot-taken") {
        state.written.push(input.snapshot.index);
        raft.snapshot = input.snapshot;
        writer.requestCompaction();
      } else if (input.type === "compact") {
        raft.log.compact(input.index);
        writer.compact(input.index);
      }
    },
  };
  const rule = new SnapshotRule(context);
  const writer: SnapshotWriter = new SnapshotWriter(context, { rule, getHeld: () => [], onDiskChanged: () => {} });
  /** Appends entries without applying them. */
  const receive = (count: number): void => {
    for (let i = 0; i < count; i++) {
      raft.log.append({
        index: logIndex(++lastIndex),
        term: term(1),
        kind: EntryKind.noop,
        data: new Uint8Array(0),
      });
    }
  };
  /** Applies entries, one in each turn. Appends each first, unless it was received. */
  const append = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) {
      if (replicated.appliedIndex === lastIndex) receive(1);
      const index = logIndex(replicated.appliedIndex + 1);
      replicated.apply(index, null);
      const startMs = created.clock.nowMs();
      created.clock.advance(state.entryMs);
      rule.handleApplied(startMs, created.clock.nowMs());
      raft.commitIndex = index;
      raft.appliedIndex = index;
      state.logBytesMost = Math.max(state.logBytesMost, bytesAfter(0));
      writer.run();
      await turns(1);
    }
  };
  const setFounders = (configuration: Configuration): void => {
    raft.configurations = [{ index: logIndex(0), configuration }];
  };
  return Object.assign(state, {
    clock: created.clock,
    raft,
    node: created.state,
    events,
    writer,
    rule,
    receive,
    append,
    setFounders,
  });
}

test("a snapshot is written when the log has reached three quarters of its limit, which it never exceeds", async () => {
  const one = setUp();
  await one.append(500);
  assert.is(one.written.length, 6);
  const distances = one.written.slice(1).map((index, i) => index - (one.written[i] ?? 0));
  assert.equal(distances, Array(5).fill((MAX_LOG_BYTES * 0.75) / ENTRY_BYTES));
  assert.ok(one.logBytesMost <= MAX_LOG_BYTES, `the log had ${one.logBytesMost} bytes`);
});

test("a node that catches up counts only the entries that it has applied, and so writes no outdated snapshots", async () => {
  const one = setUp();
  one.receive(200);
  await one.append(200);
  assert.equal(one.written, [75, 150]);
});

test("a busy node whose replay would be slow spends a thirtieth of its time on snapshots", async () => {
  const one = setUp(1_000_000);
  one.entryMs = 10;
  await one.append(165);
  assert.equal(one.written, [10, 85, 160], "a small state costs 25 ms");
  const large = setUp(1_000_000);
  large.entryMs = 100;
  large.snapshotBytes = 150_000_000;
  await large.append(160);
  assert.equal(large.written, [1, 151], "this state costs 500 ms");
});

test("an idle node writes a snapshot if the replay would take longer than that", async () => {
  const one = setUp(1_000_000);
  one.entryMs = 100;
  one.snapshotBytes = 150_000_000;
  const idle = async (): Promise<void> => {
    one.clock.advance(50);
    one.writer.run();
    await turns();
  };
  await one.append(5);
  await idle();
  assert.equal(one.written, [1]);
  await one.append(1);
  assert.equal([one.written, one.clock.nextMs], [[1], 50]);
  await idle();
  assert.equal(one.written, [1, 6]);
});

test("a light load causes one snapshot a minute, unless the replay reaches half a second earlier", async () => {
  const one = setUp(1_000_000);
  const appendEachSecond = async (count: number, entryMs: number): Promise<void> => {
    one.entryMs = entryMs;
    for (let i = 0; i < count; i++) {
      one.clock.advance(1_000 - entryMs);
      await one.append(1);
      await turns();
    }
  };
  await appendEachSecond(140, 5);
  assert.equal(one.written, [20, 80, 140]);
  await appendEachSecond(20, 50);
  assert.equal(one.written.slice(3), [150, 160]);
});

test("a slow replay causes a snapshot only once the node has caught up", async () => {
  const one = setUp(1_000_000);
  one.entryMs = 10;
  one.node.stepService("restore-started");
  one.node.stepService("restored");
  await one.append(100);
  one.node.stepService("caught-up");
  await one.append(1);
  assert.equal(one.written, [101]);
});

test("payloads in memory are written even if a fetched snapshot is ahead, because entries wait for that", async () => {
  const one = setUp();
  await one.append(1);
  one.raft.snapshot = { index: logIndex(150), term: term(1), configuration: FOUNDERS };
  one.rule.handleCounted(one.rule.mark(), { snapshotBytes: 0, unwrittenBytes: 2 * MAX_LOG_BYTES });
  assert.not(one.rule.canApply);
  one.writer.run();
  await turns();
  assert.ok(one.rule.canApply);
});

test("a log that is too large keeps the entries that are in a fetched snapshot, but not applied yet", async () => {
  const one = setUp();
  one.isDiskFailing = true;
  await one.append(200);
  one.raft.appliedIndex = logIndex(20);
  one.raft.snapshot = { index: logIndex(150), term: term(1), configuration: FOUNDERS };
  one.writer.requestCompaction();
  assert.is(one.raft.log.base.index, 20);
});

test("a snapshot is written in short slices with pauses, so that commands are not delayed", async () => {
  const one = setUp();
  await one.append(1);
  one.pieceMs = 1;
  const requested = one.writer.next();
  one.writer.run();
  const pauses: (number | null)[] = [];
  for (;;) {
    await turns();
    if (one.clock.timers === 0) break;
    pauses.push(one.clock.nextMs);
    one.clock.advance(one.clock.nextMs ?? 0);
  }
  assert.equal(pauses, Array(5).fill(6));
  assert.is((await requested).index, 1);
});

test("a node that stops does not finish its snapshot", async () => {
  const one = setUp();
  await one.append(1);
  one.isDiskBlocked = true;
  const started = codeOf(one.writer.next());
  one.writer.run();
  await turns();
  one.node.stepService("stop");
  one.isDiskBlocked = false;
  assert.is(await started, "CLOSED");
  assert.equal([one.written, one.events], [[], []]);
});

test("a failed snapshot is reported, and tried again after longer and longer pauses", async () => {
  const one = setUp();
  one.isDiskFailing = true;
  await one.append(100);
  const pauses: (number | null)[] = [];
  for (let i = 0; i < 6; i++) {
    pauses.push(one.clock.nextMs);
    one.clock.advance(one.clock.nextMs ?? 0);
    await one.append(5);
  }
  assert.equal(pauses, [500, 1_000, 2_000, 4_000, 8_000, 8_000]);
  assert.is(one.events.filter(({ type }) => type === "snapshot-failed").length, 7);
  one.isDiskFailing = false;
  one.clock.advance(8_000);
  await one.append(5);
  assert.is(one.written.length, 1);
});

test("a damaged snapshot is replaced whatever the size of the log", async () => {
  const one = setUp();
  await one.append(5);
  one.writer.force();
  one.writer.run();
  await turns();
  assert.equal(one.written, [5]);
});

test("no snapshot is written, even on request, while the members are not known", async () => {
  const one = setUp();
  one.setFounders(createConfiguration([]));
  one.writer.force();
  await one.append(80);
  assert.equal(one.written, []);
  one.setFounders(FOUNDERS);
  await one.append(1);
  assert.equal(one.written, [81]);
});

test("a snapshot in progress fails if the node stops, for example because its state has turned out to be wrong", async () => {
  const one = setUp();
  one.isDiskBlocked = true;
  const started = codeOf(one.writer.next());
  await one.append(1);
  const waiting = codeOf(one.writer.next());
  one.node.stepService("stop");
  one.writer.stop();
  assert.is(await waiting, "CLOSED");
  one.isDiskBlocked = false;
  assert.is(await started, "CLOSED");
  assert.equal(one.written, []);
});

test.run();
