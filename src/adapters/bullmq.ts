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
import { queuesByClient } from "../features/queue/context.ts";
import { ConclaveError, invalidArgument } from "../platform/errors.ts";
import { Backend } from "./bullmq/backend.ts";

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
export function createBackend(client: Client): BackendFactory<RedisQueueBackend> {
  if (typeof client?.lock !== "function") {
    throw invalidArgument(
      "createBackend needs a client: pass `(await join()).client`, or the result of `await connect()`.",
    );
  }
  if (queuesByClient.get(client) === undefined) {
    throw new ConclaveError(
      "NOT_SUPPORTED",
      "A client of etcd has no queues. Use `join`, or `connect` to Conclave's nodes.",
    );
  }
  const factory: BackendFactory = (name, options, role = {}) =>
    new Backend(client, name, options, role.withBlockingConnection === true);
  // `Queue` and `Worker<Data>` default to the type of Redis's backend, and would not compile with any other type.
  return factory as BackendFactory<RedisQueueBackend>;
}
