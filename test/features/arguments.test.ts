/** Every command and query of the built-in machines declares its arguments, and rejects all others. */

// @deno-in-full @bun-in-full

import * as assert from "uvu/assert";
import { slotOf } from "../../src/features/actors/machine/state.ts";
import { locks } from "../../src/features/lock/machine.ts";
import { BUILT_IN_MACHINES } from "../../src/features/machines.ts";
import { queues } from "../../src/features/queue/machine/machine.ts";
import { updateRateLimit } from "../../src/features/rate-limit/machine.ts";
import { suite } from "../support/suite.ts";
import { TestMachine } from "./test-machine.ts";

const test = suite("features: arguments");

const bytes = Uint8Array.of(1);
const page = { after: "", limit: 10 };
const owner = { name: "a", owner: "o" };
const job = { queue: "q", id: "j" };
const backoff = { type: "fixed", delayMs: 1, jitter: 0.5 };
const jobOptions = { name: "n", priority: 1, attempts: 2, backoff, removeOnFail: { count: 1, ageMs: 1 } };
const deduplication = { id: "d", ttlMs: 1, extend: true, replace: true };
const taken = { ...job, consumer: "t", token: 1 };
const child = { ...job, data: bytes, delayMs: 0, maxJobs: 10, maxBytes: 100, parent: 0, isOptional: true };
const entry = { data: bytes, delayMs: 0 };
const parent = { ...job, onFailure: "wait" };
const ENTRY_OPTIONS = {
  id: "e",
  queue: "q",
  metadata: "m",
  createdAt: 1,
  at: 1,
  isFirst: true,
  awaitsChildren: true,
  isBegunWork: true,
  parent,
};
const rateLimit = { limit: 1, windowMs: 1 };
const selection = { queue: "q", state: "failed", cursor: null, limit: 1 };
const SELECTION_OPTIONS = { isPrioritized: true, isReversed: true, until: 1, dueUntil: 1 };
const actor = { name: "room/a" };
const call = {
  conversation: "l".repeat(300),
  number: 1,
  attempt: 1,
  sinceMs: 0,
  timer: { ...actor, id: "t", failures: 0 },
};
const timer = { id: "t", atMs: 5, method: "m", args: bytes, failures: 0 };

