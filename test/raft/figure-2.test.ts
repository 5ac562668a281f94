/** Each rule of Figure 2 of the paper. */

// @node-only

import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import {
  appendEntries,
  appendEntriesAccepted,
  appendEntriesRejected,
  entriesOf,
  first,
  heartbeat,
  heartbeatResponse,
  ofType,
  recipientsOf,
  requestVote,
  requestVoteResponse,
  single,
} from "./messages.ts";
import { commandsOf, makeLeader, serverA } from "./server.ts";

const test = suite("raft: Figure 2");

test("state: currentTerm, votedFor and the log are on stable storage before a server responds to RPCs", () => {
  const a = serverA();
  a.isDiskSlow = true;

  assert.equal(a.receive("b", requestVote({ term: 1, last: [0, 0] })), [], "no vote before it is durable");
  assert.equal(a.fsync(), [{ to: "b", message: requestVoteResponse({ term: 1 }) }]);
  assert.is(a.disk.hardState.term, 1);
  assert.is(a.disk.hardState.votedFor, "b");

  assert.equal(
    a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1] })),
    [],
    "no acknowledgement before the entries are durable",
  );
  assert.equal(a.fsync(), [{ to: "b", message: appendEntriesAccepted(1, 1) }]);
  assert.equal(a.durableTerms, [1]);
});

test("state: a leader's nextIndex starts after its last entry and its matchIndex at 0", () => {
  const a = serverA({ log: [1, 1, 2] });
  const probes = ofType(makeLeader(a), "append-entries");

  assert.equal(
    probes.map(({ prevLogIndex, prevLogTerm }) => [prevLogIndex, prevLogTerm]),
    [
      [3, 2],
      [3, 2],
    ],
  );
  assert.is(a.raft.commitIndex, 0, "no follower is known to have any entry");
});

test("AppendEntries 1: rejected with the current term if the sender's term is lower", () => {
  const a = serverA({ log: [1], term: 3 });
  const response = single(a.receive("b", appendEntries({ term: 2, prev: [1, 1], entries: [2] })));

  assert.is(response.term, 3);
  assert.is.not(response.type, "append-entries-accepted");
  assert.equal(a.terms, [1]);
});

test("AppendEntries 2: rejected if the log has no entry at prevLogIndex whose term is prevLogTerm", () => {
  const a = serverA({ log: [1, 1] });

  assert.equal(
    single(a.receive("b", appendEntries({ term: 2, prev: [3, 1], entries: [2] }))),
    appendEntriesRejected(2, 3, 3),
  );
  assert.equal(
    single(a.receive("b", appendEntries({ term: 2, prev: [2, 2], entries: [2] }))),
    appendEntriesRejected(2, 2, 1, 1),
  );
  assert.equal(a.terms, [1, 1]);
});

test("AppendEntries 3: an existing entry that conflicts with a new one is deleted with all that follow it", () => {
  const a = serverA({ log: [1, 1, 2, 2, 2] });
  const response = single(a.receive("b", appendEntries({ term: 3, prev: [2, 1], entries: [3] })));

  assert.equal(response, appendEntriesAccepted(3, 3));
  assert.equal(a.terms, [1, 1, 3]);
  assert.equal(a.durableTerms, [1, 1, 3]);
});

test("AppendEntries 4: new entries not already in the log are appended", () => {
  const a = serverA({ log: [1, 1] });
  const response = single(a.receive("b", appendEntries({ term: 2, prev: [1, 1], entries: [1, 2, 2] })));

  assert.equal(response, appendEntriesAccepted(2, 4));
  assert.equal(a.terms, [1, 1, 2, 2]);
});

test("AppendEntries 5: the commit index becomes the minimum of leaderCommit and the index of the last new entry", () => {
  const a = serverA({ log: [1, 1, 1] });

  a.receive("b", appendEntries({ term: 2, prev: [1, 1], commit: 1 }));
  assert.is(a.raft.commitIndex, 1);
  a.receive("b", appendEntries({ term: 2, prev: [1, 1], entries: [1], commit: 9 }));
  assert.is(a.raft.commitIndex, 2, "entry 3 may differ from the leader's");
});

test("RequestVote 1: rejected with the current term if the candidate's term is lower", () => {
  const a = serverA({ term: 3 });
  const response = single(a.receive("b", requestVote({ term: 2, last: [5, 2] })));

  assert.equal(response, requestVoteResponse({ term: 3, rejection: "outdated-term" }));
});

