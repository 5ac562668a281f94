/**
 * The replicated state computes the time of the cluster from the log, and fires the deadlines that are due at a tick.
 */

// @deno-in-full

import * as assert from "uvu/assert";
import { Deadlines, MAX_FIRED_PER_KIND } from "../../src/machine/deadlines.ts";
import { type ApplyContext, ReplicatedState } from "../../src/machine/index.ts";
import {
  type ClockReading,
  type Downtime,
  type EntryData,
  encodeEntryData,
  sessionSecretOf,
  stampTimes,
} from "../../src/transport/protocol/entry.ts";
import { stubMachine } from "../support/machines.ts";
import { suite } from "../support/suite.ts";

const test = suite("replicated state: deadlines");

const HOUR_MS = 3_600_000;
const SECRET = sessionSecretOf("secret", "own");
const EMPTY = new Uint8Array(0);

/** A replicated state, and the clocks of the leader that writes its log. */
class Fixture {
  term = 1;
  timeMs = 1_700_000_000_000;
  clockMs = 5_000;
  onFire: (id: string, context: ApplyContext) => void = () => {};
  readonly failures: string[] = [];
  replicated = this.#newState();
  #fired: string[] = [];
  #onCommand: (context: ApplyContext) => void = () => {};
  #commands = 0;

  constructor() {
    this.#apply({ type: "open-session", secret: SECRET });
  }

  pass(ms: number): void {
    this.timeMs += ms;
    this.clockMs += ms;
  }

  /** Changes to a leader whose wall clock is that much ahead, and returns a reading of the last one's clock. */
  elect(skewMs: number): ClockReading {
    const { clockMs } = this.replicated.time;
    const reading = { term: this.term++, clockMs, ageMs: this.clockMs - clockMs };
    this.timeMs += skewMs;
    this.clockMs = 77;
    return reading;
  }

  command(run: (context: ApplyContext) => void): void {
    this.#onCommand = run;
    const first = ++this.#commands;
    this.#apply({
      type: "commands",
      session: 1,
      secret: SECRET,
      floor: first,
      first,
      commands: [EMPTY],
    });
  }

  /** Sets a timer of each kind, with the name of the kind as its id. */
  setBoth(delayMs: number): void {
    this.command(({ timers }) => {
      timers.set("timer", delayMs);
      timers.set("monotonic", delayMs, { monotonic: true });
    });
  }

  /** Returns the id and the data of each timer that has fired. */
  tick(...readings: ClockReading[]): string[] {
    this.#fired = [];
    this.#apply({ type: "tick", readings });
    return this.#fired;
  }

  /** Starts the node in a process on this host, after that much time by the wall clock. */
  takeOver(wallMs: number, id: string, hostMs: number, idleMs = 0): void {
    this.elect(wallMs);
    const downtime: Downtime = { host: { id, originMs: hostMs - this.clockMs, errorMs: 1 }, idleMs };
    this.#apply({ type: "tick", readings: [], downtime });
  }

  /** Returns like `tick`. */
  endProcess(id: string): string[] {
    this.#fired = [];
    this.#apply({ type: "end-processes", ids: [id] });
    return this.#fired;
  }

  async restore({ index, pieces } = this.replicated.snapshot()): Promise<void> {
    const read = async function* () {
      yield* pieces;
    };
    this.replicated = this.#newState();
    await this.replicated.restore(index, read());
  }

  #newState(): ReplicatedState {
    const machine = stubMachine({
      apply: (_command: Uint8Array, context: ApplyContext) => {
        this.#onCommand(context);
        return EMPTY;
      },
      fire: (id: string, data: Uint8Array, context: ApplyContext) => {
        this.#fired.push(id + data.join(""));
        this.onFire(id, context);
      },
    });
    return new ReplicatedState(machine, ({ error }) => this.failures.push(error));
  }

  #apply(data: EntryData): void {
    const bytes = encodeEntryData(data);
    stampTimes(bytes, this);
    this.replicated.apply(this.replicated.appliedIndex + 1, bytes, this.term);
  }
}

test("timers fire once after their delay, in order, unless they were replaced or cleared", () => {
  const fixture = new Fixture();
  fixture.command(({ timers }) => {
    for (const id of ["c", "b", "a", "replaced", "cleared"]) timers.set(id, 100);
    timers.set("first", 99, { data: Uint8Array.of(1, 2) });
    timers.set("replaced", 200, { monotonic: true });
    timers.clear("cleared");
  });
  fixture.pass(99);
  assert.equal([fixture.tick(), fixture.replicated.deadlines.firstDueInMs], [[], 1]);
  fixture.pass(2);
  fixture.onFire = (_id, { timers }) => timers.clear("a");
  assert.equal([fixture.tick(), fixture.tick()], [["first12", "c", "b"], []]);
  fixture.pass(100);
  assert.equal([fixture.tick(), fixture.replicated.deadlines.size], [["replaced"], 0]);
});

test("a timer that sets itself again without a delay fires once in each tick, and one that throws has to wait", () => {
  const fixture = new Fixture();
  fixture.onFire = (id, { timers }) => timers.set(id, id === "loop" ? 0 : Number.NaN);
  fixture.command(({ timers }) => {
    for (const id of ["throws", "loop"]) timers.set(id, 0);
  });
  fixture.pass(1);
  assert.equal(fixture.tick(), ["throws", "loop"]);
  fixture.pass(1);
  assert.equal([fixture.tick(), fixture.failures], [["loop"], ["invalid delay: NaN ms"]]);
});

