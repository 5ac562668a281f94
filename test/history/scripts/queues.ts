/** Scripts for the machine of queues. */

import { queues } from "../../../src/features/queue/machine/machine.ts";
import { DEFAULT_RETENTION } from "../../../src/features/queue/options.ts";
import { type Ack, consumerOf, type OfTakenJob } from "../../../src/features/queue/protocol.ts";
import { DEFAULT_ATTEMPTS } from "../../../src/features/queue/records.ts";
import { MISSED_RUNS } from "../../../src/features/schedule/last-runs.ts";
import type { Prng } from "../../simulator/engine/prng.ts";
import {
  type ArgsOf,
  RandomCommands,
  type Send,
} from "../../simulator/workloads/features/queue-commands/random-commands.ts";
import { type ScriptedLog, type Scripts, some, times } from "./scripted-log.ts";

export const BOUNDS = { maxJobs: 10_000, maxBytes: 10_000_000 };
/** The arguments of a worker without options. */
export const TAKE = {
  first: 0,
  count: 1,
  visibilityTimeoutMs: 1_000,
  defaultAttempts: DEFAULT_ATTEMPTS,
  process: "web-1, pid 7",
};
const JOB = { data: "0", delayMs: 0, retention: DEFAULT_RETENTION };
const CHILD = { ...JOB, ...BOUNDS, parent: -1, isOptional: false };
const STEP = { type: "step", name: "a", occurrence: 0, after: 0 } as const;
const DAY_MS = 24 * 3_600_000;

type Entry = Partial<ArgsOf<"push">["jobs"][number]>;

/** Returns shorthands for the commands of one queue. */
export function openQueue(log: ScriptedLog, queue: string) {
  const call = log.callerOf(queues);
  const push = (...jobs: Entry[]) => call("push", { queue, ...BOUNDS, jobs: jobs.map((job) => ({ ...JOB, ...job })) });
  const take = (count = 1, consumer = `${log.state.appliedIndex}`): OfTakenJob[] => {
    const jobs = call("take", { ...TAKE, queue, consumer, count })?.jobs ?? [];
    return jobs.map(({ id, serial, token }, i) => ({ queue, id, serial, token, consumer: consumerOf(consumer, i) }));
  };
  const ack = ({ queue: _, ...job }: Ack) => call("ack", { queue, acks: [job] });
  return { queue, call, push, take, ack };
}

