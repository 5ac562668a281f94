/** Starts a worker thread for the jobs of a queue. */

import { Worker } from "node:worker_threads";
import type { ProgramThread } from "../../base/environment.ts";
import { ConclaveError, messageOf } from "../../base/errors.ts";
import { findThreadFile } from "./files.ts";
import { getNetworkDefaults } from "./network-defaults.ts";

/**
 * Starts a thread with the flags and environment variables of the program, because it runs the program's code. Its
 * `workerData` is the program's `NetworkDefaults`.
 *
 * @throws ConclaveError `NOT_SUPPORTED`
 */
export function startJobThread(): ProgramThread {
  try {
    // `--input-type` is valid only with `node --eval`, so Node would reject it for the thread's file.
    const options = process.execArgv.some((flag) => flag.startsWith("--input-type")) ? { execArgv: [] } : {};
    const file = findThreadFile("features/queue/worker/threads/conclave-job.ts");
    // Avoid `new Worker`, because bundlers would try to bundle its file.
    const worker: object = Reflect.construct(Worker, [file, { ...options, workerData: getNetworkDefaults() }]);
    return worker as ProgramThread;
  } catch (cause) {
    const remedy = "Threads need Conclave as an installed package, outside of bundles.";
    throw new ConclaveError("NOT_SUPPORTED", `No thread for jobs can start: ${messageOf(cause)}. ${remedy}`, { cause });
  }
}
