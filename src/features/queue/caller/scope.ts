/** Checks that a call which changes many jobs, or the limits of a queue, names what it changes. */

import { checkOptions, type OptionTypes } from "../../../base/api/options.ts";
import { invalidArgument } from "../../../base/errors.ts";
import { RATE_LIMIT_OPTIONS } from "../../rate-limit/client.ts";
import {
  DRAIN_OPTIONS,
  type DrainOptions,
  type GroupOptions,
  type RetryAllOptions,
  toSelectedGroup,
} from "../options.ts";
import { type JobLimits, namesLimit, type QueueLimits } from "../records.ts";

const JOB_LIMITS: OptionTypes<JobLimits> = { concurrency: "number or null?", rateLimit: "object or null?" };
const QUEUE_LIMITS: OptionTypes<QueueLimits> = { ...JOB_LIMITS, group: JOB_LIMITS };

/** Rejects a filter that is an explicit `undefined`, because a missing variable would otherwise select all jobs. */
function checkFilter<Options extends object>(owner: string, options: Options, filter: keyof Options & string): void {
  if (options[filter] !== undefined || !(filter in options)) return;
  throw invalidArgument(`The \`${filter}\` of ${owner} is undefined. To select all ${filter}s, leave it out.`);
}

/** Converts the option `group` of a call that affects all groups without it. @throws ConclaveError `INVALID_ARGUMENT` */
export function toAffectedGroup(owner: string, options: GroupOptions): string | undefined {
  checkFilter(owner, options, "group");
  return toSelectedGroup(options.group);
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function toRetryFilter(options: RetryAllOptions) {
  checkFilter("queue.retryAll", options, "name");
  return { group: toAffectedGroup("queue.retryAll", options), name: options.name, reason: options.reason };
}

/** Checks the options of `drain`, and returns each of their states once. @throws ConclaveError `INVALID_ARGUMENT` */
export function toDrainedStates(options: Partial<DrainOptions> = {}): DrainOptions["states"] {
  checkOptions("queue.drain", options, DRAIN_OPTIONS);
  const states = [...new Set(options.states)];
  if (states.length > 0) return states;
  throw invalidArgument(
    'queue.drain deletes jobs, so it needs their states, as in { states: ["waiting", "delayed", "waiting-children"] }. ' +
      "To wait for the running jobs instead, call `close` of the worker.",
  );
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkQueueLimits(limits: QueueLimits): void {
  checkOptions("queue.setLimits", limits, QUEUE_LIMITS);
  checkRate("queue.setLimits", limits);
  checkRate("queue.setLimits", limits.group);
  if (namesLimit(limits) || namesLimit(limits.group)) return;
  throw invalidArgument("queue.setLimits names no limit. To remove a limit, pass null, as in { concurrency: null }.");
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkGroupLimits(limits: JobLimits | null): void {
  if (limits === null) return;
  checkOptions("queue.setGroupLimits", limits, JOB_LIMITS);
  checkRate("queue.setGroupLimits", limits);
  if (namesLimit(limits)) return;
  throw invalidArgument(
    "queue.setGroupLimits names no limit. To return the group to the defaults, call setGroupLimits(group, null).",
  );
}

function checkRate(owner: string, { rateLimit }: JobLimits = {}): void {
  if (rateLimit) checkOptions(`rateLimit of ${owner}`, rateLimit, RATE_LIMIT_OPTIONS);
}
