/** A program blocks its event loop for seconds, which also blocks its embedded node. */

import { writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "../support/suite.ts";
import { Cluster, DEFAULT_TIMEOUTS, type LogLine } from "./cluster.ts";
import { entriesOf, type Program, startMembers } from "./program.ts";
import type { Stall } from "./programs/member.ts";

const test = suite("end-to-end: stall");

/** Longer than any election timeout. */
const STALL_MS = 2_000;
/** The number of writes of each program before, during and after the stall. */
const WRITES = 20;

const acknowledgedBy = (members: readonly Program[]): string[] =>
  members.flatMap((member) => member.events("acknowledged").map((line) => String(line["id"])));

/**
 * Blocks the event loop of the leader. Tries each node until one of them leads.
 *
 * @returns `elected`: the event of the next leader, which may arrive before that of the stall
 */
async function stallLeader(
  members: readonly Program[],
  gate: string,
): Promise<{ stalled: Program; stall: Promise<Stall>; elected: Promise<LogLine> }> {
  for (;;) {
    for (const stalled of members) {
      const others = members.filter((member) => member !== stalled);
      const elected = Promise.any(others.map((member) => member.event("leader-elected", member.lines.length)));
      elected.catch(() => {}); // Without a stall, nothing may be elected before the programs end.
      const linesBefore = stalled.lines.length;
      const stall = stalled.call<Stall>("stall", { ms: STALL_MS, gate });
      const hasStarted = stalled.event("stall-started", linesBefore).then(() => true);
      if (await Promise.race([hasStarted, stall.catch(() => false)])) return { stalled, stall, elected };
    }
  }
}

test.slow(
  "while the leader's event loop is blocked, another node is elected, and afterwards no read of the old leader is stale",
  async () => {
    await using cluster = await Cluster.prepare(3, { ...DEFAULT_TIMEOUTS, maxClockDrift: 0.01 });
    const members = await startMembers(cluster, { hasLedger: true });
    await Promise.all(members.map((member) => member.call("startWriting")));
    await Promise.all(members.map((member) => member.call("waitForWrites", WRITES)));

    const gate = path.join(cluster.folder, "gate");
    const { stalled, stall, elected: nextLeader } = await stallLeader(members, gate);
    const others = members.filter((member) => member !== stalled);
    const writesBefore = acknowledgedBy(others).length;
    const elected = await nextLeader;
    await Promise.all(others.map((member) => member.call("waitForWrites", WRITES)));
    const acknowledged = acknowledgedBy(others);
    writeFileSync(gate, "");

    const { ms, term, wasLeader, linearizableRead, leaseRead } = await stall;
    assert.ok(ms >= STALL_MS && Number(elected["term"]) > term);
    assert.ok(wasLeader, "it does not know the new leader yet");
    const missingIn = (ids: readonly string[]): string[] => acknowledged.filter((id) => !ids.includes(id));
    assert.equal(missingIn(linearizableRead), [], "a linearizable read right after the stall returns all writes");
    assert.equal(missingIn(leaseRead), [], "a lease read right after the stall returns all writes");
    await stalled.line((line) => line.type === "following" && Number(line["term"]) > term);

    await Promise.all(members.map((member) => member.call("waitForWrites", WRITES)));
    await Promise.all(members.map((member) => member.call("stopWriting")));
    const [first = [], ...rest] = await entriesOf<{ readonly id: string; readonly times: number }>(members);
    for (const entries of rest) assert.equal(entries, first, "all nodes are equal");
    const found = new Map(first.map(({ id, times }) => [id, times]));
    const lost = acknowledgedBy(members).filter((id) => !found.has(id));
    assert.equal(lost, [], "no acknowledged write is lost");
    assert.ok([...found.values()].every((times) => times === 1));
    assert.equal(
      members.flatMap((member) => member.events("write-failed")),
      [],
      "no write failed",
    );
    const leaderships = members
      .flatMap((member) => member.events("leader-elected"))
      .map((line: LogLine) => line["term"]);
    assert.is(new Set(leaderships).size, leaderships.length, "no term had two leaders");
    test.note([
      `${stalled.name} led term ${term}, and was blocked for ${Math.round(ms)} ms; another node led term ${elected["term"]};`,
      `${acknowledged.length - writesBefore} writes were acknowledged during the stall, and the first reads of ${stalled.name} returned them`,
    ]);
  },
  { timeoutMs: 60_000 },
);

test.run();
