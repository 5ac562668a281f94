/** Commands that show jobs and their flows. */

import { suggestName } from "../../../base/api/options.ts";
import { invalidArgument } from "../../../base/errors.ts";
import { duration } from "../../../base/units.ts";
import type { FlowNode, JobInfo } from "../../../features/queue/caller/reader.ts";
import { describeHold } from "../../../features/queue/capacity.ts";
import type { QueueSummary } from "../../../features/queue/machine/queries.ts";
import type { FailureCause, JobState, UndoState, WaitingFor } from "../../../features/queue/records.ts";
import type { Button, Cell, ViewRow, ViewTable } from "../../../live-page/protocol.ts";
import type { ReplContext } from "./command.ts";
import {
  agoText,
  commandOf,
  type ListingCommand,
  limitOf,
  listingCommand,
  MAX_COMPLETIONS,
  NOTHING,
  PAGE_OPTIONS,
  row,
  textOf,
  timeText,
  withoutEmpty,
} from "./listing.ts";
import {
  completeQueue,
  FLOW_CONSEQUENCE,
  failedButtons,
  GROUP_OPTION,
  groupTable,
  isUnused,
  queueTable,
  REASON_OPTION,
  type ReasonFilter,
  readGroup,
  readQueue,
  readReasons,
  STATES,
  UNBLOCK_CONSEQUENCE,
  withReason,
} from "./queue-listings.ts";
import { describeWaits, readSteps, stepTable } from "./step-listings.ts";
import { readShownStreams, streamTables } from "./stream-listings.ts";

/** The number of jobs that a list of all states shows for each state. */
const OVERVIEW_LIMIT = 10;
const MAX_DATA_LENGTH = 10_000;
const MAX_SHOWN_LINES = 100;
/** Deeper jobs of a flow are not indented further, and state their level. */
const MAX_INDENT = 12;
const NO_OPEN_JOBS = { active: 0, waiting: 0, delayed: 0, "waiting-children": 0 };

/** Completes the name of a queue, and then the id of one of its first jobs in these states. */
export const completeJob =
  (states: readonly (JobState | "blocked")[] = STATES) =>
  async (words: readonly string[], context: ReplContext): Promise<readonly string[]> => {
    if (words.length !== 2) return completeQueue(words, context);
    const queue = context.client.queue(words[0] ?? "");
    const pages = states.map((state) => {
      const selection = state === "blocked" ? ({ state: "delayed", isBlocked: true } as const) : { state };
      return queue.getJobs({ ...selection, isBrief: true, limit: MAX_COMPLETIONS, signal: context.signal });
    });
    return (await Promise.all(pages)).flat().map(({ id }) => id);
  };

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function parseState<State extends JobState>(text: string, states: readonly State[], advice: string): State {
  const state = states.find((one) => one === text);
  if (state !== undefined) return state;
  throw invalidArgument(
    `STATE has to be one of ${states.join(", ")}, not "${text}". ${suggestName(text, states, advice)}`,
  );
}

const WAITS_BECAUSE: Readonly<Record<WaitingFor, string>> = {
  worker: "it needs its turn and a free worker",
  delay: "its delay or back-off has not ended",
  blocked: "it is blocked until its code is corrected",
  sleep: "it sleeps",
  message: "it needs a message",
  children: "not all of its children have finished",
  "earlier-job": "an earlier job of its ordered group, order key, schedule or deduplication id has not finished",
  resume: "the queue or its group is paused",
  capacity: "the queue is held back until begun work has finished",
  "group-concurrency": "its group is at its concurrency limit",
  "group-rate-limit": "its group is at its rate limit",
  "queue-concurrency": "the queue is at its concurrency limit",
  "queue-rate-limit": "the queue is at its rate limit",
};

/** Returns why a job is not running. If its queue has no idle worker and no active job, it has no worker at all. */
function waitText({ waitingFor }: Pick<FlowNode, "waitingFor">, summary?: QueueSummary): string {
  if (waitingFor === null) return NOTHING;
  const hasNoWorker = summary?.idleWorkers === 0 && summary.counts.active === 0;
  if (waitingFor === "resume" && summary !== undefined)
    return `${summary.isPaused ? "the queue" : "its group"} is paused`;
  return waitingFor === "worker" && hasNoWorker ? "no worker takes jobs from the queue" : WAITS_BECAUSE[waitingFor];
}

