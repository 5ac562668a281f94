/** Watermarks are sent and stored soon after a change, and need no timer without a change. */

import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/base/errors.ts";
import { EntryKind } from "../../../src/raft/index.ts";
import { Watermarks } from "../../../src/server/membership/watermarks.ts";
import { turns } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { createContext, createPeer, follow } from "../context.ts";

const test = suite("node: watermarks");

/** A follower of n2 that has one entry on its disk. */
function setUp() {
  const context = createContext();
  const { raft, clock, peers, identity } = context;
  follow(raft, "n2");
  raft.durableIndex = raft.log.appendNew(raft.term, EntryKind.noop, new Uint8Array(0));
  raft.matchedIndex = raft.durableIndex;
  return { clock, peers, identity, watermarks: new Watermarks(context), n2: createPeer("n2"), n3: createPeer("n3") };
}

test("a follower sends a new watermark within 250 ms, except to its leader, and then needs no timer", () => {
  const { clock, peers, watermarks, n2, n3 } = setUp();
  for (const peer of [n2, n3]) peers.add(peer);
  watermarks.run();
  clock.advance(250);
  watermarks.run();
  assert.equal([n2.messages, n3.messages, clock.timers], [[], [{ type: "watermark", watermark: [1, 1, 1] }], 0]);
});

test("a node without links needs no timer, and sends its current watermark over a new link", () => {
  const { clock, watermarks, n2 } = setUp();
  watermarks.run();
  assert.is(clock.timers, 0);
  watermarks.handleLinkUp(n2);
  assert.equal(n2.messages, [{ type: "watermark", watermark: [1, 1, 1] }]);
});

test("a watermark that a full disk has rejected is stored a second later, even if it does not change again", async () => {
  const { clock, identity, watermarks, n3 } = setUp();
  const writesMs: number[] = [];
  const storeObserved = async (): Promise<void> => {
    if (writesMs.push(clock.nowMs()) === 1) throw new ConclaveError("DISK_FULL", "The disk is full.");
  };
  Object.assign(identity, { storeObserved });
  watermarks.observe(n3, [1, 1, 1]);
  for (let i = 0; i < 12; i++) {
    clock.advance(250);
    await turns();
  }
  assert.equal([writesMs, clock.timers], [[250, 1_250], 0]);
});

test.run();
