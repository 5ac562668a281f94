/** Commands that show queues, with their groups, limits and schedules. */

import { onOneLine } from "../../../base/codec/escape.ts";
import { byteSize, duration } from "../../../base/units.ts";
import { describeHold } from "../../../features/queue/capacity.ts";
import { queues } from "../../../features/queue/machine/machine.ts";
import type { JobFilter } from "../../../features/queue/machine/operation-records.ts";
import type { GroupInfo, PauseStatus, QueueSummary } from "../../../features/queue/machine/queries.ts";
import { filterOf, MAX_PATTERN_LENGTH } from "../../../features/queue/machine/reasons.ts";
import type { GetGroupsOptions } from "../../../features/queue/options.ts";
import type { JobState, QueueLimits } from "../../../features/queue/records.ts";
import type { Button, Cell, CommandWords, ViewTable } from "../../../live-page/protocol.ts";
import type { Arguments, ReplContext } from "./command.ts";
import {
  agoText,
  commandOf,
  type ListingCommand,
  limitOf,
  listingCommand,
  MAX_COMPLETIONS,
  NOTHING,
  PAGE_OPTIONS,
  readNames,
  row,
  startingWith,
  textOf,
  timeText,
  withoutEmpty,
} from "./listing.ts";

export const OPEN_STATES = ["active", "waiting", "delayed", "waiting-children"] as const;
/** The most urgent first. */
export const STATES: readonly JobState[] = ["failed", ...OPEN_STATES, "completed"];
export const GROUP_OPTION = { "--group": { value: "ID", help: "only the jobs of this group" } };
export const REASON_OPTION = { "--reason": { value: "TEXT", help: "only the jobs whose error contains TEXT" } };

const readQueues = (args: Arguments, context: ReplContext) =>
  readNames(args, {
    machine: queues.name,
    read: (queue, page) => context.client.machine(queues).list({ queue, ...page }, { signal: context.signal }),
  });

export const readQueue = (queue: string, { client, signal }: ReplContext): Promise<QueueSummary> =>
  client.machine(queues).summary({ queue }, { signal });

/** Returns undefined if the group has neither jobs nor limits. */
export async function readGroup(queue: string, id: string, context: ReplContext): Promise<GroupInfo | undefined> {
  const [first] = await context.client.queue(queue).getGroups({ prefix: id, limit: 1, signal: context.signal });
  return first?.id === id ? first : undefined;
}

/** Returns true if a queue has no jobs and no workers. The cluster can't tell such a queue from a misspelt name. */
export const isUnused = ({ counts, idleWorkers }: QueueSummary): boolean =>
  idleWorkers === 0 && STATES.every((state) => counts[state] === 0);

export async function completeQueue(words: readonly string[], context: ReplContext): Promise<readonly string[]> {
  if (words.length > 1) return [];
  return (await readQueues(startingWith(words[0] ?? ""), context)).items.map(({ name }) => name);
}

/** Returns a period in the largest unit that keeps it exact. */
function periodText(ms: number): string {
  const units = Object.entries({ h: 3_600_000, min: 60_000, s: 1_000 });
  const [unit, size] = units.find(([, size]) => ms % size === 0) ?? ["ms", 1];
  return `${ms / size} ${unit}`;
}

/** Returns, for example, `5 at a time, 100 per 1 s`; "" if there are no limits. */
export function limitsText({ concurrency, rateLimit, group }: QueueLimits): string {
  const ofJobs = [
    ...(typeof concurrency === "number" ? [`${concurrency} at a time`] : []),
    ...(rateLimit ? [`${rateLimit.limit} per ${periodText(rateLimit.windowMs)}`] : []),
  ];
  return [ofJobs.join(", "), group && `each group: ${limitsText(group)}`].filter(Boolean).join("; ");
}

const countCell = (count: number, link: CommandWords, isBad = false): Cell =>
  count === 0 ? { text: "0" } : { text: String(count), link, isBad };

export const blockedJobsCommand = (queue: string): CommandWords => commandOf("jobs", [queue], { "--blocked": true });

export const nameOfJobs = (queue: string, group: string | undefined): string =>
  group === undefined ? queue : `the group ${group} of ${queue}`;

