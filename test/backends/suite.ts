/** The shared suite: all features, and the backends on which a program behaves the same. */

import type { Feature } from "./feature.ts";
import { backups, status, tokens } from "./features/administration.ts";
import { bullmq } from "./features/bullmq.ts";
import { croner, nestjsSchedule, nodeCron } from "./features/cron-adapters.ts";
import { presence, topics } from "./features/messages.ts";
import { commandSpans, keyv, lockSpans, redlock } from "./features/other-adapters.ts";
import { actors, stateMachine } from "./features/programs.ts";
import { queueFlows, queueGroups, queueSchedules, queues } from "./features/queues.ts";
import { expressRateLimit, fastifyRateLimit, rateLimiterFlexible } from "./features/rate-limit-adapters.ts";
import { socketIo } from "./features/socket.io.ts";
import { queueWorkers } from "./features/workers.ts";
import { OWN_FEATURES } from "./own-features.ts";

/** In the order of the table. */
export const ADAPTERS: readonly Feature[] = [
  bullmq,
  croner,
  nodeCron,
  nestjsSchedule,
  keyv,
  expressRateLimit,
  fastifyRateLimit,
  rateLimiterFlexible,
  redlock,
  socketIo,
  lockSpans,
  commandSpans,
];

export const FEATURES = [...OWN_FEATURES, ...ADAPTERS];

export interface Backend {
  /** The head of its column in the table, as Markdown. */
  readonly title: string;
  readonly lacks: readonly Feature[];
}

export const EMBEDDED: Backend = { title: "[embedded nodes](choose-a-deployment.md)", lacks: [] };

export const POSTGRES: Backend = { title: "[PostgreSQL](use-postgresql.md)", lacks: [stateMachine] };

export const ETCD: Backend = {
  title: "[etcd](use-etcd.md)",
  lacks: [
    queues,
    queueGroups,
    queueFlows,
    queueSchedules,
    queueWorkers,
    bullmq,
    actors,
    stateMachine,
    topics,
    presence,
    tokens,
    backups,
    status,
    socketIo,
    commandSpans,
  ],
};
