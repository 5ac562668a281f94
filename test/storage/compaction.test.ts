/** Log and snapshots together: after any crash, the log holds every entry that the newest snapshot does not cover. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { IdentityFile, inspect, SnapshotStore, Wal, type WalBatch } from "../../src/storage/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { suite } from "../support/suite.ts";
import { batch, entry, FOLDER, logOf, PlainLog, walOptions } from "./plain-log.ts";
import { collect, headerOf, text } from "./plain-snapshot.ts";

const test = suite("storage: compaction");
const random = { next: () => 0.5, id: () => "incarnation" };

/** Opens the data directory of a node. */
async function start(disk: MemoryDisk, maxSegmentBytes: number) {
  const { salt, clusterSalt } = await IdentityFile.open({ disk, random }, FOLDER, "cluster", "n1", []);
  const store = await SnapshotStore.open(disk, FOLDER, { salt: clusterSalt });
  const found = new PlainLog();
  const wal = await Wal.open(disk, FOLDER, { ...walOptions(maxSegmentBytes), salt }, found);
  return { store, wal, found };
}

/** The snapshot of a state machine that has applied all entries up to one. */
const piecesUpTo = (index: number): Uint8Array[] => Array.from({ length: index }, (_, i) => text(`entry ${i + 1}`));

/** The disk after a crash, and what was durable at that moment. */
interface CrashState {
  readonly disk: MemoryDisk;
  /** The durable batches, without and with the one that was being written. */
  readonly batches: readonly (readonly WalBatch[])[];
  readonly snapshot: number;
}

const step = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      type: fc.constant("append" as const),
      count: fc.integer({ min: 1, max: 3 }),
      back: fc.nat(2),
      state: fc.nat(2).map((number) => number === 0),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({ type: fc.constant("snapshot" as const), part: fc.double({ min: 0, max: 1, noNaN: true }) }),
  },
  { weight: 1, arbitrary: fc.record({ type: fc.constant("install" as const), ahead: fc.integer({ min: 1, max: 4 }) }) },
);

test.random(
  "after a crash at any moment, snapshot and log together hold all durable entries, the term and the vote",
  async (runs) => {
    await fc.assert(
      fc.property(
        fc.array(step, { minLength: 1, maxLength: 9 }),
        fc.constantFrom(1, 150, 400),
        async (steps, maxSegmentBytes) => {
          const disk = new MemoryDisk([FOLDER]);
          const { store, wal } = await start(disk, maxSegmentBytes);
          const durable: WalBatch[] = [];
          const crashes: CrashState[] = [];
          let next: WalBatch[] = [];
          let snapshot = 0;
          let term = 1;
          disk.onOperation = () => {
            const { unsyncedBytes, unsyncedNames } = disk;
            for (let namesKept = 0; namesKept <= unsyncedNames; namesKept++) {
              for (const bytesKept of [0, Math.floor(unsyncedBytes / 2), unsyncedBytes]) {
                const crashed = disk.crash({ namesKept, bytesKept, tail: "garbage" });
                const batches = [[...durable], [...durable, ...next]];
                crashes.push({ disk: crashed, batches, snapshot });
              }
            }
          };
          const append = async (one: WalBatch): Promise<void> => {
            next = [one];
            await wal.append(one);
            durable.push(one);
            next = [];
          };
          for (const one of steps) {
            const log = logOf(durable);
            if (one.type === "append") {
              const first = Math.max(snapshot + 1, log.lastIndex + 1 - one.back);
              if (first <= log.lastIndex) term++;
              const entries = Array.from({ length: one.count }, (_, i) => entry(first + i, term));
              const state = { term, votedFor: `n${term}`, commitIndex: snapshot };
              await append(batch(entries, one.state ? state : null));
            } else if (one.type === "snapshot") {
              const index = Math.max(snapshot, Math.floor(log.lastIndex * one.part));
              if (index === snapshot) continue;
              await store.write(headerOf(index, term), piecesUpTo(index));
              snapshot = index;
              await wal.compact(index);
              await store.keepOnly(new Set([index]));
            } else {
              const index = log.lastIndex + one.ahead;
              term++;
              const leader = new MemoryDisk([FOLDER]);
              const sender = (await start(leader, 1)).store;
              const info = await sender.write(headerOf(index, term), piecesUpTo(index));
              const receiver = await store.receive({ ...info, id: "leader" });
              for (let done = false; !done;) {
                const chunks = await sender.readChunks(index, receiver.offset, 60);
                await receiver.write(chunks.bytes);
                done = chunks.done;
              }
              await receiver.finish();
              snapshot = index;
              await append(batch([], { term, votedFor: null, commitIndex: index }, { index, term }));
              await wal.compact(index);
              await store.keepOnly(new Set([index]));
            }
          }
          for (const crash of crashes) await check(crash, maxSegmentBytes);
        },
      ),
      { numRuns: runs(50) },
    );
  },
);

async function check({ disk, batches, snapshot }: CrashState, maxSegmentBytes: number): Promise<void> {
  const { damage } = await inspect(disk, FOLDER);
  assert.is(damage, null);
  const { store, found } = await start(disk, maxSegmentBytes);
  const covered = store.latest?.index ?? 0;
  assert.ok(covered >= snapshot, "the last durable snapshot exists, or a newer one");
  assert.ok(found.start <= covered, "no entry is missing between the snapshot and the log");
  if (covered > 0) assert.equal(await collect(store.read(covered)), piecesUpTo(covered));
  const logs = batches.map((some) => String(logOf(some).lines(covered)));
  assert.ok(logs.includes(String(found.lines(covered))), `found ${found.lines(covered)}, not ${logs.join(" or ")}`);
}

test.run();
