/** The module of a worker in threads. The name of a job says what it does. */

import process from "node:process";
import { threadId } from "node:worker_threads";
import type { ChildJob, Job } from "../../../../src/client.ts";

class UnrecoverableError extends Error {}

class BadAddress extends UnrecoverableError {
  override readonly name = "BadAddress";
}

let triggerCrash: (() => void) | undefined;

let earlierSignal: AbortSignal | undefined;

const FUNCTIONS: Record<string, (job: Job<unknown>) => unknown> = {
  async echo({ id, name, data, attempt, progress }) {
    for (let step = 1; step <= 2_000; step++) void progress(step);
    return { id, name, data, attempt, url: "http://localhost/" };
  },
  children: async (job) => ({
    group: job.group,
    data: (await job.getChildrenValues<Job<unknown> | undefined>()).map((value) => value?.data),
    states: (await job.getChildren()).map(({ state }) => state),
  }),
  /** Adds three jobs to a queue that holds only one. The data is the URL of a node. */
  async fanOut(from) {
    // Imported here, because the other threads would spend most of their time on loading the client.
    const { connect } = await import("../../../../src/client.ts");
    await using client = await connect({ nodes: [String(from.data)] });
    for (const data of [1, 2, 3]) await client.queue("mails", { maxJobs: 1 }).push(data, { from });
  },
  /** Adds two children, after two invalid calls. Logs the errors of those calls. */
  async grow(job) {
    const values = await job.getChildrenValues<Job<unknown>>();
    if (values.length > 0) return values.map(({ data }) => data);
    const cycle: ChildJob[] = [];
    cycle.push({ data: 0, children: cycle });
    for (const children of [cycle, [{ data: 0, queue: { name: "pdf" } }]]) {
      await job.waitForChildren(children).catch(({ code }) => job.log(code));
    }
    void job.log("not awaited");
    const children = [{ name: "thread", data: 0, attempts: Number.POSITIVE_INFINITY }];
    return job.waitForChildren([
      { name: "echo", data: new Map([[1n, Buffer.from("a")]]), children },
      { name: "echo", data: 2, queue: "pdf" },
    ]);
  },
  cycle() {
    const cycle: unknown[] = [];
    cycle.push(cycle);
    return cycle;
  },
  throw: () => Promise.reject(Object.assign(new RangeError("no paper"), { code: "E_PAPER" })),
  unrecoverable: () => Promise.reject(new BadAddress("not an address")),
  postpone: (job) => job.moveToDelayed({ at: Temporal.Now.instant().add({ hours: 1 }), signal: job.signal }),
  crash: () =>
    new Promise(() => {
      setTimeout(() => {
        throw new Error("in a timer");
      });
    }),
  /** Leaves a promise behind, which is rejected while the next job runs. */
  leaveCrash() {
    void new Promise<void>((resolve) => {
      triggerCrash = resolve;
    }).then(() => Promise.reject(new Error("left behind")));
  },
  meetCrash: () => triggerCrash && new Promise(() => triggerCrash?.()),
  exit: () => process.exit(3),
  /** Computes until the signal is aborted, and leaves its reason as the error. */
  follow({ signal, progress }) {
    void progress("started");
    for (;;) signal.throwIfAborted();
  },
  /** Blocks the thread. */
  ignore({ data, progress }) {
    void progress("started");
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(data));
  },
  /** Logs each step that really runs. */
  async workflow(job) {
    const step = (name: string, failures = 0) =>
      job.step(name, async ({ attempt }) => {
        await job.log(`${name} ${attempt}`);
        if (attempt <= failures) throw Object.assign(new Error("declined"), { code: "CARD" });
        return new Date(5);
      });
    const date = await step("charge", 1);
    const code = await step("ship", 2).catch((error) => error.code);
    const approval = job.receive("approval");
    await Promise.race([approval, job.sleep("nap", 1)]);
    const child = await job.child<Job<unknown>>("echo", { name: "echo", data: 1n, at: Temporal.Now.instant() });
    await job.step("ask", () => job.progress("started"));
    return [date, code, child.data, job.patched("new"), await approval, job.attempt];
  },
  /** Has a step that always fails, and asks for a delay of a day. */
  retries: (job) =>
    job.step("pay", () => Promise.reject(new Error("declined")), {
      attempts: Number.POSITIVE_INFINITY,
      backoff: { type: "exponential", delayMs: 86_400_000 },
    }),
  /** Charges, and then awaits a timer outside of a step. With data, it waits for a message at the same time. */
  async misuse(job) {
    await job.step("charge", () => 7, { undo: (step) => job.log(`undo ${step.state === "completed" && step.result}`) });
    const work = new Promise((resolve) => setTimeout(resolve, Number(job.data))).then(() => job.step("late", () => {}));
    await Promise.race([work, ...(job.data ? [job.receive("stop")] : [])]).catch(() => {});
  },
  manySteps: (job) => Promise.all(Array.from({ length: 10_000 }, () => job.step("one of many", () => {}))),
  /** Returns the data that its last run has seen. */
  async count(job) {
    const seen: unknown[] = [];
    for (let round = 1; round <= 3; round++) {
      seen.push(job.data);
      await job.updateData(Number(job.data) + 1);
      await job.progress(round);
      await job.sleep("nap", 20);
    }
    return seen;
  },
  members: (job) => [...Object.keys(job), ...Object.getOwnPropertyNames(Object.getPrototypeOf(job))].sort(),
  thread: () => threadId,
  /** Returns as soon as the main thread says on this channel that it begins to block. */
  untilBlocked({ data, progress }) {
    const channel = new BroadcastChannel(String(data));
    void progress("started");
    return new Promise<void>((resolve) => channel.addEventListener("message", () => resolve(channel.close())));
  },
  /** Ends as its data says. Its progress says whether the signal of the previous such job is aborted. */
  async end(job) {
    await job.progress(earlierSignal?.aborted === true);
    earlierSignal = job.signal;
    if (job.data === "throw") throw { status: 503, password: "secret" };
    if (job.data === "ack" || job.data === "nack") await job[job.data]();
    if (job.data === "dispose") await job[Symbol.asyncDispose]();
  },
  getter: () => Promise.reject(Object.defineProperty(new RangeError(), "message", { get: () => JSON.parse("") })),
  async update(job) {
    await job.updateData("updated");
    return [job.data, job.createdAt, job.maxAttempts];
  },
  stream: (job) => job.step("answer", () => job.stream("answer", ["a", new Date(5), "b".repeat(100_000)])),
  /** Computes until the signal is aborted, and returns with its code as the progress. */
  stop({ signal, progress }) {
    void progress("started");
    while (!signal.aborted);
    void progress(signal.reason.code);
  },
};

export default (job: Job<unknown>): unknown => FUNCTIONS[job.name]?.(job);
