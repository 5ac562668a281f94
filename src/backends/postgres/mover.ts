/** Moves the rows of the outbox into their queues. `features/queue/machine/receipts.ts` says why each is added exactly once. */

import { checkOptions } from "../../base/api/options.ts";
import { delayOf } from "../../base/api/when.ts";
import { onAbort } from "../../base/async/abort.ts";
import { isRetryable } from "../../base/async/retry.ts";
import { sleep } from "../../base/async/wait.ts";
import { decodeUntrusted, encodeValue } from "../../base/codec/value-codec.ts";
import type { Clock } from "../../base/environment.ts";
import { abortedError, hasCode, messageOf, shorten } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import { OWN_REQUEST } from "../../client/call.ts";
import type { ClientOf } from "../../client/machine-client.ts";
import type { Client } from "../../features/client.ts";
import { MAX_BYTES, MAX_JOBS, MAX_TEXT_LENGTH } from "../../features/queue/bounds.ts";
import { toNewJob } from "../../features/queue/caller/job-builder.ts";
import { checkForOutbox } from "../../features/queue/caller/outbox.ts";
import { decodeData } from "../../features/queue/data.ts";
import { hasOrderKey } from "../../features/queue/earlier-args.ts";
import { queues } from "../../features/queue/machine/machine.ts";
import type { Descendant } from "../../features/queue/machine/new-jobs.ts";
import type { OutboxJob } from "../../features/queue/machine/receipts.ts";
import { ROW_OPTIONS, type RowOptions } from "../../features/queue/options.ts";
import { translateRejections } from "../../features/shared/rejections.ts";
import { decodeBase64 } from "../../os/network/http.ts";
import { isTraceparent } from "../../transport/protocol/entry.ts";
import { FIRST_COMMIT_DELAY_MS, type OutboxPage, type OutboxRow, type OutboxTable, type RowMark } from "./outbox.ts";

/** The pause after the table had nothing to move. It doubles each time that happens again. */
const MIN_POLL_MS = 10;
const MAX_POLL_MS = 1_000;
/**
 * The time for which a read of an unused outbox stays valid. It is longer than `MAX_POLL_MS`, so that no call waits for
 * the next read, and shorter than the delay, because clocks run at different rates.
 */
const UNUSED_MS = (MAX_POLL_MS + FIRST_COMMIT_DELAY_MS) / 2;
/** The shortest time between two attempts to add to a full queue, because each attempt writes a job to the log. */
const RETRY_MS = 200;
/** The time after which these attempts are interrupted, so that many full queues do not hold up the other queues. */
const MAX_RETRYING_MS = 200;
/**
 * The first command adds one job to a queue, and each further command adds this many times as many jobs as the previous
 * command. A full queue then rejects only a small command.
 */
const GROWTH = 8;
const MAX_REASON_LENGTH = 1_000;
const MAX_BRIEF_REASON_LENGTH = 500;

/** The rows of one page that were added to their queues, and the rows that could not be added. */
interface PageResult {
  readonly receipts: string[];
  readonly marks: RowMark[];
  /** The queues that have not accepted a row, and so must not get the later rows. */
  readonly stopped: Set<string>;
}

/** The queues whose rows wait for free capacity, each with the reason. */
export type FullQueues = ReadonlyMap<string, string>;

/** The queues for which rows might be left after a visit of all queues. */
interface Leftovers {
  readonly full: Map<string, string>;
  /** The queues that might have further rows which can be added. */
  readonly unfinished: Set<string>;
}

/** A call of `flush`. */
interface Flush {
  readonly queues: ReadonlySet<string>;
  resolve(full: FullQueues): void;
}

interface CheckedRow {
  readonly row: OutboxRow;
  readonly job: OutboxJob;
}

