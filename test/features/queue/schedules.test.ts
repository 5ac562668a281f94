/** The schedules in the state machine of work queues. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import type { AssignedJob } from "../../../src/features/queue/protocol.ts";
import { MISSED_RUNS } from "../../../src/features/schedule/last-runs.ts";
import { suite } from "../../support/suite.ts";
import { EMPTY, TestQueues, VISIBILITY_TIMEOUT_MS } from "./test-queues.ts";

const test = suite("queue: schedules");

const START_MS = 1_700_000_000_000;
const MINUTE_MS = 60_000;

const idOfMinute = (minute: number): string => `schedule:s:${START_MS + minute * MINUTE_MS}`;

test("a schedule adds one job for each time, which the client that takes the last job has computed", () => {
  const machine = new TestQueues();
  assert.is(machine.schedule(START_MS + MINUTE_MS), null);
  assert.is(machine.schedule(START_MS + 2 * MINUTE_MS), null, "another process creates the same schedule");
  machine.pass(MINUTE_MS - 100);
  assert.equal(machine.counts(), EMPTY);
  machine.pass(100);
  assert.equal(machine.counts(), { ...EMPTY, waiting: 1 });
  machine.pass(5 * MINUTE_MS);
  assert.equal(machine.counts(), { ...EMPTY, waiting: 1 }, "jobs do not accumulate");
  assert.not(machine.remove(`schedule:s:${START_MS + MINUTE_MS}`), "this would end the schedule");
  const job = machine.takeReady("1");
  assert.equal([job.id, [...(job.data as Uint8Array)]], [`schedule:s:${START_MS + MINUTE_MS}`, [4]]);
  const pending = { id: "s", cron: "* * * * *", timeZone: "UTC", lastMs: START_MS + MINUTE_MS };
  assert.equal(job.schedule, { ...pending, afterMs: START_MS + 6 * MINUTE_MS });
  machine.continueSchedule(pending.lastMs, START_MS + 7 * MINUTE_MS);
  machine.continueSchedule(pending.lastMs, START_MS + 8 * MINUTE_MS);
  assert.is(machine.takeReady("1").schedule, undefined);
  assert.ok(machine.ack(job));
  machine.pass(MINUTE_MS);
  assert.is(machine.takeReady("2").id, `schedule:s:${START_MS + 7 * MINUTE_MS}`);
  machine.pass(VISIBILITY_TIMEOUT_MS);
  assert.is(
    machine.takeReady("3").schedule?.lastMs,
    START_MS + 7 * MINUTE_MS,
    "the client was killed before it has computed it",
  );
});

/** Takes the next job of the schedule, and computes the schedule's next time, one minute later. */
function start(machine: TestQueues, consumer = "t"): AssignedJob {
  const job = machine.takeReady(consumer);
  machine.continueSchedule(job.schedule?.lastMs ?? 0, (job.schedule?.afterMs ?? 0) + MINUTE_MS);
  return job;
}

test("a schedule adds its next job only when its previous job has finished, also if its times change", () => {
  const machine = new TestQueues();
  machine.schedule(START_MS + MINUTE_MS);
  machine.pass(MINUTE_MS);
  machine.nack(start(machine), 10 * MINUTE_MS);
  for (const minute of [2, 3, 4]) {
    machine.schedule(START_MS + minute * MINUTE_MS, { cron: `${minute} * * * *` });
    machine.pass(MINUTE_MS, MINUTE_MS);
  }
  machine.pass(7 * MINUTE_MS, MINUTE_MS);
  const second = machine.takeReady("t");
  assert.equal(machine.counts(), { ...EMPTY, active: 1 });
  machine.ack(second);
  machine.advance(0);
  assert.equal(machine.ids("waiting"), [`schedule:s:${START_MS + 4 * MINUTE_MS}`]);
});

test("with mayOverlap, a schedule adds its next job while the previous one has not finished", () => {
  const machine = new TestQueues();
  machine.schedule(START_MS + MINUTE_MS, { mayOverlap: true });
  machine.pass(MINUTE_MS);
  machine.nack(start(machine), 10 * MINUTE_MS);
  machine.pass(MINUTE_MS);
  assert.equal(machine.takeAll().length, 1);
});

test("a retried job of a schedule waits for the schedule's job that runs", () => {
  const machine = new TestQueues();
  machine.schedule(START_MS + MINUTE_MS, { attempts: 1 });
  machine.pass(MINUTE_MS);
  const failed = start(machine);
  machine.nack(failed);
  machine.pass(MINUTE_MS);
  const running = start(machine);
  assert.equal([machine.retry(failed.id), machine.takeAll()], [true, []]);
  machine.ack(running);
  assert.equal(machine.runAll(), [failed.id]);
});

