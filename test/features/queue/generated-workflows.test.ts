/** Runs random workflows with random interruptions. `SEEDS` sets the number of workflows. */

// @heavy
// @deno-in-full @bun-in-full: each workflow runs in virtual time.

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { hasCode } from "../../../src/base/errors.ts";
import type { Job, Queue } from "../../../src/index.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { IS_QUICK_RUN, suite } from "../../support/suite.ts";
import { inVirtualTime, sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import {
  DEADLINE_MS,
  GUARD_FORMS,
  interpret,
  type Program,
  plainJob,
  programs,
  runTask,
  type Task,
  toOutcome,
} from "./generated-workflows.ts";
import { replayingEachWait } from "./workflows.ts";

const test = suite("queue: generated workflows");

const COUNT = Number(process.env["SEEDS"] ?? (IS_QUICK_RUN ? 20 : 200));
const LIMIT_MS = 2 * DEADLINE_MS;
const WORK_OPTIONS = { backoff: 1, visibilityTimeoutMs: 1_000 };
const CHILD_OPTIONS = { ...WORK_OPTIONS, concurrency: 4, onError() {} };

/** An interruption comes some turns of the event loop after a number of events. An event is a step or an outcome. */
const interruptions = fc.record(
  {
    type: fc.constantFrom("close the worker", "release the job", "cut the link", "kill the client", "restart the node"),
    events: fc.integer({ min: 1, max: 12 }),
    turns: fc.nat(12),
  },
  { noNullPrototype: true },
);

const guardForms = fc.constantFrom(...GUARD_FORMS);

const scenarios = fc.record(
  {
    program: programs,
    isAlwaysReplayed: fc.boolean(),
    interruptions: fc.array(interruptions, { maxLength: 3 }),
    /** A wrapper awaits a flush after the program, as a tracing library does. The runs take these durations in turn. */
    flushesMs: fc.array(fc.constantFrom(0, 1, 20), { maxLength: 2 }),
    /** The form of the guards in the first run, and after a deployment that follows that run. */
    guardForms: fc.oneof(
      guardForms.map((form) => [form, form] as const),
      fc.tuple(guardForms, guardForms),
    ),
  },
  { noNullPrototype: true },
);

type Scenario = typeof scenarios extends fc.Arbitrary<infer S> ? S : never;

/** Returns the outcomes in plain JavaScript, by path. Leaves out each part of the program where timing can matter. */
async function runPlainly(program: Program): Promise<Map<string, string>> {
  const outcomes = new Map<string, string>();
  const races: string[] = [];
  void interpret(program, plainJob, {
    onOutcome: (path, outcome) => outcomes.set(path, outcome),
    onRace: (path) => races.push(path),
  });
  await sleep(LIMIT_MS); // The losers of races finish too.
  return new Map([...outcomes].filter(([path]) => !races.some((race) => race.startsWith(path))));
}

/** Runs a program as a job, and collects what its runs do. */
class Workflow {
  /** Rejects at the first violation. */
  readonly violation = Promise.withResolvers<never>();
  /** The outcomes and keys on which all runs have to agree. They start as the outcomes of plain JavaScript. */
  readonly facts: Map<string, string>;
  readonly undoable = new Set<string>();
  readonly undone = new Set<string>();
  readonly lines = new Set<string>();
  /** Resolves if a changed guard blocks the job, which is allowed. */
  readonly blocked = Promise.withResolvers<"blocked">();
  readonly #scenario: Scenario;
  readonly #queue: Queue<unknown>;
  readonly #messages = new Set<string>();
  #runCount = 0;
  #hasOutcome = false;
  #onEvent = (): void => {};

  constructor(scenario: Scenario, queue: Queue<unknown>, expected: Map<string, string>) {
    this.#scenario = scenario;
    this.#queue = queue;
    this.facts = expected;
  }

  #agree(subject: string, value: string): void {
    const known = this.facts.get(subject) ?? value;
    this.facts.set(subject, known);
    if (value !== known) this.violation.reject(new Error(`${subject}: expected "${known}", but got "${value}"`));
  }

  afterEvents(count: number): Promise<void> {
    let left = count;
    return new Promise((resolve) => {
      this.#onEvent = () => void (--left === 0 && resolve());
    });
  }

  readonly onError = (error: unknown): void => {
    if (!hasCode(error, "JOB_BLOCKED")) return;
    if (this.#hasDeployment && error.message.includes("might swap their results")) this.blocked.resolve("blocked");
    else this.violation.reject(error);
  };

  get #hasDeployment(): boolean {
    return new Set(this.#scenario.guardForms).size > 1;
  }

  readonly run = async (job: Job<unknown>): Promise<unknown> => {
    const { program, flushesMs, guardForms } = this.#scenario;
    const guardForm = guardForms[Math.min(this.#runCount, 1)];
    // Until a call is stored, an interrupted job starts again with the data that it has stored.
    if (this.#scenario.interruptions.length > 0 && !this.#hasOutcome)
      for (const subject of this.facts.keys()) if (subject.startsWith("the data")) this.facts.delete(subject);
    const flushMs = flushesMs[this.#runCount++ % flushesMs.length];
    // After the end of the program, the losers of its races get only some of their outcomes.
    let hasEnded = false;
    try {
      return await interpret(
        program,
        job,
        {
          onOutcome: (path, outcome) => {
            if (!hasEnded) this.#agree(path, outcome);
            this.#hasOutcome = true;
            if (path === "/") hasEnded = true;
            this.#onEvent();
          },
          onStep: (path, { idempotencyKey }, hasUndo) => {
            this.#agree(`the key of ${path}`, idempotencyKey);
            this.#agree(`the step with the key ${idempotencyKey}`, path);
            if (hasUndo) this.undoable.add(path);
            this.#onEvent();
          },
          onUndo: (path) => {
            this.undone.add(path);
            this.#onEvent();
          },
          onWrite: (method, line) => void (hasEnded || method !== "log" || this.lines.add(line)),
          // Another timing can change which of two branches has updated the data last.
          onData: (place, data) =>
            void (hasEnded || this.#hasDeployment || this.#agree(`the data at ${place}`, String(data))),
          onGuard: (place, answer) =>
            void (answer || this.#hasDeployment || this.violation.reject(new Error(`false at ${place}`))),
          sendLater: (name, delayMs) => void this.#sendOnce(name, delayMs),
        },
        guardForm,
      );
    } finally {
      if (flushMs !== undefined) await sleep(flushMs);
    }
  };

  async #sendOnce(name: string, delayMs: number): Promise<void> {
    if (this.#messages.has(name)) return;
    this.#messages.add(name);
    await sleep(delayMs);
    await this.#queue.send("a", name, name, { timeoutMs: LIMIT_MS }).catch(() => {}); // The job might have ended.
  }
}

/** Runs a worker, and replaces it as the interruptions require. */
async function work(cluster: TestCluster, workflow: Workflow, scenario: Scenario): Promise<void> {
  const { interruptions, isAlwaysReplayed } = scenario;
  const run = isAlwaysReplayed ? replayingEachWait(workflow.run) : workflow.run;
  let client = await cluster.connect();
  const startWorker = () => client.queue("work").work(run, { ...WORK_OPTIONS, onError: workflow.onError });
  let worker = startWorker();
  for (const { type, events, turns } of interruptions) {
    await workflow.afterEvents(events);
    for (let turn = 0; turn < turns; turn++) await sleep(0);
    if (type === "restart the node") await cluster.restart("n1");
    else if (type === "close the worker" || type === "release the job") {
      await worker.close(type === "release the job" ? { timeoutMs: 0 } : {});
      worker = startWorker();
    } else {
      cluster.partition(["n1"], ["client"]);
      if (type === "cut the link") await sleep(2 * WORK_OPTIONS.visibilityTimeoutMs);
      else await Promise.all([worker.close({ timeoutMs: 0 }), client.close()]);
      cluster.heal();
      if (type === "cut the link") continue;
      client = await cluster.connect();
      worker = startWorker();
    }
  }
}

async function check(scenario: Scenario): Promise<void> {
  const expected = await runPlainly(scenario.program);
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("work");
  const workflow = new Workflow(scenario, queue, expected);
  cluster.client.queue<Task>("children").work(({ data, attempt }) => runTask(data, attempt), CHILD_OPTIONS);
  const progress: unknown[] = [];
  await queue.subscribe((event) => event.type === "progress" && progress.push(event.progress));
  await queue.push(null, { id: "a", attempts: 100 });
  work(cluster, workflow, scenario).catch(workflow.violation.reject);
  const unlessViolated = <R>(promise: Promise<R>) => Promise.race([workflow.violation.promise, promise]);

  // If a flush outlasts both a suspension and its client, the job sleeps until its wait ends (reference/workflows.md).
  const maySleepOn =
    scenario.flushesMs.length > 0 && scenario.interruptions.some(({ type }) => type === "kill the client");
  const timeoutMs = maySleepOn ? LIMIT_MS : DEADLINE_MS;
  const outcome = await unlessViolated(
    Promise.race([workflow.blocked.promise, toOutcome(queue.result("a", { timeoutMs }))]),
  );
  if (outcome === "blocked") return;
  assert.is(outcome, workflow.facts.get("/"), `the job ends as its function does, but it ${outcome}`);
  const lines = (await unlessViolated(queue.getJobLogs("a"))) ?? [];
  if (outcome.startsWith("returns")) assert.is(workflow.undone.size, 0, "a completed job undoes nothing");
  else for (const path of workflow.undoable) assert.ok(workflow.undone.has(path), `the step ${path} is undone`);
  if (scenario.interruptions.length > 0) return;
  for (const line of new Set([...workflow.lines, ...lines]))
    assert.is(lines.filter((stored) => stored === line).length, 1, `the line "${line}" is stored once`);
  const changes = progress.filter((value, i) => value !== progress[i - 1]);
  assert.equal(changes, [...new Set(changes)], "the progress never goes back");
}

test(
  "an interrupted workflow keeps its keys and data, has the result of plain JavaScript, and is blocked only by a changed guard",
  () => {
    collectWarningsStartingWith("Queue ");
    // Each scenario has its own virtual time, so that a counterexample also fails alone, as one of `examples`.
    const property = fc.property(scenarios, (scenario) => inVirtualTime(() => check(scenario), 3 * LIMIT_MS));
    return fc.assert(property, { numRuns: COUNT, plugins: [fc.unbiased()] });
  },
  { timeoutMs: COUNT * 1_000 },
);

/**
 * Runs a program with functions that continue after their waits, and then replays its whole journal. Returns what each
 * run that has reached the end of the program has seen, in order.
 */
async function continueAndReplay(program: Program): Promise<string[][]> {
  await using cluster = await testCluster({ nodes: 1 });
  const queue = cluster.client.queue("work");
  const [runs, sent, reached] = [[] as string[][], new Set<string>(), Promise.withResolvers<void>()];
  const sendOnce = async (name: string, delayMs: number): Promise<void> => {
    if (sent.size === sent.add(name).size) return;
    await sleep(delayMs);
    await queue.send("a", name, name).catch(() => {}); // The job might have ended.
  };
  const run = async (job: Job<unknown>): Promise<void> => {
    const events: string[] = [];
    await job.sleep("the first wait, after which every function is replayed", 10);
    await toOutcome(
      interpret(program, job, {
        onOutcome: (path, outcome) => events.push(`${path} ${outcome}`),
        onData: (place, data) => events.push(`${data} at ${place}`),
        onGuard: (place, answer) => events.push(`${answer} at ${place}`),
        sendLater: (name, delayMs) => void sendOnce(name, delayMs),
      }),
    );
    runs.push([...events]); // The losers of races add further events.
    reached.resolve();
    await job.receive("the end");
  };
  cluster.client.queue<Task>("children").work(({ data, attempt }) => runTask(data, attempt), CHILD_OPTIONS);
  await queue.push(null, { id: "a", attempts: 100 });
  const worker = queue.work(run, { ...WORK_OPTIONS, onError() {} });
  await reached.promise;
  await worker.close();
  queue.work(replayingEachWait(run), { ...WORK_OPTIONS, onError() {} });
  await queue.send("a", "the end", true);
  await queue.result("a", { timeoutMs: LIMIT_MS });
  return runs;
}

test(
  "a function that continues after its waits sees the same outcomes, data and guards as a full replay, in the same order",
  () => {
    collectWarningsStartingWith("Queue ");
    const property = fc.property(programs, async (program) => {
      const [continued, ...replays] = await inVirtualTime(() => continueAndReplay(program), 3 * LIMIT_MS);
      assert.ok(replays.length > 0);
      for (const replayed of replays) assert.equal(replayed, continued);
    });
    return fc.assert(property, { numRuns: COUNT, plugins: [fc.unbiased()] });
  },
  { timeoutMs: COUNT * 1_000 },
);

test.run();