export class Mover {
  readonly #table: OutboxTable;
  readonly #clock: Clock;
  readonly #holder: string | null;
  readonly #flushes = new Set<Flush>();
  /** Set by `run`. */
  #machine!: ClientOf<typeof queues>;
  #left: Leftovers = { full: new Map(), unfinished: new Set() };
  #unusedUntilMs = Number.NEGATIVE_INFINITY;
  #wake = new AbortController();
  #retryAtMs = Number.NEGATIVE_INFINITY;
  /** The name of the queue after which the attempts to add to full queues continue. */
  #retryAfter = "";
  /** Whether the current turn has changed something, so that there might be more to do. */
  #hasProgress = false;
  /**
   * The round of receipts that the queues' machine is in: see `receipts.ts`. Null if it is unknown, or if rows that
   * were already moved might be left in the table.
   */
  #round: number | null = null;

  /** @param holder the name under which this process holds the lock */
  constructor(table: OutboxTable, clock: Clock, holder: string | null) {
    this.#holder = holder;
    this.#table = table;
    this.#clock = clock;
  }

  /** True if it is certain that no transaction has ever committed a job. See `FIRST_COMMIT_DELAY_MS`. */
  get isOutboxUnused(): boolean {
    return this.#clock.nowMs() < this.#unusedUntilMs;
  }

