/** Recording a cluster, and replaying what was recorded. */

import * as path from "node:path";
import { Readable } from "node:stream";
import { isDeepStrictEqual } from "node:util";
import * as assert from "uvu/assert";
import { type Environment, realEnvironment } from "../../../src/index.ts";
import { DEFAULT_LIMITS } from "../../../src/platform/limits.ts";
import { createSecurity } from "../../../src/platform/security/create-security.ts";
import { type CapturedRaft, captureRaft, type Raft } from "../../../src/raft/index.ts";
import { Captures } from "../../../src/server/monitoring/captures.ts";
import { History } from "../../../src/server/ui/browser/history.ts";
import { VERSION } from "../../../src/server/version.ts";
import { readIncident } from "../../../src/storage/index.ts";
import { alignClocks, type RecordingAnswer } from "../../../src/tools/cli/incident/clocks.ts";
import { decodePiece, encodePiece } from "../../../src/tools/cli/incident/pieces.ts";
import { type IncidentOptions, recordIncident } from "../../../src/tools/cli/incident/recorder.ts";
import { replay } from "../../../src/tools/cli/incident/replay.ts";
import { type NodeSummary, Summary } from "../../../src/tools/cli/incident/summary.ts";
import type { NodeAnswer } from "../../../src/transport/protocol/node.ts";
import type { RecordedMessage, TimedRecord } from "../../../src/transport/protocol/recording.ts";
import { createContext } from "../../server/context.ts";
import { CLUSTER, type InProcessCluster, withNodes } from "../../server/in-process.ts";
import { recording, START_MS, timed } from "../../server/ui/recordings.ts";
import { Events } from "../../support/network.ts";
import { secretFor, withSecureCluster } from "../../support/secure-cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("cli: incident");

/** The state of a core after every step. */
class StateLog {
  readonly states: CapturedRaft[] = [];
  #raft: Raft | null = null;

  readonly onStart = (raft: Raft): void => {
    this.#raft = raft;
  };