test("RequestVote 2: granted if votedFor is null or the candidate, and its log is at least as up-to-date", () => {
  const a = serverA({ log: [1, 1] });

  assert.equal(single(a.receive("b", requestVote({ term: 2, last: [2, 1] }))), requestVoteResponse({ term: 2 }));
  assert.equal(
    single(a.receive("b", requestVote({ term: 2, last: [2, 1] }))),
    requestVoteResponse({ term: 2 }),
    "the same candidate again",
  );
  assert.equal(
    single(a.receive("c", requestVote({ term: 2, last: [2, 1] }))),
    requestVoteResponse({ term: 2, rejection: "already-voted" }),
  );
});

test("all servers: committed entries are applied in order, and once", () => {
  const a = serverA();
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1, 1, 1], commit: 2 }));
  a.receive("b", appendEntries({ term: 1, prev: [3, 1], commit: 3 }));
  a.receive("b", appendEntries({ term: 1, prev: [0, 0], entries: [1, 1, 1], commit: 2 }));

  assert.equal(a.applied, entriesOf([1, 1, 1]));
});

test("all servers: a server that receives a higher term in any message becomes a follower in that term", () => {
  const messages = [
    appendEntries({ term: 7, prev: [0, 0] }),
    heartbeat(7),
    requestVote({ term: 7, last: [9, 6], isTransfer: true }),
    requestVoteResponse({ term: 7, rejection: "outdated-term" }),
    appendEntriesAccepted(7, 1),
    appendEntriesRejected(7, 1, 1),
    heartbeatResponse(7, 0),
  ];
  for (const message of messages) {
    const leader = serverA();
    makeLeader(leader);
    const candidate = serverA();
    candidate.waitForDeadline();
    candidate.receive("b", requestVoteResponse({ term: 1, isPreVote: true }));
    assert.is(candidate.role, "candidate");

    for (const server of [leader, candidate, serverA()]) {
      server.receive("b", message);
      assert.is(server.role, "follower", message.type);
      assert.is(server.raft.term, 7, message.type);
      assert.is(server.disk.hardState.term, 7, message.type);
    }
  }
});

test("followers: an election timeout without a message from the leader starts a pre-vote", () => {
  const a = serverA({ log: [1] });
  const requests = ofType(a.waitForDeadline(), "request-vote");

  assert.equal(
    requests,
    [0, 1].map(() => requestVote({ term: 2, isPreVote: true, last: [1, 1] })),
  );
  assert.is(a.raft.term, 1);
});

test("followers: AppendEntries, heartbeats and a granted vote restart the election timeout", () => {
  for (const message of [
    appendEntries({ term: 1, prev: [0, 0] }),
    heartbeat(1),
    requestVote({ term: 1, last: [0, 0] }),
  ]) {
    const a = serverA();
    a.clock.nowMs = a.deadlineMs - 1;
    a.receive("b", message);

    assert.ok(a.deadlineMs >= a.clock.nowMs + a.config.electionTimeoutMinMs, message.type);
  }
});

test("followers: a rejected vote does not restart the election timeout", () => {
  const a = serverA({ log: [1, 1] });
  const { deadlineMs } = a;
  a.receive("b", requestVote({ term: 2, last: [1, 1] }));

  assert.is(a.deadlineMs, deadlineMs);
});

test("candidates: to start an election, increment the term, vote for itself, reset the timer and ask all others", () => {
  const a = serverA({ log: [1] });
  a.waitForDeadline();
  const sent = a.receive("b", requestVoteResponse({ term: 2, isPreVote: true }));

  assert.is(a.role, "candidate");
  assert.is(a.raft.term, 2);
  assert.is(a.disk.hardState.votedFor, "a");
  assert.ok(a.deadlineMs >= a.clock.nowMs + a.config.electionTimeoutMinMs);
  assert.equal(recipientsOf(sent, "request-vote"), ["b", "c"]);
  assert.equal(first(ofType(sent, "request-vote")), requestVote({ term: 2, last: [1, 1] }));
});

