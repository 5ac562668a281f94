/** Moves the rows of the outbox into their queues. `features/queue/machine/receipts.ts` says why each is added exactly once. */

import type { ClientOf } from "../../client/machine-client.ts";
import type { Client } from "../../features/client.ts";
import { checkForOutbox, toNewJob } from "../../features/queue/caller/push.ts";
import { decodeData } from "../../features/queue/data.ts";
import { queues } from "../../features/queue/machine/machine.ts";
import type { Descendant } from "../../features/queue/machine/producers.ts";
import type { OutboxJob } from "../../features/queue/machine/receipts.ts";
import { ROW_OPTIONS, type RowOptions } from "../../features/queue/options.ts";
import { DEFAULT_MAX_BYTES, DEFAULT_MAX_ITEMS, MAX_TEXT_LENGTH } from "../../features/queue/records.ts";
import { translateRejections } from "../../features/shared/rejections.ts";
import { decodeUntrusted, encodeValue } from "../../platform/codec/value-codec.ts";
import { hasCode, messageOf, shorten } from "../../platform/errors.ts";
import { checkOptions } from "../../platform/options.ts";
import { isRetryable } from "../../platform/retry.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import type { Clock } from "../../platform/runtime/environment.ts";
import { decodeBase64 } from "../../platform/runtime/http.ts";
import { warn } from "../../platform/runtime/warning.ts";
import type { OutboxRow, OutboxTable, RowMark } from "./outbox.ts";

/** The pause after the table had nothing to move. It doubles each time that happens again. */
const MIN_POLL_MS = 10;
const MAX_POLL_MS = 1_000;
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

/** The rows of one page that were added to their queues, and the rows that could not be added. */
interface PageResult {
  readonly receipts: string[];
  readonly marks: RowMark[];
}

interface CheckedRow {
  readonly row: OutboxRow;
  readonly job: OutboxJob;
}

export class Mover {
  readonly #table: OutboxTable;
  readonly #machine: ClientOf<typeof queues>;
  readonly #clock: Clock;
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

  constructor(table: OutboxTable, client: Client, clock: Clock) {
    this.#table = table;
    this.#machine = client.machine(queues);
    this.#clock = clock;
  }

  /** Lets the mover look at the table now. */
  wake(): void {
    this.#wake.abort();
  }

  /** Moves rows until the signal is aborted or the client is closed. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    for (let pauseMs = MAX_POLL_MS; !signal.aborted; ) {
      this.#wake = new AbortController();
      try {
        this.#hasProgress = false;
        await this.#runTurn(signal);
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

  /** Visits each queue that has room, and some or all of the full queues. */
  async #runTurn(signal: AbortSignal): Promise<void> {
    if (this.#clock.nowMs() >= this.#retryAtMs) {
      const after = this.#retryAfter;
      this.#retryAfter = await this.#visitQueues(after, true, signal);
      this.#retryAtMs = this.#clock.nowMs() + RETRY_MS;
      if (after === "" && this.#retryAfter === "") return;
    }
    await this.#visitQueues("", false, signal);
  }

  /** Visits the queues whose names follow `start`. Returns the last visited name if it is interrupted, otherwise "". */
  async #visitQueues(start: string, isRetry: boolean, signal: AbortSignal): Promise<string> {
    const endMs = isRetry ? this.#clock.nowMs() + MAX_RETRYING_MS : Number.POSITIVE_INFINITY;
    for (let after = start; ; ) {
      const round = this.#round; // `#round` must be read before the rows are read.
      const { rows, hasMore } = await this.#table.read(after, isRetry, signal);
      const last = rows.at(-1);
      if (last === undefined) return "";
      if (round === null) {
        await this.#settle([], signal);
        continue;
      }
      await this.#movePage(rows, round, signal);
      if (!hasMore) return "";
      after = last.queue;
      if (this.#clock.nowMs() >= endMs) return after;
    }
  }

