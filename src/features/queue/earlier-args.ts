/**
 * The arguments that a client sends to the queues while cluster version 1 is active, which has no times of day, no
 * `orderKey`, and no steps that suspend their job.
 */

import { isObject, type PlainObject } from "../../base/codec/plain-value.ts";
import { ConclaveError } from "../../base/errors.ts";
import type { StepsRequest } from "./machine/journal.ts";
import type { SentOptions } from "./records.ts";

/** Returns the arguments of a command with plain delays in place of its times of day, or undefined if it has none. */
export function toPlainDelays<Args extends object>(args: Args): Args | undefined {
  return hasTimeOfDay(args) ? (withoutTimeOfDay(args) as Args) : undefined;
}

/** The fields of arguments that can contain further delays. */
const PARTS = ["jobs", "rows", "descendants", "steps", "child"];

function hasTimeOfDay(part: unknown): boolean {
  if (Array.isArray(part)) return part.some(hasTimeOfDay);
  return isObject(part) && ("isTimeOfDay" in part || PARTS.some((name) => hasTimeOfDay((part as PlainObject)[name])));
}

function withoutTimeOfDay(part: unknown): unknown {
  if (Array.isArray(part)) return part.map(withoutTimeOfDay);
  if (!isObject(part)) return part;
  const { isTimeOfDay: _, ...others } = part as PlainObject;
  for (const name of PARTS) if (name in others) others[name] = withoutTimeOfDay(others[name]);
  return others;
}

export const hasOrderKey = ({ orderKey }: SentOptions): boolean => orderKey !== undefined;

/** A job must never be stored without its order, so version 1 gets no such job. */
export function rejectOrderKey(): never {
  throw new ConclaveError(
    "NOT_SUPPORTED",
    "`orderKey` needs cluster version 2, because release 0.1.0 can't keep that order. Upgrade Conclave in all " +
      "processes, and wait ten minutes. Until then, use `ordered`.",
  );
}

type Jobs = readonly SentOptions[];

export const EARLIER_QUEUE_ARGS = {
  push: (args: { readonly jobs: Jobs }) => (args.jobs.some(hasOrderKey) ? rejectOrderKey : toPlainDelays(args)),
  pushFromOutbox: (args: { readonly rows: Jobs }) =>
    args.rows.some(hasOrderKey) ? rejectOrderKey : toPlainDelays(args),
  giveBack: toPlainDelays,
  nack: toPlainDelays,
  waitForChildren: toPlainDelays,
  // If the response does not say that the job is suspended, the worker suspends it with `giveBack`.
  recordSteps: ({ suspension, progress: _, ...args }: StepsRequest) => toPlainDelays(args) ?? (suspension && args),
  changeDelay: toPlainDelays,
};
