/**
 * Nuxt and Vercel deploy only those files of a package that their tracer, @vercel/nft, finds in the code. The build
 * therefore names the files that no import leads to.
 *
 * Turbopack has its own tracer, which ignores these names. That is intended: it would copy a file without its imports.
 */

import * as path from "node:path";
import type { RenderedChunk } from "rolldown";
import type { ThreadFile } from "../../src/os/thread/files.ts";

/** The name in dist/ of each thread's file. `findThreadFile` looks for the files there. */
const THREADS: Readonly<Record<ThreadFile, string>> = {
  "join/thread/conclave-thread.ts": "chunks/conclave-thread",
  "join/one-host/conclave-host-thread.ts": "chunks/conclave-host-thread",
  "backends/postgres/conclave-postgres-thread.ts": "chunks/conclave-postgres-thread",
  "features/queue/worker/threads/conclave-job.ts": "chunks/conclave-job",
};

/** The inputs for the files of the threads, by their names in dist/. */
export const THREAD_ENTRIES = Object.fromEntries(
  Object.entries(THREADS).map(([source, name]) => [name, `./src/${source}`]),
);

/**
 * Returns the footer of a chunk: a function that lists the other files that the chunk needs. Nothing calls the
 * function. The tracer evaluates its paths and follows the imports of those files, but bundlers see only strings.
 */
export function listTracedFiles({ fileName, modules }: RenderedChunk, format: "esm" | "cjs"): string {
  const isStarted = (source: string): boolean =>
    Object.values(modules).some(({ code }) => code?.includes(`"${source}"`));
  const needed = Object.entries(THREADS).flatMap(([source, name]) => (isStarted(source) ? `${name}.js` : []));
  if (needed.length === 0) return "";
  const [ownFile, variable] = format === "cjs" ? [`require/${fileName}`, "__filename"] : [fileName, "import.meta.url"];
  return yieldPaths(needed.map((file) => `${variable} + "/${path.posix.relative(ownFile, file)}"`));
}

/**
 * Returns the footer of a dependency's copy. A tracer that does not know the condition `module-sync` finds only the
 * copy, although Node then loads the installed package.
 */
export const listInstalledFile = (name: string): string =>
  yieldPaths([`import.meta.url + "/../../installed/${name}.js"`]);

const yieldPaths = (paths: readonly string[]): string =>
  `function* tracedFiles() {\n${paths.map((one) => `\tyield ${one};\n`).join("")}}`;
