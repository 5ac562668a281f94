/**
 * Makes a committed job visible to every later call. Each call about a queue reaches the holder, and waits there until
 * the mover has added the rows that were committed before. Clients therefore need no code for this.
 *
 * If a queue is full, its rows stay in the table. A call that would overtake or miss such a row is then replaced by a
 * call that fails with the reason. Failing the whole message would also fail the client's other calls.
 */

import { linkAbort } from "../../base/async/abort.ts";
import type { Clock } from "../../base/environment.ts";
import { busy, shorten } from "../../base/errors.ts";
import { queues } from "../../features/queue/machine/machine.ts";
import type { Descendant } from "../../features/queue/machine/new-jobs.ts";
import type { PushEntry } from "../../features/queue/machine/producers.ts";
import { isName } from "../../features/shared/checks.ts";
import type { SharedStorage } from "../../server/options.ts";
import { decodeCall, encodeCall } from "../../transport/protocol/machine-calls.ts";
import { targetOf } from "../../transport/protocol/target.ts";
import type { FullQueues, Mover } from "./mover.ts";
import type { OutboxTable } from "./outbox.ts";

type Name = keyof typeof queues.commands | keyof typeof queues.queries;
const namesOf = (...names: Name[]): ReadonlySet<string> => new Set(names);

/** The calls that never wait: those of workers and of the mover, and those that continue an earlier call. */
const UNAFFECTED = namesOf(
  ...(["take", "extend", "giveBack", "progress", "ack", "nack", "children", "recordSteps", "takeAgain"] as const),
  ...(["pushFromOutbox", "deleteReceipts", "continueSchedule", "continueOperation"] as const),
);
const LOOKUPS = namesOf(
  ...(["job", "cancel", "remove", "changeDelay", "changePriority", "updateData", "updateProgress"] as const),
  ...(["log", "logs", "record", "send", "journal"] as const),
);

/** After this time, the message is rejected. Its client sends it again, until the timeouts of its calls have passed. */
const MAX_WAIT_MS = 3_000;
const RETRY_MS = 20;
const MAX_NAME_SHOWN = 100;

/** A call that has to see the committed jobs. */
interface Call {
  readonly type: "command" | "query";
  readonly queue: string;
  /** The queues to which the call adds jobs. */
  readonly targets: readonly string[];
  /** The id of the job that the call looks up, or null. */
  readonly id: string | null;
}

export class Barrier {
  readonly #table: OutboxTable;
  readonly #mover: Mover;
  readonly #clock: Clock;
  readonly #stopped: AbortSignal;

  constructor(table: OutboxTable, mover: Mover, clock: Clock, stopped: AbortSignal) {
    this.#table = table;
    this.#mover = mover;
    this.#clock = clock;
    this.#stopped = stopped;
  }

  readonly prepare: SharedStorage["prepare"] = (encoded) => {
    if (this.#mover.isOutboxUnused) return undefined;
    const calls = encoded.map(readCall);
    return calls.some((call) => call !== null) ? () => this.#wait(encoded, calls) : undefined;
  };

  async #wait(encoded: readonly Uint8Array[], calls: readonly (Call | null)[]): Promise<readonly Uint8Array[]> {
    const ended = new AbortController();
    const signal = linkAbort(ended, this.#stopped);
    const timer = this.#clock.setTimer(MAX_WAIT_MS, () => ended.abort());
    try {
      const names = calls.flatMap((call) => (call === null ? [] : [call.queue, ...call.targets]));
      const full = await this.#mover.flush(new Set(names), signal);
      if (!names.some((name) => full.has(name))) return encoded;
      const wanted = calls.flatMap((call) => (call?.id != null && full.has(call.queue) ? [call] : []));
      const found = new Set(wanted.length === 0 ? [] : await this.#table.filterWaiting(wanted, signal));
      return encoded.map((bytes, i) => (calls[i] ? (this.#refuse(calls[i], full, found) ?? bytes) : bytes));
    } catch {
      const cause = "That table has many rows, is locked, or can't be read: see the warnings of the holder.";
      throw busy(`Calls of queues wait until the jobs in ${this.#table.name} are added. ${cause}`, RETRY_MS);
    } finally {
      timer.cancel();
      ended.abort();
    }
  }

  /** Returns the call that fails in place of the given call, or null if the given call can run. */
  #refuse(call: Call, full: FullQueues, found: ReadonlySet<Call>): Uint8Array | null {
    const { type, queue, targets, id } = call;
    const blocked = found.has(call) ? queue : targets.find((name) => full.has(name));
    if (blocked === undefined) return null;
    const { name: table } = this.#table;
    const place = `in the table ${table} for capacity in the queue "${shorten(blocked, MAX_NAME_SHOWN)}"`;
    const problem =
      id === null
        ? `Jobs of committed transactions wait ${place}, and a later job must not overtake them.`
        : `Job "${shorten(id, MAX_NAME_SHOWN)}" is committed, and waits ${place}. To remove the job, delete its row.`;
    const name: Name = type === "command" ? "refuseCommand" : "refuseQuery";
    return encodeCall(queues, { type, name, args: { queue, reason: `${problem} ${full.get(blocked)}` } });
  }
}

/** Returns null if a call need not wait. That includes malformed calls, which the machine rejects. */
function readCall(bytes: Uint8Array): Call | null {
  try {
    const { machine, name } = targetOf(bytes);
    if (machine !== queues.name || UNAFFECTED.has(name)) return null;
    const call = decodeCall(bytes, queues);
    if (call.type !== "command" && call.type !== "query") return null;
    const args = Object(call.args);
    const queue = isName(args.queue) ? args.queue : "";
    if (name === "waitForChildren" && args.descendants !== undefined) {
      const targets = new Set<string>(args.descendants.map((child: Descendant) => child.queue));
      return { type: call.type, queue, targets: [...targets].filter((name) => isName(name)), id: null };
    }
    // A serial or a token names a job that is already in its queue.
    if (args.serial !== undefined || args.token !== undefined) return null;
    const jobs: readonly PushEntry[] = name === "push" ? args.jobs : [];
    const ofChildren = jobs.flatMap((job) => [job, ...(job.descendants ?? [])].map((one) => one.queue ?? queue));
    const targets = jobs.length === 0 ? [] : [...new Set([queue, ...ofChildren])].filter((name) => isName(name));
    return { type: call.type, queue, targets, id: LOOKUPS.has(name) && isName(args.id) ? args.id : null };
  } catch {
    return null;
  }
}
