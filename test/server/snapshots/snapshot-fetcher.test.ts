/** A node fetches a snapshot from another one, in parts. */

import * as assert from "uvu/assert";
import {
  createConfiguration,
  encodeConfiguration,
  logIndex,
  type SnapshotSource,
  term,
} from "../../../src/raft/index.ts";
import { SnapshotFetcher } from "../../../src/server/snapshots/snapshot-fetcher.ts";
import { SnapshotStore } from "../../../src/storage/index.ts";
import { type DiskOperation, MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { PartCursor } from "../../../src/transport/protocol/snapshot-parts.ts";
import { turns } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { createContext, createPeer } from "../context.ts";

const test = suite("node: snapshot fetcher");

const FOLDER = "/data";
const PART_BYTES = 512 * 1024;

const source: SnapshotSource = { from: "n2", snapshot: { index: logIndex(5), term: term(1) } };
const configuration = encodeConfiguration(createConfiguration([{ id: "n2", url: "ws://n2:7000" }]));

/** Returns a fetcher on an empty disk, and n2, which has a snapshot of 6 MB. */
async function createFetcher(onRequest: (offset: number) => void = () => {}) {
  const remote = await SnapshotStore.open(new MemoryDisk([FOLDER]), FOLDER, { salt: 1 });
  const pieces = Array.from({ length: 100 }, () => new Uint8Array(60_000));
  const { bytes: total } = await remote.write({ index: 5, term: 1, configuration }, pieces);
  const disk = new MemoryDisk([FOLDER]);
  const context = createContext({ store: await SnapshotStore.open(disk, FOLDER, { salt: 1 }) });
  const requests: (number | null)[] = [];
  const cursor = new PartCursor();
  const peer = createPeer("n2", {
    async respond(message) {
      if (message.type !== "read-snapshot") throw new Error(`unexpected message: ${message.type}`);
      requests.push(message.offset);
      return cursor.read(message.offset, async (offset) => {
        onRequest(offset);
        const { bytes, next, done } = await remote.readChunks(5, offset, PART_BYTES);
        return { type: "chunks", bytes, next: done ? null : next, total, fileBytes: total, source: "n2/1" };
      });
    },
  });
  context.peers.add(peer);
  context.peers.update();
  const fetcher = new SnapshotFetcher(context, { requestCompaction() {}, whenIdle: async () => {} });
  /** Returns whether the snapshot is complete. The disk and n2 respond without timers, so one turn is enough. */
  const fetch = async (): Promise<boolean> => {
    fetcher.fetch(source);
    await turns();
    return context.store.latest !== null;
  };
  return { context, disk, fetch, requests };
}

test("a snapshot that does not fit on the disk leaves space for votes, and is fetched later", async () => {
  const { context, disk, fetch, requests } = await createFetcher();
  disk.freeBytes = 3_000_000;
  assert.is(await fetch(), false);
  assert.is(disk.freeBytes, 3_000_000);
  const count = requests.length;
  assert.is(await fetch(), false);
  assert.is(requests.length, count, "it is not fetched again at once");
  disk.freeBytes = 10_000_000;
  context.clock.advance(1_000);
  assert.is(await fetch(), true);
});

test("a node requests parts ahead, and requests no part twice", async () => {
  const offsets: number[] = [];
  const { fetch, requests } = await createFetcher((offset) => offsets.push(offset));
  assert.is(await fetch(), true);
  assert.equal(new Set(requests.slice(2)), new Set([null]));
  assert.is(new Set(offsets).size, requests.length);
});

test("a node that stops closes the file of a snapshot, and keeps the received part", async () => {
  const { context, disk, fetch } = await createFetcher((offset) => {
    if (offset > 0) context.state.stepService("stop");
  });
  const operations: DiskOperation[] = [];
  disk.delay = (operation) => {
    operations.push(operation);
    return null;
  };
  assert.is(await fetch(), false);
  assert.is(operations.at(-1), "close");
  assert.match(disk.paths().join(), /\.part$/);
});

test.run();
