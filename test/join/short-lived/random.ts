/**
 * Processes that come, freeze and die, with downtime between them and wall clocks that are set. All compete for one
 * lock and one job. Two rules are checked:
 *
 * - A holder learns of its loss first: when a process gets the lock or the job, the signals of all others have fired.
 * - What a dead process held becomes free, although only scripts run that are much shorter than the time to live.
 */

import * as assert from "uvu/assert";
import { standardClock, standardRandom } from "../../../src/base/async/clock.ts";
import type { ClusterNode } from "../../../src/index.ts";
import type { Prng } from "../../simulator/engine/prng.ts";
import { sleep } from "../../support/virtual-time.ts";
import { OneHost, type Program, type Shape } from "./shapes.ts";

const ROUNDS = 3;
const FAULTS = 8;
const HOUR_MS = 3_600_000;
/** The time to live of the lock, and the visibility timeout of the job. */
const TTL_MS = 8_000;
/** A script waits for the job for this time. */
const TAKE_MS = 200;
/** The start of a node, and with PostgreSQL the time after the last entry of a script, may not count. */
const LOST_PER_SCRIPT_MS = 2 * TAKE_MS;

type Thing = "lock" | "job";

interface Hold {
  readonly program: Program;
  readonly thing: Thing;
  readonly signal: AbortSignal;
}

class Run {
  readonly violations: string[] = [];
  readonly #shape: Shape;
  readonly #prng: Prng;
  readonly #running = new Set<Program>();
  #holds: Hold[] = [];

  constructor(shape: Shape, prng: Prng) {
    this.#shape = shape;
    this.#prng = prng;
  }

  async addJob(): Promise<void> {
    const node = await this.#shape.start().joined;
    await node.client.queue("jobs").push(1);
    await node.close();
  }

  /** Lets processes compete under faults. */
  async disturb(): Promise<void> {
    const prng = this.#prng;
    const pick = (): Program => prng.pick([...this.#running]);
    const step = (): void => this.#shape.stepClock(prng.pick([-1, 1, 1, 1]) * Math.ceil(prng.skewed(1_000, HOUR_MS)));
    const faults: (() => void)[] = [
      () => this.#kill(pick()),
      () => pick().freeze(prng.between(1_000, 2 * TTL_MS)),
      () => this.#close(pick()),
      // Only a new process can take over, while the holders still rely on their time.
      () => {
        for (const program of this.#running) {
          if (this.#holds.some((hold) => hold.program === program) && prng.chance(0.8)) program.freeze(TTL_MS);
          else this.#kill(program);
        }
      },
      () => {
        this.killAll();
        if (this.#shape instanceof OneHost && this.#shape.hasProof) this.#shape.reboot();
      },
    ];
    for (let i = 0; i < FAULTS; i++) {
      do this.#startWorker();
      while (prng.chance(0.3));
      await sleep(prng.skewed(1, 5_000));
      prng.pick(faults)();
      if (prng.chance(0.6)) step();
      await sleep(prng.skewed(1, TTL_MS));
    }
  }

  killAll(): void {
    for (const program of this.#running) this.#kill(program);
  }

  /** Kills a process that has both things, and runs scripts until one gets them. */
  async checkRelease(): Promise<void> {
    const holder = this.#startWorker();
    const isHeld = ({ program, signal }: Hold): boolean => program === holder && !signal.aborted;
    while (this.#holds.filter(isHeld).length < 2) await sleep(100);
    await sleep(this.#prng.between(0, TTL_MS / 2));
    this.#kill(holder);
    let dueMs = standardClock.nowMs() + (this.#shape.hasProof ? 0 : TTL_MS);
    for (const missing = new Set<Thing>(["lock", "job"]); missing.size > 0; dueMs += LOST_PER_SCRIPT_MS) {
      await sleep(this.#prng.between(1_000, TTL_MS));
      const isDue = standardClock.nowMs() > dueMs;
      for (const thing of await this.#runScript()) missing.delete(thing);
      assert.not(isDue && missing.size > 0, `a dead process has kept: ${[...missing]}`);
    }
  }

  async #runScript(): Promise<Thing[]> {
    const program = this.#shape.start();
    const node = await program.joined;
    const lock = await node.client.tryLock("report", { ttlMs: TTL_MS });
    if (lock !== null) this.#record({ program, thing: "lock", signal: lock.signal });
    const job = await queueOf(node)
      .take({ visibilityTimeoutMs: TTL_MS, signal: AbortSignal.timeout(TAKE_MS) })
      .catch(() => null);
    if (job !== null) this.#record({ program, thing: "job", signal: job.signal });
    await node.close();
    return [...(lock === null ? [] : ["lock" as const]), ...(job === null ? [] : ["job" as const])];
  }

  /** Starts a process that keeps the lock and the job for as long as it can. */
  #startWorker(): Program {
    const program = this.#shape.start();
    this.#running.add(program);
    const hold = (thing: Thing, { signal }: { readonly signal: AbortSignal }): Promise<unknown> => {
      this.#record({ program, thing, signal });
      return new Promise((resolve) => (signal.aborted ? resolve(null) : signal.addEventListener("abort", resolve)));
    };
    const work = async (node: ClusterNode): Promise<void> => {
      queueOf(node).work((job) => hold("job", job).then(() => job.signal.throwIfAborted()), {
        visibilityTimeoutMs: TTL_MS,
        onError: () => {},
      });
      for (;;) await hold("lock", await node.client.lock("report", { ttlMs: TTL_MS }));
    };
    program.joined.then(work).catch(() => {});
    return program;
  }

  #record(hold: Hold): void {
    this.#holds = this.#holds.filter(({ signal }) => !signal.aborted);
    if (hold.signal.aborted) return;
    if (this.#holds.some(({ thing }) => thing === hold.thing)) this.violations.push(`two hold the ${hold.thing}`);
    this.#holds.push(hold);
  }

  /** Without proof, the node can't tell a dead process from one that is cut off. So its signals still count. */
  #kill(program: Program): void {
    this.#running.delete(program);
    program.kill();
    if (this.#shape.hasProof) this.#holds = this.#holds.filter((hold) => hold.program !== program);
  }

  #close(program: Program): void {
    program.joined.then((node) => node.close().then(() => this.#running.delete(program))).catch(() => {});
  }
}

const queueOf = ({ client }: ClusterNode) => client.queue("jobs", { defaultJobOptions: { attempts: 1_000 } });

export async function simulate(shape: Shape, prng: Prng): Promise<void> {
  Object.assign(standardRandom, { next: () => prng.next() });
  const run = new Run(shape, prng);
  await run.addJob();
  for (let round = 0; round < ROUNDS; round++) {
    await run.disturb();
    run.killAll();
    assert.equal(run.violations, []);
    await run.checkRelease();
  }
  assert.equal(run.violations, []);
}