test("retryAll repeats only the newest failed job of a schedule", () => {
  const machine = new TestQueues();
  machine.schedule(START_MS + MINUTE_MS, { attempts: 1 });
  for (let i = 0; i < 3; i++) {
    machine.pass(MINUTE_MS, MINUTE_MS);
    machine.nack(start(machine));
  }
  machine.retryAll();
  assert.equal(machine.ids("waiting"), [`schedule:s:${START_MS + 3 * MINUTE_MS}`]);
});

test('retryAll repeats each failed job of a schedule with missed: "all", in order', () => {
  const machine = new TestQueues();
  machine.schedule(START_MS + MINUTE_MS, { attempts: 1, missed: "all" });
  for (let i = 0; i < 3; i++) {
    machine.pass(MINUTE_MS, MINUTE_MS);
    machine.nack(start(machine));
  }
  machine.retryAll();
  assert.equal(machine.runAll(), [1, 2, 3].map(idOfMinute));
});

test("a schedule ends at its limit or its endAt, and only other times start it again", () => {
  for (const end of [{ limit: 2 }, { endAt: START_MS + 2 * MINUTE_MS }]) {
    const machine = new TestQueues();
    for (let minute = 1; minute <= 4; minute++) {
      machine.schedule(START_MS + minute * MINUTE_MS, end);
      machine.pass(MINUTE_MS, MINUTE_MS);
      if (machine.counts().waiting > 0) machine.ack(start(machine));
    }
    const [{ count, hasEnded, nextAt } = {}] = machine.query("schedules", { queue: "q" });
    assert.equal([machine.ids("completed").length, count, hasEnded, nextAt], [2, 2, true, null]);
    machine.schedule(START_MS + 5 * MINUTE_MS, { limit: 2, cron: "5 * * * *" });
    machine.pass(MINUTE_MS, MINUTE_MS);
    assert.is(machine.counts().waiting, 1);
  }
});

test("a host whose clock is ahead does not make a schedule skip a time", () => {
  const machine = new TestQueues();
  machine.schedule(START_MS + 500 * MINUTE_MS);
  assert.is(machine.schedule(START_MS + MINUTE_MS), null);
  machine.pass(MINUTE_MS);
  assert.is(machine.takeReady("1").id, `schedule:s:${START_MS + MINUTE_MS}`);
});

test("a schedule can catch up on the times that have passed", () => {
  const machine = new TestQueues();
  machine.schedule(START_MS + MINUTE_MS, { missed: "all" });
  machine.pass(3 * MINUTE_MS + 100);
  const ids: string[] = [];
  for (let job = machine.take("t"); job !== null; job = machine.take("t")) {
    ids.push(job.id);
    machine.continueSchedule(job.schedule?.lastMs ?? 0, (job.schedule?.afterMs ?? 0) + MINUTE_MS);
    machine.ack(job);
    machine.advance(0);
  }
  assert.equal(
    ids,
    [1, 2, 3].map((minutes) => `schedule:s:${START_MS + minutes * MINUTE_MS}`),
  );
  assert.equal(machine.query("schedules", { queue: "q" }), [
    { id: "s", cron: "* * * * *", timeZone: "UTC", count: 3, hasEnded: false, nextAt: START_MS + 4 * MINUTE_MS },
  ]);
});

/** Runs the jobs of a schedule whose times are a minute apart, until none is due. Returns their ids. */
function catchUp(machine: TestQueues): string[] {
  machine.advance(0);
  if (machine.counts().waiting === 0) return [];
  const job = start(machine);
  machine.ack(job);
  return [job.id, ...catchUp(machine)];
}