export const QUEUE_SCRIPTS: Scripts = {
  /** The simulator's commands, which mix `client.queue` with BullMQ. Each round prefers other commands. */
  async "random-jobs"(log, prng) {
    const call = log.callerOf(queues);
    // `RandomCommands` reads the results of these commands.
    const ifRejected: Readonly<Record<string, unknown>> = { push: [], take: { jobs: [] } };
    const send: Send = async (name, args) => (call(name, args as never) ?? ifRejected[name] ?? null) as never;
    for (let round = 0; round < 10; round++) {
      const commands = new RandomCommands(prng);
      for (let i = 0; i < 110; i++) {
        await commands.sendOne(prng, send, log.timeMs);
        if (prng.chance(0.1)) log.tick(prng.pick([100, 300]));
        if (round === 7 && i === 70) await log.snapshot();
      }
      call("pause", { queue: "mixed" });
      call("obliterate", { queue: "mixed", force: true });
    }
  },

  /** Jobs, a wait and a schedule for times of day, beside a delay, while the clock is set back and forward. */
  async "times-of-day"(log) {
    const { queue, call, push, take } = openQueue(log, "a");
    const dated = { delayMs: 1_000, isTimeOfDay: true } as const;
    push({ id: "returned" }, { id: "failed" }, { id: "sleeping" }, { id: "changed" });
    const [returned, failed, sleeping] = take(3) as [OfTakenJob, OfTakenJob, OfTakenJob];
    call("giveBack", { queue, consumer: returned.consumer, hasStarted: true, ...dated });
    call("nack", { ...failed, ...dated });
    call("recordSteps", { ...sleeping, steps: [{ ...STEP, type: "sleep", index: 0, ...dated }] });
    const suspension = { waits: [0], messageCount: 0 };
    call("giveBack", { queue, consumer: sleeping.consumer, hasStarted: true, suspension });
    call("changeDelay", { queue, id: "changed", ...dated, delayMs: DAY_MS });
    push({ id: "dated", ...dated }, { id: "delayed", delayMs: 2_000 });
    const daily = { everyMs: DAY_MS, timeMs: log.timeMs + DAY_MS, gapMs: DAY_MS };
    call("schedule", { queue, id: "daily", data: "0", missed: "last", ...daily });
    log.jumpClock(-5_000);
    log.tick(1_500);
    await log.snapshot();
    log.jumpClock(2 * DAY_MS);
    times(2, () => log.tick(600));
    take(10);
  },

  /** The jobs of seven takes expire, which are more than fit into one tick. One job was extended, and one has completed. */
  async "shared-timers"(log) {
    const { call, push, take, ack } = openQueue(log, "a");
    push(...times(700, () => ({})));
    const [extended, completed] = times(7, () => take(100)).flat() as [OfTakenJob, OfTakenJob];
    log.tick(500);
    call("extend", extended);
    ack(completed);
    await log.snapshot();
    for (const ms of [600, 1, 500]) log.tick(ms);
  },

  /** Waits that suspend their jobs in the same command, unless they are due, or a message or a cancellation has come. */
  async "suspending-waits"(log) {
    const { queue, call, push, take } = openQueue(log, "a");
    const ids = ["suspended", "due", "unread", "cancelled"];
    push(...ids.map((id) => ({ id })));
    const jobs = take(ids.length);
    call("send", { queue, id: "unread", name: "other", value: "1" });
    call("cancel", { queue, id: "cancelled" });
    for (const job of jobs) {
      const steps = [{ ...STEP, type: "sleep", index: 0, delayMs: job.id === "due" ? 0 : 300 }] as const;
      const suspension = { waits: [0], messageCount: 0 };
      times(2, () => call("recordSteps", { ...job, steps, suspension, progress: new Uint8Array(3) }));
    }
    await log.snapshot();
    log.tick(300);
    take(ids.length);
  },

  /** Streams that end, fill a pack, and are cut off. Their jobs complete, are removed at once, and are retried. */
  async streams(log) {
    const { queue, call, push, take, ack } = openQueue(log, "a");
    const add = (job: OfTakenJob, index: number, items: (string | Uint8Array)[], isLast = false) =>
      call("addChunk", { ...job, index, name: "s", items, isFirst: index === 0, isLast });
    push({ id: "kept" }, { id: "removed", removeOnComplete: { count: 0 } }, { id: "retried", attempts: 1 });
    const jobs = take(3);
    for (const job of jobs) {
      for (const index of [0, 0, 2, 1]) add(job, index, ['"a"', '"b"']);
      add(job, 2, [new Uint8Array(job.id === "kept" ? 32_000 : 300)], job.id === "removed");
      add(job, 3, ['"c"']);
    }
    await log.snapshot();
    for (const job of jobs.slice(0, 2)) ack(job);
    log.tick(1_100);
    call("retry", { queue, id: "retried", state: "failed" });
    for (const job of [...jobs, ...take()]) add(job, 0, [], true);
    log.tick(61_000);
  },

  /** Workers that finish most of their jobs: with limits, with little memory, and with little disk space. */
  async workers(log, prng) {
    const call = log.callerOf(queues);
    const rateLimit = { limit: 3, windowMs: 500 };
    call("setLimits", {
      queue: "a",
      limits: { concurrency: 4, rateLimit: { ...rateLimit, limit: 6 }, group: { rateLimit } },
    });
    call("setGroupLimits", { queue: "a", group: "x", limits: { concurrency: 1 } });
    await work(log, prng, "a", 90);
    call("setLimits", { queue: "a", limits: { rateLimit: null, group: { concurrency: 2 } } });
    for (const limits of [{ rateLimit: null }, null]) call("setGroupLimits", { queue: "a", group: "x", limits });
    await work(log, prng, "b", 50);
    log.setQuota(log.state.stateBytes / 2);
    await work(log, prng, "b", 40);
    log.setQuota(1_000_000);
    for (const share of [1.1, 0]) {
      log.append({ type: "set-disk-quota", bytes: Math.floor(log.state.diskBytes * share), maxBytes: 500_000 });
      await work(log, prng, "a", 20);
    }
  },

  /** Failed jobs keep their space when a quota falls. They lose it to other data, to new failures, and when they leave. */
  async "lower-quotas"(log) {
    const { queue, call, push } = openQueue(log, "q");
    const data = new Uint8Array(300);
    const ids = times(40, (i) => `${i}`);
    const fail = (id: string): void => {
      push({ id, data });
      call("cancel", { queue, id });
    };
    for (const setQuota of [
      (bytes: number) => log.setQuota(bytes),
      (bytes: number) => log.append({ type: "set-disk-quota", bytes, maxBytes: 1_000_000 }),
    ]) {
      setQuota(60_000);
      for (const id of ids.slice(0, 30)) fail(id);
      setQuota(20_000);
      await log.snapshot();
      for (const id of ids.slice(30)) fail(id);
      for (const id of ids) call("retry", { queue, id, state: "failed" });
      for (const id of ids) call("cancel", { queue, id });
      setQuota(55_000);
      for (const id of ids) push({ id: `waiting ${id}`, data });
      setQuota(20_000);
      const remove = (id: string) => call("remove", { queue, id, scope: "job" });
      for (const id of ids) remove(`waiting ${id}`);
      for (const ms of [DAY_MS - 1, 1]) {
        log.tick(ms);
        for (const id of ids) remove(id);
        for (const id of ids) fail(id);
      }
      for (const id of ids) remove(id);
      setQuota(1_000_000);
    }
  },

  async "job-rules"(log) {
    exhaustAttempts(log);
    editJobs(log);
    moveFromOutbox(log);
    retryFlow(log);
    reorderJobs(log);
    openQueue(log, "bounded").take(); // The session stores this result with its payload.
    await log.snapshot();
    repeatJobs(log);
    changeTimes(log);
    removeResults(log);
    for (const ms of [3_600_000, DAY_MS, 7 * DAY_MS, 30 * DAY_MS]) log.tick(ms);
  },

  /** Jobs with order keys, and the purge of their group, with each kind of job that a purge treats differently. */
  async tenants(log) {
    const { queue, call, push, take, ack } = openQueue(log, "a");
    const group = "acme";
    const purge = (): void => {
      let after = call("purge", { queue, group, after: null })?.next;
      while (after) after = call("purge", { queue, group, after })?.next;
    };
    const withKey = (orderKey: string, id: string, more: Entry = {}): Entry => ({ id, group, orderKey, ...more });
    push(withKey("x", "kept"), withKey("y", "removed", { removeOnComplete: { count: 0 } }), withKey("z", "failed"));
    push(withKey("x", "undone"), withKey("y", "active"), withKey("y", "behind", { priority: 1 }));
    for (const job of take(5)) {
      if (job.id === "failed") call("nack", { ...job, delayMs: 0, isUnrecoverable: true });
      else ack(job);
    }
    const [undone, active] = take(5) as [OfTakenJob, OfTakenJob];
    call("recordSteps", { ...undone, steps: [{ ...STEP, index: 0, order: 1, hasUndo: true }] });
    call("giveBack", { queue, consumer: undone.consumer, hasStarted: true, delayMs: DAY_MS });
    push(withKey("z", "parent", { descendants: [{ ...CHILD, queue, id: "child", group: "other" }] }));
    for (const orderKey of ["y", "w"]) push(withKey(orderKey, orderKey, { deduplication: { id: "d", replace: true } }));
    call("setGroupLimits", { queue, group, limits: { concurrency: 0 } });
    const daily = { everyMs: DAY_MS, timeMs: log.timeMs, gapMs: DAY_MS };
    call("schedule", { queue, id: "daily", group, data: "0", missed: "last", ...daily });
    await log.snapshot();
    times(2, purge);
    call("resume", { queue, group });
    for (const { consumer } of [active, ...take(5)]) call("giveBack", { queue, consumer, isUndone: true });
    purge();
  },

  async workflows(log) {
    suspendJobs(log);
    await log.snapshot();
    retrySteps(log);
    blockJobs(log);
    retryByReason(log);
    callChildren(log);
    await undoSteps(log);
    for (const ms of [1_100, DAY_MS, 30 * DAY_MS]) log.tick(ms);
    holdBack(log);
    waitForEachOther(log);
  },

  /** Work that needs more than one command. */
  async "many-jobs"(log) {
    const { queue, call, push, take } = openQueue(log, "q");
    log.setQuota(100_000_000);
    push({ similar: times(500, (i) => [`j${i}`, "0", 0]) }, ...times(20, () => ({})));
    for (let i = 0; i < 6; i++) call("ack", { queue, acks: take(100, "t").map(({ queue: _, ...ack }) => ack) });
    log.setQuota(100_000);
    call("announce", { queue, text: "The history is too large now." });
    log.tick(1);

    log.setQuota(100_000_000);
    const parent = { queue, id: "parent", onFailure: "wait" } as const;
    const children = times(2_010, () => ({ data: "0", delayMs: 100, parent }));
    call("push", {
      queue,
      ...BOUNDS,
      isFromBullmq: true,
      jobs: [{ ...JOB, id: "parent", awaitsChildren: true }, ...children],
    });
    const search = call("sweep", { queue, action: "retry", states: ["delayed"], name: "missing" });
    call("continueOperation", { queue, id: search?.id ?? "" });
    // Other commands arrive while the delays end, and while the queue is drained.
    const interfere = (): void => {
      push({});
      take();
      for (let i = 0; i < 3; i++) log.tick(1);
    };
    log.tick(200);
    interfere();
    call("remove", { queue, id: "parent", scope: "job" });
    log.tick(1);
    call("sweep", { queue, action: "drain", states: ["waiting"] });
    interfere();
    log.tick(61_000);
  },
};

