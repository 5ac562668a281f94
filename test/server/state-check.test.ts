/** Nodes compare digests of their states. A majority decides which state is right, and nodes with another one stop. */

import * as assert from "uvu/assert";
import { type Configuration, createMember, EntryKind, logIndex, type Member, term } from "../../src/raft/index.ts";
import { compareDigests, StateCheck, type StateDigest } from "../../src/server/state-check.ts";
import { encodeEntryData } from "../../src/transport/protocol/entry.ts";
import { codeOf, ManualClock } from "../support/network.ts";
import { suite } from "../support/suite.ts";
import { createContext, createPeer } from "./context.ts";

const MAX_LOG_BYTES = 1_000;
const HOUR_MS = 3_600_000;

const test = suite("node: state check");

/** Node n1 of three, with a state of `pieces` pieces that take `pieceMs` each to read. */
function setUp(members: readonly string[] = ["n1", "n2", "n3"]) {
  const clock = new ManualClock();
  const state = { text: "right", pieces: 1, pieceMs: 0, piecesRead: 0, fails: false };
  function* readPieces(text: string, count: number): Generator<Uint8Array> {
    for (let i = 0; i < count; i++) {
      if (state.fails) throw new Error("the snapshot fails");
      clock.block(state.pieceMs);
      state.piecesRead++;
      yield new TextEncoder().encode(`${text} ${i}`);
    }
  }
  const context = createContext({
    members,
    clock,
    limits: { maxLogBytes: MAX_LOG_BYTES },
    machine: {
      snapshot: () => readPieces(state.text, state.pieces),
    },
  });
  const [n2, n3] = [createPeer("n2"), createPeer("n3")];
  for (const peer of [n2, n3]) context.peers.add(peer);
  const stops: number[] = [];
  const check = new StateCheck({
    ...context,
    system: { ...context.system, stopAsDiverged: (index) => stops.push(index) },
  });
  const apply = (data: Uint8Array, isCheck: boolean): void => {
    const index = logIndex(context.replicated.appliedIndex + 1);
    context.replicated.apply(index, data);
    check.handleApplied({ index, term: term(1), kind: EntryKind.command, data }, isCheck);
  };
  const sent = n2.messages as StateDigest[];
  const applyCheck = (): void => {
    apply(encodeEntryData({ type: "compare" }), true);
    clock.turn();
  };
  return Object.assign(state, {
    clock,
    context,
    events: context.events,
    check,
    stops,
    /** The digests that were sent to each of the other members. */
    sent,
    sentToN3: n3.messages,
    applyBytes: (bytes: number) => apply(new Uint8Array(bytes), false),
    /** Applies the entry at which the nodes compare their states. */
    applyCheck,
    /** Does the same, and returns the digest of this node. */
    getDigest: (): StateDigest => {
      applyCheck();
      const digest = sent.at(-1);
      if (digest === undefined) throw new Error("no digest was sent");
      return digest;
    },
  });
}

/** The digest of a node with another state at the same index. */
const withOtherState = (own: StateDigest, digest = "another"): StateDigest => ({ ...own, digest });

const indexesOf = (digests: readonly StateDigest[]): number[] => digests.map(({ index }) => index);

test("a check is due once when the log has grown by three quarters of its limit", () => {
  const { check, applyBytes, applyCheck } = setUp();
  applyBytes(300);
  assert.not(check.isDue());
  applyBytes(500);
  assert.ok(check.isDue());
  assert.not(check.isDue(), "the check is already proposed");
  check.resetProposal();
  assert.ok(check.isDue(), "the proposal was lost");
  applyCheck();
  assert.not(check.isDue());
  applyBytes(800);
  assert.ok(check.isDue());
});

test("with little traffic a check is due every hour, and without traffic never", () => {
  const { clock, check, applyBytes, applyCheck } = setUp();
  clock.advance(2 * HOUR_MS);
  assert.not(check.isDue());
  applyBytes(1);
  assert.ok(check.isDue());
  applyCheck();
  applyBytes(1);
  clock.advance(HOUR_MS - 1);
  assert.not(check.isDue());
  clock.advance(1);
  assert.ok(check.isDue());
});

test("no check is due in a cluster of one node", () => {
  const { check, applyBytes } = setUp(["n1"]);
  applyBytes(5_000);
  assert.not(check.isDue());
});

test("a digest is computed in slices of two milliseconds, from the state at the check even if later entries change it", () => {
  const [one, undisturbed] = [setUp(), setUp()];
  one.pieces = 10;
  undisturbed.pieces = 10;
  one.pieceMs = 1;
  one.applyCheck();
  const piecesRead: number[] = [];
  while (one.sent.length === 0) {
    piecesRead.push(one.piecesRead);
    one.text = "later";
    one.applyBytes(1);
    one.clock.advance(one.clock.nextMs ?? 0);
  }
  assert.equal(piecesRead, [2, 4, 6, 8, 10]);
  assert.equal(one.sent, [undisturbed.getDigest()]);
  assert.equal(one.sentToN3, one.sent);
});

