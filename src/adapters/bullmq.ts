/**
 * A backend for BullMQ 6. `Queue`, `Worker`, `QueueEvents` and `FlowProducer` then keep their jobs in Conclave's
 * queues.
 *
 * ```ts
 * import { setDefaultBackendFactory } from "bullmq";
 * import { createBackend } from "conclave/adapters/bullmq";
 *
 * setDefaultBackendFactory(createBackend(client));
 * ```
 *
 * The backend is one class in layers, each in a file of the folder `bullmq`: `connection.ts`, `getters.ts`,
 * `producer.ts`, `schedulers.ts`, and `backend.ts` for workers and events. `translate.ts` converts jobs and names.
 */

import type { BackendFactory, RedisQueueBackend } from "bullmq";
import type { Client } from "../features/client.ts";
import { ConclaveError, invalidArgument } from "../platform/errors.ts";
import { checkOptions } from "../platform/options.ts";
import { Backend } from "./bullmq/backend.ts";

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
 * All of BullMQ's objects share the client, and do not use their option `connection`. Closing them leaves the client
 * open. A queue has its BullMQ name in Conclave, or `prefix:name` if its prefix is not the default.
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
 * @throws ConclaveError `NOT_SUPPORTED` for a client of etcd, which has no queues; `INVALID_ARGUMENT`
 */
export function createBackend(client: Client, options: BackendOptions = {}): BackendFactory<RedisQueueBackend> {
  checkOptions("createBackend", options, { fakeTimers: "boolean?" });
  const { fakeTimers = false } = options;
  if (typeof client?.lock !== "function") {
    throw invalidArgument(
      "createBackend needs a client: pass `(await join()).client`, or the result of `await connect()`.",
    );
  }
  if (client.queueContext === undefined) {
    throw new ConclaveError(
      "NOT_SUPPORTED",
      "A client of etcd has no queues. Use `join`, or `connect` to Conclave's nodes.",
    );
  }
  const factory: BackendFactory = (name, ofObject, role = {}) =>
    new Backend(client, name, { ...ofObject, fakeTimers }, role.withBlockingConnection === true);
  // `Queue` and `Worker<Data>` default to the type of Redis's backend, and would not compile with any other type.
  return factory as BackendFactory<RedisQueueBackend>;
}