/** Valid arguments with all optional fields, in an order in which the calls succeed. */
const VALID: Readonly<Record<string, Readonly<Record<string, unknown>>>> = {
  actors: {
    join: {
      executor: "h",
      types: [{ name: "room", version: 1, hasDowngrade: false, prefer: "z" }],
      zone: "z",
      process: "p",
    },
    save: {
      ...actor,
      token: slotOf("a") + 1,
      revision: 0,
      saveId: 1,
      actor: { version: 1, state: bytes, previous: bytes, timers: [timer] },
      timeMs: 1,
      results: [[call, bytes]],
      sent: [["room/b", "m", bytes]],
      receipts: [],
      joins: [["ann", true]],
      ownCalls: [0],
      formerJoins: [0],
    },
    joins: { ...actor, skip: 0, isFormer: true },
    actorsWithJoins: actor,
    sentCounts: undefined,
    keepCall: { ...actor, call: { ...call, root: "a.1" } },
    closeCall: { ...actor, call },
    release: { executor: "h", slots: [{ type: "room", slot: 0, token: 1, kept: ["a hash"] }] },
    placement: actor,
    load: actor,
    pages: { ...actor, start: "", maxBytes: 1 },
    generation: undefined,
    status: { ...actor, call },
    overLimit: { users: ["ann"] },
    takeCalls: { executor: "h", maxActors: 1 },
    returnCalls: { executor: "h", ...actor, ids: ["t"] },
    resumeSetAside: { id: "t", isDiscarded: false },
    setAside: { skip: 0 },
    failing: { after: { ...actor, id: "t" } },
    revocations: { afterIndex: 0 },
    list: { ...actor, slot: 0 },
    executors: undefined,
    pageAccess: undefined,
    counts: undefined,
  },
  locks: {
    acquire: { ...owner, permits: 1, value: "v", wait: true, process: "p" },
    acquireFor: { ...owner, ttlMs: 100, process: "p" },
    extend: { ...owner, ttlMs: 100 },
    update: { ...owner, value: new Map([["a", 1]]) },
    inspect: { name: "a" },
    owners: { name: "", ...page, count: 1 },
    release: owner,
  },
  queues: {
    push: {
      queue: "q",
      maxJobs: 10,
      maxBytes: 100,
      isFromBullmq: true,
      jobs: [
        { data: bytes, delayMs: 0, ...jobOptions, deduplication },
        { ...entry, ...ENTRY_OPTIONS },
      ],
    },
    pushFromOutbox: {
      queue: "q",
      round: 0,
      rows: [{ id: "o", data: bytes, delayMs: 0, maxJobs: 10, maxBytes: 100, receipt: "r" }],
    },
    refuseCommand: { queue: "q", reason: "why" },
    refuseQuery: { queue: "q", reason: "why" },
    deleteReceipts: { receipts: ["r"] },
    take: {
      queue: "q",
      consumer: "t",
      first: 0,
      count: 2,
      visibilityTimeoutMs: 100,
      defaultAttempts: 1,
      process: "p",
      labels: ["l"],
      needsRecords: true,
      processedBy: "w",
      throttle: rateLimit,
      at: 1,
    },
    extend: taken,
    progress: { ...taken, progress: bytes },
    job: { ...job, serial: 1, isBrief: true },
    revision: { queue: "q" },
    updateData: { ...job, data: bytes, token: 1 },
    recordSteps: { ...taken, steps: [{ index: 0, type: "child", name: "n", occurrence: 0, after: 0, child }] },
    takeAgain: { ...taken, visibilityTimeoutMs: 100, defaultAttempts: 1, process: "p" },
    send: { ...job, name: "n", value: bytes, messageId: "m" },
    journal: { ...job, firstStep: 0, firstPack: 0, firstMessage: 0, withValues: true },
    addChunk: { ...taken, index: 0, name: "n", items: [bytes], isFirst: true, isLast: true },
    chunks: { ...job, first: 0, after: 0 },
    cancel: job,
    nack: { ...taken, delayMs: 0, reason: "why", isUnrecoverable: true, isBlocking: true, isCountedByStep: true },
    jobs: { queue: "q", state: "failed", cursor: null, limit: 1, name: "n", isBrief: true, isBlocked: true },
    reasons: { queue: "q", reason: "r" },
    counts: { queue: "q" },
    summary: { queue: "q" },
    overview: { limit: 1 },
    retry: { ...job, state: "failed", resume: { isFirst: true } },
    changeDelay: { ...job, delayMs: 1 },
    ack: { queue: "q", acks: [{ id: "a", consumer: "t", token: 1, result: bytes, resultError: "why" }] },
    giveBack: { queue: "q", consumer: "t", delayMs: 1, hasStarted: true, isUndone: true, isFinal: true },
    remove: { ...job, scope: "tree" },
    sweep: { queue: "q", action: "drain", limit: 1, isSelective: true, states: ["waiting"], group: "g" },
    purge: { queue: "q", group: "g", after: { list: "failed", cursor: null } },
    continueOperation: job,
    pause: { queue: "q", group: "g", durationMs: 1 },
    resume: { queue: "q", group: "g" },
    setLimits: { queue: "q", limits: {} },
    setGroupLimits: { queue: "q", group: "g", limits: {} },
    limits: { queue: "q" },
    groups: { queue: "q", ...page },
    children: { ...job, serial: 1, first: 0, limit: 1, withResults: true },
    schedule: {
      ...job,
      cron: "* * * * *",
      timeZone: "UTC",
      missed: "all",
      data: bytes,
      timeMs: 1,
      gapMs: 1,
      startAt: 1,
      endAt: 2,
      limit: 1,
    },
    continueSchedule: { ...job, lastMs: 1, nextMs: 2, gapMs: 1 },
    schedules: { queue: "q" },
    schedulePage: { queue: "q", prefix: "p", ...page },
    unschedule: job,
    status: { queue: "q" },
    list: { queue: "", ...page },
    waitForChildren: { ...taken, descendants: [child], child: job },
    updateProgress: { ...job, progress: bytes },
    log: { ...job, line: "text", keep: 1, token: 1 },
    trimLog: { ...job, keep: 1 },
    logs: { ...job, start: 0, end: 1 },
    changePriority: { ...job, priority: 1, isFirst: true },
    releaseDeduplication: { ...job, job: "j" },
    deduplication: job,
    throttle: { queue: "q", durationMs: 1 },
    announce: { queue: "q", text: "text" },
    detach: { ...job, parent: job },
    addSchedulerJob: { ...job, previous: { job: "j", isReplaced: true }, timeMs: 1, job: { ...entry, id: "s" } },
    jobScheduler: job,
    jobSchedulers: { queue: "q", skip: 0, limit: 1, isReversed: true },
    removeJobScheduler: job,
    record: job,
    ids: { ...selection, ...SELECTION_OPTIONS, skip: 0 },
    tally: { queue: "q", priorities: [1] },
    ends: { queue: "q" },
    obliterate: { queue: "q", force: true },
  },
  schedules: {
    claim: { name: "a", timeMs: 1, owner: "o", mayBeFirst: true },
    finish: { name: "a", timeMs: 1 },
    list: { name: "", ...page },
  },
};

