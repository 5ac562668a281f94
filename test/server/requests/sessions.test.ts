/** Sessions in use do not expire. For the others the leader proposes to end them after a timeout. */

import * as assert from "uvu/assert";
import { Sessions } from "../../../src/server/requests/sessions.ts";
import type { Peer } from "../../../src/transport/actor-system/index.ts";
import { type EntryData, encodeEntryData } from "../../../src/transport/protocol/entry.ts";
import { suite } from "../../support/suite.ts";
import { createContext, createPeer } from "../context.ts";

const TIMEOUT_MS = 1_000;

/** A replicated state with sessions 1, 2, 3, … */
function setUp(count: number) {
  const watched: Peer[] = [];
  const actor = { watch: (peer: Peer) => void watched.push(peer) };
  const { clock, replicated, ...context } = createContext({ limits: { sessionTimeoutMs: TIMEOUT_MS }, actor });
  for (let index = 1; index <= count; index++) replicated.apply(index, encodeEntryData({ type: "open-session" }));
  const proposals: EntryData[] = [];
  const propose = (data: EntryData | Uint8Array): void => {
    if (!(data instanceof Uint8Array)) proposals.push(data);
  };
  const sessions = new Sessions({ ...context, clock, replicated }, { checkCommand: () => {} }, { propose });
  const moveTo = (ms: number): void => clock.advance(ms - clock.nowMs());
  /** The sessions that the leader proposes to end at this time. */
  const proposalsAt = (ms: number) => {
    moveTo(ms);
    sessions.expire(true);
    return proposals.splice(0).flatMap((proposal) => (proposal.type === "expire-sessions" ? [proposal.sessions] : []));
  };
  const expiredAt = (ms: number) => proposalsAt(ms).flat();
  const idsAt = (ms: number): number[] => expiredAt(ms).map(({ id }) => id);
  return { sessions, replicated, watched, moveTo, proposalsAt, expiredAt, idsAt };
}

const test = suite("node: sessions");

test("a session that a connection uses never expires", () => {
  const { sessions, idsAt } = setUp(1);
  sessions.hold(1, createPeer("a"));
  for (let nowMs = 0; nowMs < 10 * TIMEOUT_MS; nowMs += TIMEOUT_MS / 4) assert.equal(idsAt(nowMs), []);
});

test("a session without a connection expires after the timeout, and not before", () => {
  const { sessions, moveTo, idsAt, expiredAt } = setUp(1);
  const peer = createPeer("a");
  sessions.hold(1, peer);
  moveTo(5_000);
  sessions.handleLinkLost(peer);
  assert.equal(idsAt(5_000 + TIMEOUT_MS - 1), []);
  assert.equal(expiredAt(5_000 + TIMEOUT_MS), [{ id: 1, next: 1 }]);
});

test("the timeout of a session that was never used starts when the leader first checks it", () => {
  const { idsAt } = setUp(1);
  assert.equal(idsAt(7_000), []);
  assert.equal(idsAt(7_000 + TIMEOUT_MS - 1), []);
  assert.equal(idsAt(7_000 + TIMEOUT_MS), [1]);
});

test("a new leader restarts all timeouts", () => {
  const { sessions, idsAt } = setUp(1);
  assert.equal(idsAt(0), []);
  sessions.restartTimeouts();
  assert.equal(idsAt(TIMEOUT_MS), []);
  assert.equal(idsAt(2 * TIMEOUT_MS - 1), []);
  assert.equal(idsAt(2 * TIMEOUT_MS), [1]);
});

test("a session that has moved to another connection does not expire if the first one is lost", () => {
  const { sessions, idsAt } = setUp(1);
  const [first, second] = [createPeer("a"), createPeer("b")];
  sessions.hold(1, first);
  sessions.hold(1, second);
  sessions.handleLinkLost(first);
  assert.equal(idsAt(5 * TIMEOUT_MS), []);
  sessions.handleLinkLost(second);
  assert.equal(idsAt(6 * TIMEOUT_MS), [1]);
});

test("a connection may use several sessions, and all of them expire without it", () => {
  const { sessions, idsAt } = setUp(3);
  const peer = createPeer("a");
  for (const session of [1, 2, 3]) sessions.hold(session, peer);
  sessions.handleLinkLost(peer);
  assert.equal(idsAt(TIMEOUT_MS), [1, 2, 3]);
});

test("a session that is used again before its timeout does not expire", () => {
  const { sessions, idsAt } = setUp(1);
  const [before, after] = [createPeer("a"), createPeer("b")];
  sessions.hold(1, before);
  sessions.handleLinkLost(before);
  assert.equal(idsAt(TIMEOUT_MS - 1), []);
  sessions.hold(1, after);
  assert.equal(idsAt(2 * TIMEOUT_MS), []);
});

test("the node watches a connection from its first session on, and again after it was lost", () => {
  const { sessions, watched } = setUp(2);
  const peer = createPeer("a");
  sessions.hold(1, peer);
  sessions.hold(1, peer);
  sessions.hold(2, peer);
  assert.equal(watched, [peer]);
  sessions.handleLinkLost(peer);
  sessions.hold(1, peer);
  assert.is(watched.length, 2);
});

test("the proposal contains the next command number of the session, so that a session in use does not end", () => {
  const { replicated, expiredAt } = setUp(1);
  replicated.apply(
    2,
    encodeEntryData({ type: "commands", session: 1, floor: 1, first: 1, commands: [new Uint8Array(0)] }),
  );
  expiredAt(0);
  assert.equal(expiredAt(TIMEOUT_MS), [{ id: 1, next: 2 }]);
});

test("unknown sessions are forgotten with their connection, and ended ones at the next check", () => {
  const { sessions, replicated } = setUp(1);
  for (let i = 0; i < 100; i++) {
    const other = createPeer(`other ${i}`);
    sessions.hold(1_000 + i, other);
    sessions.handleLinkLost(other);
  }
  assert.is(sessions.size, 0);
  const client = createPeer("client");
  sessions.hold(1, client);
  sessions.hold(2, client); // Entry 2 may open it.
  assert.is(sessions.size, 2);
  replicated.apply(2, null);
  sessions.expire(false);
  assert.is(sessions.size, 1, "entry 2 opened no session");
});

test("all idle sessions are ended at once, with at most 1,000 in one entry", () => {
  const { proposalsAt } = setUp(2_500);
  proposalsAt(0);
  assert.equal(
    proposalsAt(TIMEOUT_MS).map(({ length }) => length),
    [1_000, 1_000, 500],
  );
});

test.run();
