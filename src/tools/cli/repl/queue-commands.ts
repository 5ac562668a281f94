/** Commands that add, retry, cancel and remove jobs, send them messages, and empty, pause and limit queues. */

import { onOneLine } from "../../../base/codec/escape.ts";
import { invalidArgument } from "../../../base/errors.ts";
import type { JobInfo } from "../../../features/queue/caller/reader.ts";
import { type JobLimits, namesLimit } from "../../../features/queue/records.ts";
import type { RateLimit } from "../../../features/rate-limit/machine.ts";
import { parseInteger, type ReplCommand, type ReplContext, wordAt } from "./command.ts";
import { completeJob, parseState } from "./job-listings.ts";
import { MAX_COMPLETIONS, timeText } from "./listing.ts";
import {
  completeQueue,
  GROUP_OPTION,
  isUnused,
  limitsText,
  nameOfJobs,
  OPEN_STATES,
  REASON_OPTION,
  readGroup,
  readQueue,
  STATES,
  withReason,
} from "./queue-listings.ts";
import { isAwaited } from "./step-listings.ts";
import { parseJsonValue, parseValue } from "./values.ts";

const REMOVABLE_STATES = STATES.filter((state) => state !== "active");

const jobsText = (count: number): string => `${count} ${count === 1 ? "job" : "jobs"}`;

const stateText = ({ state, undoState }: JobInfo<unknown>): string =>
  undoState === "undone" ? undoState : undoState === "undoing" ? "being undone" : state;

export const push: ReplCommand = {
  name: "push",
  topic: "queues",
  usage: "push QUEUE VALUE",
  help: "add a job to a queue",
  details: "VALUE is the job's data: JSON or text. The first job creates the queue.",
  example: `push mails '{"to":"ann"}'`,
  words: [2, 2],
  complete: completeQueue,
  run: async (args, { client, signal, print }) => {
    const [queue = ""] = args.words;
    const id = await client.queue(queue).push(parseValue(wordAt(args, 1)), { signal });
    print(onOneLine(`added job ${id} to ${queue}`));
    return { queue, id };
  },
};

interface JobChange extends Pick<ReplCommand, "name" | "aliases" | "help" | "details" | "complete"> {
  /** The word for the result, such as "removed". */
  readonly done: string;
  /** Says which jobs the command can change. */
  readonly rule: string;
  /** Returns what is still to come after the change, or "". */
  describeRest?(job: JobInfo<unknown>): string;
  change(queue: string, id: string, context: ReplContext): Promise<boolean>;
}

const jobCommand = ({ done, rule, describeRest, change, ...command }: JobChange): ReplCommand => ({
  ...command,
  topic: "jobs",
  usage: `${command.name} QUEUE ID`,
  example: `${command.name} mails order-7`,
  words: [2, 2],
  run: async ({ words: [queue = "", id = ""] }, context) => {
    const { client, signal, print } = context;
    const isChanged = await change(queue, id, context);
    const job = isChanged && !describeRest ? null : await client.queue(queue).getJob(id, { signal });
    if (!isChanged)
      throw invalidArgument(
        job === null ? `"${queue}" has no job "${id}".` : `Job "${id}" is ${stateText(job)}. ${rule}`,
      );
    print(onOneLine(`${done} job ${id} of ${queue}${(job && describeRest?.(job)) ?? ""}`));
    return { queue, id };
  },
});

const retryJob = jobCommand({
  name: "retry-job",
  help: "run a failed or blocked job again",
  complete: completeJob(["failed", "blocked"]),
  done: "retried",
  rule: "Only failed and blocked jobs are retried, and only if they are not undone, and no newer job has their deduplication id.",
  change: (queue, id, { client, signal }) => client.queue(queue).retry(id, { signal }),
});

