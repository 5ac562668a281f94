/** Finds queues that were separate in Redis only because they were on different servers, or in different databases. */

import { isObject } from "../../base/codec/plain-value.ts";
import type { QueueClientOptions } from "../../features/queue/context.ts";

/** The message names no connection, because a URL can contain a password. */
export const SHARES_JOBS =
  "This name is used with different connections to Redis. Conclave ignores `connection`, so these queues now share " +
  "their jobs. To keep them apart, give each its own `prefix` once no job waits, because jobs keep their prefix. " +
  "If they are one queue, pass the same `connection`.";

const MAX_QUEUES = 10_000;
const LOOPBACK = /^(127\.0\.0\.1|\[?::1\]?)$/;

/** For each client, the database that each of its queues has named first. */
const databases = new WeakMap<QueueClientOptions, Map<string, string>>();

const fieldsOf = (value: unknown): Record<string, unknown> => (isObject(value) ? { ...value } : {});

function parseUrl(url: unknown): Record<string, unknown> {
  if (typeof url !== "string" || !URL.canParse(url)) return {};
  const { hostname, port, pathname } = new URL(url);
  return { host: hostname, ...(port !== "" && { port }), ...(pathname.length > 1 && { db: pathname.slice(1) }) };
}

/** Returns a string that is equal for connections to one database: options, or clients of ioredis or node-redis. */
function identify(connection: unknown): string {
  const { options = connection, startupNodes } = Object(connection);
  const given = fieldsOf(options);
  const all = { ...given, ...fieldsOf(given["socket"]), ...parseUrl(given["url"]) };
  const { host, port, path, sentinels, name, db, database } = all;
  const address = `${String(host ?? "localhost").replace(LOOPBACK, "localhost")}:${port ?? 6379}`;
  return JSON.stringify([
    startupNodes ?? (sentinels ? [sentinels, name] : (path ?? address)),
    Number(db ?? database ?? 0),
  ]);
}

/** Remembers the database of a queue. Returns false if the queue was opened with another database before. */
export function claimDatabase(client: QueueClientOptions, queue: string, connection: unknown): boolean {
  const known = databases.get(client) ?? new Map<string, string>();
  databases.set(client, known);
  const database = identify(connection);
  if (known.has(queue)) return known.get(queue) === database;
  if (known.size === MAX_QUEUES) known.delete(known.keys().next().value as string);
  known.set(queue, database);
  return true;
}
