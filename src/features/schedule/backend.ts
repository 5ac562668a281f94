/** The backend of scheduled jobs: an interface, and its implementation by the replicated state machine. */

import type { ClientOf } from "../../client/machine-client.ts";
import { translateRejections } from "../shared/rejections.ts";
import type { ClaimRequest, ScheduledRunRequest, schedules, TickClaim } from "./machine.ts";

interface RunPage {
  /** The jobs in the order of their names, with the time up to which their runs are done. */
  readonly items: readonly { readonly name: string; readonly doneMs: number }[];
  readonly more: boolean;
}

/** Keeps a record of the most recent run of each job, see `LastRun`. All calls are idempotent. */
export interface RunBackend {
  /** Applies `claimRun` to the record of a job. */
  claim(request: ClaimRequest): Promise<TickClaim>;
  /** Applies `finishRun` to the record of a job. */
  finish(request: ScheduledRunRequest): Promise<unknown>;
  /** Returns the jobs after a name. */
  list(after: string): Promise<RunPage>;
}

export const machineRuns = (client: () => ClientOf<typeof schedules>): RunBackend => ({
  claim: (request) => translateRejections(client().claim(request)),
  finish: (request) => client().finish(request),
  list: (after) => client().list({ name: "", after, limit: 1_000 }),
});
