/** Locks and elections while their holders are paused or killed. */

// @full-tier @long

import { writeFileSync } from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { locks } from "../../src/features/lock/machine.ts";
import { suite } from "../support/suite.ts";
import { sharedNowMs } from "./clock.ts";
import { Cluster, DEFAULT_TIMEOUTS, POLL_MS } from "./cluster.ts";
import { Program, startMembers } from "./program.ts";
import type { ElectedWorkerSettings } from "./programs/elected-worker.ts";
import type { LockHolderSettings } from "./programs/lock-holder.ts";

const test = suite("end-to-end: recipes");

/** A holder that runs has to renew its lock within this time, also on a busy host. */
const TTL_MS = 3_000;

/** A list of events with their times. */
class Timeline {
  readonly lines: string[] = [];
  #startMs: number | null = null;

  add(process: string, event: string): void {
    this.#startMs ??= performance.now();
    const seconds = ((performance.now() - this.#startMs) / 1_000).toFixed(2);
    this.lines.push(`${seconds.padStart(5)} s  ${process.padEnd(5)}  ${event}`);
  }
}

/** A store that rejects writes with a fencing token lower than the highest one that it has seen. */
class FencedStore {
  readonly #timeline: Timeline;
  /** The accepted writes in order, each with its program and token. */
  readonly accepted: string[] = [];
  readonly rejected: string[] = [];
  #highestToken = 0;

  constructor(timeline: Timeline) {
    this.#timeline = timeline;
  }

  write(program: string, token: number): void {
    const write = `${program} ${token}`;
    if (token < this.#highestToken) {
      this.rejected.push(write);
      this.#timeline.add(
        "store",
        `rejects a write of ${program} with token ${token}, after token ${this.#highestToken}`,
      );
      return;
    }
    this.#highestToken = token;
    if (!this.accepted.includes(write)) this.#timeline.add("store", `accepts writes of ${program} with token ${token}`);
    this.accepted.push(write);
  }
}

/** Sleeps until `ms` have passed since `startMs`. */
const sleepUntil = (startMs: number, ms: number): Promise<void> => sleep(Math.max(0, startMs + ms - performance.now()));

test.slow(
  "a lock holder that is paused for three times its lease loses the lock, its signal is aborted, and its late write is rejected",
  async () => {
    await using cluster = await Cluster.prepare(3, DEFAULT_TIMEOUTS);
    await startMembers(cluster);
    const timeline = new Timeline();
    const store = new FencedStore(timeline);
    const start = (name: string): Program => {
      const settings: LockHolderSettings = { nodes: [...cluster.urls.values()], ttlMs: TTL_MS };
      const program = cluster.own(new Program(name, "lock-holder.ts", settings));
      program.onEvent(({ type, token, reason }) => {
        if (type === "write") store.write(name, Number(token));
        if (type === "acquired") timeline.add(name, `acquires the lock for ${TTL_MS} ms, and renews it`);
        if (type === "blocked-before-write") timeline.add(name, "has checked its signal, and is about to write");
        if (type === "stopped") timeline.add(name, `stops writing, because its signal is aborted (${reason})`);
      });
      return program;
    };
    const [ann, bob] = [start("ann"), start("bob")];
    await Promise.all([ann.event("ready"), bob.event("ready")]);
    /** @returns the first write with the new token */
    const lock = async (program: Program): Promise<string> => {
      const token = await program.call<number>("lock");
      await program.line((line) => line.type === "write" && line["token"] === token);
      return `${program.name} ${token}`;
    };
    /** @returns the time of the pause */
    const pause = (program: Program): number => {
      timeline.add(program.name, "is paused by SIGSTOP");
      program.pause();
      return performance.now();
    };
    /** Resumes a program after three times the lease. @returns the index of its next line */
    const resume = async (program: Program, pausedMs: number): Promise<number> => {
      await sleepUntil(pausedMs, 3 * TTL_MS);
      timeline.add(program.name, "continues after SIGCONT");
      program.resume();
      return program.lines.length;
    };

    const first = await lock(ann);
    const gate = path.join(cluster.folder, "gate");
    await ann.call("blockBeforeWrite", gate);
    await ann.event("blocked-before-write");
    const annPausedMs = pause(ann);
    const second = await lock(bob);
    writeFileSync(gate, "");
    void ann.call("unknown function").catch(() => {}); // Data on its standard input, which runs the callback of a socket.
    const annResumedAt = await resume(ann, annPausedMs);
    assert.is((await ann.event("stopped", annResumedAt))["reason"], "LOST");
    while (ann.events("signal-read").length < 4) await ann.event("signal-read", ann.lines.length);
    for (const { callback, isAborted } of ann.events("signal-read")) {
      assert.ok(isAborted, `the signal is aborted in the callback of ${callback}`);
    }
    assert.equal(store.rejected, [first], "the late write is rejected");

    await bob.call("pauseWriting");
    await bob.event("waiting");
    const bobPausedMs = pause(bob);
    const third = await lock(ann);
    void bob.call("resumeWriting").catch(() => {});
    const bobResumedAt = await resume(bob, bobPausedMs);
    assert.is((await bob.event("stopped", bobResumedAt))["reason"], "LOST");
    assert.equal(store.rejected, [first], "a holder that was paused before it checked its signal writes nothing");
    assert.equal([...new Set(store.accepted)], [first, second, third]);
    assert.ok(store.accepted.lastIndexOf(first) < store.accepted.indexOf(second));
    test.note(timeline.lines);
  },
  { timeoutMs: 60_000 },
);

/** The time in which one worker was elected. */
interface Election {
  readonly worker: Program;
  readonly token: number;
  readonly startMs: number;
  /** The time of the worker's last report. */
  lastMs: number;
}

/** Orders the reports of workers by their shared clock, and detects two workers that are elected at the same time. */
class ElectionChecker {
  readonly elections: Election[] = [];
  readonly #violation = Promise.withResolvers<never>();