test("candidates: a candidate becomes the leader with the votes of a majority, and not before", () => {
  const a = serverA({}, {}, ["a", "b", "c", "d", "e"]);
  a.waitForDeadline();
  for (const peer of ["b", "c"]) a.receive(peer, requestVoteResponse({ term: 1, isPreVote: true }));
  a.receive("b", requestVoteResponse({ term: 1 }));
  assert.is(a.role, "candidate", "two votes of five");

  a.receive("c", requestVoteResponse({ term: 1 }));
  assert.is(a.role, "leader", "three votes of five");
});

test("candidates: a candidate that receives AppendEntries from the leader of its term becomes a follower", () => {
  const a = serverA();
  a.waitForDeadline();
  a.receive("b", requestVoteResponse({ term: 1, isPreVote: true }));
  assert.is(a.role, "candidate");

  a.receive("c", appendEntries({ term: 1, prev: [0, 0] }));
  assert.is(a.role, "follower");
  assert.is(a.raft.term, 1);
});

test("candidates: an election timeout that elapses starts a new election", () => {
  const a = serverA();
  a.waitForDeadline();
  a.receive("b", requestVoteResponse({ term: 1, isPreVote: true }));
  assert.is(a.role, "candidate");

  const sent = a.waitForDeadline();
  assert.equal(first(ofType(sent, "request-vote")), requestVote({ term: 2, isPreVote: true, last: [0, 0] }));
  a.receive("b", requestVoteResponse({ term: 2, isPreVote: true }));
  assert.is(a.raft.term, 2);
});

test("leaders: a new leader sends AppendEntries to all servers at once, and then heartbeats while idle", () => {
  const a = serverA();
  assert.equal(recipientsOf(makeLeader(a), "append-entries"), ["b", "c"]);

  const wonMs = a.clock.nowMs;
  const heartbeats = recipientsOf(a.waitForDeadline(), "heartbeat");
  assert.is(a.clock.nowMs, wonMs + a.config.heartbeatMs);
  assert.equal(heartbeats, ["b", "c"]);
});

test("leaders: a command is appended to the local log, and applied once it is committed", () => {
  const a = serverA();
  makeLeader(a);
  a.propose("x = 1", 77);

  assert.equal(a.proposals, [{ ticket: 77, index: 2, term: 1 }]);
  assert.equal(a.durableTerms, [1, 1]);
  assert.equal(commandsOf(a), []);

  a.receive("b", appendEntriesAccepted(1, 2));
  assert.equal(commandsOf(a), ["x = 1"]);
});

test("leaders: AppendEntries contains the entries from the follower's nextIndex on", () => {
  const a = serverA();
  makeLeader(a);
  a.receive("b", appendEntriesAccepted(1, 1));
  const request = first(ofType(a.propose("x = 1"), "append-entries", "b"));

  assert.equal([request.prevLogIndex, request.prevLogTerm], [1, 1]);
  assert.equal(
    request.entries.map(({ index }) => index),
    [2],
  );
});

test("leaders: a success advances nextIndex and matchIndex", () => {
  const a = serverA({ log: [1, 1] });
  makeLeader(a);
  assert.equal(a.receive("b", appendEntriesAccepted(2, 3)), [], "nothing more to send");

  const request = first(ofType(a.propose("x = 1"), "append-entries", "b"));
  assert.is(request.prevLogIndex, 3);
});

test("leaders: a failure decreases nextIndex, and AppendEntries is sent again", () => {
  const a = serverA({ log: [1, 1, 1] });
  makeLeader(a);
  const retry = first(ofType(a.receive("b", appendEntriesRejected(2, 3, 2)), "append-entries", "b"));

  assert.is(retry.prevLogIndex, 1);
  assert.equal(
    retry.entries.map(({ term }) => term),
    [1, 1, 2],
  );
});

test("leaders: commitIndex becomes N once a majority has matchIndex >= N and entry N is of the current term", () => {
  const a = serverA({ log: [1, 1] }, {}, ["a", "b", "c", "d", "e"]);
  makeLeader(a);
  a.receive("b", appendEntriesAccepted(2, 3));
  assert.is(a.raft.commitIndex, 0, "two of five");

  a.receive("c", appendEntriesAccepted(2, 2));
  assert.is(a.raft.commitIndex, 0, "three of five, but entry 2 is of an earlier term");

  a.receive("d", appendEntriesAccepted(2, 3));
  assert.is(a.raft.commitIndex, 3, "three of five have the no-op of term 2, which commits all earlier entries");
});

test.run();