/** Returns true if a job with steps waits for a sleep, a message or a child. */
const isSuspended = ({ state, waitingFor }: JobInfo<unknown>): boolean =>
  state === "delayed" && (waitingFor === "sleep" || waitingFor === "message" || waitingFor === "children");

const CAUSES: Readonly<Record<FailureCause, string>> = {
  error: "its function has thrown an error, or has called nack",
  timeout: "it has run for longer than maxRunMs",
  stalled: "its worker has died, or was silent",
  child: "one of its children has failed",
  cancelled: "a client has cancelled it",
};

/** Returns the attempts that have started, such as "2 of 5". The limit is not known while only a worker has it. */
function attemptsText({ state, attemptsMade, maxAttempts }: JobInfo<unknown>): string {
  const started = attemptsMade + Number(state === "active");
  if (maxAttempts === Number.POSITIVE_INFINITY) return `${started}, no limit`;
  return maxAttempts === null ? `${started}` : `${started} of ${maxAttempts}`;
}

/** Returns how long the last run of a job has taken, or null if the job is not running, and has not ended in a run. */
function durationText(job: JobInfo<unknown>, { clock }: ReplContext): string | null {
  const { state, processedAt, finishedAt, failureCause } = job;
  if (processedAt === null) return null;
  if (state === "active") return `${duration(clock.timeMs() - processedAt)} so far`;
  // A child or `cancel` can end a job long after its last run.
  const hasEndedLater = state === "failed" && (failureCause === "child" || failureCause === "cancelled");
  return finishedAt === null || hasEndedLater ? null : duration(finishedAt - processedAt);
}

const CANCELLING = "cancelled, its worker has not stopped it yet";
const UNDO_NOTES: Readonly<Record<UndoState, string | null>> = {
  undoable: null,
  undoing: "is being undone, and then fails",
  undone: "its steps are undone",
  incomplete: "some of its steps are not undone",
};
const BLOCKED_REMEDY =
  "Deploy corrected code, or roll back. The job keeps its steps, and continues when a worker starts. " +
  "Only a step that has no stored result also needs retry-job.";

/** Returns what the state of a job does not say about its end, or null. */
const noteOf = ({ undoState, isCancelling }: JobInfo<unknown>): string | null =>
  (undoState && UNDO_NOTES[undoState]) ?? (isCancelling ? CANCELLING : null);

function stateCell(job: JobInfo<unknown>): Cell {
  const notes = [job.waitingFor === "blocked" && "blocked", noteOf(job)].filter(Boolean).join("; ");
  return notes === ""
    ? { text: job.state, isBad: job.state === "failed" }
    : { text: `${job.state}: ${notes}`, isBad: true };
}

/** Returns the consequence of `retry-job`, or null if the job can't be retried. */
function describeRetry({ state, waitingFor, undoState, children }: JobInfo<unknown>): string | null {
  if (waitingFor === "blocked") return `It continues from its stored steps. ${UNBLOCK_CONSEQUENCE}`;
  if (state !== "failed" || undoState === "undone") return null;
  if (undoState === "incomplete") return "Only its failed undos run again. It then ends as failed.";
  return `It runs again, with all of its attempts.${children === null ? "" : " Children that have made it fail run first."}`;
}

function describeCancel({ state, waitingFor, undoState, parent, children }: JobInfo<unknown>): string {
  const isUndoable = undoState === "undoable";
  const stop = isUndoable ? "Its running steps finish first." : "Its worker aborts the job's signal.";
  return [
    state === "active" && stop,
    isUndoable && `A worker undoes its steps${waitingFor === "blocked" ? ", once its code can replay them" : ""}.`,
    "It ends as failed, without another attempt.",
    (parent ?? children) !== null && "Its unfinished children are cancelled too, and a parent that needs it fails.",
  ]
    .filter(Boolean)
    .join(" ");
}

function describeRemove({ undoState, parent, children }: JobInfo<unknown>): string {
  return [
    "It is deleted.",
    undoState !== null && undoState !== "undone" && "Its steps are not undone, so their effects stay.",
    (parent ?? children) !== null && FLOW_CONSEQUENCE,
    "This can't be undone.",
  ]
    .filter(Boolean)
    .join(" ");
}