  constructor() {
    this.#violation.promise.catch(() => {}); // It may reject after the test.
  }

  observe(worker: Program): void {
    worker.onEvent(({ token, atMs }) => {
      if (token !== undefined) this.#record(worker, Number(token), Number(atMs));
    });
  }

  /** Waits for the promise. @throws Error if two workers are elected at the same time */
  checkDuring<T>(running: Promise<T>): Promise<T> {
    return Promise.race([running, this.#violation.promise]);
  }

  /** Waits for the first election with a higher token than this one. */
  async next(workers: readonly Program[], previousToken: number): Promise<Election> {
    const isNext = (token: unknown): boolean => Number(token) > previousToken;
    await Promise.any(workers.map((worker) => worker.line((line) => line.type === "working" && isNext(line["token"]))));
    const next = this.elections.find(({ token }) => isNext(token));
    if (next === undefined) throw new Error("a worker reported an election that the checker has not observed");
    return next;
  }

  #record(worker: Program, token: number, atMs: number): void {
    const known = this.elections.find((election) => election.token === token);
    const election = known ?? { worker, token, startMs: atMs, lastMs: atMs };
    election.lastMs = Math.max(election.lastMs, atMs);
    if (known === undefined) this.elections.push(election);
    for (const other of this.elections) {
      if (other === election) continue;
      const [first, second] = other.startMs < election.startMs ? [other, election] : [election, other];
      const isSeparate = first.lastMs < second.startMs;
      if (isSeparate && first.token < second.token) continue;
      const problem = isSeparate
        ? `token ${second.token} follows ${first.token}`
        : "both were elected at the same time";
      this.#violation.reject(new Error(`${first.worker.name} and ${second.worker.name}: ${problem}`));
    }
  }
}

const KILLS = 10;
const WORKERS = 4;

test.slow(
  "each time the elected worker is killed, another one is elected, and two are never elected at the same time",
  async () => {
    await using cluster = await Cluster.prepare(3, DEFAULT_TIMEOUTS);
    await startMembers(cluster);
    const settings: ElectedWorkerSettings = { nodes: [...cluster.urls.values()] };
    const checker = new ElectionChecker();
    let workers: readonly Program[] = [];
    const startWorker = (name: string): void => {
      const worker = cluster.own(new Program(name, "elected-worker.ts", settings));
      checker.observe(worker);
      workers = [...workers, worker];
    };
    for (let i = 1; i <= WORKERS; i++) startWorker(`worker ${i}`);
    const lockClient = (await cluster.client()).machine(locks);
    const untilOthersWait = async (): Promise<void> => {
      while ((await lockClient.inspect({ name: "work:election" })).waiting < WORKERS - 1) await sleep(POLL_MS);
    };
    const gapsMs: number[] = [];
    const killRepeatedly = async (): Promise<void> => {
      let election = await checker.next(workers, 0);
      for (let kill = 1; kill <= KILLS; kill++) {
        await untilOthersWait();
        const killedMs = sharedNowMs();
        const { worker: killed, token } = election;
        await killed.kill("SIGKILL");
        workers = workers.filter((worker) => worker !== killed);
        startWorker(`worker ${WORKERS + kill}`);
        election = await checker.next(workers, token);
        gapsMs.push(Math.round(election.startMs - killedMs));
      }
    };
    await checker.checkDuring(killRepeatedly());
    test.note([
      `killed the elected worker ${KILLS} times: ${checker.elections.length} elections, never two at the same time;`,
      `from each kill to the next election: ${gapsMs.join(", ")} ms`,
    ]);
  },
  { timeoutMs: 120_000 },
);

test.run();