const retryJobs: ReplCommand = {
  name: "retry-jobs",
  topic: "jobs",
  usage: "retry-jobs QUEUE",
  help: "retry a queue's failed and blocked jobs",
  example: 'retry-jobs mails --reason "status 503"',
  words: [1, 1],
  options: { "--name": { value: "NAME", help: "only the jobs with this name" }, ...GROUP_OPTION, ...REASON_OPTION },
  complete: completeQueue,
  run: async ({ words: [queue = ""], options }, context) => {
    const { client, signal, print } = context;
    const jobs = client.queue(queue);
    const name = options.get("--name");
    const group = options.get("--group");
    const reason = options.get("--reason");
    if (reason === "") throw invalidArgument("--reason is empty. To retry all jobs, leave it out.");
    const filter = {
      ...(name !== undefined && { name }),
      ...(group !== undefined && { group }),
      ...(reason && { reason }),
    };
    const { counts, blocked } = await readQueue(queue, context);
    const retried = await jobs.retryAll({ ...filter, signal });
    const hasSkipped = (name ?? group ?? reason) === undefined && retried < counts.failed + blocked;
    const rest = hasSkipped
      ? ", but no jobs that were cancelled, undone or replaced, or whose flow has lost a job"
      : "";
    print(onOneLine(`retried ${jobsText(retried)} of ${nameOfJobs(queue, group)}${withReason(reason)}${rest}`));
    return { queue, retried };
  },
};

const promoteJob = jobCommand({
  name: "promote-job",
  help: "end the delay of a job now",
  complete: completeJob(["delayed"]),
  done: "promoted",
  rule: "Only delayed jobs are promoted.",
  change: (queue, id, { client, signal }) => client.queue(queue).changeDelay(id, { delayMs: 0, signal }),
});

const cancelJob = jobCommand({
  name: "cancel-job",
  aliases: ["cancel"],
  help: "stop a job and its children",
  details: "It also stops running jobs. They undo their steps, and fail.",
  complete: completeJob(OPEN_STATES),
  done: "cancelled",
  rule: "Only unfinished jobs are cancelled, and only before their undoing begins.",
  describeRest: ({ undoState }) =>
    undoState === "undoable" || undoState === "undoing" ? ". It fails when its steps are undone" : "",
  change: (queue, id, { client, signal }) => client.queue(queue).cancel(id, { signal }),
});

const removeJob = jobCommand({
  name: "remove-job",
  help: "delete a job that is not active",
  details: "Its steps are not undone.",
  complete: completeJob(REMOVABLE_STATES),
  done: "removed",
  rule: `A job can't be removed while a worker has it, or while it is the next one of a schedule. "cancel-job" stops it.`,
  change: (queue, id, { client, signal }) => client.queue(queue).remove(id, { signal }),
});

const sendMessage: ReplCommand = {
  name: "send-message",
  aliases: ["send"],
  topic: "jobs",
  usage: "send-message QUEUE ID NAME VALUE",
  help: "send a message to a job with steps",
  details: "VALUE is JSON. This command is experimental.",
  example: 'send-message orders 7 approval \'{"by":"ann"}\'',
  words: [4, 4],
  options: { "--id": { value: "MESSAGE-ID", help: "send nothing if the job has a message with this id" } },
  complete: async (words, context) => {
    if (words.length !== 3) return completeJob(OPEN_STATES)(words, context);
    const [queue = "", id = ""] = words;
    const steps = (await context.client.queue(queue).getJobSteps(id, { signal: context.signal })) ?? [];
    return steps.filter(({ type, finishedAt }) => type === "receive" && finishedAt === null).map(({ name }) => name);
  },
  run: async (args, { client, signal, print }) => {
    const [queue = "", id = "", name = ""] = args.words;
    const jobs = client.queue(queue);
    const messageId = args.options.get("--id");
    const value = parseJsonValue(wordAt(args, 3));
    // Tells the user what the job has waited for, because the cluster also accepts a misspelt name.
    const steps = (await jobs.getJobSteps(id, { signal })) ?? [];
    const awaited = new Set(steps.filter((step) => isAwaited(step) && step.type === "receive").map(({ name }) => name));
    const isSent = await jobs.send(id, name, value, { ...(messageId !== undefined && { id: messageId }), signal });
    const [other] = awaited;
    const state = other === undefined ? "does not wait for a message now" : `waits for "${other}"`;
    const warning = awaited.has(name) ? "" : `, which ${state}. The message is kept until the job receives it`;
    const sent = `sent "${name}" to job ${id} of ${queue}${warning}`;
    print(
      onOneLine(isSent ? sent : `sent nothing, because job ${id} of ${queue} has the message ${messageId} already`),
    );
    return { queue, id, name, isSent };
  },
};

