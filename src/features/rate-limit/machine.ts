/**
 * Rate limits as a replicated state machine, by the leaky bucket algorithm: each key has a bucket, which a call fills by its cost,
 * and which drains evenly. Time is the elapsed time of the log entries: it is the same on all replicas, and never goes back. An
 * empty bucket is like none at all, so only recently used buckets are kept.
 */

import { type CommandContext, machine } from "../../machine/typed/definition.ts";
import { checkInteger, checkNames, full, invalid, NAME_LENGTH_MAX } from "../shared/checks.ts";

interface TakeResult {
  readonly allowed: boolean;
  /** The total cost of calls that would be allowed now. */
  readonly remaining: number;
  readonly retryAfterMs: number;
}

interface Bucket {
  /** The level at `atMs`: costs multiplied by `perMs`, so that all levels are integers. */
  readonly level: number;
  readonly atMs: number;
}

/** Buckets are kept in two generations. Once all old ones are empty, they are deleted together, and the young ones become old. */
interface Limiter {
  readonly limit: number;
  readonly perMs: number;
  young: Map<string, Bucket>;
  old: Map<string, Bucket>;
  /** When all young buckets are empty. */
  youngUntilMs: number;
  /** When all old buckets are empty. */
  oldUntilMs: number;
}

interface State {
  /** By limit, period and name: the same name with other numbers is another rate limit. */
  readonly limiters: Map<string, Limiter>;
  /** The number of buckets of all limiters. */
  buckets: number;
  /** In version 1, limiters with a long period have timers that never expire if the leader changes more often. */
  readonly version?: 2;
}

interface TakeRequest {
  readonly name: string;
  readonly limit: number;
  readonly perMs: number;
  readonly key: string;
  readonly cost: number;
}

const LIMITERS_MAX = 1_000;
const BUCKETS_MAX = 200_000;
const LIMIT_MAX = 1_000_000_000;
const PER_MS_MAX = 366 * 24 * 60 * 60 * 1_000;
/** The highest level, so that adding the cost of another call is still exact. */
const LEVEL_MAX = 2 ** 52;
/** The intervals for deleting unused limiters. A new leader restarts each. */
const CLEANUP_MS_MIN = 10_000;
const CLEANUP_MS_MAX = 3_600_000;
/** The delay after which callers should retry if there are too many buckets. */
const FULL_RETRY_MS = 1_000;

const rateLimitsVersion1 = machine({
  name: "rate-limits",
  version: 1,
  state: (): State => ({ limiters: new Map(), buckets: 0 }),
  key: "name",
  timerCommands: ["cleanUp"],
  commands: {
    /** Adds the cost of a call to its bucket, unless the bucket would overflow. */
    take(state, { name, limit, perMs, key, cost }: TakeRequest, context): TakeResult {
      checkNames(name);
      checkTake(limit, perMs, key, cost);
      const id = `${limit}/${perMs} ${name}`;
      const { elapsedMs: nowMs } = context;
      const present = state.limiters.get(id);
      if (present !== undefined) deleteEmptyBuckets(state, present, nowMs);
      const bucket = present?.young.get(key) ?? present?.old.get(key);
      const level = bucket === undefined ? 0 : Math.max(0, bucket.level - (nowMs - bucket.atMs) * limit);
      const filled = level + cost * perMs;
      const isAllowed = filled <= limit * perMs;
      const remaining = Math.floor((limit * perMs - (isAllowed ? filled : level)) / perMs);
      if (!isAllowed) return { allowed: false, remaining, retryAfterMs: Math.ceil((filled - limit * perMs) / limit) };
      if (cost === 0) return { allowed: true, remaining, retryAfterMs: 0 };
      // One limiter can use at most half of the buckets that the others do not use.
      const count = present === undefined ? 0 : present.young.size + present.old.size;
      if (bucket === undefined && count >= BUCKETS_MAX - state.buckets) {
        return { allowed: false, remaining: 0, retryAfterMs: FULL_RETRY_MS };
      }
      const limiter = present ?? newLimiter(state, limit, perMs, id, context);
      if (bucket === undefined) state.buckets++;
      limiter.old.delete(key);
      limiter.young.set(key, { level: filled, atMs: nowMs });
      limiter.youngUntilMs = Math.max(limiter.youngUntilMs, nowMs + Math.ceil(filled / limit));
      return { allowed: true, remaining, retryAfterMs: 0 };
    },

    /** Deletes a limiter whose buckets are all empty. Committed by the timer that `setCleanupTimer` starts. */
    cleanUp(state, id: string, context): void {
      const limiter = state.limiters.get(id);
      if (limiter === undefined) return;
      deleteEmptyBuckets(state, limiter, context.elapsedMs);
      if (limiter.young.size + limiter.old.size === 0) state.limiters.delete(id);
      else setCleanupTimer(state, limiter, id, context);
    },
  },
  queries: {
    /** The number of limiters and of buckets. */
    inspect: ({ limiters, buckets }) => ({ limiters: limiters.size, buckets }),
  },
});

/** The state machine of `client.rateLimiter`. */
export const rateLimits = machine({
  ...rateLimitsVersion1,
  version: 2,
  state: (): State => ({ limiters: new Map(), buckets: 0, version: 2 }),
  upgrade: { from: rateLimitsVersion1, state: (old: State): State => ({ ...old, version: 2 }) },
});

function checkTake(limit: unknown, perMs: unknown, key: unknown, cost: unknown): void {
  if (typeof key !== "string" || key.length > NAME_LENGTH_MAX) {
    throw invalid(`key must be a string with at most ${NAME_LENGTH_MAX} characters.`);
  }
  checkInteger("limit", limit, 1, LIMIT_MAX);
  checkInteger("perMs", perMs, 1, PER_MS_MAX);
  if (limit * perMs > LEVEL_MAX) throw invalid(`limit * perMs must be at most ${LEVEL_MAX}.`);
  checkInteger("cost", cost, 0, limit);
}

function newLimiter(state: State, limit: number, perMs: number, id: string, context: CommandContext): Limiter {
  if (state.limiters.size >= LIMITERS_MAX) throw full("rate limits", { limits: LIMITERS_MAX });
  const limiter = { limit, perMs, young: new Map(), old: new Map(), youngUntilMs: 0, oldUntilMs: 0 };
  state.limiters.set(id, limiter);
  setCleanupTimer(state, limiter, id, context);
  return limiter;
}

function setCleanupTimer({ version }: State, { perMs }: Limiter, id: string, context: CommandContext): void {
  const delayMs = version === undefined ? perMs : Math.min(perMs, CLEANUP_MS_MAX);
  context.setTimer(id, Math.max(delayMs, CLEANUP_MS_MIN), "cleanUp", id);
}

/** Deletes each generation of buckets that is empty by now. */
function deleteEmptyBuckets(state: State, limiter: Limiter, nowMs: number): void {
  for (let generation = 0; generation < 2 && nowMs >= limiter.oldUntilMs; generation++) {
    if (limiter.young.size + limiter.old.size === 0) return;
    state.buckets -= limiter.old.size;
    limiter.old = limiter.young;
    limiter.oldUntilMs = limiter.youngUntilMs;
    limiter.young = new Map();
    limiter.youngUntilMs = 0;
  }
}
