/** Clients that make invalid calls. Each ends with the documented code, and changes nothing. */

import { type ErrorCode, hasCode } from "../../../../src/base/errors.ts";
import { type Client, defineActor } from "../../../../src/client.ts";
import { join } from "../../../../src/join/index.ts";
import type { Worker } from "../../workload.ts";
import { Sum } from "./counter-workload.ts";
import { type CreateFeatureWorkload, isExpected } from "./feature.ts";

const KEY = "invalid";
const NODE = { id: "a", url: "ws://a:1" };

/** Passes what the compiler would reject. */
const untyped = (value: unknown): never => value as never;

function joinWith({ process }: Worker, config: object): Promise<unknown> {
  return join({ id: "a", dataDir: "/", environment: process.environment, config: { cluster: KEY, ...config } });
}

const CALLS: readonly (readonly [ErrorCode, (client: Client, worker: Worker) => unknown])[] = [
  ["INVALID_ARGUMENT", (client) => client.put(KEY, "", untyped({ timeoutMS: 1 }))],
  ["INVALID_ARGUMENT", (client) => client.put(`${KEY}\u{1F600}\ud800`, "")],
  ["INVALID_ARGUMENT", (client) => client.command(untyped(KEY))],
  ["INVALID_ARGUMENT", (client) => client.query(untyped(KEY))],
  ["INVALID_ARGUMENT", (client) => client.tryLock(KEY, { ttlMs: 1 })],
  ["INVALID_ARGUMENT", (client) => client.rateLimiter(KEY, { limit: 1, windowMs: 1 }).take("", 2)],
  ["INVALID_ARGUMENT", (client) => client.publish(KEY, { list: [new Map([[KEY, new Error(KEY)]])] })],
  ["INVALID_ARGUMENT", (client) => client.queue(KEY).push(null, { priority: -1 })],
  ["INVALID_ARGUMENT", (client) => client.queue(KEY).schedule(KEY, null, { cron: "61 * * * *" })],
  ["INVALID_ARGUMENT", (client) => client.queue(KEY).schedule(KEY, null, { cron: "0 0 12 ? * 2" })],
  ["INVALID_ARGUMENT", (client) => client.queue(KEY).schedule(KEY, null, { cron: "0 12 * * *", timeZone: "IST" })],
  ["INVALID_ARGUMENT", () => defineActor({ name: "", state: () => ({}), methods: {} })],
  ["INVALID_ARGUMENT", () => join(untyped({ machine: () => new Sum() }))],
  ["BUSY", (client) => client.queue(KEY, { maxBytes: 1 }).push({ list: [KEY] })],
  ["CONFIG_INVALID", (_, worker) => joinWith(worker, { nodes: [NODE, NODE] })],
  ["CONFIG_INVALID", (_, worker) => joinWith(worker, { nodes: [NODE], allowedOrigins: ["http://a/"] })],
  ["CONFIG_INVALID", (_, worker) => joinWith(worker, { nodes: [{ ...NODE, ulr: "" }] })],
];

export const createInvalidCallWorkload: CreateFeatureWorkload = ({ report }) => ({
  work: async (worker) => {
    const [code, call] = worker.prng.pick(CALLS);
    try {
      await call(worker.client, worker);
      report("invalid-rejected", `${call} succeeds`);
    } catch (error) {
      if (!hasCode(error, code) && !isExpected(error)) report("invalid-rejected", `${call} fails with ${error}`);
    }
  },
  finish: async ({ client }) => {
    const [entry, { waiting }] = await Promise.all([client.get(KEY), client.queue(KEY).getJobCounts()]);
    if (entry !== null || waiting > 0) report("invalid-rejected", "an invalid call has changed the state");
  },
});