function jobButtons(queue: string, job: JobInfo<unknown>): Button[] {
  const { id, state, isCancelling, undoState } = job;
  const button = (label: string, name: string, consequence: string): Button => {
    return { label, question: `${label} job ${id} of ${queue}?`, consequence, command: commandOf(name, [queue, id]) };
  };
  const retry = describeRetry(job);
  const canCancel = state !== "failed" && state !== "completed" && !isCancelling && undoState !== "undoing";
  return [
    ...(canCancel ? [{ ...button("Cancel", "cancel-job", describeCancel(job)), label: "Cancel job" }] : []),
    ...(retry === null ? [] : [button("Retry", "retry-job", retry)]),
    ...(state === "delayed" && !isSuspended(job) ? [button("Promote", "promote-job", "Its delay ends now.")] : []),
    ...(state === "active" ? [] : [button("Remove", "remove-job", describeRemove(job))]),
  ];
}

const dataText = (value: unknown, maxLength?: number): string =>
  value === undefined ? NOTHING : textOf(value, maxLength);

const reasonCell = (reason: string | null, maxLength?: number): Cell =>
  reason === null ? { text: NOTHING } : { text: textOf(reason, maxLength), isBad: true };

/** Shows the end of a log. */
function logCell(lines: readonly string[]): Cell {
  const text = lines.join("\n");
  const end = lines.slice(-MAX_SHOWN_LINES).join("\n").slice(-MAX_DATA_LENGTH).toWellFormed();
  return {
    text: end.length === text.length ? text : `… (--json shows all ${lines.length} lines)\n${end}`,
    hasLines: true,
  };
}

const groupCell = (queue: string, group: string | null): Cell =>
  group === null ? { text: NOTHING } : { text: textOf(group), link: commandOf("jobs", [queue], { "--group": group }) };

/** For each state, the time that its table shows: the heading of the column, and the field of the job. */
const TIMES = {
  failed: ["finished", "finishedAt"],
  active: ["started", "processedAt"],
  waiting: ["created", "createdAt"],
  "waiting-children": ["created", "createdAt"],
  delayed: ["due", "dueAt"],
  completed: ["finished", "finishedAt"],
} as const;

function jobTable(
  summary: QueueSummary,
  state: JobState,
  jobs: readonly JobInfo<unknown>[],
  context: ReplContext,
): ViewTable {
  const queue = summary.name;
  const [time, field] = TIMES[state];
  const last = state === "active" ? "progress" : state === "completed" ? "result" : "reason";
  const rows = jobs.map((job) => {
    const { id, name, group, data, failedReason, failureCause, waitingFor } = job;
    const note = noteOf(job);
    const cells = [
      { text: id, link: commandOf("job", [queue, id]) },
      textOf(name || NOTHING),
      groupCell(queue, group),
      textOf(job.orderKey ?? NOTHING),
      attemptsText(job),
      agoText(job[field] ?? job.createdAt, context),
      durationText(job, context) ?? NOTHING,
      state === "waiting" || waitingFor === "blocked" || isSuspended(job) ? waitText(job, summary) : NOTHING,
      textOf(job.process ?? NOTHING),
      note === null ? NOTHING : { text: note, isBad: true },
      data === undefined ? "…" : textOf(data),
      (state === "failed" && failureCause) || NOTHING,
      last === "reason" ? reasonCell(failedReason) : dataText(job[last]),
    ];
    return row(cells, jobButtons(queue, job));
  });
  const title =
    state === "waiting-children"
      ? "Jobs that wait for children"
      : `${state.replace(/^./, (first) => first.toUpperCase())} jobs`;
  const details = ["duration", "waits because", "process", "note"];
  const columns = ["id", "name", "group", "order key", "attempts", time, ...details, "data", "cause", last];
  const minorColumns = [
    "cause",
    "process",
    "duration",
    "order key",
    "group",
    state === "failed" ? "data" : last,
    "attempts",
    time,
    "name",
  ];
  return withoutEmpty(["group", "order key", ...details, "cause"], { title, columns, minorColumns, rows });
}

