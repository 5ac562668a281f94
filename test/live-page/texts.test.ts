/** Tests the sentences of the live page: verdicts, explanations and "What happened". */

// @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import { electionAt, findElections } from "../../src/live-page/browser/elections.ts";
import { explain, timeOfStep } from "../../src/live-page/browser/explanation.ts";
import { History } from "../../src/live-page/browser/history.ts";
import { momentAt } from "../../src/live-page/browser/moment.ts";
import { Playback } from "../../src/live-page/browser/playback.ts";
import { describe } from "../../src/live-page/browser/sentences.ts";
import { shellWord } from "../../src/live-page/browser/text.ts";
import { type Verdict, verdictOf, withApplication, withQuotas } from "../../src/live-page/browser/verdict.ts";
import { describeQuotas } from "../../src/machine/quota-use.ts";
import { suite } from "../support/suite.ts";
import {
  clusterWithElection,
  event,
  healthyCluster,
  IDS,
  membersWith,
  recording,
  START_MS,
  state,
  timed,
} from "./recordings.ts";

const test = suite("live page: texts");
const titleAt = (history: History, atMs: number): string => verdictOf(momentAt(history, START_MS + atMs)).title;

test("the verdict names the leader, or what is wrong", () => {
  assert.is(titleAt(healthyCluster(), 500), "Healthy. n1 leads.");
  const history = clusterWithElection();
  assert.is(titleAt(history, 2_005), "No leader.");
  assert.is(titleAt(history, 2_050), "No leader. n2 asks for votes.");
  assert.is(titleAt(history, 3_000), "It works, but n1 is down.");
  history.addSilence("n3", false);
  assert.is(titleAt(history, 5_000), "No majority. Nothing can be written.");
});

test("the verdict of a shared node names its process and its storage, also in a replay and without a leader", () => {
  const history = healthyCluster();
  const sharedNode = { storage: "/srv/shop", holder: "web-1, pid 7\n", processes: [], processCount: 0 };
  history.add({ ...recording("n1", []), sharedNode }, 0, START_MS + 1_000);
  const moment = momentAt(history, START_MS + 500);
  const { title, details } = verdictOf(moment);
  assert.equal([title, details], ["Healthy.", "The data is in /srv/shop. The node runs in web-1, pid 7\\n."]);
  assert.match(verdictOf({ ...moment, atMs: 0 }).details, "The node runs in an earlier process.");
  assert.is(verdictOf({ ...moment, leader: null }).title, "No process runs the node. Calls wait.");
});

test("the verdict names a quota that is nearly used, after any problem of the cluster", () => {
  const healthy = verdictOf(momentAt(healthyCluster(), START_MS + 500));
  const sizes = { stateBytes: 10, quotaBytes: 100, diskBytes: 69, diskQuotaBytes: 100 };
  const verdictIf = (changes: object, cluster = healthy) =>
    withQuotas(cluster, describeQuotas({ ...sizes, ...changes }));
  assert.is(verdictIf({}), healthy);
  assert.is(verdictIf({ stateBytes: 70 }).title, "The memory quota is nearly used.");
  assert.is(verdictIf({ diskBytes: 70 }).title, "The disk quota is nearly used.");
  assert.is(verdictIf({ diskQuotaBytes: 0 }).title, "New jobs are rejected, because snapshots fail.");
  const { title, details } = verdictIf({ diskBytes: 70 }, verdictOf(momentAt(clusterWithElection(), START_MS + 3_000)));
  assert.is(title, "It works, but n1 is down.");
  assert.match(details, /The disk quota is nearly used\.$/);
});

test("What happened names damaged payloads, their repair, and the queue that a quota rejects", () => {
  const history = new History();
  const records = [
    event(1, "payloads-damaged", { reason: "" }),
    event(2, "payloads-repaired", { from: "n2", count: 1 }),
    event(3, "disk-quota-exceeded", { machine: "queues", name: "mails" }),
  ];
  history.add(recording("n1", records), 0, START_MS + 10);
  assert.equal(
    describe(history, []).map(({ text, details }) => `${text} ${details}`.trim()),
    [
      "The disk of n1 has damaged the data of jobs.",
      "n1 replaced damaged data by the copy of n2.",
      "The disk quota is full on n1. It rejects more data of mails.",
    ],
  );
});