for (const [rule, old, changed, minutes] of [
  ["get their jobs before the new times", {}, {}, [1, 2, 3, 3.5, 4.5]],
  ["get their jobs within the old limit", { limit: 2 }, { limit: 1 }, [1, 2, 3.5]],
  ["get their jobs up to the old endAt", { endAt: START_MS + 2 * MINUTE_MS }, {}, [1, 2, 3.5, 4.5]],
  ["get their jobs up to the new endAt", {}, { endAt: START_MS + 2 * MINUTE_MS }, [1, 2]],
  ['get no jobs if the schedule gives up missed: "all"', {}, { missed: "last" }, [1, 3.5]],
  ['get no jobs if they have passed without missed: "all"', { missed: "last" }, {}, [1, 3.5, 4.5]],
] as const) {
  test(`the missed times of a replaced cron expression ${rule}`, async () => {
    const machine = new TestQueues();
    machine.schedule(START_MS + MINUTE_MS, { missed: "all", ...old });
    machine.pass(3 * MINUTE_MS, MINUTE_MS);
    for (const _process of [1, 2])
      machine.schedule(START_MS + 3.5 * MINUTE_MS, { missed: "all", cron: "30 * * * * *", ...changed });
    machine.pass(2 * MINUTE_MS, MINUTE_MS);
    await machine.restart();
    const [first] = machine.takeAll() as [AssignedJob];
    machine.continueSchedule(START_MS + MINUTE_MS, START_MS + 2 * MINUTE_MS);
    machine.ack(first);
    assert.equal([first.id, ...catchUp(machine)], minutes.map(idOfMinute));
  });
}

test("a schedule rejects a further change of its times while it owes the jobs of 100 earlier changes", () => {
  const machine = new TestQueues();
  const declare = (minute: number) =>
    machine.schedule(START_MS + minute * MINUTE_MS, { missed: "all", cron: `release ${minute % 2}` });
  for (let minute = 1; minute <= 101; minute++) {
    declare(minute);
    machine.pass(MINUTE_MS, MINUTE_MS);
  }
  assert.throws(() => declare(102), /BUSY/);
  assert.is(declare(103), null, "a process with the current times can start");
  assert.is(catchUp(machine).length, 101);
  assert.is(declare(102), null);
});

test.random(
  'with missed: "all", each time gets one job, whenever the times change and whenever workers run',
  (runs) => {
    const intervals = [20_000, 30_000, 70_000];
    const nextOf = (everyMs: number, afterMs: number): number => (Math.floor(afterMs / everyMs) + 1) * everyMs;
    const step = fc.record({ action: fc.nat(6), everyMs: fc.constantFrom(...intervals), seconds: fc.nat(90) });
    return fc.assert(
      fc.property(fc.array(step, { minLength: 30, maxLength: 30 }), (script) => {
        const machine = new TestQueues();
        const expected: string[] = [];
        let currentMs = 20_000;
        let job: AssignedJob | null = null;
        const declare = (everyMs: number, mayOverlap: boolean): void => {
          const times = { cron: undefined, timeZone: undefined, everyMs, gapMs: everyMs };
          machine.schedule(nextOf(everyMs, machine.timeMs), { ...times, missed: "all", mayOverlap });
          currentMs = everyMs;
        };
        /** Takes a job, or finishes the job that it has taken. Returns false if it has nothing to do. */
        const work = (): boolean => {
          machine.advance(0);
          if (job === null) {
            job = machine.take("t");
            return job !== null;
          }
          const { lastMs = 0, afterMs = 0, everyMs = 1 } = job.schedule ?? {};
          machine.continueSchedule(lastMs, nextOf(everyMs, afterMs));
          machine.ack(job);
          job = null;
          return true;
        };
        declare(currentMs, false);
        for (const { action, everyMs, seconds } of script) {
          if (action <= 1) declare(everyMs, seconds % 2 === 0);
          else if (action <= 3) work();
          else if (action === 4) machine.command("sweep", { queue: "q", action: "drain", states: ["waiting"] });
          else {
            const endMs = machine.timeMs + 1_000 * seconds;
            for (let ms = nextOf(currentMs, machine.timeMs); ms <= endMs; ms += currentMs)
              expected.push(`added schedule:s:${ms}`);
            machine.pass(1_000 * seconds, 1_000 * seconds);
          }
        }
        while (work());
        assert.equal(
          machine.events().filter((event) => event.startsWith("added")),
          expected,
        );
      }),
      { numRuns: runs(100) },
    );
  },
);

test("a schedule that skips missed runs deletes a job that is taken more than a minute late, and continues", () => {
  const machine = new TestQueues();
  const timesMs = [1, 2, 3].map((hours) => START_MS + hours * 60 * MINUTE_MS) as [number, number, number];
  machine.schedule(timesMs[0], { missed: "skip" });
  machine.pass(61 * MINUTE_MS, 10_000);
  const late = machine.takeReady("1");
  assert.ok(machine.continueSchedule(timesMs[0], timesMs[1]));
  assert.ok(machine.ack(late));
  machine.pass(61 * MINUTE_MS, 10_000);
  machine.takeReady("2");
  for (let i = 0; i < 2; i++) assert.not(machine.continueSchedule(timesMs[1], timesMs[2]));
  assert.equal(machine.counts(), EMPTY);
  machine.pass(59 * MINUTE_MS, 10_000);
  assert.is(machine.takeReady("3").id, `schedule:s:${timesMs[2]}`);
});

