/** Traces programs with @vercel/nft, which decides for Nuxt and Vercel which files they deploy. */

import { cpSync } from "node:fs";
import * as path from "node:path";
import { EXPORTS } from "../../scripts/release/entries.ts";
import { installProject, writeFiles } from "../deployments/project.ts";
import { pinned } from "../support/tested-versions.ts";
import { createProject, run } from "./packed.ts";

/** The bodies of the programs, in which `load` stands for `import` or `require`. Each program prints its results. */
const PROGRAMS = {
  entries: `
    ${Object.keys(EXPORTS)
      .map((entry) => `load("conclave${entry.slice(1)}");`)
      .join("\n")}
    const cluster = await (load("conclave/testing")).testCluster();
    console.log(await cluster.client.counter("visits").add());
    await cluster.close();`,
  nodes: `
    const { join } = load("conclave");
    const url = process.argv[2];
    for (const options of [{ id: "a", peers: { a: url }, dataDir: "data" }, { oneHost: true }]) {
      const node = await join({ ...options, thread: true });
      await useJobs(node.client);
      await node.close();
    }`,
  client: `
    const client = await (load("conclave/client")).connect({ nodes: [process.argv[2]] });
    await useJobs(client);
    await client.close();`,
  postgres: `
    const storage = (load("conclave/postgres")).postgres(process.argv[2]);
    const node = await (load("conclave")).join({ storage, thread: true });
    await useJobs(node.client);
    await node.close();`,
};

/** Uses a thread for jobs, and a cron expression, whose code is loaded late. */
const USE_JOBS = `
  async function useJobs(client) {
    const queue = client.queue("numbers");
    await queue.schedule("yearly", 1, { cron: "0 0 1 1 *" });
    const worker = queue.work(square);
    console.log(await queue.result(await queue.push(7)));
    await worker.close();
  }`;

const FORMATS = {
  mjs: { load: "await import(", square: 'new URL("./square.mjs", import.meta.url)' },
  cjs: { load: "require(", square: 'require("node:url").pathToFileURL(__dirname + "/square.mjs")' },
};

export type TracedProgram = `${keyof typeof PROGRAMS}.${keyof typeof FORMATS}`;

const SOURCES = Object.fromEntries(
  Object.entries(PROGRAMS).flatMap(([name, body]) =>
    Object.entries(FORMATS).map(([format, { load, square }]) => [
      `${name}.${format}`,
      `const square = ${square}; ${USE_JOBS}\n(async () => { ${body.replaceAll("load(", load)} })();`,
    ]),
  ),
);

/** Also records the paths that the tracer looks for, so that the result does not depend on the files of this host. */
const TRACER = `
  import { stat } from "node:fs/promises";
  import { nodeFileTrace } from "@vercel/nft";

  const [cache, traces] = [{}, {}];
  for (const program of process.argv.slice(2)) {
    const searched = [];
    const record = (file) => (searched.push(file), stat(file).catch(() => null));
    const options = { base: "/", processCwd: process.cwd(), cache, stat: record };
    const { fileList, warnings } = await nodeFileTrace([program], options);
    const files = [...fileList].map((file) => "/" + file);
    traces[program] = { files, searched, warnings: [...warnings].map(({ message }) => message) };
  }
  console.log(JSON.stringify(traces));`;

interface Trace {
  readonly files: readonly string[];
  /** The paths that the tracer looked for, unless an earlier trace has analyzed the same code. */
  readonly searched: readonly string[];
  readonly warnings: readonly string[];
}

export interface Traced {
  readonly project: string;
  readonly traces: Readonly<Record<TracedProgram, Trace>>;
}

/** Installs the package, and traces each program separately. */
export async function tracePrograms(): Promise<Traced> {
  const project = await installProject("traced", { packages: pinned("@vercel/nft", "pg") });
  writeFiles(project, { ...SOURCES, "square.mjs": "export default (job) => job.data ** 2;", "trace.mjs": TRACER });
  return { project, traces: JSON.parse(await run(process.execPath, ["trace.mjs", ...Object.keys(SOURCES)], project)) };
}

/** Copies the traced files of a program to an empty folder, and runs it there. @returns the lines of its output */
export async function runTraced({ project, traces }: Traced, program: TracedProgram, url = ""): Promise<string[]> {
  const copy = createProject(`traced-${program}`);
  for (const file of traces[program].files) cpSync(file, path.join(copy, path.relative(project, file)));
  return (await run(process.execPath, [program, url], copy)).trim().split("\n");
}
