/**
 * The steps and the messages of all jobs. Each has a row, and the job has only counters, so a step costs the same in a
 * journal of any size. `garbage.ts` says how the rows are stored and deleted.
 */

import type { CommandContext } from "../../../machine/typed/definition.ts";
import { type Row, sizeOfRow, type Table } from "../../../machine/typed/tables.ts";
import { payloadBytesOf } from "../../../platform/codec/payload.ts";
import type { Message, StoredStep } from "../journal.ts";
import { type Journal, type JournalPart, withoutUndefined } from "../records.ts";
import { type Garbage, rowIdOf } from "./garbage.ts";

/** The memory of a `Journal` with its two parts, and of each step's possible entry in `waits`. */
const JOURNAL_BYTES = 220;
const WAIT_BYTES = 8;
const EMPTY: JournalPart = { count: 0, bytes: 0, payloadBytes: 0 };

export const newJournal = (key: number): Journal => ({ key, steps: EMPTY, messages: EMPTY });

/** The size includes `waits` from the start, so that a job can be suspended in a full queue. */
export const sizeOfJournal = ({ steps, messages }: Journal): number =>
  JOURNAL_BYTES + WAIT_BYTES * steps.count + steps.bytes + messages.bytes;

export class JournalTables {
  readonly steps: Table<Row & StoredStep>;
  readonly messages: Table<Row & Message>;
  readonly #garbage: Garbage;
  /** The `messageId` of each message that has one, after the key of its journal. */
  readonly #messageIds = new Set<string>();

  constructor(garbage: Garbage) {
    const toEntry = ({ id, messageId }: Row & Message): string => `${Number.parseInt(id, 10)} ${messageId}`;
    this.#garbage = garbage;
    this.steps = garbage.addTable<Row & StoredStep>("steps");
    this.messages = garbage.addTable<Row & Message>("messages", (before, after) => {
      if (before?.messageId !== undefined) this.#messageIds.delete(toEntry(before));
      if (after?.messageId !== undefined) this.#messageIds.add(toEntry(after));
    });
  }

  /** @param queue the queue of the job, as in all methods */
  step(queue: string, { key }: Journal, index: number): StoredStep | undefined {
    return this.steps.get(queue, rowIdOf(key, index));
  }

  message(queue: string, { key }: Journal, index: number): Message | undefined {
    return this.messages.get(queue, rowIdOf(key, index));
  }

  hasMessage({ key }: Journal, messageId: string): boolean {
    return this.#messageIds.has(`${key} ${messageId}`);
  }

  /** Returns the names of the messages for which a suspended job waits. */
  awaitedMessages(queue: string, journal: Journal): ReadonlySet<string> {
    const waits = journal.waits?.map((index) => this.step(queue, journal, index)) ?? [];
    return new Set(waits.flatMap((wait) => (wait?.type === "receive" ? wait.name : [])));
  }

  /** Replaces a step, or adds it at the index `journal.steps.count`. Returns the new journal of the job. */
  putStep(queue: string, journal: Journal, index: number, step: StoredStep): Journal {
    return { ...journal, steps: put(this.steps, queue, journal.steps, { ...step, id: rowIdOf(journal.key, index) }) };
  }

  /** Returns the new journal of the job. */
  addMessage(queue: string, journal: Journal, message: Message): Journal {
    const { key, messages } = journal;
    return {
      ...journal,
      messages: put(this.messages, queue, messages, { ...message, id: rowIdOf(key, messages.count) }),
    };
  }

  /**
   * Returns the journal of a job that is retried, whose failed steps run again. A failure stays if the function has
   * called further steps after it, because those might have undone the earlier work.
   */
  reopen(queue: string, failed: Journal): Journal {
    let journal: Journal = { ...failed, waits: undefined };
    const steps = Array.from({ length: failed.steps.count }, (_, i) => this.step(queue, failed, i) as StoredStep);
    const handled = Math.max(0, ...steps.map(({ after }) => after));
    for (const [index, { order, value, hasFailed, failures, finishedAt, ...unfinished }] of steps.entries()) {
      if (order === undefined ? failures !== undefined : hasFailed && order > handled)
        journal = this.putStep(queue, journal, index, unfinished);
    }
    return journal;
  }

  /** Discards all rows of a job that is deleted. */
  discard(queue: string, journal: Journal, context: CommandContext<never>): void {
    for (const table of ["steps", "messages"] as const)
      this.#garbage.add({ queue, table, key: journal.key, ...journal[table] }, context);
  }
}

function put<R extends Row & Pick<Message, "value">>(table: Table<R>, queue: string, part: JournalPart, given: R) {
  const [before, after] = [table.get(queue, given.id), withoutUndefined(given)];
  table.put(queue, after);
  return {
    count: part.count + Number(before === undefined),
    bytes: part.bytes + sizeOfRow(after) - (before === undefined ? 0 : sizeOfRow(before)),
    payloadBytes: part.payloadBytes + payloadBytesOf(after.value) - payloadBytesOf(before?.value),
  };
}
