/**
 * The core never throws, whatever sequence of valid Raft messages it receives from members and others. An error would stop
 * the node.
 *
 *     SEED=17 node test/server/any-raft-message.test.ts      repeat one run
 *     RUNS=50000 node test/server/any-raft-message.test.ts   more runs
 */

// @slow

import * as process from "node:process";
import * as assert from "uvu/assert";
import { messageOf } from "../../src/base/errors.ts";
import {
  createConfiguration,
  createRaft,
  type Entry,
  EntryKind,
  encodeConfiguration,
  isResponse,
  Log,
  logIndex,
  type Message,
  type Raft,
  type RaftInput,
  step,
  term,
} from "../../src/raft/index.ts";
import { decodeMessage, encodeMessage } from "../../src/transport/protocol/raft-codec.ts";
import { suite } from "../support/suite.ts";

const test = suite("node: any Raft message");

const { SEED, RUNS = "1500" } = process.env;
const seeds = SEED === undefined ? Array.from({ length: Number(RUNS) }, (_, i) => i + 1) : [Number(SEED)];
const STEPS = 60;

type Below = (below: number) => number;

function randomFrom(seed: number): Below {
  let state = seed;
  return (below) => {
    state = (state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) % below;
  };
}

const members = createConfiguration(["a", "b", "c"].map((id) => ({ id, url: `ws://${id}:1` })));
const EMPTY = new Uint8Array(0);

/** A follower whose log has up to three entries after a snapshot that ends at entry 5. */
function follower(seed: number, below: Below): Raft {
  const log = new Log({ index: logIndex(5), term: term(3) });
  const entries = below(4);
  for (let index = 6; index < 6 + entries; index++)
    log.append({ index: logIndex(index), term: term(3), kind: EntryKind.command, data: EMPTY });
  const config = {
    id: "a",
    incarnation: "a",
    heartbeatMs: 50,
    electionTimeoutMinMs: 300,
    electionTimeoutMaxMs: 600,
    earlyElectionDelayMaxMs: 30,
    maxAppendBytes: 100,
    maxAppendsInFlight: 4,
    maxAppendBytesInFlight: 1_000,
    maxLogCacheBytes: 1_000_000,
    maxClockDrift: null,
  };
  const recovered = {
    hardState: { term: term(3), votedFor: null, commitIndex: logIndex(5 + below(entries + 1)) },
    snapshot: { index: logIndex(5), term: term(3), configuration: members },
    log,
    configurations: [],
    needsReset: false,
    isAdmitted: true,
  };
  return createRaft(config, recovered, 0, seed);
}

function anyMessage(raft: Raft, below: Below): Message | null {
  const number = (): number => (below(10) === 0 ? Number.MAX_SAFE_INTEGER - below(3) : below(raft.log.lastIndex + 2));
  const [anyTerm, anyIndex] = [() => term(number()), () => logIndex(number())];
  const currentTerm =
    below(50) === 0 ? anyTerm() : term(Math.min(Number.MAX_SAFE_INTEGER, raft.term + (below(12) === 0 ? 1 : 0)));
  const prevLogIndex = anyIndex();
  const prevLogTerm = below(4) === 0 ? anyTerm() : (raft.log.termAt(prevLogIndex) ?? term(0));
  const entries = Array.from({ length: below(4) }, (_, i): Entry => {
    const kind = below(4) === 0 ? EntryKind.configuration : EntryKind.command;
    const data = kind === EntryKind.command ? EMPTY : encodeConfiguration({ members: members.members.slice(below(4)) });
    return {
      index: logIndex(Math.min(prevLogIndex, 20) + 1 + i),
      term: term(prevLogTerm + (below(4) === 0 ? 1 : 0)),
      kind,
      data,
    };
  });
  const messages: Message[] = [
    {
      type: "request-vote",
      term: currentTerm,
      isPreVote: below(2) === 0,
      isTransfer: below(2) === 0,
      lastLogIndex: anyIndex(),
      lastLogTerm: anyTerm(),
    },
    {
      type: "request-vote-response",
      term: currentTerm,
      isPreVote: below(2) === 0,
      rejection: below(4) === 0 ? "outdated-log" : null,
    },
    {
      type: "append-entries",
      term: currentTerm,
      prevLogIndex,
      prevLogTerm,
      leaderCommit: anyIndex(),
      entries,
    },
    { type: "append-entries-accepted", term: currentTerm, matchIndex: anyIndex() },
    {
      type: "append-entries-rejected",
      term: currentTerm,
      prevLogIndex,
      conflictTerm: anyTerm(),
      conflictIndex: anyIndex(),
    },
    { type: "heartbeat", term: currentTerm, round: number(), commitIndex: anyIndex() },
    { type: "heartbeat-response", term: currentTerm, round: number() },
    { type: "timeout-now", term: currentTerm },
    { type: "install-snapshot", term: currentTerm, lastIndex: anyIndex(), lastTerm: anyTerm() },
    { type: "read-index", term: currentTerm, id: number() },
    { type: "read-index-response", term: currentTerm, id: number(), index: anyIndex() },
  ];
  // A leader receives mostly responses.
  const fitting = raft.role.name === "leader" && below(4) > 0 ? messages.filter(isResponse) : messages;
  const message = fitting[below(fitting.length)];
  try {
    return message === undefined ? null : decodeMessage(encodeMessage(message));
  } catch {
    return null; // A node rejects the message before it reaches the core.
  }
}

/** A granted vote, so that the node sometimes becomes the leader. */
function vote({ term: now, role }: Raft): Message {
  const isPreVote = role.name === "pre-candidate" && now < Number.MAX_SAFE_INTEGER;
  return { type: "request-vote-response", term: term(isPreVote ? now + 1 : now), isPreVote, rejection: null };
}

function anyEvent(raft: Raft, below: Below): RaftInput | null {
  const from = ["b", "c", "outsider"][below(3)] ?? "";
  switch (below(12)) {
    case 0:
      return { type: "link-up", peer: from };
    case 1:
      return { type: "link-lost", peer: from };
    case 2:
      return { type: "propose", ticket: 1, data: EMPTY };
    case 3:
      return { type: "persisted", seq: raft.persistSeq };
    case 4:
    case 5:
      return { type: "message", from, message: vote(raft) };
    default: {
      const message = anyMessage(raft, below);
      return message === null ? null : { type: "message", from, message };
    }
  }
}

test(`the core accepts any sequence of messages without an error (${seeds.length} runs)`, () => {
  let led = 0;
  for (const seed of seeds) {
    const below = randomFrom(seed);
    const raft = follower(seed, below);
    let nowMs = 0;
    const linked: RaftInput[] = ["b", "c"].map((peer) => ({ type: "link-up", peer }));
    step(raft, linked, nowMs);
    for (let i = 0; i < STEPS; i++) {
      const event = anyEvent(raft, below);
      nowMs += below(5) === 0 ? below(700) : 1;
      try {
        const { messagesAfterPersist } = step(raft, event === null ? [] : [event], nowMs);
        for (const { to, message } of messagesAfterPersist) {
          if (to === "a") step(raft, [{ type: "message", from: to, message }], nowMs);
        }
      } catch (error) {
        assert.unreachable(`SEED=${seed}, step ${i}, after ${JSON.stringify(event)}: ${messageOf(error)}`);
      }
      if (raft.role.name === "leader") led++;
    }
  }
  if (SEED === undefined) assert.ok(led > seeds.length, "the node is sometimes the leader");
});

test.run();
