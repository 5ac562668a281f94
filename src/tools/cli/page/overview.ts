/** Reads the overview of the queues for the live page, and decides whether their jobs run well. */

import { describeHold } from "../../../features/queue/capacity.ts";
import { queues } from "../../../features/queue/machine/machine.ts";
import {
  type Activity,
  lacksWorker,
  type QueueOverview,
  type QueuesOverview,
  sumOf,
} from "../../../features/queue/machine/overview.ts";
import { type Ends, OTHER_QUEUES } from "../../../features/queue/machine/statistics.ts";
import type { Cell, Chart, Overview, OverviewRow, Trouble } from "../../../live-page/protocol.ts";
import type { ReplContext } from "../repl/command.ts";
import { agoText, commandOf, textOf } from "../repl/listing.ts";
import { blockedJobsCommand, longestWaitText, pauseButton, readReasons, retryButtons } from "../repl/queue-listings.ts";

const MAX_QUEUES = 12;
const MAX_NAME_LENGTH = 40;
const MAX_REASONS = 3;
const TIMEOUT = { timeoutMs: 2_000 };
/** Failed attempts of jobs that are retried are normal, unless they are this share of all attempts. */
const MAX_RETRIED_SHARE = 0.1;
/** A queue can lack workers for this long, for example during a deployment. */
const MAX_WAIT_FOR_WORKER_MS = 30_000;

interface Period {
  readonly period: string;
  toChart(activity: Activity): Chart;
}

const HOUR: Period = { period: "hour", toChart: ({ hour }) => hour };
/** The charts have the first of these periods that shows all jobs of the last hour. */
const PERIODS: readonly Period[] = [
  { period: "5 minutes", toChart: ({ recent }) => recent },
  ...[15, 30].map((count): Period => ({ period: `${count} minutes`, toChart: ({ hour }) => hour.slice(-count) })),
];

export async function readOverview(context: ReplContext): Promise<Overview> {
  const found = await context.client.machine(queues).overview({ limit: MAX_QUEUES }, TIMEOUT);
  const { queueCount, failedCount, others } = found;
  const activities = [others, ...found.queues.map(({ activity }) => activity)].filter((one) => one !== null);
  const showsAll = ({ toChart }: Period): boolean =>
    activities.every((one) => endsIn(toChart(one)) >= endsIn(one.hour));
  const { period, toChart } = PERIODS.find(showsAll) ?? HOUR;
  return {
    trouble:
      findBlockedJobs(found) ?? findHeldBackQueue(found) ?? findFailures(found) ?? findMissingWorker(found, context),
    queues: await Promise.all(
      found.queues.map(async (queue) => ({
        ...describeQueue(queue, context),
        chart: queue.activity && toChart(queue.activity),
        failures: queue.counts.failed === 0 ? null : await readFailures(queue.name, context),
      })),
    ),
    queueCount,
    failedCount,
    others: others !== null && endsIn(others.hour) > 0 ? toChart(others) : null,
    period,
  };
}

const endsIn = (chart: Chart): number => totalOf(sumOf(chart));
const totalOf = ([completed, failed, retried]: Ends): number => completed + failed + retried;
const numberText = (count: number): string => count.toLocaleString("en");
const nameText = (name: string): string => textOf(name, MAX_NAME_LENGTH);
const countText = (count: number, noun: string): string => `${numberText(count)} ${noun}${count === 1 ? "" : "s"}`;

function percentText(part: number, whole: number): string {
  const percent = (100 * part) / whole;
  return percent < 1 ? "Less than 1\u00a0%" : `${percent > 99 ? Math.floor(percent) : Math.round(percent)}\u00a0%`;
}

/** Describes the blocked jobs of all queues. They come before failures, because they never end without an operator. */
function findBlockedJobs({ blocked, queues: [first] }: QueuesOverview): Trouble | null {
  if (blocked.jobs === 0 || first === undefined) return null;
  const isOneQueue = blocked.queues === 1;
  const where = isOneQueue ? nameText(first.name) : countText(blocked.queues, "queue");
  return {
    title: `${countText(blocked.jobs, "job")} in ${where} ${blocked.jobs === 1 ? "is" : "are"} blocked.`,
    details: "A blocked job has hit a bug in its code. It keeps its steps, and waits for a corrected deployment.",
    link: {
      text: `Show the blocked jobs${isOneQueue ? "" : ` of ${nameText(first.name)}`}`,
      command: blockedJobsCommand(first.name),
    },
  };
}

function findHeldBackQueue({ queues: listed }: QueuesOverview): Trouble | null {
  const queue = listed.find(({ heldBackBy }) => heldBackBy !== null);
  if (!queue?.heldBackBy) return null;
  const owner = queue.heldBackBy.queue;
  return {
    title: `The queue ${nameText(queue.name)} is held back.`,
    details: describeHold({ ...queue.heldBackBy, queue: nameText(owner) }).replaceAll("`", ""),
    link: { text: `Show the jobs of ${nameText(owner)}`, command: commandOf("jobs", [owner]) },
  };
}

