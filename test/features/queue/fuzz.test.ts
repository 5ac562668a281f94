/**
 * Fuzzes the machine of queues at its real sizes: few and reused ids, deep and wide flows, long journals, kept jobs, and the largest
 * legal values. No command or timer may throw, do unbounded work, or leave anything behind. `mixed-commands.test.ts`
 * sends the same commands with small values, and checks all rules after each of them.
 */

// @slow @node-only

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { MAX_VALUE_BYTES } from "../../../src/base/limits.ts";
import * as bounds from "../../../src/features/queue/bounds.ts";
import { MAX_BULK_SIZE, MAX_REASON_LENGTH, MAX_TAKE_COUNT } from "../../../src/features/queue/machine/arguments.ts";
import type { SentStep } from "../../../src/features/queue/machine/journal.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { State } from "../../../src/features/queue/machine/state.ts";
import { DEFAULT_RETENTION } from "../../../src/features/queue/options.ts";
import { consumerOf, type OfTakenJob } from "../../../src/features/queue/protocol.ts";
import { DEPENDENCY_RULES, JOB_STATES } from "../../../src/features/queue/records.ts";
import { MAX_NAME_LENGTH } from "../../../src/features/shared/checks.ts";
import type { CommandEffects } from "../../../src/machine/typed/command-effects.ts";
import { Prng } from "../../simulator/engine/prng.ts";
import {
  IDS,
  QUEUES,
  RandomCommands,
  type Send,
} from "../../simulator/workloads/features/queue-commands/random-commands.ts";
import { suite } from "../../support/suite.ts";
import { quotaForHistory, RejectedCall, TestMachine } from "../test-machine.ts";

const test = suite("queue: fuzzer");

const STEPS = 100;
const REJECTIONS = ["INVALID_ARGUMENT", "TOO_LARGE", "BUSY"];
/** The size of their own arguments bounds these commands. All others must stop after a batch. */
const ATOMIC = ["push", "waitForChildren", "ack"];
const MAX_BATCH = { writes: 25_000, bytes: 2_500_000 };
/** A job with a long journal pushes many small jobs out of the history at once, see `trimToFit`. Each takes three writes. */
const MAX_EVICTIONS = 16_000;

const LENGTHS: Readonly<Record<string, number>> = {
  ...Object.fromEntries(["queue", "id", "job", "name", "group", "messageId"].map((field) => [field, MAX_NAME_LENGTH])),
  reason: MAX_REASON_LENGTH,
  line: bounds.MAX_LINE_LENGTH,
  metadata: bounds.MAX_METADATA_LENGTH,
};
const LARGEST_DATA = new Uint8Array(MAX_VALUE_BYTES);
const LARGEST_PROGRESS = new Uint8Array(bounds.MAX_PROGRESS_BYTES);

/** Gives each text and binary value its largest size. A number stays, because the machine has chosen that id. */
function enlarge(value: unknown, field = ""): unknown {
  if (typeof value === "string") return /^\d+$/.test(value) ? value : value.padEnd(LENGTHS[field] ?? 0, "書");
  if (value instanceof Uint8Array) return field === "progress" ? LARGEST_PROGRESS : LARGEST_DATA;
  if (Array.isArray(value)) return value.map((item) => enlarge(item));
  if (typeof value !== "object" || value === null) return value;
  const copy = Object.fromEntries(Object.entries(value).map(([name, item]) => [name, enlarge(item, name)]));
  if ("occurrence" in copy) copy["reason"] &&= String(copy["reason"]).slice(0, bounds.MAX_STEP_REASON_LENGTH);
  return "maxJobs" in copy ? { ...copy, ...bounds.LARGEST_QUEUE } : copy;
}

const countFinished = ({ history }: State): number =>
  [...history.queues()]
    .flatMap((queue) => [history.listOf(queue, "completed"), history.listOf(queue, "failed")])
    .reduce((sum, list) => sum + (list?.size ?? 0), 0);

