/** Random workflows that break no rule, and an interpreter that runs them with a job or with plain JavaScript. */

import * as fc from "fast-check";
import { messageOf } from "../../../src/base/errors.ts";
import { type Job, type StepContext, UnrecoverableError } from "../../../src/index.ts";
import { sleep } from "../../support/virtual-time.ts";

const CALLS = ["step", "sleep", "child", "timeout", "reminders"] as const;
const BLOCKS = ["all", "allSettled", "race", "any", "sequence", "loop", "pool", "catch", "deadline"] as const;
const FAILURES = ["once", "always", "unrecoverable"] as const;
const EXTRAS = ["log", "progress", "updateData", "microtask", "guard"] as const;
/** The ways in which a release of the function can write its guards. */
export const GUARD_FORMS = ["awaited", "plain", "absent"] as const;
/** A loop and a pool run each of their parts this often. */
const ROUNDS = 3;
const MAX_CALLS = 40;
/** Longer than any program takes. */
export const DEADLINE_MS = 60_000;

/** `timeout` is a receive that gets no message. `reminders` repeats a receive until its message comes after `ms`. */
interface Call {
  readonly type: (typeof CALLS)[number];
  readonly name: string;
  readonly ms: number;
  /** Only for a step or a child. For a child, "always" is the same as "unrecoverable". */
  readonly fails?: (typeof FAILURES)[number] | undefined;
  /** These two are only for a step. */
  readonly hasUndo?: true;
  readonly updatesData?: true;
  readonly before: readonly (typeof EXTRAS)[number][];
  readonly after: readonly (typeof EXTRAS)[number][];
}

/** `catch` runs its other parts if the first fails. `deadline` races its parts against a sleep that always loses. */
interface Block {
  readonly type: (typeof BLOCKS)[number];
  readonly parts: readonly Program[];
}

export type Program = Call | Block;

const extras = fc.array(fc.constantFrom("guard", ...EXTRAS), { maxLength: 2 });

const calls: fc.Arbitrary<Call> = fc.record(
  {
    type: fc.oneof(fc.constant("step"), fc.constantFrom(...CALLS)),
    // Parallel branches share these names, so a call that comes in another order gets the outcome of another call.
    name: fc.constantFrom("a", "b"),
    // A step is stored as running after 200 ms, and waits are polled every 250 ms while a step runs.
    ms: fc.constantFrom(0, 1, 2, 5, 300),
    fails: fc.option(fc.constantFrom("once", ...FAILURES), { nil: undefined, freq: 2 }),
    hasUndo: fc.constant(true),
    updatesData: fc.constant(true),
    before: extras,
    after: extras,
  },
  { requiredKeys: ["type", "name", "ms", "before", "after"], noNullPrototype: true },
);

const blocks = fc.record({ type: fc.constantFrom(...BLOCKS), partCount: fc.constantFrom(2, 3, 1) });

function countCalls(program: Program): number {
  if (!("parts" in program)) return 1;
  const count = program.parts.reduce((sum, part) => sum + countCalls(part), 0);
  return program.type === "loop" || program.type === "pool" ? ROUNDS * count : count;
}

/** Programs are generated in postfix notation, so that shrinking can remove a block and keep its parts. */
export const programs: fc.Arbitrary<Program> = fc
  .array(fc.oneof(calls, blocks), { minLength: 1, maxLength: 24, size: "max" })
  .map((items): Program => {
    const parts: Program[] = [];
    for (const item of items) {
      if (!("partCount" in item)) parts.push(item);
      else if (parts.length > 0) parts.push({ type: item.type, parts: parts.splice(-item.partCount) });
    }
    return { type: "sequence", parts };
  })
  .filter((program) => countCalls(program) <= MAX_CALLS);

/** The work of a step or a child. It returns its path, or fails with it. */
export interface Task {
  readonly path: string;
  readonly ms: number;
  readonly fails: Call["fails"];
}

export async function runTask({ path, ms, fails }: Task, attempt: number): Promise<string> {
  if (ms > 0) await sleep(ms);
  if (fails === "unrecoverable") throw new UnrecoverableError(path);
  if (fails === "always" || (fails === "once" && attempt === 1)) throw new Error(path);
  return path;
}

type Methods = Pick<
  Job<unknown>,
  "step" | "sleep" | "receive" | "child" | "patched" | "log" | "progress" | "updateData" | "data" | "signal"
>;

/** The methods of a job in plain JavaScript. Each step succeeds or fails as its second attempt does. */
export const plainJob = {
  step: async (_name, run) => run({ attempt: 2, idempotencyKey: "", signal: new AbortController().signal }),
  sleep: (_name, ms) => sleep(Number(ms)),
  receive: async (name) => (name.startsWith("approval") ? name : null),
  child: (_name, { data }) => runTask(data as Task, 2),
  data: null,
  signal: new AbortController().signal,
  patched: () => true,
  updateData: async () => {},
  log: async () => {},
  progress: async () => {},
} as Methods;

/** A *path* identifies one execution of a part of a program, and is the same in each run. "/2/0/" is part of "/2/". */
export interface Observer {
  onOutcome(path: string, outcome: string): void;
  /** Called if timing decides which branch of a block gives the block's outcome. */
  onRace?(path: string): void;
  onStep?(path: string, context: StepContext, hasUndo: boolean): void;
  onUndo?(path: string): void;
  onWrite?(method: "log" | "progress" | "updateData", value: string): void;
  /** Gets `job.data` at a place between steps. */
  onData?(place: string, data: unknown): void;
  onGuard?(place: string, answer: boolean): void;
  /** Asks for a message whose value is its name. */
  sendLater?(name: string, delayMs: number): void;
}