test("the verdict gives the command to type", () => {
  const { advice } = verdictOf(momentAt(clusterWithElection(), START_MS + 3_000));
  assert.is(advice?.command, "npx --no-install conclave node --id n1 --data-dir <its folder>");
});

test("in the demo, the advice is the command of the REPL that brings the node back", () => {
  const moment = momentAt(clusterWithElection(), START_MS + 3_000);
  const commandIf = (changes: object): string | undefined =>
    verdictOf(moment, { n1: { isRunning: true, isPaused: false, isIsolated: false, ...changes } }).advice?.command;
  assert.is(commandIf({ isRunning: false }), "restart n1");
  assert.is(commandIf({ isPaused: true }), "resume n1");
  assert.is(commandIf({ isIsolated: true }), "reconnect n1");
  assert.is(commandIf({}), undefined, "a node that is starting needs no command");
});

test("a node that the browser cannot read is not down if other nodes have a link to it", () => {
  const history = new History();
  const links = ["n1", "n3"].map((peer) => event(0, "link-up", { peer }));
  history.add(recording("n2", [...links, state(10)]), 0, START_MS + 1_000);
  history.addSilence("n1", true);
  history.addSilence("n3", true);
  const { title, details } = verdictOf(momentAt(history, START_MS + 500));
  assert.is(title, "Healthy. n1 leads.");
  assert.match(details, "no records of n3");
});

test("nodes that have never responded to the page are down if no other node has a link to them", () => {
  const history = new History();
  // It followed n3 before, and has recorded nothing about links in the last minutes.
  const records = [state(0, { leader: "n3" }), state(10, { leader: null, role: "pre-candidate" })];
  history.add(recording("n1", records, { members: membersWith(["n1"]) }), 0, START_MS + 1_000);
  assert.is(titleAt(history, 500), "No majority. Nothing can be written.");
});

test("a node without contact with the leader does not count, although it responds to the page", () => {
  const history = healthyCluster();
  history.add(recording("n3", [state(1_100, { leader: null, role: "pre-candidate" })]), 0, START_MS + 3_000);
  const { title, details } = verdictOf(momentAt(history, START_MS + 2_900));
  assert.is(title, "It works, but n3 has no contact with the leader.");
  assert.match(details, "2 of 3 voters take part. If one more fails, writes stop.");
});

test("if no leader is elected for seconds, the verdict says what to do", () => {
  const leaderless = { leader: null, role: "pre-candidate" } as const;
  const history = healthyCluster();
  for (const id of IDS) history.add(recording(id, [state(2_000, leaderless)]), 0, START_MS + 9_000);
  assert.is(titleAt(history, 3_000), "No leader. n1, n2 and n3 ask for votes.");
  assert.is(titleAt(history, 9_000), "No leader for 7 s. Nothing can be written.");

  const first = new History();
  const members = membersWith(["n1", "n2"]);
  for (const id of ["n1", "n2"]) {
    const empty = state(0, { leader: null, commitIndex: 0 });
    first.add(recording(id, [empty], { members }), 0, START_MS + 9_000);
  }
  const { advice } = verdictOf(momentAt(first, START_MS + 9_000));
  assert.is(advice?.command, "npx --no-install conclave node --id n3 --data-dir <its folder>");
});

test("a node that runs without its data does not count until it has a copy", () => {
  const history = healthyCluster();
  history.addSilence("n1", true);
  const joining = state(2_000, { role: "joining", leader: null, commitIndex: 0 });
  history.add(recording("n2", [joining]), 0, START_MS + 9_000);
  history.add(recording("n3", [state(2_000, { leader: null })]), 0, START_MS + 9_000);
  const { title, details } = verdictOf(momentAt(history, START_MS + 9_000));
  assert.is(title, "No majority. Nothing can be written.");
  assert.match(details, "n1 does not respond. n2 runs without the data it had. 2 of 3 nodes are needed, 1 is left.");
});

