/**
 * Any mix of the queue's commands keeps its rules. The simulator's feature `queue-commands` does the same with faults.
 */

// @slow @deno-in-full @bun-in-full

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { decodeValue } from "../../../src/base/codec/value-codec.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import type { PushEntry } from "../../../src/features/queue/machine/producers.ts";
import type { PurgePosition } from "../../../src/features/queue/machine/purge.ts";
import { State } from "../../../src/features/queue/machine/state.ts";
import { JOB_STATES } from "../../../src/features/queue/records.ts";
import { decodeTypedChanges } from "../../../src/transport/protocol/machine-calls.ts";
import { Prng } from "../../simulator/engine/prng.ts";
import type { MachineReader, ObservedMachineEvent } from "../../simulator/workloads/features/log-observer.ts";
import type { QueueSizes } from "../../simulator/workloads/features/programs.ts";
import { CommandChecker } from "../../simulator/workloads/features/queue-commands/checker.ts";
import { runJobs, stopAdding } from "../../simulator/workloads/features/queue-commands/last-commands.ts";
import {
  type ArgsOf,
  GROUPS,
  QUEUES,
  RandomCommands,
  type Send,
} from "../../simulator/workloads/features/queue-commands/random-commands.ts";
import { brokenRules } from "../../simulator/workloads/features/queue-commands/state-rules.ts";
import { TransitionLog } from "../../simulator/workloads/features/queue-model/transition-log.ts";
import { suite } from "../../support/suite.ts";
import { quotaForHistory, TestMachine } from "../test-machine.ts";

const test = suite("queue: mixed commands");

const LEASE = "lease";
const REJECTIONS = ["INVALID_ARGUMENT", "JOB_NOT_FOUND", "BUSY"];

type Listener = (event: ObservedMachineEvent, machine: MachineReader) => void;
type Machine = ReturnType<typeof createMachine>;

/** Keeps few changes, because they would be most of each snapshot. */
function createMachine({ historyBytes, ...sizes }: QueueSizes) {
  const changes = { ...queues.changes, maxCount: 32 } as NonNullable<typeof queues.changes>;
  const queries = { ...queues.queries, brokenRules };
  const machine = new TestMachine({ ...queues, changes, queries, state: () => new State(sizes) });
  machine.quota = quotaForHistory(historyBytes);
  return machine;
}

/** Returns the responses of the queries that use indexes or follow links. */
function viewOf(machine: Machine, queue: string): unknown[] {
  const views = JOB_STATES.flatMap((state) => {
    const selection = { queue, state, cursor: null, limit: 100 };
    const jobs = machine
      .query("jobs", selection)
      .jobs.map(({ id, serial }) => [
        machine.query("job", { queue, id, isForFlow: true }),
        machine.query("children", { queue, id, serial, first: 0, withResults: true }),
        machine.query("journal", { queue, id, serial, firstStep: 0, firstPack: 0, firstMessage: 0, withValues: true }),
      ]);
    return [jobs, machine.query("ids", { ...selection, skip: 0, isPrioritized: true })];
  });
  return [views, machine.query("tally", { queue, priorities: [0, 1, 2] }), machine.content, machine.quotaBytes];
}

/** Applies each command to two machines. One of them is checked, and the other one restarts from its snapshots. */
class States {
  /** The commands so far, for the report of a failure. */
  readonly log: string[] = [];
  readonly checked: Machine;
  readonly restarted: Machine;
  #onEvent: Listener = () => {};

  constructor(sizes: QueueSizes) {
    [this.checked, this.restarted] = [createMachine(sizes), createMachine(sizes)];
    const report = (invariant: string, detail: string): void => assert.unreachable(`${invariant}: ${detail}`);
    const on = (_: string, listener: Listener): void => {
      this.#onEvent = listener;
    };
    new CommandChecker(report, new TransitionLog({ report, log: { on } }));
  }

  readonly send = (async (name: never, args: never) => {
    if (name in queues.queries) return this.checked.query(name, args);
    this.log.push(
      `${name} ${JSON.stringify(args, (_, value) => (value instanceof Uint8Array ? value.length : value))}`,
    );
    const [value, other] = [this.checked, this.restarted].map((machine): unknown => {
      try {
        return machine.command(name, args, LEASE);
      } catch (error) {
        if (!REJECTIONS.includes((error as Error).message)) throw error;
        return error;
      }
    });
    if (value instanceof Error) throw value;
    assert.equal(other, value);
    this.#check({ type: "command", name, args, result: { type: "done", value } });
    return value;
  }) as Send;

  advance(ms: number, maxTimers: number): void {
    this.log.push(`advance ${ms} ms, up to ${maxTimers} timers`);
    for (const machine of [this.checked, this.restarted]) machine.timeMs += ms;
    for (let i = 0; i < maxTimers; i++) {
      this.restarted.advance(i === 0 ? ms : 0, 1);
      const [id] = this.checked.advance(i === 0 ? ms : 0, 1);
      if (id === undefined) return;
      this.#check({ type: "timer", id: id.replace("queues:", "") });
    }
  }

