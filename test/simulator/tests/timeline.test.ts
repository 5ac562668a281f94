/** The bounds for the time between two commands follow from the same entries as the time of a replica. */

// @node-only

import * as assert from "uvu/assert";
import { EntryKind, logIndex, type Raft, term } from "../../../src/raft/index.ts";
import { encodePayload, type Payload, stampTimes } from "../../../src/transport/protocol/entry.ts";
import { suite } from "../../support/suite.ts";
import { Timeline } from "../checkers/timeline.ts";
import type { Process } from "../engine/process.ts";

const test = suite("simulation: timeline");

const TICK: Payload = { type: "tick", readings: [] };
const WITHOUT_TIME: readonly Payload[] = [
  { type: "record-outcomes", through: 1, skipped: [], hashes: [] },
  { type: "adopt-state", node: "n1" },
];

for (const first of WITHOUT_TIME) {
  test(`the time of a term does not begin at "${first.type}"`, () => {
    // The next leader has restarted, and its wall clock is behind. So no time passes before its first tick.
    const log = [
      { term: 1, atMs: 100, timeMs: 9_000, payload: TICK },
      { term: 2, atMs: 5_000, timeMs: 1_000, payload: first },
      { term: 2, atMs: 5_020, timeMs: 1_020, payload: TICK },
    ];
    const timeline = new Timeline({ min: 1, max: 1 }, () => 6_000, assert.unreachable);
    const raft = { appliedIndex: 0, log: { termAt: (index: number) => log[index - 1]?.term } } as unknown as Raft;
    const process = { pausedUntilMs: 0, virtualTimeOf: (clockMs: number) => clockMs } as Process;
    for (const [i, entry] of log.entries()) {
      const payload = encodePayload(entry.payload);
      stampTimes(payload, { timeMs: entry.timeMs, clockMs: entry.atMs });
      const position = { index: logIndex(i + 1), term: term(entry.term) };
      timeline.entryCreated(raft, process, { ...position, kind: EntryKind.command, payload });
    }
    assert.is(timeline.find({ index: 3, timeMs: 1_020 })?.minElapsedMs, 0);
  });
}

test.run();
