/** The records that a node keeps for `conclave record`, and their limits. */

import * as assert from "uvu/assert";
import type { RaftInput } from "../../../src/raft/index.ts";
import { Captures } from "../../../src/server/monitoring/captures.ts";
import type { Peer } from "../../../src/transport/mailbox/index.ts";
import { type CaptureRecord, decodeCaptureRecord } from "../../../src/transport/protocol/capture.ts";
import type { NodeAnswer } from "../../../src/transport/protocol/node.ts";
import { codeOf } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { createContext, createPeer } from "../context.ts";

const test = suite("node: captures");

const reader = (): Peer => createPeer("record", { url: null });

function recordsIn(answer: NodeAnswer): CaptureRecord[] {
  if (answer.type !== "capture") throw new Error(`the answer is ${answer.type}`);
  return answer.records.map(decodeCaptureRecord);
}

const propose = (bytes: number): RaftInput => ({ type: "propose", ticket: 1, payload: new Uint8Array(bytes).fill(7) });
/** About 100 KB when it is recorded. */
const large: readonly RaftInput[] = Array.from({ length: 2_500 }, () => propose(1));

test("a capture starts with the state, and continues with the inputs without the payloads of commands", () => {
  const captures = new Captures(createContext());
  const peer = reader();
  captures.addStep([propose(1)], 1);
  const [start] = recordsIn(captures.start(peer));
  assert.ok(start?.type === "start" && start.node === "n1" && start.raft.term === 1);
  captures.addStep([propose(1_000)], 2);
  const [step, digest, ...rest] = recordsIn(captures.read(peer, true));
  assert.equal(step, { type: "step", nowMs: 2, inputs: [{ type: "propose", ticket: 1, payload: 1_000 }] });
  assert.equal([digest?.type, rest], ["digest", []]);
  assert.equal(recordsIn(captures.read(peer, false)), []);
});

test("many records are read in parts of at most 1 MiB", () => {
  const captures = new Captures(createContext());
  const peer = reader();
  captures.start(peer);
  for (let i = 0; i < 30; i++) captures.addStep(large, i);
  const times: number[] = [];
  for (let hasMore = true, reads = 0; hasMore; reads++) {
    const answer = captures.read(peer, false);
    for (const record of recordsIn(answer)) if (record.type === "step") times.push(record.nowMs);
    if (answer.type !== "capture") throw new Error(`the answer is ${answer.type}`);
    assert.ok(reads < 30 && answer.records.reduce((sum, { byteLength }) => sum + byteLength, 0) <= 1024 * 1024);
    hasMore = answer.hasMore;
  }
  assert.equal(
    times,
    Array.from({ length: 30 }, (_, i) => i),
  );
});

test("the capture of a reader that is too slow ends, and the capture of another one continues", async () => {
  const captures = new Captures(createContext());
  const [slow, fast] = [reader(), reader()];
  for (const peer of [slow, fast]) captures.start(peer);
  for (let i = 0; i < 300; i++) {
    captures.addStep(large, i);
    captures.read(fast, false);
  }
  assert.is(await codeOf((async () => captures.read(slow, false))()), "COMPACTED");
  captures.read(fast, false);
  assert.is(recordsIn(captures.start(slow)).length, 1, "it can start again");
});

test("an input that can't be encoded ends the capture, and not the node", async () => {
  const captures = new Captures(createContext());
  captures.start(null);
  captures.addStep([{ type: "transfer", to: "\ud800" }], 1);
  assert.is(await codeOf((async () => captures.read(null, false))()), "COMPACTED");
});

test("a lost connection ends its capture, and at most two processes record a node", async () => {
  const captures = new Captures(createContext());
  const peers = [reader(), reader(), reader()] as const;
  captures.start(peers[0]);
  captures.start(peers[1]);
  captures.start(peers[1]);
  assert.is(await codeOf((async () => captures.start(peers[2]))()), "BUSY");
  captures.handleLinkLost(peers[0]);
  captures.start(peers[2]);
  assert.is(await codeOf((async () => captures.read(peers[0], false))()), "COMPACTED");
});

test.run();
