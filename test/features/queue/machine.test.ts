/** The state machine of work queues. */

// @deno-in-full @bun-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { MAX_VALUE_BYTES } from "../../../src/base/limits.ts";
import type { AssignedJob } from "../../../src/features/queue/protocol.ts";
import { suite } from "../../support/suite.ts";
import { EMPTY, LIMITS, TAKE_OPTIONS, TestQueues, VISIBILITY_TIMEOUT_MS } from "./test-queues.ts";

const test = suite("queue: machine");

test("each job goes to one consumer, in order, and leaves the queue when it is acknowledged", () => {
  const machine = new TestQueues();
  for (const id of ["a", "b", "c"]) assert.ok(machine.push(id));
  const jobs = ["1", "2", "3"].map((consumer) => machine.takeReady(consumer));
  assert.equal(
    jobs.map(({ id, attempt, data }) => [id, attempt, [...(data as Uint8Array)]]),
    ["a", "b", "c"].map((id) => [id, 1, [1, 2, 3]]),
  );
  assert.equal(
    jobs.map(({ token }) => token),
    jobs.map(({ token }) => token).toSorted((a, b) => a - b),
  );
  assert.is(machine.take("4"), null);
  assert.equal(machine.counts(), { ...EMPTY, active: 3 });
  for (const job of jobs) assert.ok(machine.ack(job));
  assert.equal(machine.counts(), EMPTY);
  assert.is(machine.query("status", { queue: "q" }).bytes, 0);
  assert.is(machine.timers, 1, "that of the completed jobs");
});

test("a job that is not acknowledged in time can be taken again, and its first consumer can't acknowledge it", () => {
  const machine = new TestQueues();
  machine.push("a");
  const first = machine.takeReady("1");
  machine.advance(VISIBILITY_TIMEOUT_MS - 1);
  assert.ok(machine.extend(first));
  machine.advance(VISIBILITY_TIMEOUT_MS - 1);
  assert.is(machine.take("2"), null);
  machine.advance(1);
  const second = machine.takeReady("2");
  assert.is(second.attempt, 2);
  assert.ok(second.token > first.token);
  assert.not(machine.ack(first));
  assert.not(machine.nack(first));
  assert.not(machine.extend(first));
  assert.ok(machine.ack(second));
  assert.not(machine.ack(first));
});

test("a job fails if its last attempt is not acknowledged in time, unless its start was never confirmed", () => {
  const machine = new TestQueues();
  for (const id of ["a", "b"]) machine.pushWith(id, { attempts: 1 });
  assert.ok(machine.extend(machine.takeReady("1")));
  machine.takeReady("2");
  machine.advance(VISIBILITY_TIMEOUT_MS);
  assert.equal([machine.job("a")?.state, machine.job("b")?.state], ["failed", "waiting"]);
  assert.is(machine.takeReady("3").attempt, 1);
});

test("a job has failed after too many attempts, until it is retried or removed", () => {
  const machine = new TestQueues();
  for (const id of ["a", "b", "c"]) machine.push(id);
  for (const attempt of [1, 2]) {
    machine.nack(machine.takeReady("1"));
    machine.extend(machine.takeReady(`silent ${attempt}`));
    machine.nack(machine.takeReady("3"));
    machine.advance(VISIBILITY_TIMEOUT_MS);
  }
  assert.equal(machine.counts(), { ...EMPTY, failed: 3 });
  const ids = machine.ids("failed");
  assert.equal(ids.toSorted(), ["a", "b", "c"]);
  assert.equal(machine.ids("failed", 2), ids);
  assert.ok(machine.remove("b"));
  assert.not(machine.retry("b"));
  assert.equal(
    machine.ids("failed"),
    ids.filter((id) => id !== "b"),
  );
  assert.is(machine.take("1"), null);
  assert.ok(machine.retry("a"));
  assert.is(machine.takeReady("1").id, "a");
  assert.is(machine.takeReady("1").attempt, 1);
  assert.ok(machine.retry("c"));
  assert.is(machine.takeReady("2").id, "c");
  assert.not(machine.remove("c"));
});

