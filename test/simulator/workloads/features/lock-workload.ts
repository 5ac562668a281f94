/** Clients that use locks, semaphores and elections, and observers of an election. */

import { hasCode } from "../../../../src/base/errors.ts";
import { RENEWALS_PER_TTL } from "../../../../src/client/lease.ts";
import type { ElectedLeader, Lock } from "../../../../src/client.ts";
import type { LeaderContext, LockOptions } from "../../../../src/features/lock/client.ts";
import { lockKey } from "../../../../src/features/lock/client.ts";
import { locks } from "../../../../src/features/lock/machine.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type CreateFeatureWorkload, runInBackground } from "./feature.ts";
import { GrantChecker, type ObservedGrant } from "./grant-checker.ts";
import { LockLog } from "./lock-log.ts";

/** Few names, so that clients have to wait for one another. */
const LOCKS = ["a", "b"];
const SEMAPHORE = "s";
const PERMITS = 2;
const ELECTION = "e";
const SINGLETON = "r";
const TIMED = "t";
const ORDERED_TTL_MS = 3_000;
/** Short enough that some locks expire before a new leader is elected. */
const TTLS_MS = [200, 400, 800];
/** The share of clients that stop waiting after some time. */
const ABORTED_SHARE = 0.3;
const MAX_WAIT_MS = 1_500;
/** While it holds a grant, a client writes up to 12 times to an external store. */
const MAX_WRITES = 12;
const MAX_WRITE_INTERVAL_MS = 200;
const OBSERVER_SHARE = 0.3;

const getPermits = (lock: string): number => (lock.endsWith(":semaphore") ? PERMITS : 1);

