/** Commands that retry and remove jobs, and pause queues. */

import { onOneLine } from "../../../platform/codec/escape.ts";
import { ConclaveError, invalidArgument } from "../../../platform/errors.ts";
import type { ConsoleCommand, ConsoleContext } from "./command.ts";
import { completeJob, completeQueue, isUnused, readQueue } from "./queue-listings.ts";

/** The jobs that are retried at the same time. */
const BATCH = 200;

interface JobChange extends Pick<ConsoleCommand, "name" | "aliases" | "help" | "complete"> {
  /** The word for the result, such as "removed". */
  readonly done: string;
  /** Says which jobs the command can change. */
  readonly rule: string;
  change(queue: string, id: string, context: ConsoleContext): Promise<boolean>;
}

const jobCommand = ({ done, rule, change, ...command }: JobChange): ConsoleCommand => ({
  ...command,
  usage: `${command.name} QUEUE ID`,
  words: [2, 2],
  run: async ({ words: [queue = "", id = ""] }, context) => {
    const { client, signal, print } = context;
    if (await change(queue, id, context)) {
      print(onOneLine(`${done} job ${id} of ${queue}`));
      return { queue, id };
    }
    const job = await client.queue(queue).getJob(id, { signal });
    throw invalidArgument(job === null ? `"${queue}" has no job "${id}".` : `Job "${id}" is ${job.state}. ${rule}`);
  },
});

const retryJob = jobCommand({
  name: "retry-job",
  help: "run a failed job again, with all of its attempts",
  complete: completeJob(["failed"]),
  done: "retried",
  rule: "Only failed jobs are retried.",
  change: (queue, id, { client, signal }) => client.queue(queue).retry(id, { signal }),
});

const retryJobs: ConsoleCommand = {
  name: "retry-jobs",
  usage: "retry-jobs QUEUE [--name NAME]",
  help: "retry all failed jobs of a queue, or those with this name",
  words: [1, 1],
  options: { "--name": "the name of jobs" },
  complete: completeQueue,
  run: async ({ words: [queue = ""], options }, { client, signal, print }) => {
    const jobs = client.queue(queue);
    const name = options.get("--name");
    const request = { limit: Number.POSITIVE_INFINITY, isBrief: true, signal, ...(name !== undefined && { name }) };
    // They are all listed first, so that a job that fails again is not retried again. The oldest is the last.
    const ids = (await jobs.getJobs({ state: "failed", ...request })).map(({ id }) => id).reverse();
    let retried = 0;
    for (let i = 0; i < ids.length; i += BATCH) {
      const results = await Promise.allSettled(ids.slice(i, i + BATCH).map((id) => jobs.retry(id, { signal })));
      retried += results.filter((one) => one.status === "fulfilled" && one.value).length;
      const error = results.find((one) => one.status === "rejected")?.reason;
      if (error === undefined) continue;
      if (!(error instanceof ConclaveError)) throw error;
      throw new ConclaveError(error.code, `Stopped after ${retried} of ${ids.length} jobs. ${error.message}`);
    }
    print(onOneLine(`retried ${retried} ${retried === 1 ? "job" : "jobs"} of ${queue}`));
    return { queue, retried };
  },
};

const promoteJob = jobCommand({
  name: "promote-job",
  help: "end the delay of a job now",
  complete: completeJob(["delayed"]),
  done: "promoted",
  rule: "Only delayed jobs are promoted.",
  change: (queue, id, { client, signal }) => client.queue(queue).promote(id, { signal }),
});

const removeJob = jobCommand({
  name: "remove-job",
  aliases: ["remove-job"],
  help: "delete a job that is not active",
  complete: completeJob(["failed", "waiting", "delayed", "completed"]),
  done: "removed",
  rule: "A job can't be removed while a worker has it, or while it is the next one of a schedule.",
  change: (queue, id, { client, signal }) => client.queue(queue).remove(id, { signal }),
});

const pauseCommand = (method: "pause" | "resume", help: string): ConsoleCommand => ({
  name: `${method}-queue`,
  usage: `${method}-queue QUEUE`,
  help,
  words: [1, 1],
  complete: completeQueue,
  run: async ({ words: [queue = ""] }, context) => {
    const { client, signal, print } = context;
    await client.queue(queue)[method]({ signal });
    const warning = isUnused(await readQueue(queue, context)) ? ", which has no jobs and no workers" : "";
    print(onOneLine(`${method}d ${queue}${warning}`));
    return { queue, isPaused: method === "pause" };
  },
});

export const QUEUE_COMMANDS: readonly ConsoleCommand[] = [
  retryJob,
  retryJobs,
  promoteJob,
  removeJob,
  pauseCommand("pause", "give workers no further jobs of a queue; jobs can still be added"),
  pauseCommand("resume", "give workers the jobs of a paused queue again"),
];