async function work(log: ScriptedLog, prng: Prng, name: string, rounds: number): Promise<void> {
  const { queue, call, push, take, ack: complete } = openQueue(log, name);
  const bytes = () => new Uint8Array(prng.pick([1, 64, 65, 255, 256, 1_024, 1_025]));
  const keep = () => prng.pick([{ count: 0 }, { count: 2 }, { ageMs: 1_000 }, { count: 3, ageMs: 2_000 }]);
  const options = () => ({
    ...some(prng, { group: prng.pick(["x", "y", "z"]) }, 0.6),
    ...some(prng, {
      data: bytes(),
      priority: prng.below(3),
      attempts: 2,
      removeOnComplete: keep(),
      removeOnFail: keep(),
    }),
    ...some(
      prng,
      { delayMs: 300, name: "name", maxRunMs: 900, backoff: { type: "exponential", delayMs: 100, jitter: 0.5 } },
      0.15,
    ),
  });
  const descendants = () =>
    times(1 + prng.below(3), (i) => {
      const place = { queue, id: `${log.state.appliedIndex}.${i}`, parent: prng.below(i + 1) - 1 };
      return { ...CHILD, ...options(), ...place, isOptional: prng.chance(0.3) };
    });
  const active: OfTakenJob[] = [];
  for (let round = 0; round < rounds; round++) {
    const deduplication = { id: "d", ...some(prng, { ttlMs: 400, extend: true, replace: true }, 0.5) };
    const kinds = [
      {},
      { descendants: descendants() },
      { deduplication },
      { isBegunWork: true },
      { group: "o", ordered: true },
      { id: "same" },
    ];
    push({ ...options(), ...prng.pick<Entry>(kinds) });
    active.push(...take(1 + prng.below(4)));
    for (const job of active.splice(prng.below(2))) {
      const of = { queue, id: job.id };
      const ack = () => complete({ ...job, ...some(prng, { result: bytes() }, 0.6) });
      const failure = some(prng, { stack: "at f\n".repeat(prng.pick([1, 99])), cause: "timeout" });
      const nack = (isUnrecoverable = false) =>
        call("nack", { ...job, ...failure, isUnrecoverable, delayMs: prng.pick([0, 200]), reason: "why ".repeat(30) });
      const actions: (() => unknown)[] = [
        nack,
        () => nack(true),
        () => [nack(true), call("retry", { ...of, state: "failed" })],
        () => [call("cancel", of), call("extend", job), prng.pick([ack, nack])()],
        () => [call("progress", { ...job, progress: bytes() }), ack(), ack()],
        () => call("waitForChildren", { ...job, descendants: descendants() }),
        () => call("giveBack", { queue, consumer: job.consumer, hasStarted: true, delayMs: prng.pick([0, 200]) }),
        () => call("giveBack", { queue, consumer: job.consumer, ...some(prng, { delayMs: 200 }) }),
        () => call("giveBack", { queue, consumer: job.consumer, hasStarted: true, isFinal: true }),
        () => call("extend", { ...job, durationMs: 200 }),
      ];
      (prng.chance(0.5) ? ack : prng.pick(actions))();
    }
    if (prng.chance(0.7)) log.tick(prng.pick([100, 200, 500]));
    if (round === 60) await log.snapshot();
  }
}

