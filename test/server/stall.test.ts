/** A follower whose event loop was blocked reads the messages that have arrived before it starts an election. */

// @heavy @deno-in-full @bun-in-full

import { spawn } from "node:child_process";
import * as path from "node:path";
import { createInterface } from "node:readline";
import * as assert from "uvu/assert";
import { Events } from "../support/network.ts";
import { CLUSTER, type Nodes, withNodes } from "../support/nodes.ts";
import { RUNTIME_ARGUMENTS } from "../support/runtime.ts";
import { block } from "../support/steady-clock.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

/** After a stall, a node has two or three heartbeat intervals to read its messages. */
const TIMING = { heartbeatMs: 500, electionTimeoutMinMs: 1_500, electionTimeoutMaxMs: 1_800 };
/** Longer than any election timeout. */
const STALL_MS = 2_000;

/** Starts n1 in this process, and its leader in another one, which sends messages of `bytes` bytes. */
const withRemoteLeader = (
  bytes: number,
  body: (cluster: Nodes, lines: Events<string>) => Promise<void>,
): Promise<void> =>
  withNodes({ nodes: 3, timing: TIMING }, async (cluster) => {
    await cluster.startServer("n1", { directories: [] });
    const file = path.join(import.meta.dirname, "remote-leader.ts");
    const args = [file, CLUSTER, ...cluster.members.map(({ url }) => url), String(bytes)];
    const child = spawn(process.execPath, [...RUNTIME_ARGUMENTS, ...args], {
      stdio: ["pipe", "pipe", "inherit"],
    });
    try {
      const lines = new Events<string>();
      createInterface({ input: child.stdout }).on("line", (line) => lines.add(line));
      // A node that follows a leader before it is admitted would never start an election.
      await cluster.eventsOf("n1").when("the admission", ({ type }) => type === "admitted");
      child.stdin.write("lead\n");
      await cluster.eventsOf("n1").when("the leader", (event) => event.type === "following" && event.leader === "n2");
      await body(cluster, lines);
    } finally {
      child.kill("SIGKILL");
    }
  });

const test = suite("node: stall");

for (const [what, bytes] of [
  ["heartbeats", 0],
  ["messages that take several reads each", 8 * 1024 * 1024],
] as const) {
  const add = bytes === 0 ? test : test.slow;
  add(`${what} that have arrived during a stall are read before an election starts`, () =>
    withRemoteLeader(bytes, async (cluster, lines) => {
      const { all } = cluster.eventsOf("n1");
      for (let round = 1; round <= 3; round++) {
        const [before, responseCount] = [all.length, lines.all.length];
        block(STALL_MS);
        const responses = lines.first(responseCount + 3); // The leader has received responses again.
        // A later election is correct: on a busy host, the process of the leader may stall as well.
        await Promise.race([responses, sleep(TIMING.electionTimeoutMinMs - 100)]);
        const elections = all
          .slice(before)
          .filter(({ type }) => type === "pre-vote-started" || type === "election-started");
        assert.equal(elections, [], `round ${round}`);
        assert.is(cluster.server("n1").status().leader, "n2");
        await responses;
      }
    }),
  );
}

test.run();
