/** Rejects queues that were separate in Redis only because they were on different servers, or in different databases. */

import { isObject } from "../../base/codec/plain-value.ts";
import { invalidArgument } from "../../base/errors.ts";

const MAX_QUEUES = 10_000;
const LOOPBACK = /^(127\.0\.0\.1|\[?::1\]?)$/;

/** For each client, the database that each of its queues has named first. */
const databases = new WeakMap<object, Map<string, string>>();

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

/**
 * Remembers the database of a queue.
 *
 * @param client the client, or the object that will provide it
 * @throws ConclaveError `INVALID_ARGUMENT` if the queue was opened with another database before
 */
export function claimDatabase(client: object, queue: string, connection: unknown): void {
  // The stand-in of `redis-client.ts` has a function for each property, and names no database.
  if (typeof Object(connection).options === "function") return;
  const known = databases.get(client) ?? new Map<string, string>();
  databases.set(client, known);
  const database = identify(connection);
  if (known.get(queue) === database) return;
  if (known.has(queue)) {
    // The message names no connection, because a URL can contain a password.
    throw invalidArgument(
      `The queue "${queue}" is used with different connections to Redis. Conclave ignores \`connection\`, so these ` +
        "queues would share their jobs. If they are one queue, pass the same `connection` everywhere. Otherwise give " +
        "each its own `prefix`. Jobs that are already in Conclave stay with the old prefix.",
    );
  }
  if (known.size === MAX_QUEUES) known.delete(known.keys().next().value as string);
  known.set(queue, database);
}
