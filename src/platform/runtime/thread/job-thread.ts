/** Starts a worker thread for the jobs of a queue. */

import process from "node:process";
import { fileURLToPath } from "node:url";
import { Worker } from "node:worker_threads";
import { ConclaveError, messageOf } from "../../errors.ts";
import type { ProgramThread } from "../environment.ts";

/**
 * Starts a thread with the flags and environment variables of the program, because it runs the program's code.
 *
 * @throws ConclaveError `NOT_SUPPORTED`
 */
export function startJobThread(): ProgramThread {
  try {
    // `--input-type` is valid only with `node --eval`, so Node would reject it for the thread's file.
    const options = process.execArgv.some((flag) => flag.startsWith("--input-type")) ? { execArgv: [] } : {};
    // Avoid `new Worker`, because bundlers would try to bundle its file.
    const worker: object = Reflect.construct(Worker, [findFile(), options]);
    return worker as ProgramThread;
  } catch (cause) {
    throw new ConclaveError("NOT_SUPPORTED", `No thread for jobs can start: ${messageOf(cause)}`, { cause });
  }
}

/**
 * Returns the path of the thread's file. It avoids `new URL("./file", import.meta.url)`, because bundlers would copy
 * that file without its imports, or fail.
 */
function findFile(): string {
  const url = (import.meta as { readonly url?: string }).url ?? "";
  const [, sources] = /^(file:.*)\/platform\/runtime\/thread\/[^/]*\.ts(\?.*)?$/.exec(url) ?? [];
  // The build for `require` uses the ES module too.
  const [, built] = /^(file:.*\/dist)(\/require)?\/chunks\/[^/]*$/.exec(url) ?? [];
  if (sources !== undefined) return fileURLToPath(`${sources}/features/queue/worker/threads/conclave-job.ts`);
  if (built !== undefined) return fileURLToPath(`${built}/chunks/conclave-job.js`);
  throw new Error("Conclave is not loaded from its files. Install it as a package, and keep it out of bundles.");
}