/** Describes the queue with the most failed jobs in the last five minutes, or else with the most failed attempts. */
function findFailures({ recent }: QueuesOverview): Trouble | null {
  const failing = recent
    .filter(({ ends }) => ends[1] > 0 || ends[2] > MAX_RETRIED_SHARE * totalOf(ends))
    .sort((a, b) => b.ends[1] - a.ends[1] || b.ends[2] - a.ends[2]);
  const [worst] = failing;
  if (worst === undefined) return null;
  const { name, ends } = worst;
  const [completed, failed, retried] = ends;
  const isOther = name === OTHER_QUEUES;
  const where = isOther ? "the queues without a chart" : nameText(name);
  const more = failing.length === 1 ? "" : ` Jobs fail in ${countText(failing.length - 1, "more queue")}.`;
  const all = { text: "Show the queues", command: commandOf("queues", []) };
  if (failed === 0) {
    return {
      title: `${percentText(retried, totalOf(ends))} of the attempts in ${where} have failed.`,
      details: `That is ${numberText(retried)} of ${numberText(totalOf(ends))} in the last 5 minutes. Their jobs are retried.${more}`,
      link: isOther ? all : { text: "Show the jobs", command: commandOf("jobs", [name]) },
    };
  }
  return {
    title: `${percentText(failed, completed + failed)} of the jobs in ${where} have failed.`,
    details: `That is ${numberText(failed)} of ${numberText(completed + failed)} in the last 5 minutes.${more}`,
    link: isOther ? all : { text: "Show the failed jobs", command: commandOf("jobs", [name, "failed"]) },
  };
}

function findMissingWorker({ queues: listed }: QueuesOverview, context: ReplContext): Trouble | null {
  const sinceMs = context.clock.timeMs() - MAX_WAIT_FOR_WORKER_MS;
  const queue = listed.find((one) => isUnattended(one) && (one.oldestWaitingAt ?? sinceMs) < sinceMs);
  if (queue === undefined) return null;
  return {
    title: `No worker takes the jobs of ${nameText(queue.name)}.`,
    details: `It has ${countText(queue.counts.waiting, "waiting job")}, and the longest wait is ${longestWaitText(queue, context)}.`,
    link: { text: "Show the waiting jobs", command: commandOf("jobs", [queue.name, "waiting"]) },
  };
}

/** A busy worker has no job for a moment between two jobs, so a queue that has just finished jobs has a worker. */
const isUnattended = (queue: QueueOverview): boolean =>
  lacksWorker(queue) && endsIn(queue.activity?.recent.slice(-2) ?? []) === 0;

function describeStatus(queue: QueueOverview, context: ReplContext): Cell {
  const { name, isPaused, resumesAt, counts, idleWorkers, blocked } = queue;
  if (isPaused)
    return { text: `paused${resumesAt === null ? "" : `, resumes ${agoText(resumesAt, context)}`}`, isBad: true };
  if (isUnattended(queue)) return { text: "no worker", isBad: true };
  if (blocked > 0) return { text: countText(blocked, "blocked job"), link: blockedJobsCommand(name), isBad: true };
  if (queue.heldBackBy !== null) return { text: "held back", link: commandOf("jobs", [name]), isBad: true };
  if (counts.active > 0 || lacksWorker(queue)) return { text: "working" };
  return { text: idleWorkers > 0 ? countText(idleWorkers, "idle worker") : "idle" };
}

async function readFailures(queue: string, context: ReplContext): Promise<OverviewRow["failures"]> {
  const { reasons, sample } = await readReasons(queue, {}, context);
  const first = reasons.slice(0, MAX_REASONS).map(({ text, filter, count, lastFailedAt }) => ({
    count: numberText(count),
    reason: { text, link: commandOf("jobs", [queue, "failed"], { "--reason": filter }) },
    ago: agoText(lastFailedAt, context),
  }));
  return { reasons: first, sample };
}

function describeQueue(queue: QueueOverview, context: ReplContext): Omit<OverviewRow, "chart" | "failures"> {
  const { name, counts, isPaused } = queue;
  const figures = (["active", "waiting", "delayed", "failed"] as const).map((state) => {
    const text = numberText(counts[state]);
    const link = commandOf("jobs", [name, state]);
    return { label: state, cell: counts[state] === 0 ? { text } : { text, link, isBad: state === "failed" } };
  });
  const parents = counts["waiting-children"];
  const status = describeStatus(queue, context);
  return {
    name: { text: name, link: commandOf("jobs", [name]) },
    status:
      parents === 0 ? status : { ...status, text: `${status.text}, ${countText(parents, "job")} waiting for children` },
    figures: [...figures, { label: "longest wait", cell: { text: longestWaitText(queue, context) } }],
    buttons: [...retryButtons(queue), pauseButton(name, isPaused)],
  };
}