const OPTIONAL_OF_PUSH = [...Object.keys(jobOptions), "backoff.jitter", "removeOnFail.count", "removeOnFail.ageMs"];
const OPTIONAL = [
  ...["process", "labels", "needsRecords", "processedBy", "throttle", "at"].map((name) => `take.${name}`),
  "release.slots.0.kept",
  "keepCall.call.root",
  "giveBack.delayMs",
  "giveBack.hasStarted",
  "giveBack.isUndone",
  "giveBack.isFinal",
  "nack.isBlocking",
  "nack.isCountedByStep",
  "recordSteps.steps.0.child",
  ...OPTIONAL_OF_PUSH.map((name) => `push.jobs.0.${name}`),
  ...["", ".ttlMs", ".extend", ".replace"].map((name) => `push.jobs.0.deduplication${name}`),
  "ack.acks.0.result",
  "ack.acks.0.resultError",
  "nack.reason",
  "nack.isUnrecoverable",
  "job.serial",
  "job.isBrief",
  "updateData.token",
  "sweep.group",
  "sweep.limit",
  "sweep.isSelective",
  "resume.group",
  "pause.group",
  "pause.durationMs",
  "schedule.startAt",
  "schedule.endAt",
  "schedule.limit",
  "send.value",
  "send.messageId",
  "refuseCommand.reason",
  "refuseQuery.reason",
  "join.types.0.hasDowngrade",
  "save.actor.previous",
  "save.sent",
  "jobs.name",
  "jobs.isBrief",
  "jobs.isBlocked",
  "reasons.reason",
  "save.receipts",
  "save.joins",
  "save.ownCalls",
  "save.formerJoins",
  "joins.isFormer",
  "waitForChildren.descendants",
  "waitForChildren.child",
  "log.keep",
  "log.token",
  "push.isFromBullmq",
  "changePriority.isFirst",
  "releaseDeduplication.job",
  "retry.resume",
  "retry.resume.isFirst",
  "children.serial",
  "children.limit",
  ...Object.keys(ENTRY_OPTIONS).map((name) => `push.jobs.1.${name}`),
  ...Object.keys(SELECTION_OPTIONS).map((name) => `ids.${name}`),
];
/** The positions at which -1 is valid. */
const SIGNED = ["logs.start", "logs.end", "waitForChildren.descendants.0.parent", "recordSteps.steps.0.child.parent"];
const HUGE = "x".repeat(20_000);
/** Too long for the text of a rejection. A query with a longer key is rejected already when it is decoded. */
const LONG_KEY = "x".repeat(1_000);
const WRONG = ["a/\ud83d", new Date(0), 1n, HUGE, Number.NaN, -1, new Map(), { toString: 1 }];
/** The value of a lock may be any plain data that the state can hold, and that observers can decode. */
const WRONG_VALUES = [HUGE, Array.from({ length: 98 }).reduce((inner) => [inner], 1)];

/** Yields copies of a valid value that are wrong in one position, with that position. */
function* wrongCopies(valid: unknown, path: string): Generator<readonly [path: string, wrong: unknown]> {
  for (const wrong of path.endsWith(".value") ? WRONG_VALUES : WRONG) {
    yield [path, wrong === -1 && SIGNED.includes(path) ? -1e9 : wrong];
  }
  if (typeof valid !== "object" || valid === null || valid instanceof Uint8Array || valid instanceof Map) return;
  const isArray = Array.isArray(valid);
  for (const [key, part] of Object.entries(valid)) {
    for (const [at, wrong] of wrongCopies(part, `${path}.${key}`)) {
      yield [at, isArray ? valid.with(Number(key), wrong) : { ...valid, [key]: wrong }];
    }
    if (isArray || key === "process" || OPTIONAL.includes(`${path}.${key}`)) continue;
    yield [`${path} without ${key}`, Object.fromEntries(Object.entries(valid).filter(([other]) => other !== key))];
  }
  if (isArray) yield [`${path} with another element`, [...valid, true]];
  else
    for (const key of ["extra", "__proto__", "constructor", LONG_KEY])
      yield [`${path} with more`, { ...valid, [key]: {} }];
}