/** Returns the button that removes the jobs that have not started, if there are any. */
function emptyButtons(queue: string, counts: GroupInfo["counts"], group?: string): Button[] {
  const count = counts.waiting + counts.delayed + counts["waiting-children"];
  const button = {
    label: group === undefined ? "Empty" : "Empty group",
    question: `Empty ${nameOfJobs(queue, group)}?`,
    consequence:
      `All of its jobs that wait or are delayed are deleted. There are ${count} now. Active and finished jobs stay, ` +
      "and so do jobs that have started steps, and their children. " +
      `${FLOW_CONSEQUENCE} This can't be undone.`,
    command: commandOf("drain-queue", [queue, "waiting", "delayed", "waiting-children"], { "--group": group }),
  };
  return count === 0 ? [] : [button];
}

export const FLOW_CONSEQUENCE =
  "In a flow, the children that have not started are deleted too, and a parent that needs a deleted job fails.";

export const UNBLOCK_CONSEQUENCE = "A step that has run but has no stored result runs again.";
const RETRY_CONSEQUENCE = "Each failed job runs again, with all of its attempts, unless it was cancelled or undone.";

/** `retry-jobs` also retries blocked jobs, so its buttons have to say that. */
const blockedConsequence = (blocked: number): string =>
  blocked === 0 ? "" : ` Blocked jobs run again too, and the queue has ${blocked}. ${UNBLOCK_CONSEQUENCE}`;

export type ReasonFilter = Pick<JobFilter, "group" | "reason">;

export const withReason = (reason: string | undefined): string =>
  reason === undefined ? "" : ` whose reason matches "${reason}"`;

/** Returns the buttons for all failed jobs of a queue or of a group, or for those with a reason. */
export function failedButtons({ name: queue, blocked }: QueueSummary, { group, reason }: ReasonFilter): Button[] {
  const jobs = `all failed jobs of ${nameOfJobs(queue, group)}${withReason(reason)}`;
  const retry = {
    label: reason === undefined ? "Retry all" : "Retry these",
    question: `Retry ${jobs}?`,
    consequence: RETRY_CONSEQUENCE + blockedConsequence(blocked),
    command: commandOf("retry-jobs", [queue], { "--group": group, "--reason": reason }),
  };
  const remove = {
    label: "Remove all",
    question: `Remove ${jobs}?`,
    consequence: "They are deleted, and their flows can't be resumed. This can't be undone.",
    command: commandOf("drain-queue", [queue, "failed"], { "--group": group }),
  };
  return reason === undefined ? [retry, remove] : [retry];
}

/** Reads the most frequent reasons of a queue's failed jobs. `sample` says so if it has counted only some jobs. */
export async function readReasons(queue: string, filter: ReasonFilter, { client, signal }: ReplContext) {
  const found = await client.machine(queues).reasons({ queue, ...filter }, { signal });
  const [sampled, failed] = [found.sampled, found.failed].map((count) => count.toLocaleString("en"));
  const reasons = found.reasons.map(({ pattern, reason, ...counted }) => {
    // Shows the numbers that all jobs have in common, unless a user could not type the reason as it is shown.
    const text = reason !== null && onOneLine(textOf(reason, MAX_PATTERN_LENGTH)) === reason ? reason : pattern;
    return { ...counted, text: text || "no reason was given", filter: filterOf(text) };
  });
  const sample = sampled === failed ? null : `Counted in the newest ${sampled} of the queue's ${failed} failed jobs.`;
  return { ...found, reasons, sample };
}

export function pauseButton(queue: string, isPaused: boolean, group?: string): Button {
  const [verb, consequence] = isPaused
    ? ["Resume", "Workers get its jobs again."]
    : ["Pause", "Workers finish their jobs, and get no others until you resume it. Jobs can still be added."];
  return {
    label: group === undefined ? verb : `${verb} group`,
    question: `${verb} ${group === undefined ? `the queue ${queue}` : nameOfJobs(queue, group)}?`,
    consequence,
    command: commandOf(isPaused ? "resume-queue" : "pause-queue", [queue], { "--group": group }),
  };
}

/** Returns the button that retries the failed and the blocked jobs of a queue, if there are any. */
export function retryButtons({ name, counts: { failed }, blocked }: QueueSummary): Button[] {
  const kind = failed > 0 ? "failed" : "blocked";
  const button = {
    label: failed > 0 ? "Retry failed" : "Retry all",
    question: `Retry all ${kind} jobs of ${name}?`,
    consequence:
      failed > 0
        ? `${RETRY_CONSEQUENCE} There are ${failed} now.${blockedConsequence(blocked)}`
        : `Each of them continues from its stored steps. There are ${blocked} now. ${UNBLOCK_CONSEQUENCE}`,
    command: commandOf("retry-jobs", [name]),
  };
  return failed + blocked === 0 ? [] : [button];
}

