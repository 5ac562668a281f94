/**
 * Calls that read, write and destroy the rows of a few actors. The model runs the saved calls in the order of the log. It
 * never reads the changes in a save, so it checks both the executor and the state machine.
 *
 * The actors soon fall asleep, and load one page at a time, so that faults often hit a load. In half of the runs, the
 * quota is too small for all rows, so that saves are rejected.
 */

import { decodeValue } from "../../../../src/base/codec/value-codec.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import { DEFAULT_LIMITS } from "../../../../src/base/limits.ts";
import type { LeaseHandle } from "../../../../src/client/lease.ts";
import { Actors } from "../../../../src/features/actors/client.ts";
import { actors, type SaveRequest } from "../../../../src/features/actors/machine/machine.ts";
import { MAX_LOADED_BYTES, unpackRows } from "../../../../src/features/actors/machine/row-pages.ts";
import { splitName } from "../../../../src/features/actors/machine/state.ts";
import type { LoadedPages } from "../../../../src/features/actors/machine/stored-rows.ts";
import { Rejection } from "../../../../src/machine/typed/definition.ts";
import type { Worker } from "../../workload.ts";
import { loadActor } from "./actor-log.ts";
import { type CreateFeatureWorkload, type FeatureContext, type FeatureWorkload, isExpected } from "./feature.ts";
import type { MachineReader } from "./log-observer.ts";
import {
  createSteps,
  defineLedger,
  describeRows,
  type ModelRows,
  type Report,
  runOnModel,
  type Step,
  sortRows,
} from "./rows-model.ts";

const IDS = ["a", "aa", "b"];
/** Each run picks one value from each of these lists. */
const IDLE_TIMES_MS = [10, 10, 100, 60_000];
const QUOTAS_BYTES = [150 * 1024, 64 * 1024 * 1024];
const TTL_MS = 1_200;
const MAX_CALLS = 8;
const PEEK_SHARE = 0.15;
/** The chance that the executor loses its lease after it has loaded a page. */
const LOSS_CHANCE = 0.01;
const OPTIONS = { timeoutMs: 3_000 };

export const createRowsWorkload: CreateFeatureWorkload = (context) => new RowsWorkload(context);

class RowsWorkload implements FeatureWorkload {
  /** A save of many calls does not fit into the simulator's tiny messages, which no real configuration allows. */
  readonly limits = { maxMessageBytes: DEFAULT_LIMITS.maxMessageBytes };
  readonly #context: FeatureContext;
  readonly #ledger: ReturnType<typeof defineLedger>;
  readonly #quotaBytes: number;
  /** The steps of each call, by its number. */
  readonly #calls: (readonly Step[])[] = [];
  /** For each actor, its rows after each saved call. */
  readonly #versions = new Map(IDS.map((id): [string, ModelRows[]] => [id, [new Map()]]));
  /** The observations of each saved call. */
  readonly #saved = new Map<number, string>();
  readonly #failed = new Set<number>();
  readonly #saveIds = new Set<number>();
  #executor: Worker | null = null;
  /** The loads that have pages left, by the name of the actor. */
  readonly #loading = new Set<string>();

  constructor(context: FeatureContext) {
    this.#context = context;
    this.#ledger = defineLedger(context.prng.pick(IDLE_TIMES_MS));
    this.#quotaBytes = context.prng.pick(QUOTAS_BYTES);
    context.log.on("actors", (event, machine) => {
      if (event.type !== "command" || event.name !== "save" || event.result.type !== "done") return;
      this.#checkSave(event.args as SaveRequest, machine);
    });
  }

  quotaOf(): number {
    return this.#quotaBytes;
  }

  clientsAtRisk(): readonly string[] {
    return this.#executor === null ? [] : [this.#executor.name];
  }

