/** The arguments that a client sends to the queues while cluster version 1 is active, which has no times of day. */

import { isObject, type PlainObject } from "../../base/codec/plain-value.ts";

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

export const EARLIER_QUEUE_ARGS = {
  push: toPlainDelays,
  pushFromOutbox: toPlainDelays,
  giveBack: toPlainDelays,
  nack: toPlainDelays,
  waitForChildren: toPlainDelays,
  recordSteps: toPlainDelays,
  changeDelay: toPlainDelays,
};
