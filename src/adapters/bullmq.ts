/**
 * A backend for BullMQ 6. `Queue`, `Worker`, `QueueEvents` and `FlowProducer` then keep their jobs in Conclave's
 * queues.
 *
 * ```ts
 * import { setDefaultBackendFactory } from "bullmq";
 * import { join } from "conclave";
 * import { createBackend } from "conclave/adapters/bullmq";
 *
 * setDefaultBackendFactory(createBackend(() => join()));
 * ```
 *
 * The backend is one class in layers, each in a file of the folder `bullmq`: `connection.ts`, `getters.ts`,
 * `producer.ts`, `schedulers.ts`, and `backend.ts` for workers and events. `translate.ts` converts jobs and names.
 * `deferred.ts` holds calls back until the client is ready.
 */

import type { BackendFactory, RedisQueueBackend } from "bullmq";
import { checkOptions } from "../base/api/options.ts";
import { bindContext } from "../base/async/async-context.ts";
import type { Client } from "../features/client.ts";
import { QueueBackend } from "./bullmq/backend.ts";
import { checkClient, DeferredBackend, SharedClient } from "./bullmq/deferred.ts";
import { withVersionCheck } from "./bullmq/version.ts";

/** The options of `createBackend`. */
export interface BackendOptions {
  /**
   * For tests with fake timers: workers also end the delays that are over by `Date.now()`. Each idle worker then asks
   * the cluster for due jobs every 5 ms. Default false: only the cluster's clock ends delays.
   */
  readonly fakeTimers?: boolean | undefined;
}

/**
 * Returns a backend factory for `setDefaultBackendFactory`, or for the last argument of BullMQ's constructors.
 *
 * All of BullMQ's objects share the client, and do not use their option `connection`. A queue has its BullMQ name in
 * Conclave, or `prefix:name` if its prefix is not the default. BullMQ's constructors throw `INVALID_ARGUMENT` if one
 * queue gets connections to different databases.
 *
 * @param source a function that calls `join`, `connect` or `testCluster`. The backend calls it for the first of
 * BullMQ's objects, and closes its result after the last. If the function fails, the waiting calls get its error, and
 * the next call tries again. You can also pass a client, or a promise of a client, which the backend never closes
 *
 * @example
 * ```ts
 * import { Queue } from "bullmq";
 * import { createBackend } from "conclave/adapters/bullmq";
 *
 * const mails = new Queue("mails", { connection: {} }, createBackend(client));
 * await mails.add("welcome", { to: "ann@example.com" });
 * await mails.close();
 * ```
 *
 * @throws ConclaveError `NOT_SUPPORTED` for a BullMQ other than 6, and for a client of etcd, which has no queues;
 * `INVALID_ARGUMENT`, `CLOSED`
 */
export function createBackend(
  source: (() => Promise<Client | { readonly client: Client; close(): Promise<void> }>) | Client | Promise<Client>,
  options: BackendOptions = {},
): BackendFactory<RedisQueueBackend> {
  checkOptions("createBackend", options, { fakeTimers: "boolean?" });
  const { fakeTimers = false } = options;
  const client = toClient(source);
  const factory: BackendFactory = (name, ofObject, { withBlockingConnection: isWorker = false, blocking } = {}) => {
    const all = { ...ofObject, fakeTimers };
    if (!(client instanceof SharedClient)) return new QueueBackend(client, name, all, isWorker);
    const role = isWorker ? "worker" : blocking ? "listener" : "producer";
    return new DeferredBackend(client, name, all, role) as unknown as QueueBackend;
  };
  // `Queue` and `Worker<Data>` default to the type of Redis's backend, and would not compile with any other type.
  return withVersionCheck(factory) as BackendFactory<RedisQueueBackend>;
}

function toClient(source: Parameters<typeof createBackend>[0]): Client | SharedClient {
  if (typeof source === "function") return new SharedClient(bindContext(source));
  if ("then" in Object(source)) return new SharedClient(async () => ({ client: await source, close: async () => {} }));
  checkClient(source as Client);
  return source as Client;
}
