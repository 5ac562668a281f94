/** Clients that compete for jobs of `runOnce`. When the job of one name is done, they go on to the next name. */

import { hasCode } from "../../../../src/base/errors.ts";
import type { LeaderContext } from "../../../../src/client.ts";
import { ONCE } from "../../../../src/features/key-value/spaces.ts";
import { CLAIM, MARK } from "../../../../src/features/once/client.ts";
import { firstNameOf } from "../../../../src/features/shared/checks.ts";
import type { Worker } from "../../workload.ts";
import type { CreateFeatureWorkload } from "./feature.ts";
import { GrantChecker, type GrantLog } from "./grant-checker.ts";

/** The times to live of a caller's claim on a job. Short enough that some claims expire during an election. */
const TTLS_MS = [200, 400, 800];
/**
 * How long the cluster keeps the mark that a job is done. Longer than most faults, but short enough that every mark is
 * deleted soon after the recovery.
 */
const REMEMBER_MS = 4_000;
const MAX_DURATION_MS = 100;
const FAILED_SHARE = 0.15;
const ABORTED_SHARE = 0.1;
/** The number of names that are in use at a time. */
const NAMES = 3;

class JobError extends Error {}

/** A run of a job that has ended without an error. */
interface Run {
  readonly token: number;
  /**
   * Returns an upper bound for the time since the run has ended. After restarts, the cluster's time depends on wall
   * clocks.
   */
  readonly getAgeMs: () => number;
}

export const createOnceWorkload: CreateFeatureWorkload = (context) => {
  const report = (detail: string): void => context.report("once-exact", detail);
  /** The claims of each name, oldest first. A claim is over once its key is deleted or overwritten. */
  const claims = new Map<string, { readonly token: number; readonly id: string; isOver: boolean }[]>();
  /** The fencing tokens of the runs that the cluster has marked as done, and the names of their jobs. */
  const recordedTokens = new Set<number>();
  const recordedNames = new Set<string>();
  const log: GrantLog = {
    isHolder: (name, token) =>
      recordedTokens.has(token) || claims.get(name)?.some((claim) => claim.token === token && !claim.isOver) === true,
    getPosition: (name, token) => 1 + (claims.get(name)?.findIndex((claim) => claim.token === token) ?? -1),
    onEnd: () => {},
  };
  const grants = new GrantChecker(context, log);
  /** The runs for which `runOnce` has returned true, by name. */
  const counted = new Map<string, Run[]>();
  let firstName = 0;

  context.log.onKeys(ONCE, (change) => {
    const name = firstNameOf(change.key);
    const last = claims.get(name)?.at(-1);
    const value = change.type === "put" ? String(change.value) : "";
    if (value.startsWith(MARK)) {
      if (last?.isOver !== false || value !== MARK + last.id) report(`${name} is marked as done without its claim`);
      recordedTokens.add(last?.token ?? 0);
      recordedNames.add(name);
    }
    if (last !== undefined) last.isOver = true;
    log.onEnd(name);
    if (!value.startsWith(CLAIM)) return;
    const claim = { token: change.revision, id: value.slice(CLAIM.length), isOver: false };
    claims.set(name, [...(claims.get(name) ?? []), claim]);
  });

  /**
   * Checks that two runs of one name do not both return true within `REMEMBER_MS`. The age of the earlier run is an
   * upper bound for the time between their marks.
   */
  const checkCounted = (name: string, run: Run): void => {
    const others = counted.get(name) ?? [];
    const other = others.find(({ getAgeMs }) => Math.max(getAgeMs(), run.getAgeMs()) < REMEMBER_MS);
    if (other !== undefined) report(`the runs of ${name} with tokens ${other.token} and ${run.token} both return true`);
    if (!recordedTokens.has(run.token)) report(`the run of ${name} with token ${run.token} is not recorded`);
    counted.set(name, [...others, run]);
  };

  const work = async (worker: Worker): Promise<void> => {
    const { client, prng, process } = worker;
    const number = firstName + prng.below(NAMES);
    const name = `job ${number}`;
    const runs: Run[] = [];
    const job = async ({ fencingToken: token, signal }: LeaderContext): Promise<void> => {
      const last = counted.get(name)?.at(-1);
      if (last !== undefined && log.isHolder(name, token) && last.getAgeMs() < REMEMBER_MS) {
        report(`${name} is done, and runs again with token ${token}`);
      }
      grants.granted(worker, { name, token, signal });
      await worker.sleep(prng.between(0, MAX_DURATION_MS));
      if (prng.chance(FAILED_SHARE)) throw new JobError();
      runs.push({ token, getAgeMs: context.log.startStopwatch() });
    };
    const caller = new AbortController();
    if (prng.chance(ABORTED_SHARE))
      process.environment.clock.setTimer(prng.below(MAX_DURATION_MS), () => caller.abort());
    const options = { ttlMs: prng.pick(TTLS_MS), rememberMs: REMEMBER_MS, signal: caller.signal };
    const hasRun = await client.runOnce(name, job, options);
    const run = runs.at(-1);
    if (!recordedNames.has(name)) report(`a call of ${name} returns ${hasRun} before the job is done`);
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