/** Returns the machine with commands that check their own work. */
function createMachine() {
  const checked = Object.entries(queues.commands).map(([name, run]) => [
    name,
    (state: State, args: never, context: CommandEffects) => {
      const finished = countFinished(state);
      const result = run(state, args, context);
      const evictions = Math.min(Math.max(0, finished - countFinished(state)), MAX_EVICTIONS);
      const bytes = context.emitted.reduce((sum, change) => sum + change.bytes.byteLength, 0);
      const isBounded = state.writes <= MAX_BATCH.writes + 3 * evictions && bytes <= MAX_BATCH.bytes;
      assert.ok(isBounded || ATOMIC.includes(name), `${name} writes ${state.writes} rows, and emits ${bytes} bytes`);
      return result;
    },
  ]);
  const leftovers = ({ queues, children, journals, payloadBytes, history }: State, _: undefined) => [
    queues.size,
    [children.links, children.outcomes, journals.steps, journals.messages].flatMap((rows) => [...rows.names()]).length,
    payloadBytes,
    history.sizes.bytes + history.sizes.failedBytes,
  ];
  const commands: typeof queues.commands = Object.fromEntries(checked);
  return new TestMachine({ ...queues, commands, queries: { ...queues.queries, leftovers } });
}

const range = <T>(length: number, create: (i: number) => T): T[] => Array.from({ length }, (_, i) => create(i));

const FLOW_GROUP = "flows";

/** Returns the options for all jobs of a flow. */
function pickOptions(prng: Prng) {
  const keep = prng.chance(0.3) ? undefined : prng.pick([{}, {}, { count: 100 }, { ageMs: 500 }]);
  const delayMs = prng.pick([0, 0, 300]);
  return { name: "n", data: "0", delayMs, attempts: 1, removeOnComplete: keep, removeOnFail: keep };
}

/** Adds a flow of `client.queue` that is as deep or as wide as one call allows, or both. */
async function addFlow(prng: Prng, send: Send): Promise<void> {
  const job = { ...pickOptions(prng), retention: DEFAULT_RETENTION, ordered: prng.chance(0.2), group: FLOW_GROUP };
  const [depth, prefix] = [prng.pick([1, bounds.MAX_FLOW_DEPTH - 1]), prng.below(4)];
  const descendants = range(prng.pick([bounds.MAX_FLOW_DEPTH, bounds.MAX_FLOW_SIZE]) - 1, (i) => ({
    ...job,
    ...bounds.LARGEST_QUEUE,
    queue: prng.pick(QUEUES),
    id: `flow ${prefix} ${i}`,
    parent: i % depth === 0 ? -1 : i - 1,
    isOptional: false,
  }));
  await send("push", {
    queue: QUEUES[0],
    ...bounds.LARGEST_QUEUE,
    jobs: [{ ...job, id: prng.pick(IDS), descendants }],
  });
}

/** Adds dependencies to one of the few ids, in several batches, or as a chain. */
async function addDependencies(prng: Prng, send: Send): Promise<void> {
  const [job, queue, root] = [pickOptions(prng), prng.pick(QUEUES), prng.pick(IDS)];
  const parent = { queue: QUEUES[0], id: root, onFailure: prng.pick(DEPENDENCY_RULES) };
  const isChain = prng.chance(0.3);
  for (let batch = isChain ? 0 : prng.below(4); batch >= 0; batch--) {
    const idOf = (i: number): string => `${root} ${isChain} ${batch} ${i}`;
    const children = range(isChain ? bounds.MAX_FLOW_DEPTH - 1 : MAX_BULK_SIZE, (i) => ({
      ...job,
      queue,
      id: idOf(i),
      awaitsChildren: isChain,
      parent: isChain && i > 0 ? { ...parent, queue, id: idOf(i - 1) } : parent,
    }));
    const jobs = [{ ...job, id: root, awaitsChildren: true }, ...children];
    await send("push", { queue: parent.queue, ...bounds.LARGEST_QUEUE, isFromBullmq: true, jobs });
  }
}

/** Makes one pass of a purge through the group of the flows. */
async function purgeFlows(prng: Prng, send: Send): Promise<void> {
  const of = { queue: prng.pick(QUEUES), group: FLOW_GROUP };
  let response = await send("purge", { ...of, after: null });
  while (response.next !== null) response = await send("purge", { ...of, after: response.next });
  await send("resume", of);
}

/** Takes hundreds of jobs, and completes them, or lets them fail or stall. */
async function runJobs(prng: Prng, send: Send): Promise<void> {
  const [queue, end] = [prng.pick(QUEUES), prng.pick(["ack", "nack", "nack", "stall"])];
  for (let round = end === "stall" ? 0 : prng.below(12); round >= 0; round--) {
    const request = {
      queue,
      consumer: "many",
      first: 0,
      count: MAX_TAKE_COUNT,
      defaultAttempts: 1,
      needsRecords: true,
    };
    const { jobs } = await send("take", { ...request, visibilityTimeoutMs: 500 });
    const attempts = jobs.map(({ id, token }, i) => ({ id, token, consumer: consumerOf(request.consumer, i) }));
    const report = round === 0 ? { progress: LARGEST_PROGRESS } : {};
    if (end === "ack") await send("ack", { queue, acks: attempts.map((attempt) => ({ ...attempt, ...report })) });
    if (end === "nack") for (const one of attempts) await send("nack", { queue, ...one, delayMs: 0, reason: "r" });
  }
}

