/** Benchmarks `step` on a leader, from the proposal of commands until they are committed and applied. */

import { bench, do_not_optimize, group } from "mitata";
import {
  createConfiguration,
  createRaft,
  Log,
  logIndex,
  NO_TERM,
  type Raft,
  type RaftInput,
  step,
  term,
} from "../../../src/raft/index.ts";

const IDS = ["a", "b", "c"] as const;
const DATA = new Uint8Array(128);

interface Leader {
  readonly raft: Raft;
  nowMs: number;
}

function follower(): Raft {
  const config = {
    id: "a",
    incarnation: "a",
    heartbeatMs: 50,
    electionTimeoutMinMs: 300,
    electionTimeoutMaxMs: 600,
    earlyElectionDelayMaxMs: 10,
    maxAppendBytes: 1024 * 1024,
    maxAppendsInFlight: 64,
    maxAppendBytesInFlight: 4 * 1024 * 1024,
    maxLogCacheBytes: 1024 * 1024,
    maxClockDrift: null,
  };
  const members = IDS.map((id) => ({ id, url: `ws://${id}` }));
  const recovered = {
    hardState: { term: NO_TERM, votedFor: null, commitIndex: logIndex(0) },
    snapshot: { index: logIndex(0), term: NO_TERM, configuration: createConfiguration(members) },
    log: new Log(),
    configurations: [],
    needsReset: false,
    isAdmitted: true,
  };
  return createRaft(config, recovered, 0, 1);
}

/** Returns a leader that all servers have voted for. */
function elected(): Leader {
  const leader: Leader = { raft: follower(), nowMs: 600 };
  let events: RaftInput[] = [{ type: "link-up", peer: "b" }, { type: "link-up", peer: "c" }, { type: "tick" }];
  while (leader.raft.role.name !== "leader") {
    const effects = step(leader.raft, events, leader.nowMs);
    events = effects.persist === null ? [] : [{ type: "persisted", seq: effects.persist.seq }];
    for (const { to, message } of [...effects.messages, ...effects.messagesAfterPersist]) {
      if (message.type === "request-vote-response") events.push({ type: "message", from: "a", message });
      if (message.type !== "request-vote") continue;
      const { isPreVote, term: asked } = message;
      events.push({
        type: "message",
        from: to,
        message: { type: "request-vote-response", term: asked, isPreVote, rejection: null },
      });
    }
    leader.nowMs++;
  }
  return leader;
}

/** Proposes commands, and then passes the responses of the disk and the followers to the leader. */
function round({ raft, nowMs }: Leader, commands: number): void {
  const proposals = Array.from({ length: commands }, (_, ticket) => ({ type: "propose", ticket, data: DATA }) as const);
  const { persist, messages } = step(raft, proposals, nowMs);
  const events: RaftInput[] = persist === null ? [] : [{ type: "persisted", seq: persist.seq }];
  for (const { to, message } of messages) {
    if (message.type !== "append-entries") continue;
    const matchIndex = logIndex(message.prevLogIndex + message.entries.length);
    events.push({
      type: "message",
      from: to,
      message: { type: "append-entries-accepted", term: term(raft.term), matchIndex },
    });
  }
  const { commitIndex } = step(raft, events, nowMs);
  step(raft, [{ type: "applied", index: commitIndex }], nowMs);
}

group("commit commands of 128 bytes with two followers", () => {
  for (const commands of [1, 100]) {
    bench(`${commands} in a round`, function* () {
      const leader = elected();
      yield () => do_not_optimize(round(leader, commands));
    });
  }
});