test("a consumer whose job was skipped before it could fetch it keeps its next job when its lease ends", () => {
  const machine = new TestQueues();
  const firstMs = START_MS + MINUTE_MS;
  machine.schedule(firstMs, { missed: "skip" });
  machine.pass(3 * MINUTE_MS, 10_000);
  machine.takeReady("slow");
  machine.take("next");
  machine.pass(VISIBILITY_TIMEOUT_MS);
  assert.not(machine.continueSchedule(firstMs, firstMs + 60 * MINUTE_MS));
  machine.push("a");
  const job = machine.take("next");
  assert.ok(job !== null && machine.ack(job));
});

test("a client whose clock is late does not repeat a time, also if the schedule was changed or deleted", () => {
  const machine = new TestQueues();
  const firstMs = START_MS + MINUTE_MS;
  machine.schedule(firstMs);
  machine.pass(MINUTE_MS);
  const job = machine.takeReady("1");
  machine.continueSchedule(firstMs, firstMs + MINUTE_MS);
  assert.is(machine.schedule(firstMs, { cron: "*/2 * * * *" }), firstMs);
  assert.is(machine.schedule(firstMs + 2 * MINUTE_MS, { cron: "*/2 * * * *" }), null);
  assert.ok(machine.ack(job));
  const unschedule = (): boolean => machine.command("unschedule", { queue: "q", id: "s" });
  assert.ok(unschedule());
  assert.not(unschedule());
  machine.remove(job.id);
  assert.is(machine.timers, 0);
  assert.is(machine.schedule(firstMs), firstMs, "the job of that time is done");
  assert.equal(machine.query("list", { queue: "", after: "", limit: 10 }).items, []);
  assert.is(machine.schedule(firstMs + MINUTE_MS), null);
});

test.random(
  "whichever clients fail, and whatever their clocks show, a schedule adds one job for each time, and continues",
  async (runs) => {
    const steps = fc.array(fc.record({ step: fc.nat(6), which: fc.nat(2), ms: fc.nat(90_000) }), {
      minLength: 40,
      maxLength: 40,
    });
    const nextMinute = (afterMs: number): number => (Math.floor(afterMs / MINUTE_MS) + 1) * MINUTE_MS;
    await fc.assert(
      fc.property(steps, (script) => {
        const machine = new TestQueues();
        const seen = new Map<string, number>();
        const taken = new Map<number, AssignedJob>();
        const schedule = (which: number): void => {
          const clockMs = machine.timeMs + (which - 1) * MINUTE_MS;
          for (let afterMs: number | null = clockMs; afterMs !== null;) {
            const nextMs: number = nextMinute(afterMs);
            afterMs = machine.schedule(nextMs, { missed: MISSED_RUNS[which] ?? "last" });
          }
        };
        const take = (which: number, survives: boolean): void => {
          const job = machine.take(`consumer ${which}`);
          if (job === null) return;
          assert.is(seen.get(job.id) ?? job.serial, job.serial, `${job.id} is added again`);
          seen.set(job.id, job.serial);
          taken.set(which, job);
          if (job.schedule === undefined || !survives) return;
          machine.continueSchedule(job.schedule.lastMs, nextMinute(job.schedule.afterMs));
        };
        const ack = (which: number): void => {
          const job = taken.get(which);
          if (job !== undefined) machine.ack(job);
        };
        for (const { step, which, ms } of script) {
          if (step === 0) schedule(which);
          if (step === 1) take(which, ms % 4 > 0);
          if (step === 2) ack(which);
          if (step === 3 || step === 4) machine.pass(ms, 5_000);
          if (step === 4) {
            take(which, true);
            ack(which);
          }
          if (step === 5) machine.timeMs += (ms % 10_000) - 5_000;
          if (step === 6 && which === 0) machine.command("unschedule", { queue: "q", id: "s" });
        }
        schedule(1);
        const before = seen.size;
        for (let i = 0; i < 12; i++) {
          machine.pass(MINUTE_MS, 5_000);
          take(0, true);
          ack(0);
        }
        assert.ok(seen.size >= before + 3, "the schedule continues");
      }),
      { numRuns: runs(80) },
    );
  },
);

test.run();
