/** Elections whose flushes take longer than the election timeout (paper, 5.6). */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { heartbeat, requestVote, requestVoteResponse, single } from "./messages.ts";
import { DEFAULTS, type Server, serverA } from "./server.ts";

const test = suite("raft: slow disk");

const FLUSH_MS = 2 * DEFAULTS.electionTimeoutMaxMs;
const IN_PROGRESS = requestVoteResponse({ term: 1, isPreVote: true, rejection: "election-in-progress" });
const GRANTED = requestVoteResponse({ term: 2, isPreVote: true });

function startElection(a: Server): void {
  a.waitForDeadline();
  a.receive("b", requestVoteResponse({ term: a.raft.term + 1, isPreVote: true }));
  assert.is(a.role, "candidate");
}

function pass(a: Server, ms: number): void {
  const endMs = a.clock.nowMs + ms;
  while (a.deadlineMs <= endMs) a.waitForDeadline();
  a.clock.nowMs = endMs;
}

/** Returns a server that is writing its vote for "b" in term 1. */
function slowVoter(): Server {
  const a = serverA();
  a.isDiskSlow = true;
  a.receive("b", requestVote({ term: 1, last: [0, 0] }));
  return a;
}

const askForPreVote = (a: Server, from: string) =>
  single(a.receive(from, requestVote({ term: 2, isPreVote: true, last: [0, 0] })));

test("a candidate waits for its own flush, and then for two such flushes of a voter", () => {
  const a = serverA();
  a.isDiskSlow = true;
  startElection(a);
  pass(a, FLUSH_MS);
  a.fsync();
  pass(a, 2 * FLUSH_MS - 1);
  a.receive("b", requestVoteResponse({ term: 1 }));

  assert.equal([a.role, a.raft.term], ["leader", 1]);
});

test("a voter rejects pre-votes while it writes its vote, and while the others may still write theirs", () => {
  const a = slowVoter();
  pass(a, FLUSH_MS);
  assert.equal(askForPreVote(a, "c"), IN_PROGRESS);
  a.fsync();
  pass(a, 2 * FLUSH_MS - 1);
  assert.equal(askForPreVote(a, "c"), IN_PROGRESS);
  pass(a, 1);
  assert.equal(askForPreVote(a, "c"), GRANTED);
});

test("a voter grants a pre-vote at once to its own candidate, which has given up the election", () => {
  assert.equal(askForPreVote(slowVoter(), "b"), GRANTED);
});

test("a voter does not wait for the votes of an election that has a winner", () => {
  const a = slowVoter();
  pass(a, FLUSH_MS);
  a.fsync();
  a.receive("b", heartbeat(1));
  a.step({ type: "link-lost", peer: "b" });

  assert.equal(askForPreVote(a, "c"), GRANTED);
});

test("a write that has waited for an hour delays the next election by a few timeouts only", () => {
  const a = slowVoter();
  a.clock.nowMs += 3_600_000;
  a.fsync();

  assert.ok(a.deadlineMs - a.clock.nowMs <= 5 * DEFAULTS.electionTimeoutMaxMs);
});

test("a candidate waits twice as long after each election that has timed out, up to a limit", () => {
  const a = serverA();
  for (const factor of [1, 2, 4, 8, 16, 32, 32]) {
    startElection(a);
    const timeoutMs = (a.deadlineMs - a.clock.nowMs) / factor;
    assert.ok(timeoutMs >= DEFAULTS.electionTimeoutMinMs && timeoutMs <= DEFAULTS.electionTimeoutMaxMs, `${factor}`);
  }
});

test("a new leader whose followers are still writing stays until they could have responded to its first heartbeat", () => {
  const a = serverA();
  startElection(a);
  a.receive("b", requestVoteResponse({ term: 1 }));
  a.clock.nowMs += DEFAULTS.electionTimeoutMinMs + 1; // Real timers are late.
  a.tick();
  assert.is(a.role, "leader");

  pass(a, DEFAULTS.electionTimeoutMinMs);
  assert.is(a.role, "follower");
});

test.run();