/** Jobs fail, or stall, until they have no attempt left. */
function exhaustAttempts(log: ScriptedLog): void {
  const { call, push, take } = openQueue(log, "attempts");
  for (const isStalled of [false, true]) {
    push({}, { attempts: 1 }, { attempts: DEFAULT_ATTEMPTS + 1 });
    for (let jobs = take(3); jobs.length > 0; jobs = take(3)) {
      for (const job of jobs) {
        if (isStalled) call("extend", job);
        else call("nack", { ...job, delayMs: 100 * jobs.length, reason: "failed" });
      }
      log.tick(1_100);
    }
  }
}

/** Uses the commands that random commands seldom use with effect. */
function editJobs(log: ScriptedLog): void {
  const { queue, call, push, take, ack } = openQueue(log, "edits");
  const [job, parent] = [
    { queue, id: "job" },
    { queue, id: "parent" },
  ];
  push({ ...parent, awaitsChildren: true }, { ...job, parent: { ...parent, onFailure: "wait" } });
  call("detach", { ...job, parent });
  for (const line of ["a", "b", "c", "d"]) call("log", { ...job, line, keep: 3 });
  call("trimLog", { ...job, keep: 1 });
  call("updateData", { ...job, data: "1" });
  call("updateProgress", { ...job, progress: Uint8Array.of(1) });
  call("changePriority", { ...job, priority: 2 });
  call("changeDelay", { ...job, delayMs: 100 });
  call("sweep", { queue, action: "promote", states: ["delayed"] });
  push({ deduplication: { id: "d" }, group: "g" });
  call("releaseDeduplication", { queue, id: "d" });
  for (const group of [undefined, "g"]) {
    call("pause", { queue, group });
    call("pause", { queue, group, durationMs: 100 });
    take(3);
    call("resume", { queue, group });
  }
  call("setLimits", { queue, limits: { concurrency: 3 } });
  call("throttle", { queue, durationMs: 100 });
  take();
  log.tick(200);
  // The client repeats a take whose response was lost, and an earlier attempt reports too late.
  take(1, "repeated");
  for (const taken of take(1, "repeated")) {
    call("updateData", { queue, id: taken.id, data: "2", token: taken.token - 1 });
    ack({ ...taken, token: taken.token - 1 });
    ack(taken);
  }
  call("addSchedulerJob", { ...job, previous: null, template: "t", timeMs: log.timeMs, job: { ...JOB, id: "next" } });
  call("removeJobScheduler", job);
  for (const bound of [{ maxJobs: 2 }, { maxBytes: 900 }]) {
    const jobs = [{ ...JOB, data: new Uint8Array(300) }];
    for (let i = 0; i < 3; i++) call("push", { queue: "bounded", ...BOUNDS, ...bound, jobs });
  }
}

