/** Moves the rows of the outbox into their queues. `features/queue/receipts.ts` says why each is added exactly once. */

import type { ClientOf } from "../../client/machine-client.ts";
import type { Client } from "../../features/client.ts";
import { decodeData } from "../../features/queue/data.ts";
import { queues } from "../../features/queue/machine.ts";
import { ROW_OPTIONS, type RowOptions } from "../../features/queue/options.ts";
import type { Descendant } from "../../features/queue/producers.ts";
import { checkForOutbox, toNewJob } from "../../features/queue/push.ts";
import type { OutboxJob } from "../../features/queue/receipts.ts";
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
import type { OutboxRow, OutboxTable } from "./outbox.ts";

/** The pause after the table had nothing to move. It doubles each time that happens again. */
const MIN_POLL_MS = 10;
const MAX_POLL_MS = 1_000;
/** The shortest time between two attempts to add to a full queue, because each attempt writes a job to the log. */
const RETRY_MS = 200;
/**
 * The first command adds one job to a queue, and each further command adds this many times as many jobs as the previous
 * command. A full queue then rejects only a small command.
 */
const GROWTH = 8;
const MAX_REASON_LENGTH = 1_000;

export class Mover {
  readonly #table: OutboxTable;
  readonly #machine: ClientOf<typeof queues>;
  readonly #clock: Clock;
  #wake = new AbortController();
  #retryAtMs = Number.NEGATIVE_INFINITY;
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
        if (await this.#visitQueues(signal)) pauseMs = 0;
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

  /** Gives each queue a turn. Returns true if there might be more to do. */
  async #visitQueues(signal: AbortSignal): Promise<boolean> {
    const isRetry = this.#clock.nowMs() >= this.#retryAtMs;
    if (isRetry) this.#retryAtMs = this.#clock.nowMs() + RETRY_MS;
    let hasProgress = false;
    for (let after = ""; ; ) {
      const round = this.#round; // `#round` must be read before the rows are read.
      const rows = await this.#table.read(after, isRetry, signal);
      if (rows.length === 0) return hasProgress;
      if (round === null) {
        await this.#settle([], signal);
        continue;
      }
      const byQueue = new Map<string, OutboxJob[]>();
      for (const row of rows) {
        after = row.queue;
        try {
          const job = toOutboxJob(row);
          if (byQueue.get(row.queue)?.push(job) === undefined) byQueue.set(row.queue, [job]);
        } catch (error) {
          await this.#mark(row, "rejected", error, signal);
          hasProgress = true;
        }
      }
      const added = await Promise.all(
        [...byQueue].map(([queue, jobs]) => this.#push(queue, round, jobs, rows, signal)),
      );
      const receipts = added.flat();
      if (receipts.length > 0) await this.#settle(receipts, signal);
      hasProgress ||= receipts.length > 0 || this.#round === null;
    }
  }

  /** Adds jobs in their order, until the queue rejects some. Returns the receipts of those that are added. */
  async #push(
    queue: string,
    round: number,
    all: OutboxJob[],
    rows: OutboxRow[],
    signal: AbortSignal,
  ): Promise<string[]> {
    const receipts: string[] = [];
    for (let count = 1; receipts.length < all.length; count *= GROWTH) {
      const jobs = all.slice(receipts.length, receipts.length + count);
      try {
        if (await translateRejections(this.#machine.pushFromOutbox({ queue, round, rows: jobs }, { signal }))) {
          receipts.push(...jobs.map(({ receipt }) => receipt));
          continue;
        }
        this.#round = null;
      } catch (error) {
        const isInvalid = hasCode(error, "TOO_LARGE", "INVALID_ARGUMENT");
        if (!isInvalid && !hasCode(error, "BUSY", "QUOTA_EXCEEDED")) throw error;
        // Marks a row only if it was sent alone, because any of several jobs might be the cause. At a later turn, the
        // job at fault is first in its queue, and so is sent alone.
        const row = rows.find(({ receipt }) => jobs.length === 1 && receipt === jobs[0]?.receipt);
        if (row !== undefined) await this.#mark(row, isInvalid ? "rejected" : "waiting", error, signal);
      }
      break;
    }
    return receipts;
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

  async #mark(row: OutboxRow, state: "waiting" | "rejected", error: unknown, signal: AbortSignal): Promise<void> {
    const { name } = this.#table;
    const reason = shorten(messageOf(error), MAX_REASON_LENGTH);
    if (row.state !== state) await this.#table.mark(row.receipt, state, reason, signal);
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
