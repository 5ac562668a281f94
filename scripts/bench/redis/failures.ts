/** Makes the primary or leader of a system fail repeatedly while locks are held and jobs run, and counts the damage. */

import { sleep } from "../leader-changes.ts";
import type { Failure, System, SystemClient } from "./system.ts";
import { JobTally, LockTally, PauseTally } from "./tally.ts";

export interface FailuresOptions {
  readonly failure: Failure;
  readonly times: number;
  /** The time before each failure, and after each repair. */
  readonly seconds: number;
  readonly onProgress: (text: string) => void;
}

export interface Damage {
  readonly system: string;
  readonly failures: number;
  readonly locks: LockTally;
  /** Null if the system has no jobs. */
  readonly jobs: JobTally | null;
  /** The longest time in which one of the processes got no new lock, for each failure. */
  readonly lockPausesMs: readonly number[];
  /** The longest time in which one of the processes could not add a job, for each failure. */
  readonly jobPausesMs: readonly number[];
}

/** The processes of the application. Each has connections of its own. */
const CLIENTS = 3;
/** Locks that the processes compete for. */
const LOCKS = 10;
/** Each lock is held for a random time up to this one. */
const MAX_HOLD_MS = 30_000;
const STEP_MS = 20;
const JOB_MS = 100;
/** Jobs that each process runs at the same time. */
const CONCURRENCY = 20;
const ADD_INTERVAL_MS = 10;
/** BullMQ needs up to a minute to repeat a job whose result was lost. */
const MAX_DRAIN_MS = 90_000;
const RETRY_DELAY_MS = 100;
/** Longer than any of the systems needs to replace its primary or leader. */
const FREEZE_MS = 15_000;

export async function countDamage(
  system: System,
  { failure, times, seconds, onProgress }: FailuresOptions,
): Promise<Damage> {
  const locks = new LockTally();
  const jobs = new JobTally();
  const clients = await Promise.all(Array.from({ length: CLIENTS }, () => system.connect()));
  const lockPauses = clients.map(() => new PauseTally());
  const jobPauses = clients.map(() => new PauseTally());
  const ending = new AbortController();
  /** Repeats a call until the run ends. Errors are ignored, because an application would try again. */
  const repeat = async (call: () => Promise<void>): Promise<void> => {
    while (!ending.signal.aborted) await call().catch(() => sleep(RETRY_DELAY_MS));
  };
  const loops = clients.flatMap((client, i) => [
    ...Array.from({ length: LOCKS }, (_, lock) =>
      repeat(() => useLock(client, `shared-${lock}`, locks, ending.signal)),
    ),
    repeat(acquireFreeLocks(client, `${i}`, lockPauses[i])),
    ...(system.hasJobs ? [repeat(addJobs(client, `${i}`, jobs, jobPauses[i]))] : []),
  ]);
  if (system.hasJobs) {
    const run = (id: string): Promise<void> => jobs.run(id, () => sleep(JOB_MS));
    await Promise.all(clients.map((client) => client.runJobs({ concurrency: CONCURRENCY, run })));
  }
  const lockPausesMs: number[] = [];
  const jobPausesMs: number[] = [];
  for (let time = 1; time <= times; time++) {
    onProgress(`${system.name}: ${failure} ${time} of ${times}`);
    await sleep(1_000 * seconds);
    takeLongest(lockPauses);
    takeLongest(jobPauses);
    await system.fail(failure);
    if (failure === "freeze") await sleep(FREEZE_MS);
    await system.repair();
    await sleep(1_000 * seconds);
    lockPausesMs.push(takeLongest(lockPauses));
    jobPausesMs.push(takeLongest(jobPauses));
  }
  ending.abort();
  onProgress(`${system.name}: waiting for the last jobs`);
  await Promise.all(loops);
  const endMs = performance.now() + MAX_DRAIN_MS;
  while (system.hasJobs && (await clients[0]?.countJobs()) !== 0 && performance.now() < endMs) await sleep(STEP_MS);
  await Promise.all(clients.map((client) => client.close()));
  return { system: system.name, failures: times, locks, jobs: system.hasJobs ? jobs : null, lockPausesMs, jobPausesMs };
}

/** Works under a lock for a while, and stops when the lock is lost. */
function useLock(client: SystemClient, name: string, locks: LockTally, ending: AbortSignal): Promise<void> {
  return client.withLock(name, (lock) =>
    locks.hold(name, lock, async () => {
      const endMs = performance.now() + Math.random() * MAX_HOLD_MS;
      while (!lock.signal.aborted && !ending.aborted && performance.now() < endMs) await sleep(STEP_MS);
    }),
  );
}

/** Returns a function that acquires a new lock, for which no other process competes. */
function acquireFreeLocks(client: SystemClient, prefix: string, pauses?: PauseTally): () => Promise<void> {
  let count = 0;
  return async () => {
    await client.withLock(`free-${prefix}-${count++}`, async () => pauses?.onSuccess());
    await sleep(STEP_MS);
  };
}

/** Returns a function that adds a job. */
function addJobs(client: SystemClient, prefix: string, jobs: JobTally, pauses?: PauseTally): () => Promise<void> {
  let count = 0;
  return async () => {
    const id = `${prefix}-${count++}`;
    await client.addJob(id);
    jobs.onAdded(id);
    pauses?.onSuccess();
    await sleep(ADD_INTERVAL_MS);
  };
}

const takeLongest = (pauses: readonly PauseTally[]): number => Math.max(...pauses.map((pause) => pause.take()));
