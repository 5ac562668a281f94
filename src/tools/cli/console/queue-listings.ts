/** Commands that show queues and their jobs. */

import { queues } from "../../../features/queue/machine.ts";
import type { JobCounts, QueueStatus } from "../../../features/queue/queries.ts";
import type { JobInfo } from "../../../features/queue/reader.ts";
import type { JobState } from "../../../features/queue/records.ts";
import { invalidArgument } from "../../../platform/errors.ts";
import { suggestName } from "../../../platform/options.ts";
import type { Button, Cell, Row, Table } from "../../../transport/protocol/listing.ts";
import type { Arguments, ConsoleContext } from "./command.ts";
import {
  agoText,
  commandOf,
  type ListingCommand,
  limitOf,
  listingCommand,
  NOTHING,
  PAGE_OPTIONS,
  readNames,
  row,
  startingWith,
  textOf,
  timeText,
} from "./listing.ts";
import { byteSize } from "./text.ts";

/** The most urgent first. */
const STATES: readonly JobState[] = ["failed", "active", "waiting", "delayed", "completed"];
/** The jobs of each state, if all states are shown. */
const OVERVIEW_LIMIT = 10;
const MAX_DATA_LENGTH = 10_000;

interface QueueItem extends QueueStatus {
  readonly name: string;
  readonly counts: JobCounts;
}

const readQueues = (args: Arguments, context: ConsoleContext) =>
  readNames(args, context, {
    machine: queues.name,
    verbs: ["read", "manage"],
    read: (queue, page) => context.client.machine(queues).list({ queue, ...page }, { signal: context.signal }),
  });

export async function readQueue(name: string, { client, signal }: ConsoleContext): Promise<QueueItem> {
  const queue = client.queue(name);
  const [status, counts] = await Promise.all([queue.status({ signal }), queue.getJobCounts({ signal })]);
  return { name, ...status, counts };
}

/** The cluster does not know a queue without jobs and workers, so its name may be wrong. */
export const isUnused = ({ counts, idleWorkers }: QueueItem): boolean =>
  idleWorkers === 0 && STATES.every((state) => counts[state] === 0);

export async function completeQueue(words: readonly string[], context: ConsoleContext): Promise<readonly string[]> {
  if (words.length > 1) return [];
  return (await readQueues(startingWith(words[0] ?? ""), context)).items.map(({ name }) => name);
}

/** Completes a queue, and then the id of one of its first jobs in these states. */
export const completeJob =
  (states: readonly JobState[] = STATES) =>
  async (words: readonly string[], context: ConsoleContext): Promise<readonly string[]> => {
    if (words.length !== 2) return completeQueue(words, context);
    const queue = context.client.queue(words[0] ?? "");
    const pages = states.map((state) => queue.getJobs({ state, isBrief: true, signal: context.signal }));
    return (await Promise.all(pages)).flat().map(({ id }) => id);
  };

function queueTable(title: string, items: readonly QueueItem[]): Table {
  const rows = items.map(({ name, counts, idleWorkers, bytes, isPaused }) => {
    const numbers = STATES.map((state): Cell => {
      const text = String(counts[state]);
      return text === "0" ? { text } : { text, link: commandOf("jobs", [name, state]), isBad: state === "failed" };
    });
    const cells = [{ text: name, link: commandOf("jobs", [name]) }, ...numbers, byteSize(bytes), idleWorkers];
    const retryAll: Button = {
      label: "Retry failed",
      question: `Retry all failed jobs of ${name}?`,
      consequence: `Each of them runs again, with all of its attempts. There are ${counts.failed} now.`,
      command: commandOf("retry-jobs", [name]),
    };
    const buttons = [...(counts.failed > 0 ? [retryAll] : []), pauseButton(name, isPaused)];
    return row([...cells, isPaused ? { text: "yes", isBad: true } : "no"], buttons);
  });
  return { title, columns: ["queue", ...STATES, "size", "idle workers", "paused"], rows };
}

