/** Erases a group. `machine/purge.ts` has the command, and explains its passes. */

import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { waitAtMost, withTimeout } from "../../../base/async/wait.ts";
import { invalidArgument } from "../../../base/errors.ts";
import type { SignalOptions } from "../../../client/options.ts";
import { translateRejections } from "../../shared/rejections.ts";
import type { QueueClientOptions } from "../context.ts";
import type { EndingJob, PurgePosition, PurgeRequest, PurgeResponse } from "../machine/purge.ts";
import { type PurgeOptions, toId } from "../options.ts";
import { toContinuation } from "../repetition.ts";
import { finishOperation } from "./batches.ts";
import type { JobReader } from "./reader.ts";

type OfGroup = Omit<PurgeRequest, "after">;
type Pass = Pick<PurgeResponse, "isDone" | "deleted" | "cancelled" | "ending">;
type Reader = Pick<JobReader<unknown>, "waitWhile">;

const UNFINISHED = ["active", "waiting", "delayed", "waiting-children"] as const;
const RESUME_INTERVAL_MS = 10_000;
const NOT_ERASED =
  "The group is only partly erased, and may be paused. Its started jobs have to end first, and their undos need a " +
  "worker and a queue that is not paused. `getJobs` shows the jobs that are left. Call `purge` again.";

/** Returns the number of deleted jobs. */
export function purgeGroup(
  client: QueueClientOptions,
  reader: Reader,
  queue: string,
  options: PurgeOptions,
): Promise<number> {
  const group = toId(options.group);
  if (group === "") throw invalidArgument("The `group` of queue.purge must not be empty.");
  const erase = (signal: AbortSignal | undefined) =>
    translateRejections(runPasses(client, reader, { queue, group }, signal ? { signal } : {}));
  return withTimeout(client.environment.clock, options, `the purge of the group "${group}"`, erase, NOT_ERASED);
}

async function runPasses(
  client: QueueClientOptions,
  reader: Reader,
  of: OfGroup,
  options: SignalOptions,
): Promise<number> {
  for (let count = 0; ;) {
    const { isDone, deleted, cancelled, ending } = await runPass(client, of, options);
    count += deleted;
    if (isDone) return count;
    // A change can move other jobs behind the pass, and those must not start when the pause ends.
    if (deleted + cancelled > 0) continue;
    // A job that is not active has to start again, to be undone. Otherwise the pause stays, for jobs that come late.
    const mustResume = ending.some(({ isActive }) => !isActive);
    const waitForEnds = async (): Promise<void> => {
      for (const { id, serial } of ending)
        await reader.waitWhile(mustResume ? UNFINISHED : ["active"], id, serial, options.signal);
    };
    await (mustResume ? resumeUntil(client, of, waitForEnds, options) : waitForEnds());
  }
}

/** Ends the group's pause again and again during a wait, because another purge can pause the group, and then fail. */
async function resumeUntil(client: QueueClientOptions, of: OfGroup, wait: () => Promise<void>, options: SignalOptions) {
  const { environment, machine } = client;
  const resume = () => retryUntilAvailable(environment, () => machine().resume(of, options), options.signal);
  await resume();
  let isOver = false;
  const waiting = wait();
  const settled = Promise.allSettled([waiting]).then(() => {
    isOver = true;
  });
  for (;;) {
    await waitAtMost(environment.clock, RESUME_INTERVAL_MS, settled);
    if (isOver) return waiting;
    await resume();
  }
}

async function runPass(client: QueueClientOptions, of: OfGroup, options: SignalOptions): Promise<Pass> {
  const machine = client.machine();
  const ending: EndingJob[] = [];
  let deleted = 0;
  let cancelled = 0;
  for (let after: PurgePosition | null = null; ;) {
    const request: PurgeRequest = { ...of, after };
    const response = await client.callOrder.start(of.queue, options, () => machine.purge(request, options));
    const { isDone, next, cancellation } = response;
    deleted += response.deleted;
    cancelled += response.cancelled;
    ending.push(...response.ending);
    if (cancellation?.schedule)
      await machine.continueSchedule(await toContinuation(of.queue, cancellation.schedule), options);
    else if (cancellation) await finishOperation(machine, of.queue, cancellation, options);
    if (next === null) return { isDone, deleted, cancelled, ending };
    after = next;
  }
}