test("a full disk is a problem, although the node responds", () => {
  const history = healthyCluster();
  history.add(recording("n3", [state(600, { isDiskFull: true })]), 0, START_MS + 1_100);
  assert.is(titleAt(history, 700), "It works, but the disk of n3 is full.");
  history.add(recording("n2", [state(600, { isDiskFull: true })]), 0, START_MS + 1_100);
  assert.is(titleAt(history, 700), "Writes wait: the disks of n2 and n3 are full.");
});

test("states that differ without a majority are a problem, although all nodes respond", () => {
  const history = healthyCluster();
  history.add(recording("n3", [state(600, { isDisputed: true })]), 0, START_MS + 1_100);
  assert.is(titleAt(history, 700), "The states of the nodes differ.");
});

test("an election is found with its cause, and explained step by step", () => {
  const history = clusterWithElection();
  const elections = findElections(history);
  const [election] = elections;
  assert.is(elections.length, 1);
  assert.is(election?.cause, "leader-lost");
  assert.is(election?.previous, "n1");
  assert.is(election?.fromMs, START_MS + 2_000);
  const stepAt = (atMs: number): string | undefined => {
    const moment = momentAt(history, START_MS + atMs);
    const { steps, step } = explain(history, moment, electionAt(elections, moment.atMs));
    return steps[step];
  };
  assert.equal([1_900, 2_005, 2_020, 2_050, 2_095, 2_130].map(stepAt), [
    undefined,
    "Leader lost",
    "Pre-vote",
    "Vote",
    "Majority",
    "Log continues",
  ]);
});

test("a term in which the votes were split is explained", () => {
  const history = healthyCluster();
  history.addSilence("n1", true);
  const started = (atMs: number, term: number) => event(atMs, "election-started", { term, isTransfer: false });
  const lost = (atMs: number) => [
    event(atMs, "link-lost", { peer: "n1", code: 1006, reason: "" }),
    event(atMs + 10, "pre-vote-started", { term: 1, reason: "leader-link-lost" }),
  ];
  const waiting = state(2_060, { leader: null, term: 2 });
  const won = event(2_140, "leader-elected", { term: 3, votes: ["n2", "n3"] });
  const two = [...lost(2_000), started(2_040, 2), waiting, started(2_130, 3), won];
  history.add(recording("n2", two), 0, START_MS + 4_000);
  history.add(recording("n3", [...lost(2_001), started(2_041, 2), waiting]), 0, START_MS + 4_000);
  const elections = findElections(history);
  const textAt = (atMs: number): string =>
    explain(history, momentAt(history, START_MS + atMs), electionAt(elections, START_MS + atMs)).text;
  assert.match(textAt(2_005), /^n1, the leader, is lost/);
  assert.match(textAt(2_050), /^n2 and n3 are candidates at the same time/);
  assert.match(textAt(2_100), /^No candidate got a majority in term 2/);
  assert.match(describe(history, elections).at(-1)?.details ?? "", /No candidate got a majority in term 2\.$/);
});

test("a term does not count as failed because the records of its leader have ended with the process", () => {
  const history = new History();
  const records = [
    event(0, "election-started", { term: 1, isTransfer: false }),
    event(10, "following", { term: 1, leader: "n1" }),
    event(2_000, "election-started", { term: 2, isTransfer: false }),
    event(2_010, "leader-elected", { term: 2, votes: ["n2", "n3"] }),
  ];
  history.add(recording("n2", records), 0, START_MS + 4_000);
  assert.equal(
    findElections(history).map(({ fromMs, failed }) => [fromMs - START_MS, failed.size]),
    [[2_000, 0]],
  );
});

test("each step of an election can be shown", () => {
  const history = clusterWithElection();
  const [election] = findElections(history);
  assert.ok(election);
  const times = [0, 1, 2, 3, 4].map((step) => timeOfStep(history, election, step));
  assert.equal(times, times.toSorted());
  assert.not(times.includes(null));
});

test("the explanation of an election ends with the time until writes continued, which does not change", () => {
  const history = clusterWithElection();
  const elections = findElections(history);
  const textAt = (atMs: number): string =>
    explain(history, momentAt(history, START_MS + atMs), electionAt(elections, START_MS + atMs)).text;
  assert.match(textAt(2_125), /Writes continue, 120 ms after n1 was lost\.$/);
  assert.is(textAt(2_145), textAt(2_125));
});