  async #movePage(rows: readonly OutboxRow[], round: number, signal: AbortSignal): Promise<void> {
    const result: PageResult = { receipts: [], marks: [] };
    const byQueue = new Map<string, CheckedRow[]>();
    for (const row of rows) {
      try {
        const checked = { row, job: toOutboxJob(row) };
        if (byQueue.get(row.queue)?.push(checked) === undefined) byQueue.set(row.queue, [checked]);
      } catch (error) {
        this.#report(row, "rejected", error, result);
      }
    }
    await Promise.all([...byQueue].map(([queue, all]) => this.#push(queue, round, all, result, signal)));
    const { receipts, marks } = result;
    if (receipts.length > 0) await this.#settle(receipts, signal);
    if (marks.length > 0) await this.#table.mark(marks, signal);
    this.#hasProgress ||= receipts.length > 0 || marks.length > 0 || this.#round === null;
  }

  /** Adds jobs in their order, until the queue rejects some. Throws only if the cluster is not available. */
  async #push(
    queue: string,
    round: number,
    all: readonly CheckedRow[],
    result: PageResult,
    signal: AbortSignal,
  ): Promise<void> {
    for (let done = 0, count = 1; done < all.length; ) {
      const batch = all.slice(done, done + count);
      const rows = batch.map(({ job }) => job);
      try {
        if (!(await translateRejections(this.#machine.pushFromOutbox({ queue, round, rows }, { signal })))) {
          this.#round = null;
          return;
        }
        result.receipts.push(...rows.map(({ receipt }) => receipt));
        done += count;
        count *= GROWTH;
      } catch (error) {
        if (hasCode(error, "ABORTED", "CLOSED") || (isRetryable(error) && !hasCode(error, "BUSY"))) throw error;
        // After an unexpected error, the row waits, because the cause might not be the row.
        const state = hasCode(error, "TOO_LARGE", "INVALID_ARGUMENT") ? "rejected" : "waiting";
        // Marks a row only if it was sent alone, because any of several jobs might be the cause. At a later turn, the
        // job at fault is first in its queue, and so is sent alone.
        if (batch.length === 1) for (const { row } of batch) this.#report(row, state, error, result);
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
      ({ round: this.#round, receipts } = await this.#machine.deleteReceipts({ receipts }, { signal }));
    } while (receipts.length > 0);
  }

  #report(row: OutboxRow, state: RowMark["state"], error: unknown, { marks }: PageResult): void {
    const { name } = this.#table;
    const reason = shorten(messageOf(error), MAX_REASON_LENGTH);
    if (row.state !== state) marks.push({ receipt: row.receipt, state, reason });
    if (state === "waiting") {
      warn("outbox-waiting", `Jobs for the queue "${row.queue}" wait in ${name} until there is room.`, reason);
    } else {
      const remedy = `It stays in ${name}: delete it, or correct it and set its state to 'new'.`;
      warn("outbox-rejected", `Job "${row.id}" can't be added to the queue "${row.queue}". ${remedy}`, reason);
    }
  }
}

/** Checks a row as `push` checks its arguments, because plain SQL might have inserted it. @throws if it is invalid */
function toOutboxJob({ receipt, queue, id, data: stored, options: json, ageMs }: OutboxRow): OutboxJob {
  const owner = "the column `options`";
  const options: RowOptions = JSON.parse(json);
  checkOptions(owner, options, ROW_OPTIONS);
  const { maxItems = DEFAULT_MAX_ITEMS, maxBytes = DEFAULT_MAX_BYTES, delayMs = 0 } = options;
  const isShort = typeof stored === "string" && stored.length <= MAX_TEXT_LENGTH;
  const data = isShort || stored instanceof Uint8Array ? stored : encodeValue(stored ?? undefined);
  decodeData("data", data);
  const descendants = options.descendants && (decodeUntrusted(decodeBase64(options.descendants)) as Descendant[]);
  // The delay of a parent starts when its children have completed.
  const leftMs = descendants ? delayMs : delayMs - Math.max(0, ageMs);
  const job = {
    ...toNewJob(owner, id, data, { ...options, delayMs: leftMs }, {}),
    ...(descendants && { descendants }),
  };
  checkForOutbox({ queue, maxItems, maxBytes }, job);
  return { ...job, receipt, maxItems, maxBytes };
}