test("during a check, further ones are skipped, and requests for one are rejected with BUSY", async () => {
  const one = setUp();
  const checkIdle = async (): Promise<void> => one.check.checkIdle();
  one.pieces = 10;
  one.pieceMs = 1;
  one.applyCheck();
  one.applyCheck();
  assert.is(await codeOf(checkIdle()), "BUSY");
  one.clock.advance(1_000);
  assert.equal(indexesOf(one.sent), [1]);
  await checkIdle();
});

test("a state that a majority has is confirmed, and a node with another state stops", () => {
  const { check, getDigest, events, stops } = setUp();
  const first = getDigest();
  check.handleDigest("n3", withOtherState(first));
  assert.equal(events, []);
  check.handleDigest("n2", first);
  assert.equal(events, [{ type: "states-agree", index: 1, nodes: ["n1", "n2"] }]);
  assert.equal(stops, []);

  const second = getDigest();
  for (const id of ["n2", "n3"]) check.handleDigest(id, withOtherState(second));
  assert.equal(stops, [2]);
  assert.equal(events.slice(1), [{ type: "diverged", index: 2, others: ["n2", "n3"] }]);
});

test("digests that arrive before this node has applied the check are compared afterwards", () => {
  const { check, applyCheck, stops } = setUp();
  for (const id of ["n2", "n3"]) check.handleDigest(id, { type: "state-digest", index: 1, digest: "another" });
  assert.equal(stops, []);
  applyCheck();
  assert.equal(stops, [1]);
});

test("a check at which no majority can agree is reported at once, and the state is disputed until a majority agrees", () => {
  const { check, getDigest, events, stops } = setUp();
  for (const index of [1, 2]) {
    const own = getDigest();
    check.handleDigest("n2", withOtherState(own));
    assert.is(events.length, index - 1);
    check.handleDigest("n3", withOtherState(own, "a third one"));
    assert.equal(events.at(-1), { type: "states-differ", index, groups: [["n1"], ["n2"], ["n3"]] });
    assert.is(check.status, "disputed");
  }
  check.handleDigest("n2", getDigest());
  assert.is(check.status, "sound");
  assert.equal(events.at(-1), { type: "states-agree", index: 3, nodes: ["n1", "n2"] });
  assert.equal(stops, []);
});

test("a difference is reported once if a digest is missing for a whole maintenance interval, and resolved when it arrives", () => {
  const { check, getDigest, events } = setUp();
  const own = getDigest();
  check.maintain();
  check.handleDigest("n2", withOtherState(own));
  check.maintain();
  assert.equal(events, []);
  check.maintain();
  assert.equal(events, [{ type: "states-differ", index: 1, groups: [["n1"], ["n2"]] }]);
  for (let i = 0; i < 3; i++) check.maintain();
  assert.is(events.length, 1);
  check.handleDigest("n3", own);
  assert.equal(events.slice(1), [{ type: "states-agree", index: 1, nodes: ["n1", "n3"] }]);
  assert.is(check.status, "sound");
});

test("late digests of an older check do not change the result of a newer one", () => {
  const { check, getDigest, events, stops } = setUp();
  const [first, second] = [getDigest(), getDigest()];
  check.handleDigest("n2", second);
  for (const id of ["n2", "n3"]) check.handleDigest(id, withOtherState(first));
  assert.equal(events, [{ type: "states-agree", index: 2, nodes: ["n1", "n2"] }]);
  assert.equal(stops, []);
});

test("the last four digests are kept, and sent over each new link", () => {
  const { check, getDigest, applyCheck, stops } = setUp();
  const first = getDigest();
  for (let i = 0; i < 9; i++) applyCheck();
  const reconnected = createPeer("n2");
  check.sendAll(reconnected);
  assert.equal(indexesOf(reconnected.messages as StateDigest[]), [7, 8, 9, 10]);
  for (const id of ["n2", "n3"]) check.handleDigest(id, withOtherState(first));
  assert.equal(stops, [], "the first digest is not kept");
});

test("after the state was replaced, earlier digests of it are not used, and a digest in progress is cancelled", () => {
  const one = setUp();
  const { clock, check, getDigest, applyCheck, stops } = one;
  one.pieces = 10;
  const own = getDigest();
  check.handleDigest("n2", own);
  one.pieceMs = 1;
  applyCheck();
  assert.is(clock.timers, 1);
  check.reset();
  assert.is(clock.timers, 0);
  const reconnected = createPeer("n2");
  check.sendAll(reconnected);
  assert.equal(reconnected.messages, []);
  for (const id of ["n2", "n3"]) check.handleDigest(id, withOtherState(own));
  assert.equal(stops, []);
});

