/** Measures how long a writer has to wait when the leader is killed or transfers its leadership. */

import { type Client, hasCode, type LeaderInfo } from "../../src/client.ts";
import type { BenchRun } from "./bench-run.ts";
import type { BenchCluster } from "./cluster.ts";
import { failed } from "./failure.ts";
import type { LoadProcess } from "./load-process.ts";
import type { BenchPlan } from "./plan.ts";
import type { Pauses, Skipped } from "./results.ts";
import { median, rounded } from "./samples.ts";

const ROUNDS = 10;
const KEYS = 1_000;
const MIN_FAILOVER_NODES = 3;
const MIN_TRANSFER_NODES = 2;

/**
 * Kills the leader repeatedly. The killed node restarts and catches up before the next round.
 *
 * @throws Failure, ConclaveError
 */
export async function measureFailover(benchRun: BenchRun, plan: BenchPlan): Promise<Pauses | Skipped> {
  if (plan.nodes < MIN_FAILOVER_NODES) return { skipped: `needs at least ${MIN_FAILOVER_NODES} nodes` };
  return measurePauses(benchRun, plan, "failover", async (client, cluster) => {
    const { id, term } = await untilLeader(client);
    await cluster.kill(id);
    await untilLeader(client, (leader) => leader.term > term);
    await cluster.restart(id);
    await untilCaughtUp(client, id);
  });
}

/** Transfers leadership repeatedly. @throws Failure, ConclaveError */
export async function measureTransfer(benchRun: BenchRun, plan: BenchPlan): Promise<Pauses | Skipped> {
  if (plan.nodes < MIN_TRANSFER_NODES) return { skipped: `needs at least ${MIN_TRANSFER_NODES} nodes` };
  return measurePauses(benchRun, plan, "transfer", transferLeadership);
}

/** Changes the leader in each round, while a load process writes and measures its longest pause. */
function measurePauses(
  benchRun: BenchRun,
  { nodes, valueBytes }: BenchPlan,
  name: string,
  changeLeader: (client: Client, cluster: BenchCluster) => Promise<unknown>,
): Promise<Pauses> {
  return benchRun.withCluster(nodes, (cluster) =>
    benchRun.withLoad({ type: "writer", config: cluster.config, keys: KEYS, valueBytes }, name, (load) =>
      benchRun.withClient(cluster, async (client) => {
        await load.next("ready");
        await pauseSinceLastCall(load);
        const pausesMs: number[] = [];
        for (let round = 1; round <= ROUNDS; round++) {
          benchRun.show(`${name} ${round} of ${ROUNDS}`);
          await changeLeader(client, cluster);
          pausesMs.push(await pauseSinceLastCall(load));
        }
        load.send({ type: "end" });
        await load.next("done");
        return { median_ms: rounded(median(pausesMs)), max_ms: Math.max(...pausesMs), pauses_ms: pausesMs };
      }),
    ),
  );
}

async function pauseSinceLastCall(load: LoadProcess): Promise<number> {
  load.send({ type: "pause" });
  return (await load.next("pause")).pauseMs;
}

/** The current time in milliseconds, on a clock that all processes of this host share. */
export const nowMs = (): number => performance.timeOrigin + performance.now();

export const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

const TIMEOUT_MS = 60_000;
const POLL_INTERVAL_MS = 20;
const MAX_TRANSFER_ATTEMPTS = 5;

/** Returns the leader as soon as there is one that `matches`. @throws Failure after a minute */
export function untilLeader(
  client: Client,
  matches: (leader: LeaderInfo) => boolean = () => true,
): Promise<LeaderInfo> {
  return new Promise((resolve, reject) => {
    const timeout = setTimeout(() => {
      stopListening();
      reject(failed(`No leader was found within ${TIMEOUT_MS / 1_000} s.`));
    }, TIMEOUT_MS);
    const stopListening = client.on("leader", (leader) => {
      if (leader === null || !matches(leader)) return;
      clearTimeout(timeout);
      queueMicrotask(() => stopListening()); // `on` may call the listener before it returns.
      resolve(leader);
    });
  });
}

/** Transfers leadership to another node, and returns the new leader. @throws Failure, ConclaveError */
export async function transferLeadership(client: Client): Promise<LeaderInfo> {
  const { term } = await untilLeader(client);
  for (let attempt = 1; ; attempt++) {
    try {
      await client.cluster.transferLeadership();
      return await untilLeader(client, (leader) => leader.term > term);
    } catch (error) {
      // On a busy computer, the other node may be too slow to take over.
      if (!hasCode(error, "TRANSFER_FAILED") || attempt === MAX_TRANSFER_ATTEMPTS) throw error;
    }
  }
}

/** Waits until a node has applied everything that is committed now. @throws Failure after a minute */
export async function untilCaughtUp(client: Client, id: string): Promise<void> {
  let target: number | null = null;
  for (const endMs = performance.now() + TIMEOUT_MS; performance.now() < endMs; await sleep(POLL_INTERVAL_MS)) {
    const reports = (await client.cluster.status()).flatMap((report) => ("error" in report ? [] : [report]));
    target ??= reports.find(({ role }) => role === "leader")?.commitIndex ?? null;
    const applied = reports.find((report) => report.id === id)?.appliedIndex ?? 0;
    if (target !== null && applied >= target) return;
  }
  throw failed(`${id} did not catch up within ${TIMEOUT_MS / 1_000} s.`);
}