const KEPT_BY_DRAIN = "The next job of a schedule stays, and so do jobs that have started steps, and their children";

const drainQueue: ReplCommand = {
  name: "drain-queue",
  aliases: ["empty-queue"],
  topic: "queues",
  usage: "drain-queue QUEUE STATE...",
  help: "delete the jobs in these states",
  details: `STATE is ${REMOVABLE_STATES.join(", ")}. Unfinished workflows stay.`,
  example: "drain-queue mails waiting delayed",
  words: [2, 1 + REMOVABLE_STATES.length],
  options: GROUP_OPTION,
  complete: async (words, context) => (words.length >= 2 ? REMOVABLE_STATES : completeQueue(words, context)),
  run: async ({ words: [queue = "", ...texts], options }, context) => {
    const { client, signal, print } = context;
    const group = options.get("--group");
    const states = texts.map((text) => parseState(text, REMOVABLE_STATES, "Active jobs can't be removed."));
    const removed = await client.queue(queue).drain({ states, ...(group !== undefined && { group }), signal });
    const { counts } =
      (group === undefined ? await readQueue(queue, context) : await readGroup(queue, group, context)) ?? {};
    const drained = OPEN_STATES.filter((one) => one !== "active" && states.includes(one));
    const left = drained.reduce((sum, one) => sum + (counts?.[one] ?? 0), 0);
    const rest = left === 0 ? "" : `, and left ${left}. ${KEPT_BY_DRAIN}`;
    print(onOneLine(`removed ${jobsText(removed)} of ${nameOfJobs(queue, group)}${rest}`));
    return { queue, removed };
  },
};

const removeSchedule: ReplCommand = {
  name: "remove-schedule",
  topic: "queues",
  usage: "remove-schedule QUEUE ID",
  help: "delete a schedule",
  details: "The jobs that it has added stay.",
  example: "remove-schedule mails digest",
  words: [2, 2],
  complete: async (words, context) => {
    if (words.length !== 2) return completeQueue(words, context);
    const request = { prefix: words[1] ?? "", limit: MAX_COMPLETIONS, signal: context.signal };
    return (await context.client.queue(words[0] ?? "").getSchedules(request)).map(({ id }) => id);
  },
  run: async ({ words: [queue = "", id = ""] }, { client, signal, print }) => {
    if (!(await client.queue(queue).unschedule(id, { signal })))
      throw invalidArgument(`"${queue}" has no schedule "${id}".`);
    print(onOneLine(`removed schedule ${id} of ${queue}`));
    return { queue, id };
  },
};

/** @throws ConclaveError `INVALID_ARGUMENT` */
function parseRate(text: string): RateLimit {
  const [, limit, windowMs] = /^(\d+)\/(\d+)$/.exec(text) ?? [];
  if (limit !== undefined) return { limit: Number(limit), windowMs: Number(windowMs) };
  throw invalidArgument(
    `--rate has to be jobs per milliseconds, such as 100/1000, or none, or default. It is "${text}".`,
  );
}

/** Returns only the limits that the options name. @throws ConclaveError `INVALID_ARGUMENT` */
function parseLimits(options: ReadonlyMap<string, string>): JobLimits {
  const parse = <T>(text: string, parseLimit: (text: string) => T) =>
    text === "default" ? undefined : text === "none" ? null : parseLimit(text);
  const concurrency = options.get("--concurrency");
  const rate = options.get("--rate");
  if ((concurrency ?? rate) === undefined) throw invalidArgument("Give --concurrency, --rate, or both.");
  return {
    ...(concurrency !== undefined && {
      concurrency: parse(concurrency, (text) => parseInteger(text, "--concurrency")),
    }),
    ...(rate !== undefined && { rateLimit: parse(rate, parseRate) }),
  };
}