export const createLockWorkload: CreateFeatureWorkload = (context) => {
  const log = new LockLog(context, getPermits);
  const grants = new GrantChecker(context, log);
  const observers: { readonly process: Worker["process"]; last: ElectedLeader | null | undefined }[] = [];

  const use = async (worker: Worker, grant: ObservedGrant): Promise<void> => {
    const { prng, sleep } = worker;
    for (let writes = prng.below(MAX_WRITES); writes > 0 && !grant.signal.aborted; writes--) {
      grants.write(worker, grant);
      await sleep(prng.between(0, MAX_WRITE_INTERVAL_MS));
    }
  };

  const hold = async (worker: Worker, name: string, held: Lock | null): Promise<void> => {
    if (held === null) return;
    const grant = { name, token: held.fencingToken, signal: held.signal };
    grants.granted(worker, grant);
    await use(worker, grant);
    const release = held.release();
    grants.released(worker, grant);
    await release;
  };

  const lead = async (worker: Worker, { fencingToken: token, signal }: LeaderContext): Promise<void> => {
    const grant = { name: `${SINGLETON}:election`, token, signal };
    grants.granted(worker, grant);
    await use(worker, grant);
  };

  /**
   * Checks that two requests get a lock in their order. The check is skipped if they took so long that the client might
   * have repeated the first request.
   */
  const checkOrder = async ({ client, name: clientName }: Worker, name: string): Promise<void> => {
    const getPassedMs = context.log.startStopwatch();
    const pass = async (): Promise<number> => {
      const held = await client.lock(name, { ttlMs: ORDERED_TTL_MS });
      await held.release();
      return held.fencingToken;
    };
    const [first, second] = await Promise.all([pass(), pass()]);
    if (first < second || getPassedMs() > ORDERED_TTL_MS / RENEWALS_PER_TTL) return;
    context.report(
      "lock-order",
      `${clientName} gets ${name} with token ${first}, and by a later request with ${second}`,
    );
  };

  /** Checks that `withLock` does not resolve if its function has lost the lock. */
  const checkWithLock = async (worker: Worker, name: string, options: LockOptions): Promise<void> => {
    const run = async (held: Lock): Promise<unknown> => {
      await hold(worker, `${name}:lock`, held);
      return held.signal.reason;
    };
    if (hasCode(await worker.client.withLock(name, run, options), "RELEASED")) return;
    context.report("mutual-exclusion", `withLock of ${worker.name} succeeds without the lock ${name}`);
  };

  /** Checks that a singleton which has only started its work stays elected until it is stopped, or its client closes. */
  const checkStartedSingleton = async (worker: Worker, ttlMs: number): Promise<void> => {
    const signal = abortAfter(worker, worker.prng.between(0, MAX_WAIT_MS));
    const start = (leader: LeaderContext): void => runInBackground(context, worker, lead(worker, leader));
    await worker.client.runSingleton(SINGLETON, start, { ttlMs, signal });
    if (signal.aborted || worker.client.work.closing.aborted) return;
    context.report("mutual-exclusion", `the singleton of ${worker.name} ends while it works`);
  };

  /** Takes a lock for a fixed time, as the redlock adapter does, and checks that the lock lasts for that time. */
  const holdForTime = async ({ client, name: clientName, process }: Worker, ttlMs: number): Promise<void> => {
    const lock = { name: lockKey(TIMED), owner: process.environment.random.id(), ttlMs };
    const getPassedMs = context.log.startStopwatch();
    if ((await client.lockBackend.acquireFor(lock)) === null) return;
    const isKept = (await client.lockBackend.extend(lock)) && (await client.lockBackend.release(lock));
    if (isKept || getPassedMs() >= ttlMs) return;
    context.report("mutual-exclusion", `${clientName} loses a lock for ${ttlMs} ms after ${getPassedMs()} ms`);
  };

  /** Checks that an observer sees the states of the election in order. It is allowed to miss some. */
  const observe = async ({ client, name, process }: Worker): Promise<void> => {
    const lock = `${ELECTION}:election`;
    const observer: (typeof observers)[number] = { process, last: undefined };
    observers.push(observer);
    let seen = log.getStates(lock).length; // The current state is the oldest that it is allowed to see.
    for await (const observed of client.watchElection(ELECTION)) {
      const states = log.getStates(lock);
      // The observer can see the same state twice, if it has missed the states in between.
      const index = states.findIndex((state, i) => i >= seen - 1 && isSameState(state, observed));
      if (index === -1) {
        const text = `${name} observes ${JSON.stringify(observed)} after state ${seen} of ${states.length}`;
        context.report("changes-exact", text);
      }
      seen = index + 1;
      observer.last = observed;
    }
  };

  const work = async (worker: Worker): Promise<void> => {
    const { client, prng } = worker;
    const ttlMs = prng.pick(TTLS_MS);
    const name = prng.pick(LOCKS);
    const signal = prng.chance(ABORTED_SHARE) ? abortAfter(worker, prng.between(0, MAX_WAIT_MS)) : undefined;
    const options = signal === undefined ? { ttlMs } : { ttlMs, signal };
    const choice = prng.next();
    if (choice < 0.05) await checkOrder(worker, name);
    else if (choice < 0.15) await checkWithLock(worker, name, options);
    else if (choice < 0.2) {
      await hold(worker, `${name}:lock`, await client.lock(name, { ttlMs, timeoutMs: prng.between(0, MAX_WAIT_MS) }));
    } else if (choice < 0.35) await hold(worker, `${name}:lock`, await client.lock(name, options));
    else if (choice < 0.4) await holdForTime(worker, ttlMs);
    else if (choice < 0.5) await hold(worker, `${name}:lock`, await client.tryLock(name, options));
    else if (choice < 0.65) {
      const permit = await client.semaphore(SEMAPHORE, { ...options, permits: PERMITS });
      await hold(worker, `${SEMAPHORE}:semaphore`, permit);
    } else if (choice < 0.85) {
      const elected = await client.elect(ELECTION, { ...options, value: prng.below(1_000) });
      const proclaimed = prng.chance(0.5) ? elected.proclaim(prng.below(1_000)) : Promise.resolve();
      await Promise.all([hold(worker, `${ELECTION}:election`, elected), proclaimed]);
    } else if (choice < 0.9) await checkStartedSingleton(worker, ttlMs);
    else await client.runSingleton(SINGLETON, (leader) => lead(worker, leader).then(() => true), options);
  };

  return {
    start: (worker) => {
      if (worker.prng.chance(OBSERVER_SHARE)) runInBackground(context, worker, observe(worker));
    },
    work,
    clientsAtRisk: () => grants.holders,
    findUnreleased: async ({ client }) => {
      for (const lock of log.names) {
        const { holders, waiting } = await client.machine(locks).inspect({ name: lock });
        if (holders.length + waiting > 0) return `${lock} has ${holders.length} holders and ${waiting} waiting clients`;
      }
      const late = observers.find(({ process, last }) => process.isAlive && last !== null);
      return late === undefined ? null : `an observer still sees the elected client ${JSON.stringify(late.last)}`;
    },
  };
};

const isSameState = (a: ElectedLeader | null, b: ElectedLeader | null): boolean =>
  a?.fencingToken === b?.fencingToken && a?.value === b?.value;