test("the newest digest is sent again at each maintenance, because it may be lost", () => {
  const { check, applyCheck, sent } = setUp();
  check.maintain();
  assert.equal(sent, []);
  for (let i = 0; i < 2; i++) applyCheck();
  check.maintain();
  assert.equal(indexesOf(sent), [1, 2, 2]);
});

test("a check fails if the state machine throws, at once or in a later slice, and the next check works again", () => {
  const one = setUp();
  const { clock, events, sent, applyCheck } = one;
  const reason = "the snapshot fails";
  one.fails = true;
  applyCheck();
  assert.equal([events, sent], [[{ type: "comparison-failed", index: 1, reason }], []]);
  one.fails = false;
  one.pieces = 5;
  one.pieceMs = 1;
  applyCheck();
  one.fails = true;
  clock.advance(1_000);
  assert.equal(events.slice(1), [{ type: "comparison-failed", index: 2, reason }]);
  one.fails = false;
  applyCheck();
  clock.advance(1_000);
  assert.equal(indexesOf(sent), [3]);
});

test("a stopped node has no timer left, and starts no check", () => {
  const one = setUp();
  one.pieces = 10;
  one.pieceMs = 1;
  one.applyCheck();
  one.context.state.stepService("stop");
  one.check.stop();
  one.applyCheck();
  assert.equal([one.clock.timers, one.sent], [0, []]);
});

const configurationOf = (roles: Readonly<Record<string, Member["role"]>>): Configuration => ({
  members: Object.entries(roles).map(([id, role]) => createMember(id, `ws://${id}:7000`, role)),
});

const THREE = configurationOf({ n1: "voter", n2: "voter", n3: "voter" });
const FIVE = configurationOf({ n1: "voter", n2: "voter", n3: "voter", n4: "voter", n5: "voter" });

/**
 * Compares digests such as "n1 a, n2 b, n3 b". Returns the digest of the majority, the groups of nodes, and whether no majority
 * can agree any more.
 */
function compare(configuration: Configuration, text: string): [string | null, string, boolean] {
  const digests = text === "" ? [] : text.split(", ").map((one) => one.split(" ") as [string, string]);
  const { agreed, groups, isUndecidable } = compareDigests(configuration, new Map(digests));
  return [agreed, groups.map(([, nodes]) => nodes.join("+")).join(" "), isUndecidable];
}

test("a digest is right if a majority of the voters has it; missing digests may still decide", () => {
  assert.equal(compare(THREE, ""), [null, "", false]);
  assert.equal(compare(THREE, "n1 a"), [null, "n1", false]);
  assert.equal(compare(THREE, "n1 a, n2 b"), [null, "n1 n2", false]);
  assert.equal(compare(THREE, "n1 a, n2 b, n3 b"), ["b", "n2+n3 n1", false]);
  assert.equal(compare(THREE, "n1 a, n2 b, n3 c"), [null, "n1 n2 n3", true]);
  assert.equal(compare(FIVE, "n1 a, n2 b, n3 b"), [null, "n2+n3 n1", false]);
  assert.equal(compare(FIVE, "n1 a, n2 b, n3 b, n4 a"), [null, "n1+n4 n2+n3", false]);
  assert.equal(compare(FIVE, "n1 a, n2 b, n3 b, n4 a, n5 c"), [null, "n1+n4 n2+n3 n5", true]);
  assert.equal(compare(FIVE, "n1 a, n2 b, n3 c, n4 d"), [null, "n1 n2 n3 n4", true]);
});

test("with two voters, different digests cannot be decided", () => {
  assert.equal(compare(configurationOf({ n1: "voter", n2: "voter" }), "n1 a, n2 b"), [null, "n1 n2", true]);
});

test("digests of learners are listed but do not count, and those of other nodes are ignored", () => {
  const withLearners = configurationOf({ n1: "voter", n2: "learner", n3: "learner" });
  assert.equal(compare(withLearners, "n1 a, n2 b, n3 b, n4 b"), ["a", "n2+n3 n1", false]);
});

test("during a membership change, a majority of the old voters and one of the new voters have to agree", () => {
  const joint = configurationOf({ n1: "voter", n2: "leaving", n3: "leaving", n4: "incoming", n5: "incoming" });
  const [agreed, , isUndecidable] = compare(joint, "n1 a, n2 a, n3 b, n4 b, n5 b");
  assert.equal([agreed, isUndecidable], [null, true]);
  assert.is(compare(joint, "n1 a, n2 a, n3 b, n4 a, n5 b")[0], "a");
});

test.run();