const isCleanRejection = (error: Error): boolean =>
  error.message === "INVALID_ARGUMENT" && String(error.cause).length < 500;

for (const definition of BUILT_IN_MACHINES) {
  if ("create" in definition) continue;
  const { name, commands, queries = {}, timerCommands = [], args = {} } = definition;
  const methods = Object.keys({ ...commands, ...queries }).filter((method) => !timerCommands.includes(method));

  test(`${name}: each command and query for clients has a schema, and valid arguments in this test`, () => {
    assert.equal(Object.keys(args).sort(), methods.sort());
    assert.equal(Object.keys(VALID[name] ?? {}).sort(), methods.sort());
  });

  test(`${name}: a wrong value in any position is rejected with a short text, and changes nothing`, () => {
    const machine = new TestMachine({ ...definition, queries });
    for (const [method, valid] of Object.entries(VALID[name] ?? {})) {
      const send = (given: unknown): unknown =>
        method in commands ? machine.command(method, given as never, "lease") : machine.query(method, given as never);
      const before = machine.content;
      for (const [path, wrong] of wrongCopies(valid, method)) assert.throws(() => send(wrong), isCleanRejection, path);
      assert.is(machine.content, before, method);
      if (method.startsWith("refuse")) assert.throws(() => send(valid), /BUSY/);
      else send(valid);
    }
  });
}

test("the update of a rate limit rejects a wrong value in any position", () => {
  for (const valid of [
    { type: "take", limit: 2, windowMs: 10, cost: 1 },
    { type: "prolong", ttlMs: 10 },
    { type: "add", count: 1, ttlMs: 10 },
    { type: "set", count: 1, ttlMs: 10 },
    { type: "read" },
    { type: "takeBack" },
  ]) {
    for (const [path, wrong] of wrongCopies(valid, valid.type)) {
      if ((wrong as typeof valid).count === -1) continue;
      assert.throws(() => updateRateLimit(undefined, wrong, 0), /^rateLimiter.{1,300}$/, path);
    }
    updateRateLimit(undefined, valid, 0);
  }
});

test("a name can't contain the character 0", () => {
  const machine = new TestMachine(locks);
  assert.throws(() => machine.command("acquireFor", { name: "a\0b", owner: "o", ttlMs: 10 }), isCleanRejection);
  assert.is(machine.command("acquireFor", { name: "a b", owner: "o", ttlMs: 10 }), 1);
});

test("the job of a schedule with the longest id can be acknowledged", () => {
  const machine = new TestMachine(queues);
  const times = { cron: "* * * * *", timeZone: "UTC", missed: "all", timeMs: machine.timeMs, gapMs: 1 } as const;
  machine.command("schedule", { queue: "q", id: "s".repeat(512), data: bytes, priority: 0, ...times });
  const { jobs } = machine.command("take", {
    queue: "q",
    consumer: "t",
    first: 0,
    count: 1,
    visibilityTimeoutMs: 100,
    defaultAttempts: 1,
  });
  assert.ok(
    machine.command("ack", { queue: "q", acks: jobs.map(({ id, token }) => ({ id, token, consumer: "t 0" })) })[0],
  );
});

test("pages of locks have all names in order, and a lock shows only its first holders", () => {
  const machine = new TestMachine(locks);
  const names = Array.from({ length: 30 }, (_, i) => `lock ${(i * 7) % 30}`);
  const acquire = (name: string, owner: string) =>
    machine.command("acquire", { name, owner, permits: 99, value: null, wait: false }, "lease");
  for (const name of names) acquire(name, "o");
  const listed: string[] = [];
  for (let more = true; more;) {
    const next = machine.query("owners", { name: "", after: listed.at(-1) ?? "", limit: 4, count: 1 });
    listed.push(...next.items.map(({ name }) => name));
    more = next.more;
  }
  assert.equal(listed, names.toSorted());
  for (const name of names) acquire("many", name);
  assert.is(machine.query("inspect", { name: "many" }).holders.length, 10);
});

test("no rejection has a text of valibot, because sessions store that text, and an update could change it", () => {
  const check = (schema: unknown, path: string): void => {
    if (typeof schema !== "object" || schema === null) return;
    assert.not("message" in schema && schema.message === undefined, `${path} needs a message`);
    for (const [key, part] of Object.entries(schema)) if (!key.startsWith("~")) check(part, `${path}.${key}`);
  };
  for (const machine of BUILT_IN_MACHINES) if ("args" in machine) check(machine.args, machine.name);
});

test.run();