/** Two children fail their parent. Then one child is retried, or the parent. */
function retryFlow(log: ScriptedLog): void {
  for (const id of ["a", "b", "parent"]) {
    const { queue, call, push, take, ack } = openQueue(log, `retry ${id}`);
    push({ id: "parent", descendants: ["a", "b"].map((child) => ({ ...CHILD, queue, id: child })) });
    call("log", { queue, id, line: "line" });
    for (const job of take(2)) call("nack", { ...job, delayMs: 0, isUnrecoverable: true });
    call("retry", { queue, id, state: "failed" });
    for (const job of take(2)) ack(job);
  }
}

/** Jobs wait for a time and for messages, which come before, during and after the suspension. */
function suspendJobs(log: ScriptedLog): void {
  const { queue, call, push, take, ack } = openQueue(log, "suspended");
  const ids = ["early", "racing", "late", "due", "overdue", "endless"];
  const send = (id: string, name = "a") =>
    call("send", { queue, id, name, value: new Uint8Array(300), messageId: name });
  push(...ids.map((id) => ({ id, deduplication: { id } })));
  send("early");
  for (const job of take(ids.length)) {
    const delayMs = job.id === "endless" ? Number.MAX_SAFE_INTEGER : 300;
    const steps = [
      { ...STEP, index: 0, type: "receive", delayMs: Number.MAX_SAFE_INTEGER },
      { ...STEP, index: 1, type: "sleep", delayMs },
    ] as const;
    const { messageCount = 0 } = call("recordSteps", { ...job, steps }) ?? {};
    if (job.id === "racing") send(job.id);
    if (job.id === "overdue") log.skip(delayMs);
    // The first suspension is rejected, because the journal has no such wait.
    for (const waits of [[2], [0, 1]])
      call("giveBack", { queue, consumer: job.consumer, hasStarted: true, suspension: { waits, messageCount } });
    if (job.id === "late") for (const name of ["other", "a", "a"]) send(job.id, name);
  }
  push({ deduplication: { id: "endless", replace: true } });
  log.tick(300);
  for (const job of take(ids.length)) {
    call("recordSteps", { ...job, steps: [{ ...STEP, index: 0, type: "receive", order: 1, message: 0 }] });
    ack(job);
  }
  for (const id of ["late", "due", "missing"]) send(id);
  call("remove", { queue, id: "late", scope: "job" });
  push({ id: "early" });
}

/** A step gives its job new attempts. Of two failed steps, `retry` reopens only the one that nothing has followed. */
function retrySteps(log: ScriptedLog): void {
  const { queue, call, push, take } = openQueue(log, "steps");
  const failure = { hasFailed: true, reason: "failed", value: new Uint8Array(300) } as const;
  const steps = [
    { ...STEP, index: 0, attempts: 1, isRunning: true, ranMs: 200 },
    { ...STEP, ...failure, index: 0, attempts: 2, order: 1 },
    { ...STEP, index: 0, order: 2 }, // Has no effect, because the step has finished.
    { ...STEP, index: 2 }, // Is rejected, because it would leave a gap.
    { ...STEP, ...failure, index: 1, occurrence: 1, after: 1, order: 2 },
  ] as const;
  push({ id: "job" });
  for (const step of steps) {
    for (const job of take()) {
      call("recordSteps", { ...job, steps: [step] });
      call("nack", { ...job, delayMs: 0, isUnrecoverable: step === steps.at(-1) });
      call("recordSteps", { ...job, steps: [step] });
    }
  }
  call("retry", { queue, id: "job", state: "failed" });
  for (const job of take()) call("nack", { ...job, delayMs: 0, isUnrecoverable: true, attempts: 3 });
}

