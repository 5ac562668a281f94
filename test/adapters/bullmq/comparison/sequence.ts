/**
 * Runs a sequence of calls on Redis and on Conclave, and compares the result, the events and the state after each call.
 *
 * `Date` is replaced by a clock that advances only between calls, so even the times of jobs have to be equal.
 */

import { isDeepStrictEqual } from "node:util";
import { Job } from "bullmq";
import * as fc from "fast-check";
import { standardClock } from "../../../../src/base/async/clock.ts";
import { createDate, replace } from "../../../support/virtual-time.ts";
import type { Backends } from "./backends.ts";
import { ALL_TOPICS, type CallType, callsOf, TICK_MS, workerSettings } from "./calls.ts";
import { DIFFERENCES } from "./differences.ts";
import { type JobView, type QueueObjects, Side, type Topic, type WorkerSettings } from "./side.ts";
import type { Observation, Step } from "./situation.ts";

/** A call before its job is chosen. It still makes sense after earlier calls were deleted from its sequence. */
export interface Call {
  readonly name: string;
  readonly args: unknown;
  /** Chooses the job or the queue. */
  readonly choice: number;
  readonly isOnAnyJob: boolean;
  readonly token: Step["token"];
  readonly via: Step["via"];
}

export interface Sequence {
  readonly topics: readonly Topic[];
  readonly settings: WorkerSettings;
  readonly calls: readonly Call[];
}

export interface Mismatch {
  /** The calls up to the one after which the backends differ. */
  readonly sequence: Sequence;
  readonly steps: readonly string[];
  readonly differences: readonly string[];
}

const CALLS = callsOf(ALL_TOPICS);
const START_MS = Date.UTC(2020, 0, 1);
const LENGTH = 50;

/** Returns plain objects without undefined fields. */
const copy = <T>(value: T): T => JSON.parse(JSON.stringify(value));

export async function randomSequence(topics: readonly Topic[], seed: number): Promise<Sequence> {
  const rarely = fc.nat(9).map((chance) => chance === 0);
  const calls = Object.entries(callsOf(topics)).map(([name, { weight, args }]) => ({
    weight,
    arbitrary: fc.record<Call>({
      name: fc.constant(name),
      args: args(topics),
      choice: fc.nat(999),
      isOnAnyJob: rarely,
      token: fc.constantFrom(...Array<Step["token"]>(8).fill("right"), "wrong", "0"),
      via: fc.constantFrom("worker", "worker", "queue"),
    }),
  }));
  const sequence = fc.record({
    topics: fc.constant(topics),
    settings: workerSettings(topics),
    calls: fc.array(fc.oneof(...calls), { minLength: LENGTH, maxLength: LENGTH }),
  });
  const [sample] = await fc.sample(sequence, { seed, numRuns: 1, plugins: [fc.unbiased()] });
  return copy(sample as Sequence);
}

/** Chooses the job and the queue of a call. Returns null if no job fits. @param known also has the removed jobs */
function toStep(call: Call, names: readonly string[], jobs: readonly JobView[], known: readonly JobView[]) {
  const { states } = CALLS[call.name] as CallType;
  const pick = <T>(all: readonly T[]): T | undefined => all[call.choice % all.length];
  const { name, args, token, via } = call;
  if (states === undefined) {
    const queue = pick([names[0], ...jobs.map((job) => job.queue)]) as string;
    return { name, args, token, via, queue };
  }
  const job = pick(call.isOnAnyJob ? known : jobs.filter(({ state }) => states.includes(state)));
  return job === undefined ? null : { name, args, token, via, queue: job.queue, id: job.id };
}

async function perform(side: Side, step: Step): Promise<unknown> {
  const { queue, worker } = side.queues.find((objects) => objects.queue.name === step.queue) as QueueObjects;
  const { id = "" } = step;
  const owner = (step.via === "worker" ? worker : queue) as never;
  const job = (await Job.fromId(owner, id)) ?? new Job(owner, "removed", {}, {}, id);
  const right = side.tokens.get(queue.toKey(id)) ?? `token ${Date.now()}`;
  const token = step.id === undefined || step.token === "right" ? right : step.token;
  try {
    const result = await CALLS[step.name]?.run({ side, queue, worker, job, token }, structuredClone(step.args));
    if (result instanceof Job && result.token) side.tokens.set(queue.toKey(result.id as string), result.token);
    return result;
  } catch (error) {
    const { name, message, code } = error as Error & { code?: unknown };
    return { error: name, message, code };
  }
}