function reasonTable(
  summary: QueueSummary,
  { group, reason }: ReasonFilter,
  { reasons, others, sample }: Awaited<ReturnType<typeof readReasons>>,
  context: ReplContext,
): ViewTable {
  const rows = reasons.map(({ text, filter, count, lastFailedAt }) => {
    const link = commandOf("jobs", [summary.name, "failed"], { "--group": group, "--reason": filter });
    // In a filtered list, a row counts only some of the jobs that its own filter would retry.
    const buttons = reason === undefined ? failedButtons(summary, { group, reason: filter }) : [];
    return row([count, { text, link, isBad: true }, agoText(lastFailedAt, context)], buttons);
  });
  if (others > 0) rows.push(row([others, "other reasons", NOTHING]));
  const hasIds = reasons.some(({ text }) => text.includes("*"));
  const note = [sample, hasIds && "A * stands for an id or a number."].filter(Boolean).join(" ") || undefined;
  return { title: "Most frequent reasons", columns: ["jobs", "reason", "last failure"], rows, note };
}

const jobs = listingCommand({
  name: "jobs",
  topic: "jobs",
  usage: "jobs QUEUE [STATE]",
  help: "list a queue's jobs",
  details: `STATE is ${STATES.slice(0, -1).join(", ")} or ${STATES.at(-1)}.`,
  example: "jobs mails failed",
  words: [1, 2],
  options: {
    ...GROUP_OPTION,
    "--find": { value: "ID-OR-NAME", help: "only the jobs with this id or name" },
    ...REASON_OPTION,
    "--blocked": { help: "only the jobs that wait for corrected code" },
    ...PAGE_OPTIONS,
  },
  complete: async (words, context) => (words.length === 2 ? STATES : completeQueue(words, context)),
  read: async (args, context) => {
    const { client, signal } = context;
    const { words, options } = args;
    const [name = "", stateText] = words;
    const states = stateText === undefined ? STATES : [parseState(stateText, STATES, "To find a job, use --find.")];
    const text = options.get("--find") || undefined;
    const group = options.get("--group");
    const after = options.get("--after");
    if (after !== undefined && stateText === undefined) throw invalidArgument("--after needs a STATE.");
    const reason = options.get("--reason") || undefined;
    const isBlocked = options.has("--blocked") || undefined;
    if (text !== undefined && reason !== undefined) throw invalidArgument("Give either --find or --reason.");
    const limit = stateText === undefined && !options.has("--limit") ? OVERVIEW_LIMIT : limitOf(args);
    const queue = client.queue(name);
    const summary = await readQueue(name, context);
    const ofGroup = group === undefined ? undefined : await readGroup(name, group, context);
    // Skips the states in which the group has no jobs, because finding a group's jobs means searching the whole queue.
    const counts = group === undefined ? summary.counts : { ...summary.counts, ...(ofGroup?.counts ?? NO_OPEN_JOBS) };
    const byId = text === undefined || after !== undefined ? null : await queue.getJob(text, { signal });
    const isMatch =
      byId !== null &&
      byId.name !== text &&
      (group === undefined || group === byId.group) &&
      (!isBlocked || byId.waitingFor === "blocked");
    const selection = { ...(group !== undefined && { group }), ...(reason && { reason }) };
    const filter = { ...selection, ...(text && { name: text }), ...(after && { after }) };
    const tables = [queueTable(summary, context), ...(ofGroup ? [groupTable("Group", name, [ofGroup], context)] : [])];
    const showsReasons = states.includes("failed") && counts.failed > 0 && (text ?? after ?? isBlocked) === undefined;
    const reasons = showsReasons ? await readReasons(name, selection, context) : undefined;
    if (reasons?.reasons.length) tables.push(reasonTable(summary, selection, reasons, context));
    const result = { jobs: [] as JobInfo<unknown>[], more: false, ...(reasons && { failures: reasons }) };
    for (const state of states) {
      const request = { state, limit: limit + 1, isBrief: true, signal, ...filter, ...(isBlocked && { isBlocked }) };
      const isEmpty = counts[state] === 0 || (isBlocked && (summary.blocked === 0 || !(state in NO_OPEN_JOBS)));
      const page = isEmpty ? [] : await queue.getJobs(request);
      const listed = page.slice(0, limit);
      const found = isMatch && byId.state === state ? [byId, ...listed] : listed;
      const rest = {
        "--group": group,
        "--find": text,
        "--reason": reason,
        "--limit": options.get("--limit"),
        "--after": listed.at(-1)?.cursor,
        "--blocked": isBlocked,
      };
      const next = page.length > limit ? commandOf("jobs", [name, state], rest) : undefined;
      const buttons = state === "failed" && text === undefined ? failedButtons(summary, selection) : [];
      if (found.length > 0) tables.push({ ...jobTable(summary, state, found, context), buttons, next });
      result.jobs.push(...found);
      result.more ||= next !== undefined;
    }
    const inGroup = group === undefined ? "" : ` in the group "${group}"`;
    const matching = text === undefined ? withReason(reason) : ` with the id or name "${text}"`;
    const none = `No ${isBlocked ? "blocked" : (stateText ?? "such")} jobs${inGroup}${matching}.`;
    const note = isUnused(summary) ? 'The queue has no jobs and no workers. "queues" lists the others.' : none;
    if (result.jobs.length === 0) tables.push({ title: "Jobs", columns: [], rows: [], note });
    const start = ["jobs", ...(group === undefined ? [] : ["--group", group])];
    const search =
      reason !== undefined || (stateText === "failed" && text === undefined)
        ? { label: "Part of a reason", text: reason ?? "", command: [...start, "--reason", null, "--", ...words] }
        : { label: "Id or name of a job", text: text ?? "", command: [...start, "--find", null, "--", name] };
    return { tables, search, result };
  },
});

