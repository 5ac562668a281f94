/**
 * The commands for jobs with steps. The worker decides how each step ends, see `worker/steps`. The machine stores the
 * steps, gives waits the time of the cluster, and wakes a suspended job when a wait is due or its message has come.
 */

import { Rejection } from "../../../machine/typed/definition.ts";
import { invalid } from "../../shared/checks.ts";
import { MAX_JOURNAL_BYTES, MAX_MESSAGES } from "../bounds.ts";
import type { JournalPage, JournalRequest, Message, SentStep, StoredStep } from "../journal.ts";
import {
  isFinished,
  type JobData,
  type JournalStatus,
  type OfJob,
  type OfTakenJob,
  type OpenJob,
  sumOfBytes,
} from "../records.ts";
import { findReported } from "./attempts.ts";
import { ITEM_BYTES } from "./batch.ts";
import { newJournal } from "./journal-tables.ts";
import { checkBytes } from "./lifecycle.ts";
import { enqueued, toDueMs } from "./placement.ts";
import { MAX_PAGE_BYTES } from "./queries.ts";
import { openQueue } from "./settle.ts";
import type { Context, State } from "./state.ts";
import { transition } from "./transition.ts";

export interface StepsRequest extends OfTakenJob {
  readonly steps: readonly SentStep[];
  /** If true, the running attempt counts as the first, because the job has made progress. */
  readonly resetsAttempts?: boolean | undefined;
}

export interface Recorded extends JournalStatus {
  /** The `dueMs` of each step of the request. */
  readonly dueMs: readonly (number | undefined)[];
}

export interface SendRequest extends OfJob, Pick<Message, "name" | "messageId"> {
  readonly value?: JobData | undefined;
}

export const journalCommands = {
  /**
   * Stores steps of an active job. A finished step never changes, so the command is idempotent. Returns null if the
   * consumer has lost the job.
   */
  recordSteps(state: State, request: StepsRequest, context: Context): Recorded | null {
    const { queue: name, steps, token } = request;
    const [, job] = findReported(state, name, request, context);
    if (job === undefined) return null;
    let journal = job.journal ?? newJournal(context.fencingToken());
    for (const sent of steps) {
      if (sent.index > journal.steps.count) throw invalid("The indexes of steps must not have gaps.");
      const before = state.journals.step(name, journal, sent.index);
      if (before?.order === undefined)
        journal = state.journals.putStep(name, journal, sent.index, toStoredStep(sent, before, token, context));
    }
    state.jobs.put(name, { ...(request.resetsAttempts ? inFirstAttempt(job) : job), journal });
    const dueMs = steps.map(({ index }) => state.journals.step(name, journal, index)?.dueMs);
    return { elapsedMs: context.elapsedMs, messageCount: journal.messages.count, dueMs };
  },

  /** Adds a message to the journal of an unfinished job, and wakes the job if it waits for that message. */
  send(state: State, request: SendRequest, context: Context): "sent" | "duplicate" | "finished" | "not-found" {
    const { name, value, messageId } = request;
    checkBytes("message", value);
    const job = state.findJob(request);
    if (job === undefined) return "not-found";
    if (job.journal && messageId !== undefined && state.journals.hasMessage(job.journal, messageId)) return "duplicate";
    if (isFinished(job)) return "finished";
    const queue = openQueue(state, request.queue);
    const times = { sentAt: context.loggedAt, sentMs: context.elapsedMs };
    const message = { name, value: context.toPayload(value), messageId, ...times };
    const journal = state.journals.addMessage(queue.name, job.journal ?? newJournal(context.fencingToken()), message);
    if (journal.messages.count > MAX_MESSAGES || journal.messages.payloadBytes > MAX_JOURNAL_BYTES) {
      const limit = `A job can get at most ${MAX_MESSAGES} messages, with ${MAX_JOURNAL_BYTES} bytes in total.`;
      const text = `The message "${name}" does not fit into the journal of job "${job.id}". ${limit}`;
      throw new Rejection("TOO_LARGE", undefined, `${text} Let a new job continue the work.`);
    }
    if (!state.journals.awaitedMessages(queue.name, journal).has(name)) state.jobs.put(queue.name, { ...job, journal });
    else transition(queue, "due", enqueued({ ...job, journal }, 0, context), context);
    return "sent";
  },
};

export const journalQueries = {
  /** Returns a page of a job's steps, followed by a page of its messages. Null if there is no such job. */
  journal(state: State, request: JournalRequest): JournalPage | null {
    const { queue, firstStep, firstMessage, withValues } = request;
    const job = state.findJob(request);
    if (job?.data === undefined || job.serial !== (request.serial ?? job.serial)) return null;
    const { journal = newJournal(0), serial } = job;
    let bytes = 0;
    function readPage<R extends Partial<StoredStep & Message>>(first: number, get: (index: number) => R | undefined) {
      const page: R[] = [];
      for (let row = get(first); row !== undefined && bytes < MAX_PAGE_BYTES; row = get(first + page.length)) {
        page.push(withValues ? row : { ...row, value: undefined });
        bytes += 2 * ITEM_BYTES + sumOfBytes(row.name, row.reason, row.messageId, withValues ? row.value : undefined);
      }
      return page;
    }
    return {
      steps: readPage(firstStep, (index) => state.journals.step(queue, journal, index)),
      messages: readPage(firstMessage, (index) => state.journals.message(queue, journal, index)),
      hasMore: bytes >= MAX_PAGE_BYTES,
      messageCount: journal.messages.count,
      waits: isFinished(job) ? undefined : journal.waits,
      token: isFinished(job) ? undefined : job.taken?.token,
      serial,
    };
  },
};

function toStoredStep(sent: SentStep, before: StoredStep | undefined, token: number, context: Context): StoredStep {
  const { index: _, ranMs = 0, isRunning, ...step } = sent;
  checkBytes("result of a step", step.value);
  const delayMs = before?.delayMs ?? step.delayMs;
  return {
    ...step,
    value: context.toPayload(step.value),
    startedAt: before?.startedAt ?? context.loggedAt - ranMs,
    finishedAt: step.order === undefined ? undefined : context.loggedAt,
    delayMs,
    dueMs: before?.dueMs ?? (delayMs === undefined ? undefined : toDueMs(context.elapsedMs, delayMs)),
    token: isRunning && token,
  };
}

/** Forgets the earlier attempts of an active job. The journal still has the errors of its steps. */
function inFirstAttempt(job: OpenJob): OpenJob {
  if (job.attempts === 1) return job;
  const { stalls, hasStalled, stalledConsumer, reason, stack, cause, ...rest } = job;
  return { ...rest, attempts: 1, starts: job.starts ?? job.attempts };
}
