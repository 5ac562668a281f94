/**
 * Stands in for the client that BullMQ's backend for Redis offers. It supports only what bull-board needs: `info`, without
 * which its page becomes blank, and `clientList`, with which it warns of a queue that has no workers.
 */

import { programTimeMs } from "../../base/async/clock.ts";
import type { Client } from "../../features/client.ts";
import { notSupported } from "./errors.ts";

/** Returns the figures of the leader in the format of Redis's `INFO`. The uptime is the time since its election. */
async function readInfo(client: Client): Promise<string> {
  const nodes = (await client.cluster.status()).flatMap((report) => ("error" in report ? [] : [report]));
  const node = nodes.find(({ role }) => role === "leader") ?? nodes[0];
  const fields = {
    redis_version: `Conclave ${node?.version ?? "(not reachable)"}`,
    uptime_in_seconds: node === undefined ? 0 : Math.max(0, Math.floor((programTimeMs() - node.roleSince) / 1_000)),
    used_memory: node?.stateBytes,
    used_memory_peak: 0, // Not measured, but bull-board needs a number.
    maxmemory: node?.quotaBytes,
    connected_clients: node?.sessions,
  };
  return Object.entries(fields)
    .map(([name, value]) => `${name}:${value ?? 0}\r\n`)
    .join("");
}

/** Libraries read these properties to tell a promise, a Redis Cluster and a closed connection from a client. */
const PROBED: readonly unknown[] = ["then", "nodes", "status"];

/** @param clientList lists the connections of one queue, in the format of Redis's `CLIENT LIST` */
export function createRedisClient(client: Client, clientList: () => Promise<string>): object {
  const refuse = (name: string) => () => {
    const alternative = "Call the methods of the queue, or use Conclave's client for keys and locks.";
    throw notSupported(`\`${name}\` of a client of Redis`, alternative);
  };
  return new Proxy(
    { info: () => readInfo(client), clientList },
    {
      get: (target, name) =>
        name in target || typeof name === "symbol" || PROBED.includes(name) ? Reflect.get(target, name) : refuse(name),
    },
  );
}