const pauseCell = ({ isPaused, resumesAt }: PauseStatus, otherwise: string, context: ReplContext): Cell =>
  isPaused
    ? { text: resumesAt === null ? "yes" : `resumes ${agoText(resumesAt, context)}`, isBad: true }
    : { text: otherwise };

/** Returns the longest wait among the jobs that could start, by the clock of this host. */
export function longestWaitText({ oldestWaitingAt }: QueueSummary, { clock }: ReplContext): string {
  if (oldestWaitingAt === null) return NOTHING;
  const ms = clock.timeMs() - oldestWaitingAt;
  return ms < 1_000 ? "< 1 s" : duration(ms);
}

function queuesTable(items: readonly QueueSummary[], context: ReplContext): ViewTable {
  const rows = items.map((summary) => {
    const { name, counts, blocked, groups, schedules, idleWorkers, bytes, diskBytes, heldBackBy, isPaused } = summary;
    const cells = [
      { text: name, link: commandOf("jobs", [name]) },
      ...STATES.map((state) => countCell(counts[state], commandOf("jobs", [name, state]), state === "failed")),
      countCell(blocked, blockedJobsCommand(name), true),
      longestWaitText(summary, context),
      countCell(groups, commandOf("groups", [name])),
      countCell(schedules, commandOf("schedules", [name])),
      byteSize(bytes),
      byteSize(diskBytes),
      heldBackBy === null
        ? NOTHING
        : { text: `by the ${heldBackBy.quota} quota`, link: commandOf("jobs", [name]), isBad: true },
      idleWorkers,
      pauseCell(summary, "no", context),
    ];
    return row(cells, [...retryButtons(summary), ...emptyButtons(name, counts), pauseButton(name, isPaused)]);
  });
  const columns = [
    "queue",
    ...STATES,
    "blocked",
    "longest wait",
    "groups",
    "schedules",
    "memory",
    "disk",
    "held back",
    "idle workers",
    "paused",
  ];
  const optional = ["waiting-children", "blocked", "longest wait", "groups", "schedules", "held back"];
  const minorColumns = [
    "disk",
    "memory",
    "paused",
    "schedules",
    "groups",
    "longest wait",
    "idle workers",
    "completed",
    "waiting-children",
    "delayed",
  ];
  return withoutEmpty(optional, { title: "Queues", columns, minorColumns, rows });
}

/** Returns the table of one queue, with its limits. */
export function queueTable(summary: QueueSummary, context: ReplContext): ViewTable {
  const limits = limitsText(summary.limits);
  const notes = [limits && `Limits: ${limits}.`, summary.heldBackBy && describeHold(summary.heldBackBy)];
  const note = notes.filter(Boolean).join(" ") || undefined;
  return { ...queuesTable([summary], context), title: "Queue", note };
}

export function groupTable(
  title: string,
  queue: string,
  groups: readonly GroupInfo[],
  context: ReplContext,
): ViewTable {
  const rows = groups.map((group) => {
    const { id, counts, limits, limitedBy, isPaused } = group;
    const jobsIn = (...state: JobState[]) => commandOf("jobs", [queue, ...state], { "--group": id });
    const cells = [
      { text: id, link: jobsIn() },
      ...OPEN_STATES.map((state) => countCell(counts[state], jobsIn(state))),
      limitsText(limits) || NOTHING,
      limitedBy === null ? NOTHING : limitedBy === "concurrency" ? "its concurrency" : "its rate limit",
      pauseCell(group, NOTHING, context),
    ];
    return row(cells, [...emptyButtons(queue, counts, id), pauseButton(queue, isPaused, id)]);
  });
  const columns = ["group", ...OPEN_STATES, "limits", "limited by", "paused"];
  const minorColumns = ["waiting-children", "delayed", "limits", "limited by"];
  return withoutEmpty(["waiting-children", "paused"], { title, columns, minorColumns, rows });
}