/** Jobs pack their steps at each of several sleeps. Their journals hold the queue back, and then overrule priorities. */
function holdBack(log: ScriptedLog): void {
  const { queue, call, push, take, ack } = openQueue(log, "held");
  push(...times(16, (i) => ({ priority: 16 - i, group: `${i % 2}` })));
  // Twice, because a lower quota shrinks the histories, which frees memory.
  for (let i = 0; i < 2; i++) log.setQuota(log.state.stateBytes + 25_000);
  const counts = new Map<string, number>();
  for (let round = 0; round < 50; round++) {
    for (const job of take()) {
      const index = counts.get(job.id) ?? 0;
      counts.set(job.id, index + 1);
      const first = index === 0 && ({ value: new Uint8Array(300), hasUndo: true } as const);
      const wait = { ...STEP, index: index + 1, type: "sleep", delayMs: 100 } as const;
      call("recordSteps", { ...job, steps: [{ ...STEP, ...first, index, order: index + 1, after: index }, wait] });
      if (index === 7) ack(job);
      else call("giveBack", { queue, consumer: job.consumer, suspension: { waits: [wait.index], messageCount: 0 } });
    }
    if (round > 14) log.tick(200);
  }
}

/** Two queues are held back by their children in each other, and run these children. */
function waitForEachOther(log: ScriptedLog): void {
  const [left, right] = [openQueue(log, "left"), openQueue(log, "right")];
  log.setQuota(1_000_000);
  for (const { push } of [left, right]) push({ id: "parent" });
  for (const job of [...left.take(), ...right.take()]) {
    const { queue, call } = job.queue === left.queue ? right : left;
    call("waitForChildren", { ...job, descendants: times(300, (i) => ({ ...CHILD, queue, id: `${i}` })) });
  }
  for (let i = 0; i < 2; i++) log.setQuota(log.state.stateBytes + 25_000);
  for (const { take, ack } of [left, right]) take().forEach(ack);
}

/** A filter matches a part of a reason, or of its pattern, in which ids and numbers are `*`. */
function retryByReason(log: ScriptedLog): void {
  const { queue, call, push, take } = openQueue(log, "reasons");
  const reasons = [
    "user 17 is unknown",
    "ann@example.org\n is unknown",
    "status 503",
    'the child job "a" has failed',
    "",
  ];
  for (const reason of ["17", "user * is", "^* is unknown$", "^status *$", "status 503", 'job "*"', "^$", "Unknown"]) {
    push(...reasons.map(() => ({})));
    for (const [i, job] of take(reasons.length).entries())
      call("nack", { ...job, delayMs: 0, reason: reasons[i], isUnrecoverable: true });
    call("sweep", { queue, action: "retry", states: ["failed"], isSelective: true, reason });
    call("sweep", { queue, action: "drain", states: ["waiting", "failed"] });
  }
}

/** A bug blocks a job with steps, with a growing back-off, and fails a job without steps. */
function blockJobs(log: ScriptedLog): void {
  const { queue, call, push, take, ack } = openQueue(log, "blocked");
  const block = (job: OfTakenJob) =>
    call("nack", { ...job, delayMs: 0, reason: "a bug", isBlocking: true, isUnrecoverable: true });
  push({ id: "held" }, { id: "other" }, { id: "without steps" });
  for (const job of take(3)) {
    if (job.id !== "without steps") call("recordSteps", { ...job, steps: [{ ...STEP, index: 0, isHeld: true }] });
    block(job);
  }
  for (const ms of [1_100, 1_100, 1_100]) {
    log.tick(ms);
    take(2).forEach(block);
  }
  call("sweep", { queue, action: "drain", states: ["delayed"] });
  call("sweep", { queue, action: "promote", isBlocked: true, states: ["delayed"] });
  take(2).forEach(block);
  call("retry", { queue, id: "held", state: "failed" });
  call("sweep", { queue, action: "retry", states: ["failed"], isSelective: true });
  for (const job of take(2)) {
    call("nack", { ...job, delayMs: 100, isCountedByStep: true });
    // The function continues after its attempt has ended. The client repeats its call, and another client is too late.
    const { first: _first, count: _count, ...options } = TAKE;
    const [again] = ["late", "late", "too late"].map((consumer) => call("takeAgain", { ...job, ...options, consumer }));
    ack({ ...job, consumer: "late", token: again?.job.token ?? 0 });
  }
}

