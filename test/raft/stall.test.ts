/** After a stall of its process, a server waits for heartbeats before it starts an election: they may be unread. */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { heartbeat, requestVoteResponse } from "./messages.ts";
import { makeLeader, type Server, serverA } from "./server.ts";

const test = suite("raft: stall");

/** The server's process does not run for this time. */
function stall(server: Server, ms: number): void {
  server.clock.nowMs += ms;
  server.step({ type: "stalled" });
}

const countPreVotes = (server: Server): number =>
  server.events.filter(({ type }) => type === "pre-vote-started").length;

test("after a stall a follower waits for two heartbeat intervals before it starts an election", () => {
  const a = serverA();
  a.receive("b", heartbeat(1));
  stall(a, 10_000);
  assert.is(countPreVotes(a), 0);
  const { heartbeatMs } = a.config;
  assert.ok(a.deadlineMs >= a.clock.nowMs + 2 * heartbeatMs, "at least two intervals");
  assert.ok(a.deadlineMs <= a.clock.nowMs + 3 * heartbeatMs, "at most three intervals");
  a.receive("b", heartbeat(1));
  assert.ok(a.deadlineMs >= a.clock.nowMs + a.config.electionTimeoutMinMs);
  assert.is(a.role, "follower");
});

test("other inputs in the same step as the stall do not start an election", () => {
  const a = serverA();
  a.receive("b", heartbeat(1));
  a.clock.nowMs += 10_000;
  a.step({ type: "stalled" }, { type: "tick" }, { type: "read", ticket: 1, canUseLease: false });
  assert.is(countPreVotes(a), 0);
});

test("a follower starts an election if no heartbeat arrives after the stall", () => {
  const a = serverA();
  a.receive("b", heartbeat(1));
  stall(a, 10_000);
  a.waitForDeadline();
  assert.is(countPreVotes(a), 1);
});

test("a stall does not shorten the election timeout", () => {
  const a = serverA();
  a.receive("b", heartbeat(1));
  const { deadlineMs } = a;
  a.step({ type: "stalled" });
  assert.is(a.deadlineMs, deadlineMs);
});

test("servers that stalled together start their elections at different times", () => {
  const deadlines = ["a", "b", "c"].map((id) => {
    const server = serverA({}, {}, ["a", "b", "c"]);
    for (let i = 0; i < id.charCodeAt(0) - 97; i++) server.receive("b", heartbeat(1)); // Advances the random numbers.
    stall(server, 10_000);
    return server.deadlineMs;
  });
  assert.is(new Set(deadlines).size, 3);
});

test("a follower that has lost its link to the leader does not wait after a stall: all messages have been read", () => {
  const a = serverA();
  a.receive("b", heartbeat(1));
  a.step({ type: "link-lost", peer: "b" });
  stall(a, 10_000);
  assert.is(countPreVotes(a), 1);
});

test("a candidate waits for votes after a stall", () => {
  const a = serverA();
  a.waitForDeadline();
  assert.is(a.role, "pre-candidate");
  stall(a, 10_000);
  assert.is(countPreVotes(a), 1);
  a.receive("b", requestVoteResponse({ term: 1, isPreVote: true }));
  assert.is(a.role, "candidate");
});

test("a leader stays the leader after a stall, unless it has had no responses for two election timeouts", () => {
  const a = serverA();
  makeLeader(a);
  stall(a, 2 * a.config.electionTimeoutMinMs - 1);
  assert.is(a.role, "leader");
  assert.ok(a.deadlineMs <= a.clock.nowMs + a.config.electionTimeoutMinMs);
  stall(a, 10_000);
  assert.is(a.role, "follower");
});

test("a follower that stalls repeatedly starts an election in the end", () => {
  const a = serverA();
  a.receive("b", heartbeat(1));
  for (let i = 0; i < 100 && countPreVotes(a) === 0; i++) stall(a, a.config.electionTimeoutMaxMs);
  assert.is(countPreVotes(a), 1);
  for (let i = 0; i < 20; i++) {
    a.receive("b", heartbeat(1));
    stall(a, a.config.electionTimeoutMaxMs);
  }
  assert.is(countPreVotes(a), 1, "a heartbeat resets the number of stalls");
});

test.run();
