/**
 * Clients that send random commands directly to the machine of queues. This covers the commands that only the adapter
 * for BullMQ uses, because BullMQ itself has real timers, and can't run in a simulation.
 */

import { hasCode } from "../../../../../src/base/errors.ts";
import { queues } from "../../../../../src/features/queue/machine/machine.ts";
import { translateRejections } from "../../../../../src/features/shared/rejections.ts";
import type { Worker } from "../../../workload.ts";
import { type CreateFeatureWorkload, isExpected } from "../feature.ts";
import { CommandChecker } from "./checker.ts";
import { runJobs, stopAdding } from "./last-commands.ts";
import { QUEUES, RandomCommands, type Send } from "./random-commands.ts";

/** An operation sends several sequences at once, so that one commit has several commands. */
const SEQUENCES = 4;
const COMMANDS_PER_SEQUENCE = 5;
/** Keeps the snapshots small, and the checks fast. */
const MAX_JOBS = 25;

function senderOf({ client }: Worker): Send {
  const machine = client.machine(queues);
  return ((name: keyof typeof machine, args: unknown) =>
    translateRejections((machine[name] as (args: unknown) => Promise<unknown>)(args))) as Send;
}

async function obliterate(send: Send, queue: string): Promise<void> {
  await send("pause", { queue, durationMs: 1_000 });
  while ((await send("obliterate", { queue, force: true })) === "more");
}

export const createQueueCommandWorkload: CreateFeatureWorkload = (context) => {
  new CommandChecker(context.report, context.transitions);
  const commands = new RandomCommands(context.prng);
  return {
    async work(worker) {
      const send = senderOf(worker);
      const queue = worker.prng.pick(QUEUES);
      const jobs = Object.values(await send("counts", { queue })).reduce((sum, count) => sum + count);
      if (jobs > MAX_JOBS) await obliterate(send, queue);
      const sendSequence = async (): Promise<void> => {
        for (let i = 0; i < COMMANDS_PER_SEQUENCE; i++) {
          await commands.sendOne(worker.prng, send, context.log.latestTimeMs).catch((error: unknown) => {
            if (!hasCode(error, "INVALID_ARGUMENT", "JOB_NOT_FOUND")) throw error;
          });
        }
      };
      // Waits for all sequences, so that none of them adds jobs after the operation has ended.
      const ends = await Promise.allSettled(Array.from({ length: SEQUENCES }, sendSequence));
      const errors = ends.flatMap((end) => (end.status === "rejected" ? [end.reason] : []));
      if (errors.length > 0) throw errors.find((error) => !isExpected(error)) ?? errors[0];
    },
    async findUnreleased(worker) {
      await stopAdding(senderOf(worker));
      return runJobs(senderOf(worker), context.log.loggedAt);
    },
  };
};