test("a tick fires a bounded number of timers, and a lease does not wait for them", () => {
  const deadlines = new Deadlines();
  for (let i = 0; i < 4 * MAX_FIRED_PER_KIND; i++) deadlines.timers.set(`${i}`, 1, { monotonic: i % 2 === 0 });
  deadlines.set("lease", "0", 9);
  deadlines.time = { ...deadlines.time, elapsedMs: 10, uptimeMs: 10 };
  const [first, ...others] = deadlines.takeDue();
  assert.equal([first?.kind, others.length, deadlines.size], ["lease", 2 * MAX_FIRED_PER_KIND, 2 * MAX_FIRED_PER_KIND]);
});

test("with a reading of the last leader's clock, timers are on time whatever the wall clocks show", () => {
  const fixture = new Fixture();
  fixture.setBoth(1_000);
  for (const skewMs of [HOUR_MS, -3 * HOUR_MS, HOUR_MS, HOUR_MS]) {
    fixture.pass(250);
    assert.equal(fixture.tick(fixture.elect(skewMs)), []);
    fixture.timeMs += skewMs;
  }
  fixture.pass(1);
  assert.equal(fixture.tick(), ["monotonic", "timer"]);
});

test("without a reading, the wall clocks count for a timer but not for a monotonic one, and never backwards", () => {
  const fixture = new Fixture();
  fixture.setBoth(HOUR_MS);
  fixture.elect(-HOUR_MS);
  assert.equal([fixture.tick(), fixture.replicated.time.elapsedMs], [[], 0]);
  fixture.elect(HOUR_MS + 1);
  assert.equal(fixture.tick({ term: 1, clockMs: 5_000, ageMs: 1 }), ["timer"]);
  assert.is(fixture.replicated.deadlines.firstDueInMs, HOUR_MS + 1);
});

test("a reading from before the last entry does not count for a monotonic timer", () => {
  const fixture = new Fixture();
  fixture.setBoth(1_000);
  const { term, clockMs } = fixture.elect(-HOUR_MS);
  assert.equal(fixture.tick({ term, clockMs: clockMs - 500, ageMs: 1_501 }), ["timer"]);
  assert.equal([fixture.replicated.time.elapsedMs, fixture.replicated.time.uptimeMs], [1_001, 0]);
});

test("downtime counts as far as the clock of the host, or else that of the storage, confirms the wall clocks", async () => {
  const fixture = new Fixture();
  const count = async (...args: Parameters<Fixture["takeOver"]>): Promise<number> => {
    await fixture.restore();
    const before = fixture.replicated.time.uptimeMs;
    fixture.takeOver(...args);
    return fixture.replicated.time.uptimeMs - before;
  };
  assert.is(await count(HOUR_MS, "a", 10_000, HOUR_MS), 0, "the last leader has named no host");
  assert.is(await count(HOUR_MS, "a", 15_002, HOUR_MS), 5_000, "the wall clock and the storage were set");
  assert.is(await count(1_000, "a", 90_000), 1_000, "the clock of the host is ahead");
  assert.is(await count(HOUR_MS, "a", 5_000), 0, "the host has restarted");
  assert.is(await count(HOUR_MS, "b", HOUR_MS, 3_000), 3_000, "the wall clock of another host is ahead");
  assert.is(await count(2_000, "", 100, HOUR_MS), 2_000, "the clock of the storage was set");
  assert.is(await count(2_000, "", 100, 2_000), 2_000, "two unknown hosts");
  fixture.replicated.skipTo(1_000);
  assert.is(await count(HOUR_MS, "", 100, HOUR_MS), 0, "later entries are lost");
});

test("the end of a process ends its session, and fires only the timers that are still tied to it", async () => {
  const fixture = new Fixture();
  fixture.pass(10);
  fixture.command(({ timers }) => {
    for (const id of ["tied", "replaced", "cleared"])
      timers.set(id, HOUR_MS, { monotonic: true, endsWithProcess: true });
    timers.clear("cleared");
    for (const id of ["replaced", "cleared", "other"]) timers.set(id, HOUR_MS, { monotonic: true });
  });
  await fixture.restore();
  assert.equal([fixture.endProcess("another"), fixture.replicated.sessionCount], [[], 1]);
  assert.equal([fixture.endProcess("own"), fixture.replicated.sessionCount], [["tied"], 0]);
});

test("a snapshot has the time and the timers of its moment, in their order", async () => {
  const fixture = new Fixture();
  const ids = Array.from({ length: 400 }, (_, i) => `${400 - i} `.padEnd(400, "x"));
  fixture.pass(30);
  fixture.command(({ timers }) => {
    timers.set("monotonic", 100, { monotonic: true, data: Uint8Array.of(7) });
    for (const id of ids) timers.set(id, 100);
    timers.set("never", Number.MAX_SAFE_INTEGER);
  });
  const { time } = fixture.replicated;
  const [bytes, snapshot] = [[...fixture.replicated.snapshot().pieces], fixture.replicated.snapshot()];
  fixture.pass(101);
  fixture.tick();
  await fixture.restore(snapshot);
  assert.equal([fixture.replicated.time, [...fixture.replicated.snapshot().pieces]], [time, bytes]);
  assert.equal(fixture.tick(), ["monotonic7", ...ids]);
});

test.run();