const list = listingCommand({
  name: "queues",
  topic: "queues",
  usage: "queues [PREFIX]",
  help: "show the queues, and count their jobs by state",
  example: "queues mail",
  words: [0, 1],
  options: PAGE_OPTIONS,
  complete: completeQueue,
  read: async (args, context) => {
    const { items, more, next, search } = await readQueues(args, context);
    const note = items.length === 0 ? "No queues." : undefined;
    return { tables: [{ ...queuesTable(items, context), note, next }], search, result: { queues: items, more } };
  },
});

/** Reads the page of a queue's groups or schedules that the words `QUEUE [PREFIX]` and `PAGE_OPTIONS` select. */
async function readPage<Item extends { readonly id: string }>(
  kind: "group" | "schedule",
  args: Arguments,
  { signal }: ReplContext,
  read: (page: GetGroupsOptions) => Promise<readonly Item[]>,
) {
  const { words, options } = args;
  const [name = "", prefix = ""] = words;
  const command = `${kind}s`;
  const limit = limitOf(args);
  const page = await read({ prefix, after: options.get("--after") ?? "", limit: limit + 1, signal });
  const listed = page.slice(0, limit);
  const more = page.length > limit;
  const rest = { "--limit": options.get("--limit"), "--after": listed.at(-1)?.id };
  const none = prefix === "" ? `No ${kind}s.` : `No ${kind}s start with "${prefix}".`;
  return {
    listed,
    more,
    note: page.length === 0 ? none : undefined,
    next: more ? commandOf(command, words, rest) : undefined,
    search: { label: `Start of the id of a ${kind}`, text: prefix, command: [command, "--", name, null] },
  };
}

const groups = listingCommand({
  name: "groups",
  topic: "queues",
  usage: "groups QUEUE [PREFIX]",
  help: "show a queue's groups and their limits",
  example: "groups mails tenant-",
  words: [1, 2],
  options: PAGE_OPTIONS,
  complete: async (words, context) => {
    const [queue = "", prefix] = words;
    if (prefix === undefined) return completeQueue(words, context);
    const request = { prefix, limit: MAX_COMPLETIONS, signal: context.signal };
    return (await context.client.queue(queue).getGroups(request)).map(({ id }) => id);
  },
  read: async (args, context) => {
    const [name = ""] = args.words;
    const queue = context.client.queue(name);
    const { listed, more, note, next, search } = await readPage("group", args, context, (page) =>
      queue.getGroups(page),
    );
    const table = { ...groupTable("Groups", name, listed, context), note, next };
    const tables = [queueTable(await readQueue(name, context), context), table];
    return { tables, search, result: { groups: listed, more } };
  },
});

const schedules = listingCommand({
  name: "schedules",
  topic: "queues",
  usage: "schedules QUEUE [PREFIX]",
  help: "show a queue's schedules",
  details: "It also shows when each schedule adds its next job.",
  example: "schedules mails",
  words: [1, 2],
  options: PAGE_OPTIONS,
  complete: completeQueue,
  read: async (args, context) => {
    const [name = ""] = args.words;
    const queue = context.client.queue(name);
    const { listed, more, note, next, search } = await readPage("schedule", args, context, (page) =>
      queue.getSchedules(page),
    );
    const rows = listed.map(({ id, cron, timeZone, everyMs, nextAt, hasEnded, count, limit }) => {
      const remove: Button = {
        label: "Remove",
        question: `Remove the schedule ${id} of ${name}?`,
        consequence: "It adds no further jobs, until a program calls schedule for it again. Its jobs stay.",
        command: commandOf("remove-schedule", [name, id]),
      };
      const times = everyMs === undefined ? `${cron} (${timeZone})` : `every ${periodText(everyMs)}`;
      const noTime = hasEnded ? "none, the schedule has ended" : "after its last job has started";
      const added = limit === undefined ? NOTHING : `${count} of ${limit}`;
      return row([id, times, nextAt === null ? noTime : timeText(nextAt, context), added], [remove]);
    });
    const table = withoutEmpty(["jobs"], {
      title: "Schedules",
      columns: ["schedule", "times", "next job", "jobs"],
      rows,
      note,
      next,
    });
    const tables = [queueTable(await readQueue(name, context), context), table];
    return { tables, search, result: { schedules: listed, more } };
  },
});

export const QUEUE_LISTINGS: readonly ListingCommand[] = [list, groups, schedules];
