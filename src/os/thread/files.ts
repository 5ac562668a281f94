/**
 * Finds the files that the worker threads of this package run. It avoids `new URL("./file", import.meta.url)`, because
 * bundlers would copy such a file without its imports, or fail. `scripts/release/tracing.ts` names the files for tools
 * that collect the files of a deployment.
 */

import { fileURLToPath } from "node:url";

/** The entry file of a thread, as a path in `src`. The build writes it to `dist/chunks`, under the same name. */
export type ThreadFile =
  | "join/thread/conclave-thread.ts"
  | "join/one-host/conclave-host-thread.ts"
  | "backends/postgres/conclave-postgres-thread.ts"
  | "features/queue/worker/threads/conclave-job.ts";

const SOURCES = /^(file:.*)\/os\/thread\/[^/]*\.ts(\?.*)?$/;
const BUILD = /^(file:.*\/dist)(\/require)?\/chunks\/[^/]*$/;

// CommonJS bundles have no `import.meta.url`.
const getOwnUrl = (): string => (import.meta as { readonly url?: string }).url ?? "";

/** Whether this is the build for `require`, which Jest loads. */
export const isCommonJsBuild = (): boolean => BUILD.exec(getOwnUrl())?.[2] !== undefined;

/**
 * Returns the path of a thread's file. The file is an ES module, also in the build for `require`.
 *
 * @throws Error if this package is not loaded from its own files
 */
export function findThreadFile(file: ThreadFile): string {
  const [, sources] = SOURCES.exec(getOwnUrl()) ?? [];
  if (sources !== undefined) return fileURLToPath(`${sources}/${file}`);
  const [, dist] = BUILD.exec(getOwnUrl()) ?? [];
  if (dist !== undefined) return fileURLToPath(`${dist}/chunks/${file.replace(/^.*\/(.*)\.ts$/, "$1.js")}`);
  throw new Error("Conclave is not loaded from its files, as in a bundle");
}