function pauseButton(queue: string, isPaused: boolean): Button {
  const [label, consequence] = isPaused
    ? ["Resume", "Workers get its jobs again."]
    : ["Pause", "Workers finish their jobs, and get no others until you resume it. Jobs can still be added."];
  const command = commandOf(isPaused ? "resume-queue" : "pause-queue", [queue]);
  return { label, question: `${label} the queue ${queue}?`, consequence, command };
}

function jobButtons(queue: string, { id, state }: JobInfo<unknown>): Button[] {
  const button = (label: string, name: string, consequence: string): Button => {
    return { label, question: `${label} job ${id} of ${queue}?`, consequence, command: commandOf(name, [queue, id]) };
  };
  return [
    ...(state === "failed" ? [button("Retry", "retry-job", "It runs again, with all of its attempts.")] : []),
    ...(state === "delayed" ? [button("Promote", "promote-job", "Its delay ends now.")] : []),
    ...(state === "active" ? [] : [button("Remove", "remove-job", "It is deleted. This can't be undone.")]),
  ];
}

const dataText = (value: unknown, maxLength?: number): string =>
  value === undefined ? NOTHING : textOf(value, maxLength);

const reasonCell = (reason: string | null, maxLength?: number): Cell =>
  reason === null ? { text: NOTHING } : { text: textOf(reason, maxLength), isBad: true };

/** The time that a list shows: its column, and its field. */
const TIMES = {
  failed: ["finished", "finishedAt"],
  active: ["started", "processedAt"],
  waiting: ["created", "createdAt"],
  "waiting-children": ["created", "createdAt"],
  delayed: ["due", "dueAt"],
  completed: ["finished", "finishedAt"],
} as const;