test("a delayed job is ready after its delay, however long that is", () => {
  const machine = new TestQueues();
  machine.push("soon", 100);
  machine.push("late", 3_600_000);
  assert.equal(machine.counts(), { ...EMPTY, delayed: 2 });
  machine.advance(99);
  assert.is(machine.take("1"), null);
  machine.advance(1);
  const soon = machine.takeReady("1");
  machine.nack(soon, 50);
  machine.advance(49);
  assert.is(machine.take("1"), null);
  machine.advance(1);
  assert.is(machine.takeReady("1").attempt, 2);
  machine.advance(3_600_000 - 151);
  assert.is(machine.counts().delayed, 1);
  machine.advance(1);
  assert.is(machine.counts().delayed, 0);
});

test("jobs with a lower priority number are taken first, and those with the same one in order", () => {
  const machine = new TestQueues();
  for (const [id, priority] of Object.entries({ e: 100, c: 7, a: 0, d: 7, b: 0 }))
    machine.pushWithPriority(id, priority);
  assert.equal(machine.runAll(), ["a", "b", "c", "d", "e"]);
  for (const [id, priority] of Object.entries({ h: 2, g: 1, i: 2, f: 0 })) machine.pushWithPriority(id, priority, 50);
  machine.advance(50);
  // A failed job keeps its priority, and a returned one also its position.
  machine.nack(machine.takeReady("1"));
  machine.takeReady("2");
  machine.nack(machine.takeReady("3"), 10);
  machine.takeReady("4");
  machine.giveBack("4");
  machine.advance(10);
  assert.equal(machine.runAll(), ["g", "h", "i"]);
  assert.throws(() => machine.pushWithPriority("j", 2 ** 21 + 1), /INVALID_ARGUMENT/);
  assert.throws(() => machine.pushWithPriority("j", 0.5), /INVALID_ARGUMENT/);
});

test("a job that no consumer has can be removed, and its id used again", () => {
  const machine = new TestQueues();
  const remove = (id: string): boolean => machine.remove(id);
  for (const id of ["a", "b", "c"]) machine.push(id);
  machine.push("late", 100);
  assert.ok(remove("b"));
  assert.ok(remove("late"));
  assert.not(remove("late"));
  assert.ok(machine.push("late", 200));
  machine.advance(100);
  assert.equal(machine.counts(), { ...EMPTY, waiting: 2, delayed: 1 });
  const job = machine.takeReady("1");
  assert.is(job.id, "a");
  assert.not(remove("a"), "a consumer has it");
  assert.is(machine.takeReady("2").id, "c");
  assert.ok(remove("late"));
  assert.is(machine.timers, 2);
  assert.ok(machine.ack(job));
});

test("consumers get no jobs from a paused queue, and those that wait get them when it is resumed", () => {
  const machine = new TestQueues();
  const setPaused = (isPaused: boolean): void => machine.command(isPaused ? "pause" : "resume", { queue: "q" });
  machine.push("a");
  const taken = machine.takeReady("1");
  setPaused(true);
  assert.ok(machine.ack(taken));
  assert.ok(machine.query("status", { queue: "q" }).isPaused, "also when it is empty");
  for (const id of ["b", "c", "d"]) machine.push(id);
  assert.equal(machine.counts(), { ...EMPTY, waiting: 3 });
  assert.equal([machine.take("2"), machine.offeredJobs()], [null, 0]);
  setPaused(false);
  assert.is(machine.offeredJobs(), 3);
  assert.equal([machine.takeReady("2").id, machine.takeReady("3").id], ["b", "c"]);
  assert.is(machine.takeReady("4").id, "d");
});

test("a request that finds no job only starts the queue's counters, so that an alert sees its first failures", () => {
  const machine = new TestQueues();
  assert.is(machine.take("1"), null);
  assert.equal([machine.query("list", { queue: "", after: "", limit: 1 }).items, machine.timers], [[], 0]);
  assert.is(machine.metrics["conclave_queue_failed_jobs_total q error"], 0);
});

test("a repeated command, whose response was lost, has the same result", () => {
  const machine = new TestQueues();
  assert.ok(machine.push("a"));
  assert.not(machine.push("a"));
  const job = machine.takeReady("1");
  machine.advance(VISIBILITY_TIMEOUT_MS - 1);
  assert.equal(machine.takeReady("1"), job);
  machine.advance(VISIBILITY_TIMEOUT_MS - 1);
  assert.equal(machine.counts(), { ...EMPTY, active: 1 });
  assert.ok(machine.ack(job));
  assert.ok(machine.ack(job));
  const { queue, ...ack } = machine.taken(job);
  assert.equal(machine.command("ack", { queue, acks: [{ ...ack, token: job.token + 1 }] }), [false]);
});