  /**
   * Resolves when the rows that were committed for some queues before this call have been added, except for those in
   * full queues. All calls that are made during one turn share the next turn.
   *
   * @throws ConclaveError `ABORTED`
   */
  flush(queues: ReadonlySet<string>, signal: AbortSignal): Promise<FullQueues> {
    return new Promise((resolve, reject) => {
      if (signal.aborted) throw abortedError(signal);
      const flush = { queues, resolve };
      onAbort(signal, () => this.#flushes.delete(flush) && reject(abortedError(signal)));
      this.#flushes.add(flush);
      this.wake();
    });
  }

  /** Lets the mover look at the table now. */
  wake(): void {
    this.#wake.abort();
  }

  /** Moves rows until the signal is aborted or the client is closed. Never rejects. */
  async run(client: Client, signal: AbortSignal): Promise<void> {
    this.#machine = client.machine(queues);
    for (let pauseMs = MAX_POLL_MS; !signal.aborted;) {
      this.#wake = new AbortController();
      try {
        this.#hasProgress = false;
        const flushes = [...this.#flushes];
        await this.#runTurn(new Set(flushes.flatMap(({ queues }) => [...queues])), signal);
        this.#endFlushes(flushes);
        if (this.#hasProgress) pauseMs = 0;
        else pauseMs = Math.min(Math.max(2 * pauseMs, MIN_POLL_MS), MAX_POLL_MS);
      } catch (error) {
        if (signal.aborted || hasCode(error, "CLOSED")) return;
        if (!isRetryable(error)) warn("outbox-failed", `Jobs wait in ${this.#table.name}. ${messageOf(error)}`);
        this.#round = null;
        pauseMs = MAX_POLL_MS;
      }
      if (pauseMs > 0) await sleep(this.#clock, pauseMs, signal, this.#wake.signal);
    }
  }

  #endFlushes(flushes: readonly Flush[]): void {
    const { full, unfinished } = this.#left;
    for (const flush of flushes) {
      if ([...flush.queues].some((queue) => unfinished.has(queue) && !full.has(queue))) continue;
      this.#flushes.delete(flush);
      flush.resolve(full);
    }
  }

  /** Visits each queue that has free capacity or is wanted by a flush, and some or all of the other full queues. */
  async #runTurn(wanted: ReadonlySet<string>, signal: AbortSignal): Promise<void> {
    if (this.#clock.nowMs() >= this.#retryAtMs) {
      const after = this.#retryAfter;
      this.#retryAfter = await this.#visitQueues(after, "all", signal);
      this.#retryAtMs = this.#clock.nowMs() + RETRY_MS;
      if (after === "" && this.#retryAfter === "") return;
    }
    await this.#visitQueues("", wanted, signal);
  }

  /** Visits the queues whose names follow `start`. Returns the last visited name if it is interrupted, otherwise "". */
  async #visitQueues(start: string, retried: "all" | ReadonlySet<string>, signal: AbortSignal): Promise<string> {
    const endMs = retried === "all" ? this.#clock.nowMs() + MAX_RETRYING_MS : Number.POSITIVE_INFINITY;
    this.#left = { full: new Map(), unfinished: new Set() };
    for (let after = start; ;) {
      const round = this.#round; // `#round` must be read before the rows are read.
      const startMs = this.#clock.nowMs();
      const page = await this.#table.read(after, retried, signal);
      this.#unusedUntilMs = page.isUsed ? Number.NEGATIVE_INFINITY : startMs + UNUSED_MS;
      if (page.isDelaying) await this.#table.confirmUse(this.#holder, signal);
      const last = page.rows.at(-1);
      if (last === undefined) return "";
      if (round === null) {
        await this.#settle([], signal);
        continue;
      }
      await this.#movePage(page, round, signal);
      if (!page.hasMore) return "";
      after = last.queue;
      if (this.#clock.nowMs() >= endMs) return after;
    }
  }

  async #movePage({ rows, hasMore }: OutboxPage, round: number, signal: AbortSignal): Promise<void> {
    const result: PageResult = { receipts: [], marks: [], stopped: new Set() };
    const checked: CheckedRow[] = [];
    const nowMs = this.#clock.timeMs(); // Rows with the same `at` get the same delay, and so keep their order.
    for (const row of rows) {
      try {
        checked.push({ row, job: toOutboxJob(row, nowMs) });
      } catch (error) {
        this.#report(row, "rejected", error, result);
      }
    }
    const { receipts, marks, stopped } = result;
    for (const step of toSteps(checked)) {
      const open = [...step].filter(([queue]) => !stopped.has(queue));
      await Promise.all(open.map(([queue, all]) => this.#push(queue, round, all, result, signal)));
    }
    if (receipts.length > 0) await this.#settle(receipts, signal);
    if (marks.length > 0) await this.#table.mark(marks, signal);
    this.#hasProgress ||= receipts.length > 0 || marks.length > 0 || this.#round === null;
    // A page has only the first row of a queue that was full, and can end within the rows of its last queue.
    const cut = rows.filter((row) => row.state === "waiting" || (hasMore && row === rows.at(-1)));
    const { full, unfinished } = this.#left;
    const left = new Set([...stopped, ...cut.map(({ queue }) => queue)].filter((queue) => !full.has(queue)));
    const ofFlows = checked.filter(({ row }) => left.has(row.queue)).flatMap(queuesOf);
    for (const queue of [...left, ...ofFlows]) unfinished.add(queue);
  }

  /** Adds jobs in their order, until the queue rejects some. Throws only if the cluster is not available. */
  async #push(
    queue: string,
    round: number,
    all: readonly CheckedRow[],
    result: PageResult,
    signal: AbortSignal,
  ): Promise<void> {
    for (let done = 0, count = 1; done < all.length;) {
      const batch = all.slice(done, done + count);
      const rows = batch.map(({ job }) => job);
      try {
        const pushing = this.#machine.pushFromOutbox({ queue, round, rows }, { ...OWN_REQUEST, signal });
        if (!(await translateRejections(pushing))) {
          this.#round = null;
          result.stopped.add(queue);
          return;
        }
        result.receipts.push(...rows.map(({ receipt }) => receipt));
        done += count;
        count *= GROWTH;
      } catch (error) {
        if (hasCode(error, "ABORTED", "CLOSED") || (isRetryable(error) && !hasCode(error, "BUSY"))) throw error;
        // A row that waited for cluster version 2 would hold up the jobs without an `orderKey` too.
        const isTooEarly = hasCode(error, "NOT_SUPPORTED") && rows.some(hasOrderKey);
        // After an unexpected error, the row waits, because the cause might not be the row.
        const state = isTooEarly || hasCode(error, "TOO_LARGE", "INVALID_ARGUMENT") ? "rejected" : "waiting";
        // Marks a row only if it was sent alone, because any of several jobs might be the cause. At a later turn, the
        // job at fault is first in its queue, and so is sent alone.
        if (batch.length === 1) for (const { row } of batch) this.#report(row, state, error, result);
        result.stopped.add(queue);
        return;
      }
    }
  }

  /**
   * Deletes the rows that were moved, including rows that an earlier mover has left, and then deletes their receipts.
   * Also updates `#round`.
   */
  async #settle(own: readonly string[], signal: AbortSignal): Promise<void> {
    let receipts = own;
    do {
      if (receipts.length > 0) await this.#table.delete(receipts, signal);
      ({ round: this.#round, receipts } = await this.#machine.deleteReceipts({ receipts }, { ...OWN_REQUEST, signal }));
    } while (receipts.length > 0);
  }

  #report(row: OutboxRow, state: RowMark["state"], error: unknown, { marks }: PageResult): void {
    const { name } = this.#table;
    const reason = shorten(messageOf(error), MAX_REASON_LENGTH);
    if (row.state !== state) marks.push({ receipt: row.receipt, state, reason });
    if (state === "waiting") {
      this.#left.full.set(row.queue, shorten(reason, MAX_BRIEF_REASON_LENGTH));
      warn("outbox-waiting", `Jobs for the queue "${row.queue}" wait in ${name} until the queue has capacity.`, reason);
    } else {
      const remedy = `It stays in ${name}: delete it, or correct it and set its state to 'new'.`;
      warn("outbox-rejected", `Job "${row.id}" can't be added to the queue "${row.queue}". ${remedy}`, reason);
    }
  }
}

const queuesOf = ({ row, job }: CheckedRow): string[] => [
  row.queue,
  ...(job.descendants ?? []).map(({ queue }) => queue),
];

/**
 * Groups rows by their queues, which can then be served at the same time. Begins another step if that could change the
 * order in a queue, because a flow adds children to the queue of other rows.
 */
function toSteps(rows: readonly CheckedRow[]): Map<string, CheckedRow[]>[] {
  let step = new Map<string, CheckedRow[]>();
  const steps = [step];
  /** For each queue that the step adds jobs to, the queue of the rows that do so. */
  const sources = new Map<string, string>();
  for (const checked of rows.toSorted((a, b) => a.row.position - b.row.position)) {
    const [{ queue }, targets] = [checked.row, queuesOf(checked)];
    if (targets.some((target) => (sources.get(target) ?? queue) !== queue)) {
      step = new Map();
      steps.push(step);
      sources.clear();
    }
    for (const target of targets) sources.set(target, queue);
    if (step.get(queue)?.push(checked) === undefined) step.set(queue, [checked]);
  }
  return steps;
}

/** Checks a row as `push` checks its arguments, because plain SQL might have inserted it. @throws if it is invalid */
function toOutboxJob(row: OutboxRow, nowMs: number): OutboxJob {
  const { receipt, queue, id, data: stored, options: json, ageMs } = row;
  const owner = "the column `options`";
  const options: RowOptions = JSON.parse(json);
  checkOptions(owner, options, ROW_OPTIONS);
  const { maxJobs = MAX_JOBS, maxBytes = MAX_BYTES, traceparent = "" } = options;
  const isShort = typeof stored === "string" && stored.length <= MAX_TEXT_LENGTH;
  const data = isShort || stored instanceof Uint8Array ? stored : encodeValue(stored ?? undefined);
  decodeData("data", data);
  const descendants = options.descendants && (decodeUntrusted(decodeBase64(options.descendants)) as Descendant[]);
  // The delay of a parent starts when its children have completed.
  const passedMs = descendants || options.at !== undefined ? 0 : Math.max(0, ageMs);
  const delay = delayOf(owner, options, nowMs);
  const delayMs = Math.max(0, (delay?.delayMs ?? 0) - passedMs);
  const job = {
    ...toNewJob(owner, { id, data, ...delay, delayMs }, options, {}),
    ...(descendants && { descendants }),
  };
  checkForOutbox({ queue, maxJobs, maxBytes }, job);
  return { ...job, receipt, maxJobs, maxBytes, ...(isTraceparent(traceparent) && { traceparent }) };
}