  /** The node reads its clock before every step. At that time, the core has the state after the last one. */
  readonly environment: Environment = {
    ...realEnvironment,
    clock: {
      ...realEnvironment.clock,
      nowMs: () => {
        if (this.#raft !== null && this.#raft.nowMs !== this.states.at(-1)?.nowMs) {
          this.states.push(structuredClone(captureRaft(this.#raft)));
        }
        return realEnvironment.clock.nowMs();
      },
    },
  };
}

interface Recording {
  readonly file: string;
  /** The names of nodes whose recording has started, or the codes of errors. */
  readonly changes: Events<string>;
  stop(): Promise<void>;
}

function record(folder: string, urls: readonly string[], options: Partial<IncidentOptions> = {}): Recording {
  const file = path.join(folder, "a.conclave");
  const stopping = new AbortController();
  const changes = new Events<string>();
  const recording = recordIncident(
    {
      environment: realEnvironment,
      cluster: CLUSTER,
      urls,
      maxMessageBytes: DEFAULT_LIMITS.maxMessageBytes,
      path: file,
      onChange: (node, error) => changes.add(error === null ? node : error.code),
      ...options,
    },
    stopping.signal,
  );
  const stop = async (): Promise<void> => {
    stopping.abort();
    await recording;
  };
  return { file, changes, stop };
}

/** Stops the leader, which starts again after the others have elected another one. */
async function replaceLeader(cluster: InProcessCluster, logs: ReadonlyMap<string, StateLog>): Promise<string> {
  const leader = await cluster.leader();
  await cluster.stop(leader);
  await cluster.leader((id) => id !== leader);
  await cluster.start(leader, logs.get(leader));
  return leader;
}

test.virtual("a replay has the state of every node after every step, although the leader was replaced", () =>
  withNodes(
    3,
    async (cluster) => {
      const logs = new Map(cluster.ids.map((id) => [id, new StateLog()]));
      await Promise.all(cluster.ids.map((id) => cluster.start(id, logs.get(id))));
      const client = await cluster.client();
      // In their first start, nodes replace their links, which ends a capture.
      for (const node of cluster.ids) await client.get("a", { node });
      const { file, changes, stop } = record(cluster.folder, [cluster.urlOf("n1")]);
      await changes.until("the recording of all nodes", () => cluster.ids.every((id) => changes.all.includes(id)));
      const putAll = () =>
        Promise.all(Array.from({ length: 50 }, (_, i) => client.put(`secret-key-${i}`, "secret-value")));
      await putAll();
      const restarted = await replaceLeader(cluster, logs);
      const isRestarted = (name: string): boolean => name === restarted;
      await changes.until("the recording of the restarted node", () => changes.all.filter(isRestarted).length === 2);
      await putAll();
      await stop();

      const summary = new Summary();
      for await (const event of replay(readIncident(realEnvironment.disk, file))) {
        summary.add(event);
        const { node, raft } = event;
        const states = logs.get(node)?.states ?? [];
        const state = states.find(({ nowMs }) => nowMs === raft.nowMs);
        assert.ok(isDeepStrictEqual(captureRaft(raft), state), `${node} has another state after ${event.type}`);
      }
      for (const { node, steps, restarts, verifiedMs, toMs, differences } of summary.nodes) {
        // How many there are depends on how many commands share an entry.
        assert.ok(steps > 0, `${node} has no steps`);
        assert.equal([restarts, verifiedMs, differences], [node === restarted ? 1 : 0, toMs, []]);
      }
      assert.is(summary.nodes.length, 3);
      assert.ok(summary.leaders.length >= 1);
    },
    { idle: true },
  ),
);

test.virtual("the live page shows a recording on one time axis, although the clocks of the hosts differ", () =>
  withNodes(
    3,
    async (cluster) => {
      const aheadMs = new Map([
        ["n1", 0],
        ["n2", 5_000],
        ["n3", -7_000],
      ]);
      const withClock = (ownMs: number): Environment => ({
        ...realEnvironment,
        clock: { ...realEnvironment.clock, timeMs: () => realEnvironment.clock.timeMs() + ownMs },
      });
      await Promise.all([...aheadMs].map(([id, ownMs]) => cluster.start(id, { environment: withClock(ownMs) })));
      await cluster.leader();
      const { file, changes, stop } = record(cluster.folder, [cluster.urlOf("n1")]);
      await changes.until("the recording of all nodes", () => cluster.ids.every((id) => changes.all.includes(id)));
      await stop();

      const answers: RecordingAnswer[] = [];
      for await (const bytes of readIncident(realEnvironment.disk, file)) {
        const piece = decodePiece(bytes);
        if (piece.type === "recording") answers.push({ ...piece, recording: JSON.parse(piece.json) });
      }
      const history = new History();
      for (const recording of [...alignClocks(answers).values()].flat()) history.add(recording, 0, recording.nowMs);
      const votes = history.messages.filter(({ isSentKnown, receivedMs }) => isSentKnown && receivedMs !== null);
      assert.ok(votes.length >= 4);
      for (const { atMs, receivedMs } of votes) {
        const tookMs = (receivedMs ?? 0) - atMs;
        assert.ok(tookMs > -1 && tookMs < 1_000, `a vote took ${tookMs} ms`);
      }
    },
    { idle: true },
  ),
);

test("votes show how much clocks differ more exactly than slow requests for the recordings", () => {
  const request: RecordedMessage = { type: "request-vote", term: 2, isPreVote: false };
  const response: RecordedMessage = { type: "request-vote-response", term: 2, isPreVote: false, rejection: null };
  const answer = (id: string, records: readonly TimedRecord[], nowMs: number): RecordingAnswer => ({
    recording: recording(id, records, { nowMs }),
    sentMs: 2_000,
    receivedMs: 2_200,
  });
  const one = [
    timed(100, { type: "sent", to: "n2", message: request }),
    timed(103, { type: "received", from: "n2", message: response }),
  ];
  // The clock of this node is 500 ms ahead.
  const two = [
    timed(601, { type: "received", from: "n1", message: request }),
    timed(602, { type: "sent", to: "n1", message: response }),
  ];
  const aligned = alignClocks([answer("n1", one, 2_050), answer("n2", two, 2_650)]);
  assert.equal(
    aligned.get("n2")?.[0]?.records.map(({ atMs }) => atMs - START_MS),
    [101, 102],
  );
  assert.equal(aligned.get("n1")?.[0]?.records, one);
});

test("a process whose secret lacks the right of an administrator can't record a cluster", () =>
  withSecureCluster(1, async (cluster) => {
    await cluster.start("n1");
    for (const right of ["read", "write", "admin"] as const) {
      const environment = { ...realEnvironment, security: createSecurity({ secret: [secretFor({ right })] }) };
      const options = { environment, cluster: "conclave", path: path.join(cluster.folder, right) };
      const { changes, stop } = record(cluster.folder, Object.values(cluster.peers), options);
      const [change] = await changes.first(1);
      await stop();
      assert.is(change, right === "admin" ? "n1" : "FORBIDDEN");
    }
  }));

/** Replays the answers of one node. */
async function summaryOf(answers: readonly NodeAnswer[]): Promise<NodeSummary | undefined> {
  const pieces = answers.map((answer) => {
    if (answer.type !== "capture") throw new Error(`the answer is ${answer.type}`);
    return encodePiece({ type: "capture", url: "ws://n1:7000", records: answer.records });
  });
  const summary = new Summary();
  for await (const event of replay(Readable.from(pieces))) summary.add(event);
  return summary.nodes[0];
}

test("a state that differs from that of the node is reported with the release that the node has run", async () => {
  const context = createContext();
  const captures = new Captures(context);
  const start = captures.start(null);
  context.raft.failedElections++; // This is not the result of a step.
  const summary = await summaryOf([start, captures.read(null, true)]);
  const reasons = summary?.differences.map(({ version, reason }) => [version, reason]);
  assert.equal(reasons, [[VERSION, "the state is not that of the node"]]);
});

test("a step that fails is reported, and the replay continues with the next capture of the node", async () => {
  const captures = new Captures(createContext());
  const start = captures.start(null);
  captures.addStep([], -1);
  captures.addStep([], 1);
  const failed = captures.read(null, false);
  const next = captures.start(null);
  captures.addStep([], 2);
  const summary = await summaryOf([start, failed, next, captures.read(null, false)]);
  const reasons = summary?.differences.map(({ reason }) => reason);
  assert.equal(reasons, ["the step failed: the clock went back from 0 to -1"]);
  assert.equal([summary?.steps, summary?.gaps, summary?.restarts], [1, 1, 0]);
});

test.run();