/** Gives a few jobs the longest journals, and then suspends them, or lets them fail and retries them. */
async function fillJournals(prng: Prng, send: Send): Promise<void> {
  const [queue, count] = [QUEUES[0], prng.pick([1, 1, 1, 3])];
  const job = { ...pickOptions(prng), delayMs: 0, retention: DEFAULT_RETENTION };
  await send("push", { queue, ...bounds.LARGEST_QUEUE, jobs: range(count, () => ({ ...job, id: prng.pick(IDS) })) });
  const request = { queue, consumer: "steps", first: 0, count, defaultAttempts: 1, visibilityTimeoutMs: 500 };
  const isSuspended = prng.chance(0.5);
  const step = { type: "receive", name: "m", occurrence: 0, after: 0, delayMs: 300 } as const;
  for (const [i, { id, token }] of (await send("take", request)).jobs.entries()) {
    const attempt = { queue, id, token, consumer: consumerOf(request.consumer, i) };
    for (let first = 0; first < bounds.MAX_STEPS; first += bounds.MAX_STEPS_PER_COMMAND) {
      const failure = isSuspended ? {} : ({ order: 1, hasFailed: true } as const);
      const steps = range(bounds.MAX_STEPS_PER_COMMAND, (i) => ({ ...step, ...failure, index: first + i }));
      await send("recordSteps", { ...attempt, steps });
    }
    const suspension = { waits: range(bounds.MAX_STEPS, (index) => index), messageCount: 0 };
    if (isSuspended) await send("giveBack", { queue, consumer: attempt.consumer, suspension });
    else
      await send("nack", {
        ...attempt,
        delayMs: 0,
        reason: "r",
        isUnrecoverable: true,
        attempts: Number.MAX_SAFE_INTEGER,
      });
    await send("send", { queue, id, name: prng.pick(["m", "n"]), value: LARGEST_DATA });
  }
  await send("sweep", { queue, action: "retry", states: ["failed"] });
}

/**
 * Gives a job the most children or the most steps with an undo, and ends its attempt in one of the ways of a workflow. A
 * later attempt undoes the steps, and might fail to do so.
 */