export const toOutcome = (result: Promise<unknown>): Promise<string> =>
  result.then(
    (value) => `returns ${JSON.stringify(value)}`,
    (error: Error) => `throws ${reasonOf(error)}`,
  );

/** Leaves out what the failure of a job adds to a message: the job before it, and the causes after it. */
function reasonOf(error: Error): string | undefined {
  // On Bun, the error of `Promise.any` has no message. A job then fails with the name of the error.
  const message = messageOf(error) || error.name;
  return message.replace(/[^:]* has failed: /g, "").split(":")[0];
}

export function interpret(
  root: Program,
  job: Methods,
  observer: Observer,
  guardForm: (typeof GUARD_FORMS)[number] = "awaited",
): Promise<unknown> {
  function run(program: Program, path: string): Promise<unknown> {
    const result = "parts" in program ? runBlock(program, path) : runWithExtras(program, path);
    void toOutcome(result).then((outcome) => observer.onOutcome(path, outcome));
    return result;
  }

  /** Unlike a step, `updateData` rejects after an interruption. That run has no outcome. */
  const unlessInterrupted = (error: unknown) => (job.signal.aborted ? new Promise(() => {}) : Promise.reject(error));

  /** It has no helper functions, because awaiting those would delay a branch just as an awaited guard does. */
  async function runWithExtras(call: Call, path: string): Promise<unknown> {
    let result: unknown;
    for (const [i, part] of [...call.before, "call" as const, ...call.after].entries()) {
      const place = `${part} ${i} of ${path}`;
      if (!job.signal.aborted) observer.onData?.(place, job.data);
      if (part === "call") result = await runCall(call, path);
      else if (part === "microtask") await null;
      else if (part !== "guard") {
        observer.onWrite?.(part, place);
        await job[part](place).catch(unlessInterrupted);
      } else if (guardForm === "awaited") observer.onGuard?.(place, await job.patched(call.name));
      else if (guardForm === "plain") observer.onGuard?.(place, job.patched(call.name));
    }
    return result;
  }

  async function runCall({ type, name, ms, fails, hasUndo, updatesData }: Call, path: string): Promise<unknown> {
    const task: Task = { path, ms, fails: type === "child" && fails === "always" ? "unrecoverable" : fails };
    switch (type) {
      case "step": {
        const work = async (context: StepContext): Promise<string> => {
          observer.onStep?.(path, context, hasUndo === true);
          if (updatesData) await job.updateData(`attempt ${context.attempt} of ${path}`);
          return runTask(task, context.attempt);
        };
        const undo = () => observer.onUndo?.(path);
        return job.step(name, work, { ...(hasUndo && { undo }), ...(fails === "always" && { attempts: 2 }) });
      }
      case "sleep":
        return job.sleep(name, ms).then(() => "slept");
      case "child":
        return job.child(name, { queue: "children", data: task, attempts: 100 });
      case "timeout":
        return job.receive(name, { index: 0, timeoutMs: ms });
      case "reminders":
        observer.sendLater?.(`approval ${path}`, ms);
        for (let timeoutMs = 2; ; timeoutMs *= 10) {
          const approval = await job.receive(`approval ${path}`, { timeoutMs });
          if (approval !== null) return approval;
          await job.step(name, () => {});
        }
    }
  }

  async function runBlock({ type, parts }: Block, path: string): Promise<unknown> {
    const items = type === "loop" || type === "pool" ? Array.from({ length: ROUNDS }, () => parts).flat() : parts;
    const starts = items.map((item, i) => () => run(item, `${path}${i}/`));
    const startAll = () => starts.map((start) => start());
    /** @param deciding the state in which a branch ends the block before the other branches have settled */
    const watch = (branches: Promise<unknown>[], deciding?: "fulfilled" | "rejected") => {
      void Promise.allSettled(branches).then((settled) => {
        if (settled.filter(({ status }) => status === (deciding ?? status)).length > 1) observer.onRace?.(path);
      });
      return branches;
    };
    switch (type) {
      case "sequence":
      case "loop":
        return runInOrder(starts);
      case "all":
        return Promise.all(watch(startAll(), "rejected"));
      case "allSettled":
        return (await Promise.allSettled(startAll())).map((part) => ("value" in part ? part.value : part.status));
      case "race":
        return Promise.race(watch(startAll()));
      case "any":
        return Promise.any(watch(startAll(), "fulfilled"));
      case "deadline":
        return Promise.race([runInOrder(starts), job.sleep("deadline", DEADLINE_MS)]);
      case "catch":
        return runInOrder(starts.slice(0, 1)).catch(() => runInOrder(starts.slice(1)));
      case "pool": {
        const results: unknown[] = [];
        const shared = starts.entries();
        const work = async (): Promise<void> => {
          for (const [i, start] of shared) results[i] = await start();
        };
        await Promise.all(watch([work(), work(), work()], "rejected"));
        return results;
      }
    }
  }

  return run(root, "/");
}

async function runInOrder(starts: readonly (() => Promise<unknown>)[]): Promise<unknown[]> {
  const results: unknown[] = [];
  for (const start of starts) results.push(await start());
  return results;
}