/** A parent calls two children. One fails, and runs again after a `retry`. The other outlives the parent's attempt. */
function callChildren(log: ScriptedLog): void {
  for (const end of ["ack", "nack", "cancel"]) {
    const { queue, call, push, take, ack } = openQueue(log, `parents ${end}`);
    const children = openQueue(log, `children ${end}`);
    const steps = ["a", "b"].map((name, index) => {
      const child = { ...CHILD, queue: children.queue, id: name };
      return { ...STEP, type: "child", name, index, delayMs: Number.MAX_SAFE_INTEGER, child } as const;
    });
    const fail = (job: OfTakenJob) => call("nack", { ...job, delayMs: 0, reason: "failed", isUnrecoverable: true });
    push({ id: "parent" });
    for (const job of take()) {
      for (let i = 0; i < 2; i++) call("recordSteps", { ...job, steps });
      call("giveBack", { queue, consumer: job.consumer, suspension: { waits: [0, 1], messageCount: 0 } });
    }
    call("sweep", { queue: children.queue, action: "drain", states: ["waiting"] });
    children.take().forEach(fail);
    for (const job of take()) {
      const failed = { ...STEP, type: "child", index: 0, order: 1, hasFailed: true, message: 0 } as const;
      call("recordSteps", { ...job, steps: [failed] });
      if (end === "cancel") call("cancel", { queue, id: job.id });
      (end === "ack" ? ack : fail)(job);
    }
    log.tick(1);
    call("retry", { queue, id: "parent", state: "failed" });
    for (const job of take()) {
      call("recordSteps", { ...job, steps });
      for (const child of children.take(2)) children.ack({ ...child, result: new Uint8Array(300) });
      ack(job);
    }
  }
}

/** Jobs with an undo fail, are cancelled, and are removed. Their first undos fail, and succeed after a `retry`. */
async function undoSteps(log: ScriptedLog): Promise<void> {
  const { queue, call, push, take } = openQueue(log, "undone");
  const step = { ...STEP, index: 0, hasUndo: true } as const;
  push(...["fails", "cancelled", "removed"].map((id) => ({ id, attempts: 1 })));
  for (const job of take(3)) {
    call("recordSteps", { ...job, steps: [{ ...step, isInDoubt: true, isRunning: true }] });
    if (job.id === "cancelled") call("cancel", { queue, id: job.id });
    call("extend", job);
    call("recordSteps", { ...job, steps: [{ ...step, order: 1 }] });
    call("nack", { ...job, delayMs: 0, reason: "failed", stack: "at f\n".repeat(99) });
  }
  await log.snapshot();
  call("send", { queue, id: "fails", name: "too late" });
  call("cancel", { queue, id: "fails" });
  call("remove", { queue, id: "removed", scope: "job" });
  for (const outcome of [{ hasFailed: true }, {}] as const) {
    for (const job of take(3)) {
      call("recordSteps", { ...job, steps: [{ ...STEP, ...outcome, type: "undo", index: 1, order: 2 }] });
      call("giveBack", { queue, consumer: job.consumer, isUndone: true });
    }
    call("sweep", { queue, action: "retry", states: ["failed"], isSelective: true });
  }
}

/** Changes which job may start next. */
function reorderJobs(log: ScriptedLog): void {
  const { queue, call, push, take } = openQueue(log, "order");
  const debounced = { deduplication: { id: "d", ttlMs: 500, replace: true } };
  push(debounced, { delayMs: Number.MAX_SAFE_INTEGER });
  for (const job of take()) {
    push(debounced);
    call("nack", { ...job, delayMs: 0 });
  }
  take(1, "silent");
  log.tick(1_100);
  call("giveBack", { queue, consumer: consumerOf("silent", 0) });

  push(...times(3, (i) => ({ id: `ordered ${i}`, group: "o", ordered: true })), ...times(4, () => ({ group: "g" })));
  call("cancel", { queue, id: "ordered 0" });
  for (const concurrency of [1, 3, 2]) {
    call("setLimits", { queue, limits: { group: { concurrency } } });
    take(3);
    log.tick(1);
  }

  // An ordered job that waits for its next attempt stays the first of its group.
  const retried = openQueue(log, "retried in order");
  retried.push(...times(3, (i) => ({ id: `${i}`, group: "o", ordered: true })));
  for (const job of retried.take()) call("nack", { ...job, delayMs: 100 });
  call("cancel", { queue: retried.queue, id: "1" });
  retried.take();
  log.tick(200);
  retried.take();
}