async function observe(side: Side, topics: readonly Topic[], result: unknown): Promise<Observation> {
  const [events, views] = await Promise.all([
    Promise.all(side.queues.map((objects) => objects.takeEvents())),
    Promise.all(side.queues.map((objects) => objects.view(side, topics))),
  ]);
  const queues = views.map(({ jobs, ...view }, i) => ({ ...view, events: events[i] ?? [] }));
  return copy({ result, queues, jobs: views.flatMap(({ jobs }) => jobs) });
}

/** Yields a line for each innermost value that differs. */
function* differencesOf(redis: unknown, conclave: unknown, path: string): Generator<string> {
  if (isDeepStrictEqual(redis, conclave)) return;
  const [a, b] = [redis, conclave] as [Record<string, unknown>, Record<string, unknown>];
  if (a instanceof Object && b instanceof Object && a["length"] === b["length"]) {
    for (const key of Object.keys({ ...a, ...b })) yield* differencesOf(a[key], b[key], `${path}.${key}`);
  } else yield `${path}\n    Redis:    ${JSON.stringify(redis)}\n    Conclave: ${JSON.stringify(conclave)}`;
}

function compare(redis: Observation, conclave: Observation): string[] {
  const [a, b] = [redis, conclave].map(({ jobs, ...rest }) => ({
    ...rest,
    order: jobs.map(({ key, state }) => `${key} ${state}`).join(", "),
    jobs: Object.fromEntries(jobs.map((job) => [job.key, job])),
  }));
  return [...differencesOf(a, b, "")].map((line) => line.slice(1, 1_000));
}

function describe({ name, args, queue, id, token, via }: Step): string {
  const target = id === undefined ? queue : `${queue}:${id} (${token} token, from the ${via})`;
  return `${target} ${name} ${JSON.stringify(args) ?? ""}`;
}

let runs = 0;

/** Returns null if the backends agree. */
export async function findMismatch({ redis, conclave }: Backends, sequence: Sequence): Promise<Mismatch | null> {
  const { topics, settings, calls } = sequence;
  const names = [`main${++runs}`, ...(topics.includes("flows") ? [`other${runs}`] : [])];
  const backends = [{ connection: redis, lastEventId: "0" }, conclave];
  const sides = backends.map((backend) => new Side(names, backend, settings));
  const known = new Map<string, JobView>();
  const steps: string[] = [];
  let nowMs = START_MS;
  const restoreDate = replace(globalThis, { Date: createDate({ ...standardClock, timeMs: () => nowMs }) });
  try {
    let before: Observation = { result: undefined, queues: [], jobs: [] };
    for (const [i, call] of calls.entries()) {
      const step = toStep(call, names, before.jobs, [...known.values()]);
      if (step === null) continue;
      nowMs = START_MS + i * TICK_MS;
      const job = before.jobs.find(({ queue, id }) => queue === step.queue && id === step.id);
      const situation = { ...step, job, jobs: before.jobs, queues: before.queues, settings, names, nowMs };
      if (DIFFERENCES.some(({ avoids }) => avoids?.(situation))) continue;
      steps.push(describe(step));
      const results = await Promise.all(sides.map((side) => perform(side, step)));
      for (const { repair } of DIFFERENCES) await repair?.(redis, situation);
      const observing = sides.map((side, n) => observe(side, topics, results[n]));
      const both = (await Promise.all(observing)) as [Observation, Observation];
      before = copy(both[0]);
      for (const { mask } of DIFFERENCES) for (const observation of both) mask?.(observation, situation);
      const differences = compare(...both);
      if (differences.length > 0)
        return { sequence: { ...sequence, calls: calls.slice(0, i + 1) }, steps, differences };
      for (const one of before.jobs) known.set(one.key, one);
    }
    return null;
  } finally {
    restoreDate();
    await Promise.all(sides.map((side) => side.close()));
  }
}

/** Deletes calls, first in large runs and then one by one, as long as the backends still differ. */
export async function shrink(backends: Backends, found: Mismatch): Promise<Mismatch> {
  let smallest = found;
  for (const size of [8, 3, 1]) {
    for (let start = smallest.sequence.calls.length - 1 - size; start >= 0; start -= size) {
      const calls = smallest.sequence.calls.toSpliced(start, size);
      smallest = (await findMismatch(backends, { ...found.sequence, calls })) ?? smallest;
    }
  }
  return smallest;
}

export const formatMismatch = ({ sequence, steps, differences }: Mismatch): string =>
  [
    `workers: ${JSON.stringify(sequence.settings)}`,
    ...steps,
    "The backends then differ in:",
    ...differences.slice(0, 5),
  ].join("\n  ");