const queueRow = (queue: string): ViewRow => row(["queue", { text: queue, link: commandOf("jobs", [queue]) }]);

const noSuchJob = (queue: string, id: string) => ({
  tables: [{ title: `Job ${id}`, columns: [], rows: [queueRow(queue)], note: `The queue has no job "${id}".` }],
  result: null,
});

const job = listingCommand({
  name: "job",
  topic: "jobs",
  usage: "job QUEUE ID",
  help: "show a job, and why it waits or failed",
  details: "It shows the job's data, progress, log, result, streams and steps. --limit and --after select the steps.",
  example: "job mails order-7",
  words: [2, 2],
  options: PAGE_OPTIONS,
  complete: completeJob(),
  read: async (args, context) => {
    const [queue = "", id = ""] = args.words;
    const found = await context.client.queue(queue).getJob(id, { signal: context.signal });
    if (found === null) return noSuchJob(queue, id);
    const { group, waitingFor, parent, children, resultError, stacktrace } = found;
    const isBlocked = waitingFor === "blocked";
    const summary = await readQueue(queue, context);
    const logs = (await context.client.queue(queue).getJobLogs(id, { signal: context.signal })) ?? [];
    const [steps, stepsProblem] = await readSteps(queue, id, context);
    const shown = await readShownStreams({ queue, id }, context);
    const waits = isSuspended(found) ? describeWaits(steps, context) : [];
    const field = <T>(name: string, value: T | null, toCell: (value: T) => Cell | string): ViewRow[] =>
      value === null ? [] : [row([name, toCell(value)])];
    const time = (name: string, atMs: number | null): ViewRow[] => field(name, atMs, (ms) => timeText(ms, context));
    const flowText = [
      parent && `child of job ${parent.id} of ${parent.queue}`,
      children && `${children.count - children.pending} of its ${children.count} children finished`,
    ]
      .filter(Boolean)
      .join("; ");
    const rows = [
      queueRow(queue),
      row(["name", found.name || NOTHING]),
      ...field("group", group, () => groupCell(queue, group)),
      ...field("order key", found.orderKey, (key) => textOf(key)),
      row(["state", stateCell(found)]),
      ...field("process", found.process, (name) => textOf(name)),
      ...field("waits because", waitingFor, () => waits[0] ?? waitText(found, summary)),
      ...waits.slice(1).map((text) => row(["", text])),
      ...field("flow", flowText || null, (text) => ({ text, link: commandOf("flow", [queue, id]) })),
      row(["attempts", attemptsText(found)]),
      ...field("cause", isBlocked ? null : found.failureCause, (cause) => `${cause}: ${CAUSES[cause]}`),
      row(["reason", reasonCell(found.failedReason, MAX_DATA_LENGTH)]),
      ...(isBlocked ? [row(["remedy", BLOCKED_REMEDY])] : []),
      ...field("remedy", waitingFor === "capacity" ? summary.heldBackBy : null, describeHold),
      ...field("steps", stepsProblem, (text) => reasonCell(text, MAX_DATA_LENGTH)),
      ...stacktrace.map((text) => row(["stack", { text, hasLines: true }])),
      ...field("log", logs.length === 0 ? null : logs, logCell),
      row(["priority", found.priority]),
      ...time("created", found.createdAt),
      ...time("due", found.dueAt),
      ...time("started", found.processedAt),
      ...time("finished", found.finishedAt),
      ...field("duration", durationText(found, context), String),
      row(["progress", dataText(found.progress, MAX_DATA_LENGTH)]),
      row(["result", resultError === null ? dataText(found.result, MAX_DATA_LENGTH) : reasonCell(resultError)]),
      row(["data", dataText(found.data, MAX_DATA_LENGTH)]),
    ];
    const table = { title: `Job ${id}`, columns: [], rows, buttons: jobButtons(queue, found) };
    const tables = [table, ...streamTables(shown), ...(steps.length === 0 ? [] : [stepTable(steps, args, context)])];
    return { tables, result: { ...found, logs, steps, streams: shown.streams, streamsNote: shown.note } };
  },
});

