/**
 * Work queues as a replicated state machine. A client takes a job for a limited time, its visibility timeout. If the
 * client does not acknowledge the job in time, the job waits for another client. A job that has completed or failed
 * moves to the history. Clients that find no job wait on the leader, outside of this state.
 *
 * `state.ts` has the tables, `transition.ts` moves jobs between states, `groups.ts` decides which job starts next, and
 * `settle.ts` runs at the end of each command. The guide "How a queue works" explains the design.
 */

import { defineChanges, defineMachine } from "../../../machine/typed/definition.ts";
import type { QueueChange } from "../transitions.ts";
import { createQueueArgs } from "./arguments.ts";
import { consumerCommands } from "./attempts.ts";
import { bullmqCommands, bullmqQueries } from "./bullmq/commands.ts";
import { releaseWaitingParents } from "./bullmq/dependencies.ts";
import { deduplicationCommands } from "./deduplication.ts";
import { journalCommands, journalQueries } from "./journal.ts";
import { createQueueKinds } from "./kinds.ts";
import { waitForChildren } from "./late-children.ts";
import { logCommands, logQueries } from "./logs.ts";
import { manageCommands } from "./manage.ts";
import { metricsOf } from "./metrics.ts";
import { operationCommands } from "./operations.ts";
import { overview } from "./overview.ts";
import { producerCommands } from "./producers.ts";
import { queueQueries } from "./queries.ts";
import { outboxCommands, refuse } from "./receipts.ts";
import { scheduleCommands } from "./schedules.ts";
import { settling } from "./settle.ts";
import { type Context, State } from "./state.ts";
import { take } from "./take.ts";
import { wake } from "./wake.ts";

/** The state machine of `client.queue`, and of the backend for BullMQ. */
export const queues = defineMachine({
  name: "queues",
  key: "queue",
  state: () => new State(),
  timerCommands: [
    "wake",
    "jobExpired",
    "scheduleDue",
    "operationDue",
    "operationExpired",
    "deleteGarbage",
    "deduplicationExpired",
    "historyExpired",
    "historyFull",
  ],
  // More changes would be most of the state of an empty queue, and would slow each snapshot and takeover.
  changes: defineChanges<QueueChange>({ maxCount: 16_384 }),
  metrics: metricsOf,
  args: createQueueArgs(),
  kinds: createQueueKinds(),
  commands: settling(
    {
      ...producerCommands,
      ...outboxCommands,
      take,
      ...consumerCommands,
      ...manageCommands,
      ...operationCommands,
      ...scheduleCommands,
      ...deduplicationCommands,
      ...logCommands,
      ...journalCommands,
      ...bullmqCommands,
      waitForChildren,
      wake,

      deleteGarbage: (state: State, _: undefined, context: Context): void => state.garbage.deleteBatch(context),

      historyExpired(state: State, { queue, list }: { queue: string; list: string }, context: Context): void {
        state.history.expire(queue, list, context);
      },

      /** Needs no code of its own, because `settling` trims the history after every command. */
      historyFull(): void {},
    },
    releaseWaitingParents,
  ),
  queries: { ...queueQueries, ...logQueries, ...journalQueries, ...bullmqQueries, overview, refuseQuery: refuse },
});
