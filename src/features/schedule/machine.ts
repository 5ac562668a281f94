/** The state machine in which processes claim the runs of scheduled jobs. */

import * as v from "valibot";
import { defineMachine } from "../../machine/typed/definition.ts";
import { Tables } from "../../machine/typed/tables.ts";
import { args, BOOLEAN, COUNT, NAME, PREFIX } from "../shared/arguments.ts";
import { PAGE, type PageRequest, pageOf } from "../shared/named-page.ts";
import { type LastRun, LastRuns } from "./last-runs.ts";

export interface ScheduledRunRequest {
  readonly name: string;
  /** The time for which the run is scheduled, in milliseconds since 1970. */
  readonly timeMs: number;
}

export interface ClaimRequest extends ScheduledRunRequest {
  /**
   * A random id with which the client claims the run, so that no other client makes it. Null only asks if it is due.
   */
  readonly owner: string | null;
  /**
   * If false, this run is not due for a job without a record. A new job has not missed the runs before its creation.
   */
  readonly mayBeFirst: boolean;
}

export type TickClaim =
  /**
   * Runs after `doneMs` up to the requested time are due. With `isUnfinished`, the run for `doneMs` is not recorded as
   * ended.
   */
  | { readonly type: "due"; readonly doneMs: number; readonly isUnfinished?: true }
  /**
   * The run is not due. `futureMs` is set if runs are recorded as done up to a future time, because a clock was wrong.
   */
  | { readonly type: "done"; readonly futureMs?: number }
  /** The client's clock is ahead of the leader's clock. The run becomes due after `leftMs`. */
  | { readonly type: "early"; readonly leftMs: number };

/** The clocks of two leaders, or of two clients of etcd, can differ this much before `futureMs` reports it. */
const MAX_CLOCK_SKEW_MS = 60_000;

/**
 * Decides whether a run is due. All backends use this function. If it returns `next`, the caller must store that as the
 * job's new record.
 *
 * @param forgottenMs see `LastRuns.forgottenMs`
 */
export function claimRun(
  job: LastRun | undefined,
  { timeMs, owner, mayBeFirst }: ClaimRequest,
  nowMs: number,
  forgottenMs = -1,
): { readonly result: TickClaim; readonly next?: LastRun } {
  // A run can't be claimed early. Otherwise a process whose clock is a year ahead would stop the job for a year.
  if (timeMs > nowMs) return { result: { type: "early", leftMs: timeMs - nowMs } };
  // The same owner claims again if it has not received the first response.
  if (owner !== null && job?.owner === owner) return { result: { type: "due", doneMs: timeMs - 1 } };
  const doneMs = job?.doneMs ?? Math.max(mayBeFirst ? timeMs - 1 : timeMs, forgottenMs);
  const isDue = timeMs > doneMs;
  const result: TickClaim = isDue
    ? { type: "due", doneMs, ...(job?.owner ? { isUnfinished: true } : {}) }
    : { type: "done", ...(doneMs > nowMs + MAX_CLOCK_SKEW_MS ? { futureMs: doneMs } : {}) };
  if (isDue && owner !== null) return { result, next: { doneMs: timeMs, owner } };
  return job === undefined ? { result, next: { doneMs, owner: null } } : { result };
}

/**
 * Returns the record of a job after a run has ended. If a later run was claimed in the meantime, its owner is kept,
 * because that owner might still repeat its claim.
 */
export const finishRun = (job: LastRun | undefined, timeMs: number): LastRun => ({
  doneMs: Math.max(timeMs, job?.doneMs ?? 0),
  owner: job !== undefined && job.doneMs > timeMs ? job.owner : null,
});

class State extends Tables {
  readonly runs = new LastRuns(this);
}

/** The state machine of scheduled jobs. */
export const schedules = defineMachine({
  name: "schedules",
  state: () => new State(),
  key: "name",
  args: {
    claim: args({ name: NAME, timeMs: COUNT, owner: v.nullable(NAME), mayBeFirst: BOOLEAN }),
    finish: args({ name: NAME, timeMs: COUNT }),
    list: args({ name: PREFIX, ...PAGE }),
  },
  earlier: { 1: { tables: { ids: ["lastRuns", "forgottenRuns"] } } },
  kinds: { finish: "accepted" },
  commands: {
    /** Returns whether a run is due, and gives it to the owner. */
    claim({ runs }, request: ClaimRequest, context): TickClaim {
      const { result, next } = claimRun(runs.find(request.name), request, context.loggedAt, runs.forgottenMs);
      if (next !== undefined) runs.record(request.name, next, context);
      return result;
    },

    /** Records that a run has ended. Returns the time up to which runs are done. */
    finish({ runs }, { name, timeMs }: ScheduledRunRequest, context): number {
      const next = finishRun(runs.find(name), timeMs);
      runs.record(name, next, context);
      return next.doneMs;
    },
  },
  queries: {
    /** The jobs whose names start with `name`, with the time up to which their runs are done. */
    list: ({ runs }, { name: prefix, ...request }: Pick<ScheduledRunRequest, "name"> & PageRequest) => {
      const all = { keys: () => runs.names(), get: (name: string) => runs.find(name) };
      return pageOf(all, prefix, request, (name, { doneMs }) => ({ name, doneMs }));
    },
  },
});