test("the size of a response counts the progress and the stacks in the records of its jobs", () => {
  const machine = new TestQueues();
  for (let i = 0; i < 10; i++) machine.push(`${i}`);
  const failure = { delayMs: 0, progress: new Uint8Array(60_000), stack: "€".repeat(20_000) };
  for (const job of machine.takeAll()) machine.command("nack", { ...machine.taken(job), ...failure });
  const take = (consumer: string, needsRecords: boolean): number =>
    machine.command("take", { queue: "q", consumer, ...TAKE_OPTIONS, count: 10, needsRecords }).jobs.length;
  assert.equal([take("a", true), take("b", false)], [2, 8]);
});

test("a request for several jobs gets the same ones when it is repeated, and only one that is large", () => {
  const machine = new TestQueues();
  const take = (first: number): string[] => {
    const request = { queue: "q", consumer: "t", ...TAKE_OPTIONS, first, count: 2 };
    return machine.command("take", request).jobs.map(({ id }) => id);
  };
  for (const id of ["a", "b"]) machine.push(id);
  for (const id of ["c", "d"]) machine.pushWith(id, { data: new Uint8Array(300_000) });
  assert.equal([take(0), take(0), take(2), take(3)], [["a", "b"], ["a", "b"], ["c"], ["d"]]);
});

test("jobs store only the options in which they differ from the first one, and keep theirs through a retry", () => {
  const backoff = { type: "fixed", delayMs: 7 } as const;
  const [plain, machine] = [new TestQueues(), new TestQueues()];
  for (let i = 0; i < 100; i++) {
    plain.push(`${i}`);
    machine.pushWith(`${i}`, { attempts: 1, backoff });
  }
  assert.ok(machine.bytes < plain.bytes + 100, `${machine.bytes} and ${plain.bytes} bytes`);
  machine.nack(machine.takeReady("1"));
  for (let i = 1; i < 100; i++) machine.remove(`${i}`);
  machine.push("first");
  machine.retry("0");
  assert.equal([machine.takeReady("1").backoff, machine.takeReady("2").backoff], [undefined, backoff]);
});

test("a consumer that leaves returns its job to the front of the queue, and the attempt does not count", () => {
  const machine = new TestQueues();
  machine.push("a");
  machine.push("b");
  const job = machine.takeReady("1");
  assert.ok(machine.giveBack("1"));
  assert.not(machine.ack(job));
  const again = machine.takeReady("2");
  assert.equal([again.id, again.attempt], ["a", 1]);
  assert.is(machine.takeReady("3").id, "b");
  machine.take("4");
  machine.giveBack("2");
  assert.is(machine.takeReady("4").id, "a");
});

test("the timers of queues and jobs with similar names are independent", () => {
  const machine = new TestQueues();
  machine.push("b c", 100, "a");
  machine.push("c", 200, "a b");
  machine.advance(100);
  assert.equal(machine.counts("a"), { ...EMPTY, waiting: 1 });
  assert.equal(machine.counts("a b"), { ...EMPTY, delayed: 1 });
  machine.advance(100);
  assert.equal(machine.counts("a b"), { ...EMPTY, waiting: 1 });
});

test("a queue rejects jobs above its limits, which do not include failed jobs, and invalid arguments", () => {
  const machine = new TestQueues();
  const push =
    (id: string, data: Uint8Array, { delayMs = 0, ...more }: Partial<typeof LIMITS & { delayMs: number }> = {}) =>
    () =>
      machine.command("push", { queue: "q", jobs: [{ id, data, delayMs }], ...LIMITS, ...more });
  const small = new Uint8Array(10);
  for (const id of ["a", "b"]) push(id, small)();
  for (const _attempt of [1, 2]) machine.nack(machine.takeReady("1"));
  for (const _attempt of [1, 2]) machine.nack(machine.takeReady("1"));
  assert.is(machine.counts().failed, 2);
  for (const id of ["x", "y"]) push(id, small, { maxJobs: 2 })();
  assert.throws(push("c", small, { maxJobs: 2 }), /BUSY/);
  assert.throws(push("c", small, { maxBytes: 32 }), /BUSY/);
  assert.ok(push("c", small, { maxJobs: 3, maxBytes: 33 })());
  machine.remove("x");
  assert.ok(push("d", small, { maxJobs: 3, maxBytes: 33 })());
  assert.throws(push("e", new Uint8Array(MAX_VALUE_BYTES + 1)), /TOO_LARGE/);
  assert.throws(push("e", small, { delayMs: -1 }), /INVALID_ARGUMENT/);
  assert.throws(push("e", small, { maxJobs: 0 }), /INVALID_ARGUMENT/);
  assert.throws(push("", small), /INVALID_ARGUMENT/);
  assert.throws(push("e", [1] as unknown as Uint8Array), /INVALID_ARGUMENT/);
  const take = { queue: "q", consumer: "t", ...TAKE_OPTIONS };
  assert.throws(() => machine.command("take", { ...take, visibilityTimeoutMs: 0 }), /INVALID_ARGUMENT/);
  assert.throws(() => machine.command("take", { ...take, defaultAttempts: 0 }), /INVALID_ARGUMENT/);
  assert.throws(() => machine.ids("failed", 0), /INVALID_ARGUMENT/);
});