  #check(event: ObservedMachineEvent): void {
    const getChanges = (fromRevision: number) => {
      const page = decodeTypedChanges(
        this.checked.respondTo({ type: "changes", topic: null, fromRevision, limit: 99 }),
      );
      if (page.type !== "changes") throw new RangeError(`the changes are ${page.type}`);
      return page.changes.map(({ revision, bytes }) => ({ revision, change: decodeValue(bytes) }));
    };
    this.#onEvent(event, { query: (name: never, args: never) => this.checked.query(name, args), getChanges } as never);
  }
}

function ignoreRejection(error: Error): void {
  if (!REJECTIONS.includes(error.message)) throw error;
}

/** Adds order keys and purges to half of the mixes. */
class Tenants {
  readonly #prng: Prng;
  readonly #send: Send;
  readonly #share: number;
  #after: PurgePosition | null = null;

  constructor(mix: number, send: Send) {
    this.#prng = new Prng(mix).fork();
    this.#send = send;
    this.#share = this.#prng.pick([0, 1]);
  }

  readonly send: Send = (name, args) => {
    if (name !== "push") return this.#send(name, args);
    const { jobs } = args as ArgsOf<"push">;
    const withKey = (job: PushEntry) =>
      job.ordered && this.#prng.chance(0.7 * this.#share) ? { ...job, orderKey: this.#prng.pick(["k", "l"]) } : job;
    return this.#send(name, { ...args, jobs: jobs.map(withKey) });
  };

  async purgeSometimes(): Promise<void> {
    if (!this.#prng.chance(this.#share * (this.#after === null ? 0.05 : 0.7))) return;
    const of = { queue: QUEUES[0], group: GROUPS[0] as string };
    const { next, isDone } = await this.#send("purge", { ...of, after: this.#after });
    this.#after = next;
    if (next === null && !isDone) await this.#send("resume", of);
    if (isDone)
      assert.equal(await this.#send("groups", { queue: of.queue, prefix: of.group, after: "", limit: 1 }), []);
  }
}

/** @param seeds one for each step, so that fast-check can remove steps from a sequence that fails */
async function runSteps(states: States, mix: number, seeds: readonly number[]): Promise<void> {
  const { checked, restarted, send } = states;
  const commands = new RandomCommands(new Prng(mix));
  const tenants = new Tenants(mix, send);
  for (const prng of seeds.map((seed) => new Prng(seed))) {
    if (prng.chance(0.1)) await restarted.restart();
    if (prng.chance(0.07)) states.advance(prng.below(700), 1 + prng.below(5));
    else {
      await commands.sendOne(prng, tenants.send, checked.timeMs).catch(ignoreRejection);
      await tenants.purgeSometimes().catch(ignoreRejection);
    }
  }
  assert.equal(viewOf(restarted, QUEUES[0]), viewOf(checked, QUEUES[0]));
  await stopAdding(send);
  for (const group of GROUPS) await send("resume", { queue: QUEUES[0], group });
  let unfinished = await runJobs(send);
  for (let round = 0; round < 10 && unfinished !== null; round++) {
    states.advance(1_000, 100);
    unfinished = await runJobs(send);
  }
  assert.is(unfinished, null);
}

const SIZES = { batchSize: 2_000, flowBatchSize: 2_000, historyBytes: 1e9 };
/** Runs that have failed: after `takeAgain`, a job recorded steps although it waited for its children. */
const EXAMPLES: [typeof SIZES, number, number[]][] = [
  [SIZES, 2005607059, [1406423911, 1839310628, 1196418709, 1899727185, 2099521101, 530554069]],
  [SIZES, 549580980, [758658181, 2054359910, 1320389736, 1925578592, 210079242, 1758920192, 1171076973, 1591437930]],
  [SIZES, 80619233, [763605368, 873964656, 96614312, 1928903522, 1463099270, 81878031, 840034752, 1408611920]],
];

test.random(
  "random commands on a few ids keep the rules, also after a snapshot, and leave no job that can't finish",
  async (runs) => {
    const sizes = fc.record<typeof SIZES>({
      batchSize: fc.constantFrom(2_000, 4),
      flowBatchSize: fc.constantFrom(2_000, 1),
      historyBytes: fc.constantFrom(1e9, 8_000),
    });
    const seed = fc.noBias(fc.noShrink(fc.nat()));
    const seeds = fc.array(seed, { maxLength: 150, size: "max" });
    await fc.assert(
      fc.property(sizes, seed, seeds, async (sizes, mix, seeds) => {
        const states = new States(sizes);
        await runSteps(states, mix, seeds).catch((error: unknown) => {
          throw new Error(`${error}\nafter these commands:\n${states.log.join("\n")}`, { cause: error });
        });
      }),
      { numRuns: runs(200), examples: EXAMPLES },
    );
  },
);

test.run();