async function runWorkflow(prng: Prng, send: Send): Promise<void> {
  const [queue, childQueue, prefix] = [QUEUES[0], prng.pick(QUEUES), prng.below(1e9)];
  const job = { ...pickOptions(prng), retention: DEFAULT_RETENTION };
  await send("push", {
    queue,
    ...bounds.LARGEST_QUEUE,
    jobs: [{ ...job, delayMs: 0, id: prng.pick(IDS), isFirst: true }],
  });
  const options = { defaultAttempts: 1, visibilityTimeoutMs: 500 };
  const [taken] = (await send("take", { queue, consumer: `workflow ${prefix}`, first: 0, count: 1, ...options })).jobs;
  if (taken === undefined) return;
  const { id, serial, token } = taken;
  const attempt = { queue, id, serial, token, consumer: consumerOf(`workflow ${prefix}`, 0) };
  const [count, childShare] = [prng.pick([bounds.MAX_STEPS_PER_COMMAND, bounds.MAX_STEPS]), prng.pick([0, 0.5, 1])];
  const isChild = (index: number): boolean => index < count * childShare;
  const toStep = (index: number): SentStep => {
    const call = { index, name: `call ${index}`, occurrence: 0, after: 0 };
    if (!isChild(index)) return { ...call, type: "step", hasUndo: true, isHeld: true, reason: "r" };
    const child = { ...job, ...bounds.LARGEST_QUEUE, queue: childQueue, id: `called ${prefix} ${index}` };
    return { ...call, type: "child", delayMs: 1e9, child: { ...child, parent: -1, isOptional: false } };
  };
  const record = async (of: OfTakenJob, create: (index: number) => SentStep): Promise<void> => {
    for (let first = 0; first < count; first += bounds.MAX_STEPS_PER_COMMAND)
      await send("recordSteps", { ...of, steps: range(bounds.MAX_STEPS_PER_COMMAND, (i) => create(first + i)) });
  };
  await record(attempt, toStep);
  const failure = { ...attempt, delayMs: 0, reason: "r" };
  const suspension = { waits: range(count, (index) => index).filter(isChild), messageCount: 0 };
  const ends = [
    () => send("ack", { queue, acks: [{ id, token, consumer: attempt.consumer }] }),
    () => send("nack", { ...failure, isUnrecoverable: true }),
    () => send("nack", { ...failure, isBlocking: true }),
    () => send("giveBack", { queue, consumer: attempt.consumer, ...(childShare > 0 && { suspension }) }),
  ];
  await prng.pick(ends)();
  const actions = [
    () => send("cancel", { queue, id }),
    () => send("remove", { queue, id, scope: prng.pick(["job", "unstarted", "tree"] as const) }),
    () => send("retry", { queue, id, state: "failed" }),
    () => send("sweep", { queue, action: "retry", states: ["failed"], isSelective: true }),
    () => send("sweep", { queue, action: "promote", isBlocked: true, states: ["delayed"] }),
    () => send("sweep", { queue: childQueue, action: "drain", states: ["waiting", "delayed"] }),
    () => send("takeAgain", { ...attempt, ...options, consumer: "late" }),
    async () => {
      await send("changePriority", { queue, id, priority: 0, isFirst: true });
      const [again] = (await send("take", { queue, consumer: `again ${prefix}`, first: 0, count: 1, ...options })).jobs;
      if (again?.serial !== serial) return;
      const next = { ...attempt, token: again.token, consumer: consumerOf(`again ${prefix}`, 0) };
      const outcome = { type: "undo", order: 1, hasFailed: prng.chance(0.5) || undefined } as const;
      await record(next, (index) => ({
        name: `call ${index}`,
        occurrence: 0,
        after: 0,
        ...outcome,
        index: count + index,
      }));
      await send("giveBack", { queue, consumer: next.consumer, isUndone: true });
    },
  ];
  for (let i = 0; i < 3; i++) await prng.pick(actions)();
}

async function readPages(prng: Prng, send: Send): Promise<void> {
  const selection = { queue: QUEUES[0], state: prng.pick(JOB_STATES), cursor: null, limit: 1_000 };
  await send("jobs", selection);
  await send("ids", { ...selection, skip: 0 });
  await send("children", { queue: QUEUES[0], id: prng.pick(IDS), first: 0, withResults: true });
  await send("journal", {
    queue: QUEUES[0],
    id: prng.pick(IDS),
    firstStep: 0,
    firstPack: 0,
    firstMessage: 0,
    withValues: true,
  });
}

async function fuzz(seed: number): Promise<void> {
  const [prng, machine] = [new Prng(seed), createMachine()];
  const commands = new RandomCommands(prng);
  machine.quota = quotaForHistory(prng.pick([1e9, 1e6]));
  const send = (async (name: never, args: never): Promise<unknown> =>
    name in queues.queries
      ? machine.query(name, enlarge(args) as never)
      : machine.command(name, enlarge(args) as never)) as Send;
  for (let step = 0; step < STEPS; step++) {
    const isLarge = step < 2 || prng.chance(0.08);
    const large = prng.pick(
      step < 2
        ? [addFlow, addDependencies]
        : [
            addFlow,
            addDependencies,
            runJobs,
            runJobs,
            runJobs,
            fillJournals,
            runWorkflow,
            runWorkflow,
            readPages,
            purgeFlows,
          ],
    );
    await (isLarge ? large(prng, send) : commands.sendOne(prng, send, machine.timeMs)).catch((error: unknown) => {
      if (!(error instanceof RejectedCall && REJECTIONS.includes(error.message))) throw error;
    });
    if (prng.chance(0.1)) machine.advance(prng.below(700), prng.pick([1, 200]));
  }
  for (const queue of QUEUES) {
    await send("pause", { queue });
    while ((await send("obliterate", { queue, force: true })) === "more");
  }
  machine.advance(3_600_000, 10_000);
  assert.equal(machine.query("leftovers", undefined), [0, 0, 0, 0]);
}

test("no command or timer throws or exceeds its batch, whatever the size of the flows and values", () =>
  fc.assert(fc.property(fc.noBias(fc.noShrink(fc.nat())), fuzz), { numRuns: 12 }));

test.run();
