/**
 * Puts payloads into the holes of responses, see `Hole`. Commands and queries never read a payload, so this is where a
 * payload comes back from the disk. A payload that is damaged or can't be read is replaced by a `MissingPayload`.
 */

import { delayAfter } from "../../base/async/retry.ts";
import type { Hole, PayloadHandle } from "../../base/codec/payload.ts";
import { fillHoles } from "../../base/codec/value-codec.ts";
import type { Clock } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";
import type { Outcome } from "../../transport/protocol/outcome.ts";
import type { NodeContext } from "../context.ts";
import type { PayloadRepair } from "./repair.ts";

type ContentOf = Parameters<typeof fillHoles>[2];

const NOT_AVAILABLE =
  "The node can't read the data or the result of a job now. Try again later. The log of the node names the file.";

const isInMemory = ({ payload }: Hole): boolean => payload.home instanceof Uint8Array;
const fromMemory: ContentOf = ({ home }) => home as Uint8Array;

export class PayloadResponses {
  readonly #context: Pick<NodeContext, "store" | "fail">;
  readonly #repair: Pick<PayloadRepair, "isLost" | "run">;
  readonly #delay: JobDelay;

  constructor(context: Pick<NodeContext, "clock" | "store" | "fail">, repair: Pick<PayloadRepair, "isLost" | "run">) {
    this.#context = context;
    this.#repair = repair;
    this.#delay = new JobDelay(context.clock);
  }

  /**
   * Fills the outcomes of commands. Returns a promise only if it needs the disk.
   *
   * @throws ConclaveError `UNKNOWN_OUTCOME` if the node has stopped
   */
  fillOutcomes(outcomes: readonly Outcome[]): readonly Outcome[] | Promise<readonly Outcome[]> {
    if (outcomes.every((outcome) => holesOf(outcome).length === 0)) return outcomes;
    const fill = (contentOf: ContentOf): Outcome[] =>
      outcomes.map((outcome) =>
        outcome.type === "applied" && outcome.holes !== undefined
          ? { type: "applied", result: fillHoles(outcome.result, outcome.holes, contentOf) }
          : outcome,
      );
    const holes = outcomes.flatMap(holesOf);
    return holes.every(isInMemory) ? fill(fromMemory) : this.#read(holes, "UNKNOWN_OUTCOME").then(fill);
  }

  /**
   * Fills the result of a query. Returns a promise only if it needs the disk.
   *
   * @throws ConclaveError `DISK_FAILED` with `delayMs` while a payload is not available. With `BUSY`, the client would
   * hold back all its other queries. `UNREACHABLE` if the node has stopped
   */
  fillResult(result: Uint8Array, holes: readonly Hole[]): Uint8Array | Promise<Uint8Array> {
    if (holes.length === 0) return result;
    if (holes.every(isInMemory)) return fillHoles(result, holes, fromMemory);
    return this.#read(holes, "UNREACHABLE").then((contentOf) =>
      fillHoles(result, holes, (payload) => {
        const content = contentOf(payload);
        if (content instanceof Uint8Array || content.isLost) return content;
        throw new ConclaveError("DISK_FAILED", NOT_AVAILABLE, { details: { delayMs: content.delayMs } });
      }),
    );
  }

  /** @param code of the error that makes the client ask another node */
  async #read(holes: readonly Hole[], code: "UNKNOWN_OUTCOME" | "UNREACHABLE"): Promise<ContentOf> {
    const { store, fail } = this.#context;
    const payloads = holes.map(({ payload }) => payload);
    const contents = await store.payloads.read(payloads).catch((cause: unknown) => {
      fail(cause);
      throw new ConclaveError(code, "The node has stopped, because it can't read its disk.", { cause });
    });
    if (contents.includes(null)) this.#repair.run();
    const byPayload = new Map(payloads.map((one, i) => [one, contents[i]]));
    return (payload) => {
      const content = byPayload.get(payload);
      if (content instanceof Uint8Array) return content;
      const isLost = content === null && this.#repair.isLost(payload);
      return isLost ? { isLost } : { isLost, delayMs: this.#delay.next(payload) };
    };
  }
}

const NO_HOLES: readonly Hole[] = [];
const holesOf = (outcome: Outcome): readonly Hole[] => (outcome.type === "applied" && outcome.holes) || NO_HOLES;

const MIN_DELAY_MS = 1_000;
/** The longest delay is the sum of these two times, so that all jobs together are tried at most 50 times a second. */
const MAX_BASE_MS = 10_000;
const MAX_MS_PER_PAYLOAD = 20;

/**
 * Chooses how long a job waits whose payload is not available. Each new try costs two commands and a worker's time. With
 * a fixed delay, thousands of such jobs would fill the log, and jobs of a lower priority would never start.
 */
class JobDelay {
  readonly #clock: Pick<Clock, "nowMs">;
  /** The payloads that were not available during the current fault, and their number. */
  #payloads = new WeakSet<PayloadHandle>();
  #count = 0;
  #startMs = 0;
  /** The fault counts as over at this time, because the delayed jobs have been tried again by then. */
  #endMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Pick<Clock, "nowMs">) {
    this.#clock = clock;
  }

  /** Returns the time for which the fault has lasted, within the limits. So a job's delay doubles with each try. */
  next(payload: PayloadHandle): number {
    const nowMs = this.#clock.nowMs();
    if (nowMs > this.#endMs) {
      this.#payloads = new WeakSet();
      this.#count = 0;
      this.#startMs = nowMs;
    }
    if (!this.#payloads.has(payload)) this.#count++;
    this.#payloads.add(payload);
    const maxMs = MAX_BASE_MS + this.#count * MAX_MS_PER_PAYLOAD;
    const delayMs = delayAfter(nowMs - this.#startMs, MIN_DELAY_MS, maxMs);
    this.#endMs = nowMs + 2 * delayMs;
    return delayMs;
  }
}