const hasDefault = (changed: JobLimits): boolean => Object.values(changed).includes(undefined);

async function changeGroupLimits(name: string, group: string, changed: JobLimits, context: ReplContext): Promise<void> {
  const { client, signal } = context;
  const setLimits = (limits: JobLimits | null) => client.queue(name).setGroupLimits(group, limits, { signal });
  if (!hasDefault(changed)) return setLimits(changed);
  // A group returns to the defaults only as a whole, so this sets its other limit again in the same batch of commands.
  const kept = { ...(await readGroup(name, group, context))?.ownLimits, ...changed };
  await Promise.all([setLimits(null), namesLimit(kept) && setLimits(kept)]);
}

const limitQueue: ReplCommand = {
  name: "limit-queue",
  topic: "queues",
  usage: "limit-queue QUEUE",
  help: "change the limits of a queue or a group",
  details: 'The value "none" lifts a limit, and "default" gives a group the default again.',
  example: "limit-queue mails --rate 100/1000",
  words: [1, 1],
  options: {
    "--group": { value: "ID", help: "limit this group, and not the whole queue" },
    "--each-group": { help: "set the default for all groups" },
    "--concurrency": { value: "N", help: "run at most N jobs at a time" },
    "--rate": { value: "N/MS", help: "start at most N jobs in MS milliseconds" },
  },
  complete: completeQueue,
  run: async ({ words: [name = ""], options }, context) => {
    const { client, signal, print } = context;
    const queue = client.queue(name);
    const group = options.get("--group");
    const changed = parseLimits(options);
    const isForEach = options.has("--each-group");
    if (group !== undefined && isForEach) throw invalidArgument("Give either --group or --each-group.");
    if (group !== undefined) await changeGroupLimits(name, group, changed, context);
    else if (hasDefault(changed)) throw invalidArgument('Only --group has a default. To lift a limit, give "none".');
    else await queue.setLimits(isForEach ? { group: changed } : changed, { signal });
    const all = await queue.getLimits({ signal });
    const limits = group === undefined ? all : ((await readGroup(name, group, context))?.limits ?? all.group ?? {});
    print(onOneLine(`limits of ${nameOfJobs(name, group)}: ${limitsText(limits) || "none"}`));
    return { queue: name, limits };
  },
};

const pauseCommand = (method: "pause" | "resume", help: string): ReplCommand => ({
  name: `${method}-queue`,
  topic: "queues",
  usage: `${method}-queue QUEUE`,
  help,
  details: "Workers get no jobs of a paused queue or group. Jobs can still be added.",
  example: `${method}-queue mails`,
  words: [1, 1],
  options: {
    ...GROUP_OPTION,
    ...(method === "pause" && { "--for": { value: "MS", help: "resume after MS milliseconds" } }),
  },
  complete: completeQueue,
  run: async ({ words: [queue = ""], options }, context) => {
    const { client, signal, print } = context;
    const group = options.get("--group");
    const time = options.get("--for");
    await client.queue(queue)[method]({
      ...(group !== undefined && { group }),
      ...(time !== undefined && { durationMs: parseInteger(time, "--for") }),
      signal,
    });
    const summary = await readQueue(queue, context);
    // Shows the stored end, because a call never shortens a pause.
    const { resumesAt = null } = (group === undefined ? summary : await readGroup(queue, group, context)) ?? {};
    const end = resumesAt === null ? "" : ` until ${timeText(resumesAt, context)}`;
    const warning = isUnused(summary)
      ? `${group === undefined ? ", which" : ". The queue"} has no jobs and no workers`
      : "";
    print(onOneLine(`${method}d ${nameOfJobs(queue, group)}${end}${warning}`));
    return { queue, group, isPaused: method === "pause", resumesAt };
  },
});

export const QUEUE_COMMANDS: readonly ReplCommand[] = [
  retryJob,
  retryJobs,
  promoteJob,
  cancelJob,
  removeJob,
  sendMessage,
  drainQueue,
  removeSchedule,
  limitQueue,
  pauseCommand("pause", "pause a queue or a group"),
  pauseCommand("resume", "resume a queue or a group"),
];
