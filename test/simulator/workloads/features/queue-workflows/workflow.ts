/** Random workflows: each is a tree of calls, which `Run` makes on a job. */

import type { Prng } from "../../../engine/prng.ts";

/** The function of a step or of an undo. It throws in the first `failures` of its runs. */
export interface Work {
  readonly failures: number;
  readonly isUnrecoverable: boolean;
}

interface Step extends Work {
  readonly type: "step";
  readonly name: string;
  readonly undo: Work | null;
  readonly options: { readonly attempts?: number; readonly maxRunMs?: number };
}

/** `ms` is the duration of a sleep, or the timeout of a receive. Only a receive uses `index`. */
export interface Wait {
  readonly type: "sleep" | "receive";
  readonly name: string;
  readonly ms: number;
  readonly index: number;
}

export interface Child {
  readonly type: "child";
  readonly name: string;
  readonly program: Program;
}

/** A guarded change of the code. The old code runs `before`, and the new code asks `job.patched`. */
export interface Patch {
  readonly type: "patched";
  readonly name: string;
  readonly before: Workflow;
  readonly after: Workflow;
}

export type Call = Step | Wait | Child;

export type Workflow =
  | Call
  | Patch
  | { readonly type: "sequence" | "all"; readonly parts: readonly Workflow[] }
  /** Continues with the element of `after` that has the index of the winner. */
  | { readonly type: "race"; readonly parts: readonly Workflow[]; readonly after: readonly Workflow[] }
  | { readonly type: "try"; readonly body: Workflow; readonly compensation: Workflow; readonly rethrows: boolean }
  /** Makes a call, and awaits its promise only after `between`. With a `rival`, the promise is in a race before that. */
  | { readonly type: "later"; readonly call: Call; readonly rival: Call | null; readonly between: Workflow }
  /** Throws outside of any step. */
  | { readonly type: "throw" };

/** The function of a job. */
export interface Program {
  readonly body: Workflow;
  /** True if the function awaits other work after its last call, as a wrapper does that flushes traces. */
  readonly flushes: boolean;
}

/** The names are few, so that calls in different branches have the same name. */
export const MESSAGE_NAMES = ["a", "b"];
const NAMES = [...MESSAGE_NAMES, "c"];
export const NEVER = Number.POSITIVE_INFINITY;
/** Some steps are long enough to be stored as running, and to overlap the end of a wait. */
export const MAX_STEP_MS = 500;
const PART_TYPES = ["call", "call", "call", "sequence", "all", "race", "race", "try", "later"] as const;
const CALL_TYPES = ["step", "step", "step", "step", "sleep", "receive", "receive", "child"] as const;
const NOTHING: Workflow = { type: "sequence", parts: [] };
const MAX_DEPTH = 2;
const MAX_WAIT_MS = 600;
/** Longer than a simulation, so only a call that can lose a race waits for so long. */
const LONG_WAIT_MS = 30 * 24 * 3_600_000;
/** More than the attempts of a job, but a job that is retried can get past such a step. */
const MANY_FAILURES = 4;

/** @param depth the levels of parts in the tree. A child has one less, and none at 0 calls further children */
export function createProgram(prng: Prng, depth = MAX_DEPTH): Program {
  // Without any undo, `retry` continues a job.
  const undoChance = prng.pick([0, 0.7]);
  const createList = (minLength: number, create: (index: number) => Workflow): Workflow[] =>
    Array.from({ length: minLength + prng.below(2 + depth - minLength) }, (_, index) => create(index));

  function createPart(level: number): Workflow {
    const type = level === 0 ? "call" : prng.pick(PART_TYPES);
    const create = (): Workflow => createPart(level - 1);
    // `await job.patched` at the start of a branch would let the next branch make its calls first.
    if (type === "sequence") return { type, parts: createList(2, (i) => (i > 0 ? mayPatch(create()) : create())) };
    if (type === "all") return { type, parts: createList(2, create) };
    if (type === "race") return createRace(create);
    if (type === "later")
      return { type, call: createCall(), rival: prng.chance(0.5) ? createCall() : null, between: create() };
    if (type === "call") return createCall();
    const body: Workflow = { type: prng.pick(["sequence", "all"]), parts: [create(), createStep(0.6)] };
    return { type, body, compensation: create(), rethrows: prng.chance(0.5) };
  }

  /** The new code adds a part, removes it, or replaces it. */
  function mayPatch(part: Workflow): Workflow {
    if (prng.chance(0.7)) return part;
    const other = prng.chance(0.5) ? NOTHING : createCall();
    const [before, after] = prng.chance(0.5) ? [part, other] : [other, part];
    return { type: "patched", name: prng.pick(NAMES), before, after };
  }

  function createRace(create: () => Workflow): Workflow {
    const parts = createList(2, () => (prng.chance(0.8) ? createCall() : create()));
    if (prng.chance(0.2)) parts.push({ type: "sleep", name: prng.pick(NAMES), ms: LONG_WAIT_MS, index: 0 });
    // A receive that has lost the race must leave its message to the later receive.
    const receive = parts.find(({ type }) => type === "receive");
    return {
      type: "race",
      parts,
      after: parts.map(() => (receive && prng.chance(0.5) ? { ...receive } : createCall())),
    };
  }

  function createCall(): Call {
    const [type, name, ms] = [prng.pick(CALL_TYPES), prng.pick(NAMES), prng.below(MAX_WAIT_MS)];
    if (type === "sleep") return { type, name, ms: prng.chance(0.1) ? 0 : ms, index: 0 };
    if (type === "child" && depth > 0) return { type, name, program: createProgram(prng, depth - 1) };
    if (type !== "receive") return createStep(0.2);
    return { type, name: prng.pick(MESSAGE_NAMES), ms: prng.pick([ms, ms, LONG_WAIT_MS, NEVER]), index: prng.below(2) };
  }

  function createStep(failureChance: number): Step {
    const options = {
      ...(prng.chance(0.3) && { attempts: prng.pick([1, 2, MANY_FAILURES]) }),
      ...(prng.chance(0.2) && { maxRunMs: 1 + prng.below(MAX_STEP_MS / 2) }),
    };
    const undo = prng.chance(undoChance) ? createWork(0.3) : null;
    return { type: "step", name: prng.pick(NAMES), ...createWork(failureChance), undo, options };
  }

  function createWork(failureChance: number): Work {
    const failures = prng.chance(failureChance) ? prng.pick([1, 1, 2, MANY_FAILURES]) : 0;
    return { failures, isUnrecoverable: prng.chance(0.4) };
  }

  const parts = createList(1, () => mayPatch(createPart(depth)));
  if (prng.chance(0.2)) parts.push({ type: "throw" });
  return { body: { type: "sequence", parts }, flushes: prng.chance(0.25) };
}
