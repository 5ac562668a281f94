/**
 * Runs the ceiling: a program that replicates and flushes data without consensus. Its speed is an upper limit for a
 * cluster on this host.
 */

import { type ChildProcess, spawn } from "node:child_process";
import { existsSync, mkdirSync } from "node:fs";
import { rm } from "node:fs/promises";
import * as path from "node:path";
import * as v from "valibot";
import { invalidArgument } from "../../src/base/errors.ts";
import { runtimeArguments } from "../../src/tools/cli/processes/child.ts";
import { type Failure, failed } from "./failure.ts";
import type { Figures } from "./job.ts";
import type { CeilingResult } from "./results.ts";
import { rounded } from "./samples.ts";
import { COUNTERPARTS } from "./workloads.ts";

const figuresSchema = v.looseObject({ ops: v.number(), p50_ms: v.number(), p99_ms: v.number() });
const resultSchema = v.looseObject(Object.fromEntries(COUNTERPARTS.map((name) => [name, figuresSchema])));

export interface CeilingOptions {
  readonly file: string;
  readonly nodes: number;
  readonly valueBytes: number;
  /** The folder for its data, which is created, and removed at the end. */
  readonly folder: string;
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkCeiling(file: string): void {
  if (!existsSync(file)) throw invalidArgument(`--ceiling: ${path.resolve(file)} does not exist.`);
}

export class Ceiling {
  readonly #options: CeilingOptions;
  #child: ChildProcess | null = null;

  constructor(options: CeilingOptions) {
    this.#options = options;
  }

  /** @throws Failure if the program fails or prints no results */
  async run(): Promise<CeilingResult> {
    const { file, nodes, valueBytes, folder } = this.#options;
    mkdirSync(folder, { recursive: true });
    const args = [path.resolve(file), "--nodes", `${nodes}`, "--value", `${valueBytes}`, "--json"];
    const child = spawn(process.execPath, [...runtimeArguments, ...args], {
      cwd: import.meta.dirname, // Here the program finds the package `ws`.
      env: { ...process.env, TMPDIR: folder },
      detached: true, // A process group of its own, so that `stop` also ends its children.
      stdio: ["ignore", "pipe", "pipe"],
    });
    this.#child = child;
    let [output, errors] = ["", ""];
    child.stdout.on("data", (chunk) => {
      output += String(chunk);
    });
    child.stderr.on("data", (chunk) => {
      errors += String(chunk);
    });
    const failure = await new Promise<Failure | null>((resolve) => {
      child.once("error", ({ message }) => resolve(failed(`Cannot run the ceiling: ${message}`)));
      child.once("close", (code, signal) =>
        resolve(code === 0 ? null : failed(`The ceiling has failed, ${signal ?? `exit code ${code}`}: ${errors}`)),
      );
    });
    this.#child = null;
    if (failure !== null) throw failure;
    const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), resultSchema), output);
    if (!parsed.success) throw failed(`The ceiling did not print results, but ${output.slice(0, 200)}`);
    return parsed.output as CeilingResult;
  }

  async stop(): Promise<void> {
    const child = this.#child;
    if (child?.pid !== undefined) {
      const closed = new Promise((resolve) => child.once("close", resolve));
      process.kill(-child.pid, "SIGKILL");
      await closed;
    }
    await rm(this.#options.folder, { recursive: true, force: true });
  }
}

/** Returns the rate and the median latency as multiples of the ceiling's, averaged over its two runs. */
export function relativeTo({ ops, p50_ms }: Figures, before: Figures, after: Figures) {
  return {
    ops_share: rounded((2 * ops) / (before.ops + after.ops)),
    p50_multiple: rounded((2 * p50_ms) / (before.p50_ms + after.p50_ms)),
  };
}
