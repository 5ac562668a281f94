/** Clients that compete for jobs of `once`, one name after the other. */

import type { LeaderContext } from "../../../../client.ts";
import { lockKey } from "../../../../features/lock/client.ts";
import { hasCode } from "../../../../platform/errors.ts";
import type { Worker } from "../../workload.ts";
import type { CreateFeatureWorkload } from "./feature.ts";
import { GrantChecker } from "./grant-checker.ts";
import { LockLog } from "./lock-log.ts";

/** Some expire before a new leader is elected. */
const TTLS_MS = [200, 400, 800];
/** Longer than most faults, and short enough that every mark is deleted soon after recovery. */
const REMEMBER_MS = 4_000;
const DURATION_MS_MAX = 100;
const FAILED_SHARE = 0.15;
const ABORTED_SHARE = 0.1;
/** The number of names that are in use at a time. */
const NAMES = 3;

class JobError extends Error {}

/** A run of a job that has ended without an error. */
interface Run {
  readonly token: number;
  readonly endMs: number;
}

export const createOnceWorkload: CreateFeatureWorkload = (context) => {
  const { nowMs, fastestClock } = context;
  const report = (detail: string): void => context.report("once-exact", detail);
  const log = new LockLog(context, () => Number.POSITIVE_INFINITY); // The workload of locks checks the permits.
  const grants = new GrantChecker(context, log);
  /** The runs whose callers got true, by name. */
  const counted = new Map<string, Run[]>();
  /** The tokens of the runs that the cluster has recorded, and their locks. */
  const recordedTokens = new Set<number>();
  const recordedLocks = new Set<string>();
  let firstName = 0;

  context.log.on("locks", (event) => {
    if (event.type !== "command" || event.name !== "finish") return;
    const { name, token } = event.args as { readonly name: string; readonly token: number };
    if (event.result.type !== "done" || event.result.value !== true || recordedTokens.has(token)) return;
    if (!log.isHolder(name, token)) report(`${name} is marked as done with token ${token}, which does not hold it`);
    recordedTokens.add(token);
    recordedLocks.add(name);
  });

  /** The mark of the earlier run was set after its end, and that of the later run before now. */
  const checkCounted = (name: string, run: Run): void => {
    const others = counted.get(name) ?? [];
    const other = others.find(({ endMs }) => (nowMs() - Math.min(endMs, run.endMs)) * fastestClock < REMEMBER_MS);
    if (other !== undefined) report(`the runs of ${name} with tokens ${other.token} and ${run.token} both return true`);
    if (!recordedTokens.has(run.token)) report(`the run of ${name} with token ${run.token} is not recorded`);
    counted.set(name, [...others, run]);
  };

  const work = async (worker: Worker): Promise<void> => {
    const { client, prng, process } = worker;
    const number = firstName + prng.below(NAMES);
    const name = `job ${number}`;
    const lock = lockKey(`${name}:once`);
    const runs: Run[] = [];
    const job = async ({ token, signal }: LeaderContext): Promise<void> => {
      const last = counted.get(name)?.at(-1);
      if (last !== undefined && log.isHolder(lock, token) && (nowMs() - last.endMs) * fastestClock < REMEMBER_MS) {
        report(`${name} is done, and runs again with token ${token}`);
      }
      grants.granted(worker, { name: lock, token, signal });
      await worker.sleep(prng.between(0, DURATION_MS_MAX));
      if (prng.chance(FAILED_SHARE)) throw new JobError();
      runs.push({ token, endMs: nowMs() });
    };
    const caller = new AbortController();
    if (prng.chance(ABORTED_SHARE))
      process.environment.clock.setTimer(prng.below(DURATION_MS_MAX), () => caller.abort());
    const options = { ttlMs: prng.pick(TTLS_MS), rememberMs: REMEMBER_MS, signal: caller.signal };
    const hasRun = await client.once(name, job, options);
    const run = runs.at(-1);
    if (!recordedLocks.has(lock)) report(`a call of ${name} returns ${hasRun} before the job is done`);
    else if (hasRun && run === undefined) report(`a call of ${name} returns true without a run`);
    else if (hasRun && run !== undefined) checkCounted(name, run);
    if (number === firstName) firstName++;
  };

  return {
    work: (worker) =>
      work(worker).catch((error: unknown) => {
        if (!(error instanceof JobError || hasCode(error, "ABORTED"))) throw error;
      }),
    clientsAtRisk: () => grants.holders,
  };
};
