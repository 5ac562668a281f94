/**
 * The commands and queries for job libraries that bring their own rules, as BullMQ does through its adapter. Their jobs
 * are ordinary jobs of ordinary queues: every other command applies to them, and these commands apply to every job.
 *
 * `client.queue` does not offer these calls, because most of them trade one of its guarantees for flexibility.
 */

import { readQueries } from "../inspect.ts";
import { seriesCommands, seriesQueries } from "../series.ts";
import { add } from "./add.ts";

export const primitiveCommands = { add, ...seriesCommands };
export const primitiveQueries = { ...readQueries, ...seriesQueries };
