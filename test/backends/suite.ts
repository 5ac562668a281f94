/** The shared suite: all features, and the backends on which a program behaves the same. */

import type { Suite } from "../support/suite.ts";
import type { Body, Feature, OpenStore, TestOptions } from "./feature.ts";
import { backups, status, tokens } from "./features/administration.ts";
import { bullmq } from "./features/bullmq.ts";
import { croner, nestjsSchedule, nodeCron } from "./features/cron-adapters.ts";
import { counters, expiry, keys, settings, transactions, watches } from "./features/keys.ts";
import { leases, registry } from "./features/leases.ts";
import { barriers, elections, locks, once, runSingleton } from "./features/locks.ts";
import { presence, socketIo, topics } from "./features/messages.ts";
import { commandSpans, keyv, lockSpans, redlock } from "./features/other-adapters.ts";
import { actors, stateMachine } from "./features/programs.ts";
import { queueFlows, queueGroups, queueSchedules, queues } from "./features/queues.ts";
import { expressRateLimit, fastifyRateLimit, rateLimiterFlexible, rateLimits } from "./features/rate-limits.ts";
import { values } from "./features/values.ts";
import { queueWorkers } from "./features/workers.ts";

/** In the order of the table. */
export const FEATURES: readonly Feature[] = [
  ...[keys, transactions, watches, expiry, counters, settings, values],
  ...[locks, elections, runSingleton, leases, registry, once, rateLimits],
  ...[queues, queueGroups, queueFlows, queueSchedules, queueWorkers, bullmq],
  ...[barriers, actors, stateMachine, topics, presence, tokens, backups, status],
  ...[croner, nodeCron, nestjsSchedule, keyv, expressRateLimit, fastifyRateLimit, rateLimiterFlexible],
  ...[redlock, socketIo, lockSpans, commandSpans],
];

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
    ...[queues, queueGroups, queueFlows, queueSchedules, queueWorkers, bullmq],
    ...[barriers, actors, stateMachine, topics, presence, tokens, backups, status],
    ...[socketIo, commandSpans],
  ],
};

const withoutLinks = (markdown: string): string => markdown.replace(/\[([^\]]+)\]\([^)]+\)/g, "$1");

/** Adds the tests of all features. @param add gets whether the test needs real time */
export function addSharedTests({ lacks }: Backend, add: (isReal: boolean) => Suite["slow"], open: OpenStore): void {
  for (const feature of FEATURES) {
    const test = (name: string, body: Body, { setup = {}, isReal = false }: TestOptions = {}): void =>
      add(isReal)(`${withoutLinks(feature.title)}: ${name}`, async () => {
        // A body that takes only the clients has no `killLeader`.
        await using store = await open(setup, body.length > 1);
        await body(store.clients, store, open);
      });
    if (!lacks.includes(feature)) feature.addTests(test);
    else if (feature.ifMissing !== undefined) test("this backend does not have the feature", feature.ifMissing);
    else throw new Error(`${feature.title} needs ifMissing, because a backend lacks it`);
  }
}