function moveFromOutbox(log: ScriptedLog): void {
  const { queue, call } = openQueue(log, "outbox");
  const move = (round: number, ...receipts: string[]) =>
    call("pushFromOutbox", {
      queue,
      round,
      rows: receipts.map((receipt, i) => ({ ...JOB, ...BOUNDS, id: receipt + i, receipt })),
    });
  move(0, "a", "b");
  move(0, "b", "c");
  call("refuseCommand", { queue, reason: "Jobs wait in the outbox." });
  call("deleteReceipts", { receipts: ["unknown"] });
  const round = call("deleteReceipts", { receipts: ["a"] })?.round ?? 0;
  move(0, "d");
  move(round, "d");
}

/** Schedules whose workers are on time, and late. Clients compute the times, so the log contains them. */
function repeatJobs(log: ScriptedLog): void {
  const { queue, call, ack } = openQueue(log, "schedules");
  const kinds = [
    ...MISSED_RUNS.map((missed) => ({ missed, cron: "* * * * *", timeZone: "Europe/Berlin" })),
    { everyMs: 60_000, limit: 2, mayOverlap: true },
    { everyMs: 60_000, startAt: log.timeMs, endAt: log.timeMs + 120_000 },
    { id: "4", everyMs: 60_000, startAt: log.timeMs + 1 },
  ];
  const declare = (timeMs: number): void => {
    for (const [i, kind] of kinds.entries())
      call("schedule", { queue, id: `${i}`, data: "0", missed: "all", timeMs, gapMs: 60_000, ...kind });
  };
  const firstMs = log.timeMs + 60_000;
  declare(firstMs + 60_000);
  declare(firstMs);
  for (const [round, ms] of [60_001, 120_000, 120_001, 200_000, 60_001].entries()) {
    log.tick(ms);
    if (round === 2) declare(log.timeMs + 60_000);
    const jobs = call("take", { ...TAKE, queue, consumer: `${round}`, count: 9 })?.jobs ?? [];
    for (const [i, { id, token, schedule }] of jobs.entries()) {
      if (schedule)
        call("continueSchedule", {
          queue,
          id: schedule.id,
          lastMs: schedule.lastMs,
          nextMs: schedule.afterMs + 60_000,
          gapMs: 60_000,
        });
      if (round !== 3) ack({ queue, id, token, consumer: consumerOf(`${round}`, i) });
    }
  }
  call("unschedule", { queue, id: "0" });
  declare(firstMs);
}

/** A schedule with `missed: "all"` gets other times while no worker runs, and its failed jobs are retried. */
function changeTimes(log: ScriptedLog): void {
  const { queue, call, take } = openQueue(log, "changed schedules");
  const declare = (everyMs: number, options = {}) => {
    const times = { everyMs, timeMs: log.timeMs + everyMs, gapMs: everyMs };
    call("schedule", { queue, id: "s", data: "0", missed: "all", attempts: 1, ...times, ...options });
  };
  for (const everyMs of [40_000, 50_000, 40_000, 200_000, 50_000]) {
    declare(everyMs);
    log.tick(100_000);
  }
  declare(40_000, { timeMs: log.timeMs - 200_000 });
  for (let i = 0; i < 5; i++) {
    const consumer = `worker ${i}`;
    const [job] = call("take", { ...TAKE, queue, consumer, count: 1 })?.jobs ?? [];
    const { lastMs = 0, everyMs = 1 } = job?.schedule ?? {};
    call("continueSchedule", { queue, id: "s", lastMs, nextMs: lastMs + everyMs, gapMs: everyMs });
    for (const taken of take(1, consumer)) call("nack", { ...taken, delayMs: 0 });
    log.tick(1);
  }
  call("sweep", { queue, action: "retry", states: ["failed"], isSelective: true });
  declare(50_000, { endAt: log.timeMs - 150_000 });
  declare(50_000, { missed: "last" });
  call("unschedule", { queue, id: "s" });
}

/** Completed jobs of both APIs are removed, with results that fit into an event, and with larger results. */
function removeResults(log: ScriptedLog): void {
  const { queue, call, push, take, ack } = openQueue(log, "removed results");
  for (const ageMs of [59_000, 60_000]) {
    for (const bytes of [1_024, 1_025]) {
      push({ id: `own ${bytes}` }, { id: `BullMQ ${bytes}`, retention: undefined });
      for (const job of take(2)) ack({ ...job, result: new Uint8Array(bytes) });
    }
    log.tick(ageMs);
    call("sweep", { queue, action: "clean", states: ["completed"] });
  }
}
