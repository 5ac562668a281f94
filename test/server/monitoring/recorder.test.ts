import * as assert from "uvu/assert";
import { EntryKind, logIndex, type Message, term } from "../../../src/raft/index.ts";
import { Recorder } from "../../../src/server/monitoring/recorder.ts";
import type { RecordedState, TimedRecord } from "../../../src/transport/protocol/recording.ts";
import { ManualClock } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("node: recorder");

const STATE: RecordedState = {
  type: "state",
  role: "follower",
  term: 1,
  leader: "n2",
  lastIndex: 0,
  lastTerm: 1,
  durableIndex: 0,
  commitIndex: 0,
  appliedIndex: 0,
  isDiskFull: false,
  isDisputed: false,
};

const read = (recorder: Recorder, after = 0): TimedRecord[] => JSON.parse(recorder.read(after).json);
const typesIn = (recorder: Recorder): string[] => read(recorder).map(({ type }) => type);

const heartbeat = (round: number): Message => ({
  type: "heartbeat",
  term: term(1),
  round,
  commitIndex: logIndex(0),
});

const request: Message = {
  type: "request-vote",
  term: term(2),
  isPreVote: false,
  isTransfer: false,
  lastLogIndex: logIndex(1),
  lastLogTerm: term(1),
};

test("a state is recorded when it changes, and at a high rate only 20 times per second", () => {
  const clock = new ManualClock();
  const recorder = new Recorder(clock);
  for (let i = 0; i < 3; i++) recorder.recordState({ ...STATE, lastIndex: 7 });
  assert.equal(typesIn(recorder), ["state"]);
  for (let i = 1; i <= 1_000; i++) {
    clock.advance(1);
    recorder.recordState({ ...STATE, lastIndex: i });
  }
  const states = read(recorder).filter(({ type }) => type === "state").length;
  assert.ok(states >= 38 && states <= 42, `recorded ${states} states`);
});

test("a new role or term is recorded at any rate", () => {
  const recorder = new Recorder(new ManualClock());
  for (let i = 1; i <= 100; i++) recorder.recordState({ ...STATE, term: i });
  assert.is(read(recorder).length, 100);
});

test("all votes and every tenth heartbeat are recorded, without the entries of AppendEntries", () => {
  const recorder = new Recorder(new ManualClock());
  for (let round = 1; round <= 20; round++) recorder.recordSent("n2", heartbeat(round));
  recorder.recordSent("n2", request);
  recorder.recordReceived("n2", request);
  recorder.recordReceived("n2", heartbeat(10));
  const entry = { index: logIndex(1), term: term(1), kind: EntryKind.command, data: new Uint8Array(100) };
  const position = { prevLogIndex: logIndex(0), prevLogTerm: term(0), leaderCommit: logIndex(0) };
  recorder.recordSent("n2", { type: "append-entries", term: term(1), ...position, entries: [entry] });
  const records = read(recorder).map(({ atMs, ...record }) => record);
  const vote = { type: "request-vote", term: 2, isPreVote: false };
  assert.equal(records, [
    { type: "sent", to: "n2", message: { type: "heartbeat", term: 1 } },
    { type: "sent", to: "n2", message: { type: "heartbeat", term: 1 } },
    { type: "sent", to: "n2", message: vote },
    { type: "received", from: "n2", message: vote },
    { type: "sent", to: "n2", message: { type: "append-entries", term: 1, prevLogIndex: 0, count: 1 } },
  ]);
});

test("the slowest commit and the slowest flush are recorded once per second", () => {
  const clock = new ManualClock();
  const recorder = new Recorder(clock);
  recorder.observeFlush(20);
  recorder.observeFlush(5);
  recorder.observeCommit(clock.nowMs());
  recorder.observeCommit(clock.nowMs() + 10);
  clock.advance(30);
  recorder.recordState(STATE);
  clock.advance(970);
  recorder.recordState(STATE);
  const durations = read(recorder).find(({ type }) => type === "durations");
  assert.equal(durations, { atMs: 1_700_000_001_000, type: "durations", commitMs: 30, flushMs: 20 });
});

test("8 MB are kept at most, and frequent events never replace elections", () => {
  const recorder = new Recorder(new ManualClock());
  recorder.recordSent("n2", request);
  const reason = "x".repeat(1_000);
  for (let i = 0; i < 10_000; i++) recorder.recordEvent({ type: "invalid-message", from: "n3", reason });
  let bytes = 0;
  let types = new Set<string>();
  for (let [after, hasMore] = [0, true]; hasMore;) {
    const page = recorder.read(after);
    bytes += page.json.length;
    types = new Set([...types, ...JSON.parse(page.json).map(({ type }: TimedRecord) => type)]);
    [after, hasMore] = [page.next, page.hasMore];
  }
  assert.ok(bytes > 5_000_000 && bytes < 8_000_000, `kept ${bytes} bytes`);
  assert.equal([...types], ["sent", "event"]);
});

test("a reader continues after the last record that it has, and begins again after a restart", () => {
  const recorder = new Recorder(new ManualClock());
  recorder.recordSent("n2", request);
  const { next } = recorder.read(0);
  assert.equal(read(recorder, next), []);
  recorder.recordSent("n3", request);
  assert.is(read(recorder, next).length, 1);
  assert.is(read(recorder, 99).length, 2);
});

test.run();