function jobTable(queue: string, state: JobState, jobs: readonly JobInfo<unknown>[], context: ConsoleContext): Table {
  const [time, field] = TIMES[state];
  const last = state === "active" ? "progress" : state === "completed" ? "result" : "reason";
  const rows = jobs.map((job) => {
    const { id, name, attemptsMade, data, failedReason } = job;
    const cells = [
      { text: id, link: commandOf("job", [queue, id]) },
      textOf(name || NOTHING),
      attemptsMade,
      agoText(job[field] ?? job.createdAt, context),
      data === undefined ? "…" : textOf(data),
      last === "reason" ? reasonCell(failedReason) : dataText(job[last]),
    ];
    return row(cells, jobButtons(queue, job));
  });
  const title = `${state.replace(/^./, (first) => first.toUpperCase())} jobs`;
  return { title, columns: ["id", "name", "attempts", time, "data", last], rows };
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
function parseState(text: string): JobState {
  const state = STATES.find((one) => one === text);
  if (state !== undefined) return state;
  const hint = suggestName(text, STATES, "To find a job, use --find.");
  throw invalidArgument(`STATE has to be one of ${STATES.join(", ")}, not "${text}". ${hint}`);
}

const list = listingCommand({
  name: "queues",
  usage: "queues [PREFIX] [--limit N]",
  help: "show the queues, with the number of jobs in each state",
  words: [0, 1],
  options: PAGE_OPTIONS,
  complete: completeQueue,
  read: async (args, context) => {
    const { items, more, next, search } = await readQueues(args, context);
    const note = items.length === 0 ? "No queues." : undefined;
    return { tables: [{ ...queueTable("Queues", items), note, next }], search, result: { queues: items, more } };
  },
});

const jobs = listingCommand({
  name: "jobs",
  usage: "jobs QUEUE [STATE] [--find ID-OR-NAME] [--limit N]",
  help: `show the jobs of a queue; STATE is ${STATES.slice(0, -1).join(", ")} or ${STATES.at(-1)}`,
  words: [1, 2],
  options: { ...PAGE_OPTIONS, "--find": "the id or the name of a job" },
  complete: async (words, context) => (words.length === 2 ? STATES : completeQueue(words, context)),
  read: async (args, context) => {
    const { client, signal } = context;
    const { words, options } = args;
    const [name = "", stateText] = words;
    const states = stateText === undefined ? STATES : [parseState(stateText)];
    const [text, after] = [options.get("--find") || undefined, options.get("--after")];
    if (after !== undefined && stateText === undefined) throw invalidArgument("--after needs a STATE.");
    const limit = stateText === undefined && !options.has("--limit") ? OVERVIEW_LIMIT : limitOf(args);
    const queue = client.queue(name);
    const summary = await readQueue(name, context);
    const byId = text === undefined || after !== undefined ? null : await queue.getJob(text, { signal });
    const request = { limit: limit + 1, isBrief: true, signal, ...(text && { name: text }), ...(after && { after }) };
    const tables = [queueTable("Queue", [summary])];
    const result = { jobs: [] as JobInfo<unknown>[], more: false };
    for (const state of states) {
      const page = summary.counts[state] === 0 ? [] : await queue.getJobs({ state, ...request });
      const listed = page.slice(0, limit);
      const found = byId?.state === state && byId.name !== text ? [byId, ...listed] : listed;
      const rest = { "--find": text, "--limit": options.get("--limit"), "--after": listed.at(-1)?.cursor };
      const next = page.length > limit ? commandOf("jobs", [name, state], rest) : undefined;
      if (found.length > 0) tables.push({ ...jobTable(name, state, found, context), next });
      result.jobs.push(...found);
      result.more ||= next !== undefined;
    }
    const none = `No ${stateText ?? "such"} jobs${text === undefined ? "" : ` with the id or name "${text}"`}.`;
    const note = isUnused(summary) ? 'The queue has no jobs and no workers. "queues" lists the others.' : none;
    if (result.jobs.length === 0) tables.push({ title: "Jobs", columns: [], rows: [], note });
    const search = { label: "Id or name of a job", text: text ?? "", command: ["jobs", "--find", null, "--", name] };
    return { tables, search, result };
  },
});

const job = listingCommand({
  name: "job",
  usage: "job QUEUE ID",
  help: "show the data, attempts, progress, result and times of a job",
  words: [2, 2],
  complete: completeJob(),
  read: async ({ words: [queue = "", id = ""] }, context) => {
    const found = await context.client.queue(queue).getJob(id, { signal: context.signal });
    const title = `Job ${id}`;
    const queueRow = row(["queue", { text: queue, link: commandOf("jobs", [queue]) }]);
    if (found === null) {
      return { tables: [{ title, columns: [], rows: [queueRow], note: `It has no job "${id}".` }], result: null };
    }
    const { state, resultError } = found;
    const time = (name: string, atMs: number | null): Row[] =>
      atMs === null ? [] : [row([name, timeText(atMs, context)])];
    const rows = [
      queueRow,
      row(["name", found.name || NOTHING]),
      row(["state", { text: state, isBad: state === "failed" }]),
      row(["attempts", found.attemptsMade]),
      row(["reason", reasonCell(found.failedReason, MAX_DATA_LENGTH)]),
      row(["priority", found.priority]),
      ...time("created", found.createdAt),
      ...time("due", found.dueAt),
      ...time("started", found.processedAt),
      ...time("finished", found.finishedAt),
      row(["progress", dataText(found.progress, MAX_DATA_LENGTH)]),
      row(["result", resultError === null ? dataText(found.result, MAX_DATA_LENGTH) : reasonCell(resultError)]),
      row(["data", dataText(found.data, MAX_DATA_LENGTH)]),
    ];
    return { tables: [{ title, columns: [], rows, buttons: jobButtons(queue, found) }], result: found };
  },
});

export const QUEUE_LISTINGS: readonly ListingCommand[] = [list, jobs, job];
