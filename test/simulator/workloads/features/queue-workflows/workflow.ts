/** Random workflows: each is a tree of steps, sleeps and receives, which `runWorkflow` turns into calls of a job. */

import type { Prng } from "../../../engine/prng.ts";

export interface Step {
  readonly type: "step";
  readonly name: string;
  /** The function of the step throws in this number of its first runs. */
  readonly failures: number;
  readonly isUnrecoverable: boolean;
}

/** `ms` is the duration of a sleep, or the timeout of a receive. */
export interface Wait {
  readonly type: "sleep" | "receive";
  readonly name: string;
  readonly ms: number;
}

export type Call = Step | Wait;

export type Workflow =
  | Call
  | { readonly type: "sequence" | "all"; readonly parts: readonly Workflow[] }
  /** Continues with the element of `after` that has the index of the winner. */
  | { readonly type: "race"; readonly parts: readonly Workflow[]; readonly after: readonly Workflow[] }
  | { readonly type: "try"; readonly body: Workflow; readonly compensation: Workflow; readonly rethrows: boolean }
  /** Makes a call, and awaits its promise only after `between`. With a `rival`, the promise is in a race before that. */
  | { readonly type: "later"; readonly call: Call; readonly rival: Call | null; readonly between: Workflow }
  /** Throws outside of any step. Before that, it can call a step whose name differs in each run. */
  | { readonly type: "bug"; readonly hasChangingName: boolean };

/** The names are few, so that calls in different branches have the same name. */
export const MESSAGE_NAMES = ["a", "b"];
const NAMES = [...MESSAGE_NAMES, "c"];
export const NEVER = Number.POSITIVE_INFINITY;
const PART_TYPES = ["call", "call", "call", "sequence", "all", "race", "race", "try", "later"] as const;
const MAX_DEPTH = 2;
const MAX_WAIT_MS = 600;
/** Longer than a simulation, so only a call that can lose a race waits for so long. */
const LONG_WAIT_MS = 30 * 24 * 3_600_000;
/** More than the attempts of a job, but a job that is retried can get past such a step. */
const MANY_FAILURES = 4;

export const isCall = (part: Workflow): part is Call => "name" in part;

export function createWorkflow(prng: Prng): Workflow {
  const parts = createList(prng, 1, () => createPart(prng, MAX_DEPTH));
  if (prng.chance(0.15)) parts.push({ type: "bug", hasChangingName: prng.chance(0.7) });
  return { type: "sequence", parts };
}

const createList = <T>(prng: Prng, minLength: number, create: () => T): T[] =>
  Array.from({ length: minLength + prng.below(4 - minLength) }, create);

function createPart(prng: Prng, depth: number): Workflow {
  const type = depth === 0 ? "call" : prng.pick(PART_TYPES);
  const create = (): Workflow => createPart(prng, depth - 1);
  if (type === "sequence" || type === "all") return { type, parts: createList(prng, 2, create) };
  if (type === "race") return createRace(prng, create);
  if (type === "later")
    return { type, call: createCall(prng), rival: prng.chance(0.5) ? createCall(prng) : null, between: create() };
  if (type === "call") return createCall(prng);
  const body: Workflow = { type: prng.pick(["sequence", "all"]), parts: [create(), createStep(prng, 0.6)] };
  return { type, body, compensation: create(), rethrows: prng.chance(0.5) };
}

function createRace(prng: Prng, create: () => Workflow): Workflow {
  const parts = createList(prng, 2, () => (prng.chance(0.8) ? createCall(prng) : create()));
  if (prng.chance(0.2)) parts.push({ type: "sleep", name: prng.pick(NAMES), ms: LONG_WAIT_MS });
  // A message that a losing receive has taken would be missing in the later receive.
  const receive = parts.find(({ type }) => type === "receive");
  return { type: "race", parts, after: parts.map(() => (receive && prng.chance(0.5) ? receive : createCall(prng))) };
}

function createCall(prng: Prng): Call {
  const [type, ms] = [prng.pick(["step", "step", "sleep", "receive", "receive"]), prng.below(MAX_WAIT_MS)];
  if (type === "sleep") return { type, name: prng.pick(NAMES), ms: prng.chance(0.1) ? 0 : ms };
  if (type === "receive") return { type, name: prng.pick(MESSAGE_NAMES), ms: prng.pick([ms, LONG_WAIT_MS, NEVER]) };
  return createStep(prng, 0.2);
}

function createStep(prng: Prng, failureChance: number): Step {
  const failures = prng.chance(failureChance) ? prng.pick([1, 1, 2, MANY_FAILURES]) : 0;
  return { type: "step", name: prng.pick(NAMES), failures, isUnrecoverable: prng.chance(0.4) };
}