test.random("after random commands, each job is in one state, and ends acknowledged once or failed", async (runs) => {
  const steps = fc.array(fc.record({ step: fc.nat(5), which: fc.nat(3), ms: fc.nat(700) }), { maxLength: 60 });
  await fc.assert(
    fc.property(steps, (script) => {
      const machine = new TestQueues();
      const pushed = new Set<string>();
      /** By job: the token that has acknowledged it, and that of its last assignment. */
      const [acked, assigned] = [new Map<string, number>(), new Map<string, number>()];
      /** The last job of each consumer. */
      const taken = new Map<string, AssignedJob>();
      const ack = (job: AssignedJob): void => {
        if (!machine.ack(job)) return;
        assert.is(job.token, assigned.get(job.id), "acknowledged by another than the last consumer");
        assert.is(acked.get(job.id) ?? job.token, job.token, "acknowledged by two consumers");
        acked.set(job.id, job.token);
      };
      for (const { step, which, ms } of script) {
        const [consumer, id] = [`consumer ${which}`, `job ${which} ${ms % 5}`];
        const job = taken.get(consumer);
        if (step === 0 && !pushed.has(id) && machine.push(id, ms % 2 === 0 ? 0 : ms)) pushed.add(id);
        if (step === 1) {
          const next = machine.take(consumer);
          if (next !== null) {
            const last = assigned.get(next.id) ?? 0;
            assert.ok(next.token > last || (next.token === last && next.token === job?.token), "the token is too low");
            assigned.set(next.id, next.token);
            taken.set(consumer, next);
          }
        }
        if (step === 2 && job !== undefined) ack(job);
        if (step === 3 && job !== undefined) machine.nack(job, ms % 3);
        if (step === 4) machine.giveBack(consumer);
        if (step === 5) machine.advance(ms);
        const counts = machine.counts();
        assert.is(counts.waiting + counts.delayed + counts.active + counts.failed, pushed.size - acked.size);
      }
      machine.advance(10_000);
      for (let job = machine.take("last"); job !== null; job = machine.take("last")) {
        assigned.set(job.id, job.token);
        ack(job);
      }
      assert.equal(new Set([...acked.keys(), ...machine.ids("failed")]), pushed);
      machine.advance(15 * 24 * 3_600_000);
      assert.is(machine.timers, 0);
    }),
    { numRuns: runs(100) },
  );
});

test("a failed job has the reason of its last failure", () => {
  const machine = new TestQueues();
  const reasons = () => ["a", "b", "c"].map((id) => machine.job(id)?.reason);
  const fail = (consumer: string, reason?: string): void => {
    const job = machine.takeReady(consumer);
    machine.command("nack", { ...machine.taken(job), delayMs: 0, ...(reason === undefined ? {} : { reason }) });
  };
  machine.push("a");
  fail("1", "first");
  fail("2", "second");
  machine.push("b");
  fail("3", "third");
  fail("4");
  machine.push("c");
  for (const consumer of ["5", "6"]) {
    machine.takeReady(consumer);
    machine.advance(VISIBILITY_TIMEOUT_MS);
  }
  assert.equal(reasons(), ["second", undefined, "its worker has died, or was silent for `visibilityTimeoutMs`"]);
  assert.throws(
    () =>
      machine.command("nack", { queue: "q", id: "a", consumer: "1", token: 1, delayMs: 0, reason: "x".repeat(1_001) }),
    /INVALID/,
  );
});

test.run();
