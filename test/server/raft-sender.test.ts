/** Messages of the core are encoded once for all receivers, and wait for the writes on which they depend. */

import * as assert from "uvu/assert";
import { type AppendEntries, type Entry, EntryKind, logIndex, term } from "../../src/raft/index.ts";
import { RoundTrips } from "../../src/server/monitoring/round-trips.ts";
import { RaftSender } from "../../src/server/raft-sender.ts";
import { decodeMessage } from "../../src/transport/protocol/raft-codec.ts";
import { suite } from "../support/suite.ts";
import { connect, createContext } from "./context.ts";

/** The sender of n1, and the bytes that each other member was sent. */
function setUp() {
  const context = createContext();
  const peers = new Map(connect(context, "n2", "n3").map((peer) => [peer.hello.name, peer]));
  const sent = (name: string): Uint8Array[] =>
    peers.get(name)?.messages.flatMap((message) => (message.type === "raft" ? [message.packed] : [])) ?? [];
  return { context, raftSender: new RaftSender(context, new RoundTrips(context), { position: null }), sent };
}

const entry = (index: number): Entry => ({
  index: logIndex(index),
  term: term(1),
  kind: EntryKind.command,
  data: Uint8Array.of(index),
});

const append = (entries: readonly Entry[], changes: Partial<AppendEntries> = {}): AppendEntries => ({
  type: "append-entries",
  term: term(1),
  prevLogIndex: logIndex(0),
  prevLogTerm: term(0),
  leaderCommit: logIndex(0),
  entries,
  ...changes,
});

const test = suite("node: sender of Raft messages");

test("an AppendEntries that is the same for several followers is encoded once", () => {
  const { raftSender, sent } = setUp();
  const [first, second] = [entry(1), entry(2)];
  const next = { prevLogIndex: logIndex(1), prevLogTerm: term(1) };
  raftSender.send([
    { to: "n2", message: append([first]) },
    { to: "n2", message: append([second], next) },
    { to: "n3", message: append([first]) },
    { to: "n3", message: append([second], next) },
  ]);
  assert.is(sent("n2").length, 2);
  for (const i of [0, 1]) assert.is(sent("n2")[i], sent("n3")[i]);
});

test("AppendEntries that differ in anything are encoded separately", () => {
  const { raftSender, sent } = setUp();
  const first = entry(1);
  const messages = [
    append([first]),
    append([first], { leaderCommit: logIndex(1) }),
    append([first, entry(2)]),
    append([]),
    append([{ ...first, data: Uint8Array.of(9) }]),
  ];
  raftSender.send(messages.map((message) => ({ to: "n2", message })));
  assert.equal(sent("n2").map(decodeMessage), messages);
});

test("messages that depend on a write are sent once that write is durable, also to this node itself", () => {
  const { context, raftSender, sent } = setUp();
  context.raft.persistSeq = 2;
  raftSender.sendAfterPersist(["n1", "n2"].map((to) => ({ to, message: append([]) })));
  raftSender.handlePersisted(1);
  assert.equal([sent("n2").length, context.inputs], [0, []]);
  raftSender.handlePersisted(2);
  assert.equal([sent("n2").length, context.inputs], [1, [{ type: "message", from: "n1", message: append([]) }]]);
  raftSender.sendAfterPersist([{ to: "n3", message: append([]) }]);
  assert.is(sent("n3").length, 1, "nothing else has to be written");
});

test.run();