  async work(worker: Worker): Promise<void> {
    if (this.#executor?.process.isAlive !== true) this.#startExecutor(worker);
    const id = worker.prng.pick(IDS);
    await Promise.all(Array.from({ length: 1 + worker.prng.below(MAX_CALLS) }, () => this.#call(worker, id)));
  }

  #startExecutor(worker: Worker): void {
    const { client, process, prng } = worker;
    const machine = client.machine(actors);
    let lease: LeaseHandle | null = null;
    const pages: typeof machine.pages = async (request, options) => {
      const part = await machine.pages({ ...request, maxBytes: 1 }, options);
      if (request.start === "") this.#context.count(this.#loading.has(request.name) ? "rowLoadsCutOff" : "rowLoads");
      if (part.next === null) this.#loading.delete(request.name);
      else this.#loading.add(request.name);
      if (prng.chance(LOSS_CHANCE)) void lease?.release();
      return part;
    };
    const observed = { ...machine, pages };
    this.#executor = worker;
    new Actors({
      environment: process.environment,
      messenger: client.messenger,
      definitions: [this.#ledger],
      zone: null,
      leases: { create: (...args) => (lease = client.leases.create(...args)) },
      ttlMs: TTL_MS,
      machine: () => observed,
    });
  }

  async #call({ client, prng }: Worker, id: string): Promise<void> {
    const interleaves = prng.chance(PEEK_SHARE);
    const call = this.#calls.length;
    const steps = createSteps(prng, call, !interleaves);
    this.#calls.push(steps);
    const versions = this.#versions.get(id) ?? [];
    // A method that interleaves may miss a save of which its executor has not heard yet.
    const oldest = interleaves ? 0 : versions.length - 1;
    this.#context.count("actorCalls");
    try {
      const [, seen] = await client.actor(this.#ledger, id, OPTIONS)[interleaves ? "peek" : "run"](call, steps);
      this.#context.count("actorResponses");
      const hasOnlyRead = (rows: ModelRows): boolean => {
        const after = runOnModel(rows, steps);
        return after?.seen === seen && describeRows(sortRows(after.rows)) === describeRows(sortRows(rows));
      };
      const isRight = this.#saved.has(call)
        ? this.#saved.get(call) === seen
        : versions.slice(oldest).findLast(hasOnlyRead);
      if (!isRight) this.#report(`the call ${call} of ${id} returns "${seen}" for ${JSON.stringify(steps)}`);
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) this.#failed.add(call);
      this.#checkUnsaved(call);
      if (hasCode(error, "QUOTA_EXCEEDED")) this.#context.count("quotaRejections");
      else if (error instanceof Rejection && error.code === "REFUSED") this.#context.count("actorResponses");
      else if (!isExpected(error)) throw error;
    }
  }

  /** Runs the calls of a save on the model, and compares what they have seen, and the stored rows. */
  #checkSave({ name, saveId, results }: SaveRequest, machine: MachineReader): void {
    if (this.#saveIds.has(saveId)) return; // The executor has sent the save again.
    this.#saveIds.add(saveId);
    const versions = this.#versions.get(splitName(name)[1]) ?? [];
    for (const [, result] of results) {
      const [call, seen] = decodeValue(result) as Report;
      if (this.#saved.has(call)) this.#report(`the call ${call} takes effect twice`);
      this.#saved.set(call, seen);
      this.#checkUnsaved(call);
      const after = runOnModel(versions.at(-1) ?? new Map(), this.#calls[call] ?? []);
      if (after?.seen === seen) versions.push(after.rows);
      else this.#report(`the saved call ${call} of ${name} has seen "${seen}", and not "${after?.seen}"`);
    }
    const expected = sortRows(versions.at(-1) ?? new Map());
    const { pages } = machine.query("pages", { name, start: "", maxBytes: MAX_LOADED_BYTES }) as LoadedPages;
    const stored = describeRows(pages.flatMap(unpackRows).map(([key, value]) => [key, decodeValue(value)]));
    const count = loadActor(machine, name)?.rowCount ?? 0;
    if (stored === describeRows(expected) && count === expected.length) return;
    this.#report(`${name} has stored the ${count} rows ${stored}, and not ${describeRows(expected)}`);
  }

  #checkUnsaved(call: number): void {
    if (this.#failed.has(call) && this.#saved.has(call)) this.#report(`the call ${call} has failed, and is saved`);
  }

  #report(detail: string): void {
    this.#context.report("rows-exact", detail);
  }
}