/** A job of a flow. `branch` draws the tree, with one character for each level, as in `Cell`. */
type FlowRow = Omit<FlowNode, "children"> & { readonly branch: string };

/** Lists each job before its descendants. */
function flatten({ children, ...job }: FlowNode, branch = "", rows: FlowRow[] = []): FlowRow[] {
  rows.push({ ...job, branch });
  const above = branch.replace(/├$/, "│").replace(/└$/, " ");
  for (const [i, child] of children.entries()) flatten(child, above + (i < children.length - 1 ? "├" : "└"), rows);
  return rows;
}

function flowRow(job: FlowRow, isAskedFor: boolean): ViewRow {
  const { queue, id, name, state, optional, failedReason, branch } = job;
  const isDeep = branch.length > MAX_INDENT;
  const marks = [isDeep && `level ${branch.length}`, optional && "optional", isAskedFor && "this job"].filter(Boolean);
  return row([
    {
      text: marks.length === 0 ? id : `${id} (${marks.join(", ")})`,
      branch: isDeep ? branch.slice(0, MAX_INDENT - 1) + branch.at(-1) : branch,
      ...(state !== null && { link: commandOf("job", [queue, id]) }),
    },
    textOf(name || NOTHING),
    { text: queue, link: commandOf("jobs", [queue]) },
    { text: state ?? "unknown", isBad: state === "failed" },
    waitText(job),
    reasonCell(failedReason),
  ]);
}

const flow = listingCommand({
  name: "flow",
  topic: "jobs",
  usage: "flow QUEUE ID",
  help: "show a job's whole flow as a tree",
  example: "flow mails order-7",
  words: [2, 2],
  complete: completeJob(),
  read: async ({ words: [queue = "", id = ""] }, { client, signal }) => {
    const root = await client.queue(queue).getFlow(id, { fromRoot: true, signal });
    if (root === null) return noSuchJob(queue, id);
    const all = flatten(root);
    const rows = all.map((job) => flowRow(job, job.queue === queue && job.id === id));
    const counts = [...STATES, null].flatMap((state) => {
      const count = all.filter((job) => job.state === state).length;
      return count === 0 ? [] : [`${count} ${state ?? "unknown (no longer kept)"}`];
    });
    const columns = ["job", "name", "queue", "state", "waits because", "reason"];
    const minorColumns = ["reason", "waits because", "queue"];
    const table = { title: `Flow of job ${id}`, columns, minorColumns, rows, note: `Jobs: ${counts.join(", ")}.` };
    const result = { jobs: all.map(({ branch, ...job }) => ({ ...job, level: branch.length })) };
    return { tables: [withoutEmpty(["name", "waits because", "reason"], table)], result };
  },
});

export const JOB_LISTINGS: readonly ListingCommand[] = [jobs, job, flow];
