/** Snapshots for backups are written if none is current, and kept while they are read. */

import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/base/errors.ts";
import { ServedSnapshots } from "../../../src/server/snapshots/served-snapshots.ts";
import type { SnapshotInfo } from "../../../src/storage/index.ts";
import type { Peer, Responder } from "../../../src/transport/actor-system/index.ts";
import type { NodeResponse } from "../../../src/transport/protocol/node.ts";
import { ManualClock, turns } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { createPeer } from "../context.ts";

const test = suite("node: served snapshots");
const MINUTE_MS = 60_000;

/** A connection of a client process. */
const linkTo = (process: string): Peer => createPeer("client", { process, url: null });

const infoOf = (index: number): SnapshotInfo => ({
  files: [],
  missingPayloads: 0,
  index,
  term: 1,
  configuration: new Uint8Array(0),
  bytes: 1_000,
  checksum: index,
});

function setUp() {
  const clock = new ManualClock();
  const state = {
    applied: 10,
    latest: null as SnapshotInfo | null,
    watched: [] as Peer[],
    got: [] as string[],
    writing: [] as PromiseWithResolvers<SnapshotInfo>[],
    reading: [] as PromiseWithResolvers<Uint8Array>[],
  };
  const store = {
    payloads: { needsRewrite: false },
    get latest() {
      return state.latest;
    },
  };
  const replicated = {
    get appliedIndex() {
      return state.applied;
    },
  };
  const actor = { watch: (peer: Peer) => void state.watched.push(peer) };
  const served = new ServedSnapshots(
    { clock, cluster: "test", identity: { clusterId: "c1" }, replicated, store, actor },
    {
      write: () => {
        const writing = Promise.withResolvers<SnapshotInfo>();
        state.writing.push(writing);
        return writing.promise;
      },
      open: async (info) => ({
        info,
        read: () => {
          const reading = Promise.withResolvers<Uint8Array>();
          state.reading.push(reading);
          return reading.promise;
        },
      }),
      maxPartBytes: 1,
    },
  );
  const respondTo = (name: string): Responder<NodeResponse> => ({
    ok: (response) => void state.got.push(`${name}: ${response.type === "snapshot" ? response.index : response.type}`),
    fail: (error) => void state.got.push(`${name}: ${error.code}`),
  });
  const read = (name: string, index: number, peer: Peer): void => {
    try {
      served.read(index, 0, peer, respondTo(name));
    } catch (error) {
      if (!(error instanceof ConclaveError)) throw error;
      state.got.push(`${name}: ${error.code}`);
    }
  };
  const chunks = new Uint8Array(1);
  return Object.assign(state, { clock, served, respondTo, read, chunks });
}

test("a backup uses the latest snapshot if it is current; otherwise a new one is written", async () => {
  const one = setUp();
  one.latest = infoOf(9);
  one.served.begin(linkTo("a"), one.respondTo("a"));
  assert.is(one.writing.length, 1);
  assert.equal(one.served.held, []);
  one.latest = infoOf(11);
  one.writing[0]?.resolve(infoOf(11));
  await turns();
  one.served.begin(linkTo("b"), one.respondTo("b"));
  await turns();
  assert.is(one.writing.length, 1);
  assert.equal(one.got, ["a: 11", "b: 11"]);
  assert.equal(one.served.held, [11, 11]);
});

test("a snapshot that cannot be written does not count towards the limit on backups", async () => {
  const one = setUp();
  for (const name of ["a", "b", "c"]) one.served.begin(linkTo(name), one.respondTo(name));
  assert.equal(one.got, ["c: BUSY"]);
  one.writing[0]?.reject(new ConclaveError("DISK_FULL", "no space"));
  await turns();
  one.served.begin(linkTo("d"), one.respondTo("d"));
  assert.equal(one.got, ["c: BUSY", "a: DISK_FULL"]);
  one.writing[1]?.resolve(infoOf(10));
  one.writing[2]?.resolve(infoOf(10));
  await turns();
  assert.equal(one.got.slice(2), ["b: 10", "d: 10"]);
});

test("only the process that requested a snapshot can read it, one part at a time, also after a reconnect", async () => {
  const one = setUp();
  one.latest = infoOf(10);
  const [own, other] = [linkTo("a"), linkTo("b")];
  one.served.begin(own, one.respondTo("a"));
  await turns();
  one.read("b", 10, other);
  one.read("a", 9, own);
  one.read("a", 10, own);
  one.read("a", 10, own);
  await turns();
  assert.equal([one.got.slice(1), one.reading.length], [["b: COMPACTED", "a: COMPACTED"], 1]);
  one.reading[0]?.resolve(one.chunks);
  await turns();
  one.reading[1]?.resolve(one.chunks);
  const again = linkTo("a");
  one.served.handleLinkLost(own);
  one.read("a", 10, again);
  await turns();
  one.reading[2]?.resolve(one.chunks);
  await turns();
  assert.equal(one.got.slice(3), ["a: chunks", "a: chunks", "a: chunks"]);
  assert.equal(one.watched, [own, again]);
  one.served.release(10, other);
  assert.equal(one.served.held, [10]);
  one.served.release(10, again);
  assert.equal(one.served.held, []);
});

test("a snapshot is kept for ten minutes after a part was read, or for half a minute after the connection is lost", async () => {
  const one = setUp();
  one.latest = infoOf(10);
  const [slow, gone, back] = [linkTo("slow"), linkTo("gone"), linkTo("gone")];
  for (const peer of [slow, gone]) one.served.begin(peer, one.respondTo(peer.hello.process));
  await turns();
  one.read("slow", 10, slow);
  one.served.handleLinkLost(gone);
  one.clock.advance(MINUTE_MS / 2 - 1);
  one.served.removeExpired();
  assert.is(one.served.held.length, 2);
  one.read("gone", 10, back);
  one.clock.advance(MINUTE_MS / 2 + 1);
  one.served.removeExpired();
  assert.is(one.served.held.length, 2, "a part was read in between");
  one.served.handleLinkLost(back);
  one.clock.advance(MINUTE_MS / 2);
  one.served.removeExpired();
  assert.is(one.served.held.length, 1);
  one.clock.advance(9 * MINUTE_MS);
  one.served.removeExpired();
  assert.equal(one.served.held, []);
});

test("a snapshot of which no part is read counts for half a minute after it was written: its client may have given up", async () => {
  const one = setUp();
  for (const name of ["a", "b"]) one.served.begin(linkTo(name), one.respondTo(name));
  one.clock.advance(MINUTE_MS);
  for (const writing of one.writing) writing.resolve(infoOf(10));
  await turns();
  one.clock.advance(MINUTE_MS / 2 - 1);
  one.served.begin(linkTo("c"), one.respondTo("c"));
  one.clock.advance(1);
  one.served.begin(linkTo("c"), one.respondTo("c"));
  await turns();
  assert.equal(one.got, ["a: 10", "b: 10", "c: BUSY"]);
  assert.is(one.writing.length, 3);
});

test("a process that starts again after it has lost its connection counts once", async () => {
  const one = setUp();
  one.latest = infoOf(10);
  for (let i = 0; i < 5; i++) {
    const link = linkTo("a");
    one.served.begin(link, one.respondTo("a"));
    await turns();
    one.served.handleLinkLost(link);
  }
  assert.equal(one.got, Array(5).fill("a: 10"));
  assert.equal(one.served.held, [10]);
});

test.run();
