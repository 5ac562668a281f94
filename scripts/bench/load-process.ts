/** Runs a job in a load process, and receives its reports. */

import * as path from "node:path";
import { createInterface } from "node:readline";
import { type PipedProcess, spawnProgram, stopChild } from "../../src/tools/cli/processes/child.ts";
import { Failure, failed, interrupted } from "./failure.ts";
import type { LoadJob, LoadReport, LoadRequest } from "./job.ts";

type ReportOf<Type extends LoadReport["type"]> = Extract<LoadReport, { readonly type: Type }>;

interface PendingReport {
  readonly type: LoadReport["type"];
  readonly resolve: (report: LoadReport) => void;
  readonly reject: (error: Error) => void;
}

export interface LoadOptions {
  /** Receives the number of finished calls, or of connected clients. */
  readonly onProgress: (done: number) => void;
  /** Called if a result was wrong, or if the process ends early. */
  readonly onFailure: (error: Error) => void;
}

export class LoadProcess {
  readonly #child: PipedProcess;
  readonly #options: LoadOptions;
  /** Reports that `next` has not returned yet, oldest first. */
  readonly #reports: LoadReport[] = [];
  readonly #pending: PendingReport[] = [];
  #failure: Error | null = null;
  /** True if the job is complete or the process is being stopped. The end of the process is then not a failure. */
  #isEnding = false;
  #hasEnded = false;
  #errors = "";

  constructor(job: LoadJob, options: LoadOptions) {
    this.#options = options;
    this.#child = spawnProgram(path.join(import.meta.dirname, "load", "main.ts"), [JSON.stringify(job)]);
    createInterface({ input: this.#child.stdout }).on("line", (line) => this.#receive(JSON.parse(line)));
    this.#child.stderr.on("data", (chunk) => {
      this.#errors += String(chunk);
    });
    this.#child.stdin.on("error", () => {}); // The event `close` follows.
    this.#child.once("error", (error) => this.#fail(error));
    this.#child.once("close", (code, signal) => {
      this.#hasEnded = true;
      if (this.#isEnding) return;
      const why = `A load process has ended early (${signal ?? `exit code ${code}`}): ${this.#errors || "no output"}`;
      this.#fail(signal === "SIGINT" ? interrupted() : failed(why));
    });
  }

  /** Returns the next report of this type. @throws Failure if the process fails or ends before */
  async next<Type extends LoadReport["type"]>(type: Type): Promise<ReportOf<Type>> {
    const hasType = (report: LoadReport): report is ReportOf<Type> => report.type === type;
    const found = this.#reports.find(hasType);
    if (found !== undefined) {
      this.#reports.splice(this.#reports.indexOf(found), 1);
      return found;
    }
    if (this.#failure !== null) throw this.#failure;
    const report = await new Promise<LoadReport>((resolve, reject) => this.#pending.push({ type, resolve, reject }));
    if (hasType(report)) return report;
    throw new TypeError(`expected ${type}, not ${report.type}`);
  }

  send(request: LoadRequest): void {
    this.#child.stdin.write(`${JSON.stringify(request)}\n`);
  }

  async stop(): Promise<void> {
    this.#isEnding = true;
    if (!this.#hasEnded) await stopChild(this.#child, "SIGKILL");
  }

  #receive(report: LoadReport): void {
    if (report.type === "progress") this.#options.onProgress(report.done);
    else if (report.type === "failed") this.#fail(new Failure(report.code, report.error));
    else {
      if (report.type === "done") this.#isEnding = true;
      const at = this.#pending.findIndex(({ type }) => type === report.type);
      if (at === -1) this.#reports.push(report);
      else this.#pending.splice(at, 1)[0]?.resolve(report);
    }
  }

  /** Keeps only the first error, because later errors follow from it. */
  #fail(error: Error): void {
    if (this.#failure === null) this.#options.onFailure(error);
    this.#failure ??= error;
    for (const { reject } of this.#pending.splice(0)) reject(this.#failure);
  }
}