test("a snapshot is explained where it is mentioned", () => {
  const history = healthyCluster();
  history.add(recording("n3", [event(500, "snapshot-installed", { index: 8 })]), 0, START_MS + 1_000);
  const [sentence] = describe(history, []);
  assert.match(sentence?.details ?? "", /copy of the data up to entry 8/);
});

test("the list of events says what happened, oldest first", () => {
  const history = clusterWithElection();
  const texts = describe(history, findElections(history)).map(({ text, details }) => `${text} ${details}`.trim());
  assert.equal(texts, ["n1 went down.", "n2 leads term 2. Elected by n2 and n3, 90 ms after n1 was lost."]);
});

test("the other nodes know when a node went down that never responded to the page", () => {
  const history = new History();
  const lost = { peer: "n1", code: 1006, reason: "" };
  history.add(recording("n2", [state(0, { leader: "n3" }), event(300, "link-lost", lost)]), 0, START_MS + 1_000);
  history.addSilence("n1", true);
  assert.equal(
    describe(history, []).map(({ atMs, text }) => [atMs, text]),
    [[START_MS + 300, "n1 went down."]],
  );
});

test("live playback slows down for an election, and then catches up", () => {
  const elections = findElections(clusterWithElection());
  const playback = new Playback();
  playback.follow(START_MS + 1_900);
  playback.advance(500, START_MS + 2_400, elections);
  assert.is(playback.atMs, START_MS + 1_980, "it does not skip the start of the election");
  playback.advance(100, START_MS + 2_500, elections);
  assert.ok(playback.rate < 0.05);
  assert.not(playback.isPresent(START_MS + 2_500), "a slow election is the past from its start");
  for (let i = 0; i < 400; i++) playback.advance(100, START_MS + 2_500 + i * 100, elections);
  assert.is(playback.rate, 1);
  assert.ok(playback.isLive && playback.atMs > START_MS + 41_500);
  assert.ok(playback.isPresent(START_MS + 42_400));
});

test("of an election with many votes, live playback shows only the last 30 seconds slowly", () => {
  const history = clusterWithElection();
  const requests = Array.from({ length: 60 }, (_, i) =>
    timed(2_012 + i, { type: "sent", to: "n3", message: { type: "request-vote", term: 2, isPreVote: true } }),
  );
  history.add(recording("n2", requests), 0, START_MS + 4_000);
  const [election] = findElections(history);
  const shownMs = election?.paces.reduce((sum, pace) => sum + pace.shownMs, 0) ?? 0;
  assert.ok(shownMs > 25_000 && shownMs <= 30_000, `${shownMs} ms`);
  assert.ok(election !== undefined && election.slowFromMs > START_MS + 2_012);
  assert.is(election.paces.at(-1)?.toMs, election.slowToMs);
});

test("a name in a command that users copy is one word for the shell", () => {
  assert.equal(["n1", "ws://10.0.0.1:7101"].map(shellWord), ["n1", "ws://10.0.0.1:7101"]);
  assert.equal(["n1; reboot", "$(id)'"].map(shellWord), ["'n1; reboot'", "'$(id)'\\'''"]);
});

test("the headline is healthy only if the jobs are known to run well, and a problem of the cluster comes first", () => {
  const healthy = { level: "ok", title: "Healthy.", details: "It leads.", advice: null } as const;
  const degraded = { ...healthy, level: "warn", title: "It works, but n2 is down." } as const;
  const calm = { trouble: null, queues: [], queueCount: 1, failedCount: 2, others: null, period: "hour" };
  const trouble = { title: "Jobs fail.", details: "Many.", link: { text: "Show", command: ["queues"] } };
  const textOf = ({ level, title, details }: Verdict): string => `${level}: ${title} ${details}`;
  assert.equal(
    [null, "No response.", calm, { ...calm, trouble }].map((state) => textOf(withApplication(healthy, state))),
    [
      "warn: Connecting … ",
      "warn: The queues can't be read. No response.",
      "ok: Healthy. It leads. 2 jobs that have failed earlier are kept.",
      "warn: Jobs fail. Many.",
    ],
  );
  assert.is(textOf(withApplication(degraded, { ...calm, trouble })), `${textOf(degraded)} Jobs fail.`);
});

test.run();
