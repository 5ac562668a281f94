/** A child process that runs test files for test/run.ts: see worker.ts. */

import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import * as path from "node:path";
import { RUNTIME_ARGUMENTS } from "./runtime.ts";

/** Longer than the time limit of any test. A file prints a sign after each of its tests. */
const MAX_SILENCE_MS = 1_800_000;
const PIPES_TIMEOUT_MS = 10_000;
/** The child writes this to both pipes after the output of each file that has passed. */
const END_MARKER = "<end of the test file>";
/**
 * Flags for the V8 of Node 26. Disks in memory allocate many buffers, for which V8 would collect the whole heap several
 * times a second. That takes a third of the CPU time of tests with large values.
 */
const FEWER_COLLECTIONS =
  !("Deno" in globalThis || "Bun" in globalThis) && process.versions.node.startsWith("26.")
    ? ["--external-memory-accounted-in-global-limit", "--initial-old-space-size=512"]
    : [];

export interface FileRun {
  readonly output: string;
  /** True if the process has failed, crashed or was killed, and cannot run another file. */
  readonly hasExited: boolean;
  readonly seconds: number;
  /** Includes child processes. Null where the system does not report it. */
  readonly cpuSeconds: number | null;
}

export class TestProcess {
  /** The files that it has run, oldest first. */
  readonly files: string[] = [];
  readonly #child: ChildProcessWithoutNullStreams;
  #output = "";
  #hasExited = false;
  #onChange = (): void => {};

  /** @param isShared false for a file with a process of its own, which may measure the usual heap */
  constructor(env: NodeJS.ProcessEnv, isShared: boolean) {
    const worker = path.join(import.meta.dirname, "worker.ts");
    const flags = isShared ? FEWER_COLLECTIONS : [];
    const child = spawn(process.execPath, [...RUNTIME_ARGUMENTS, ...flags, worker, END_MARKER], { env });
    this.#child = child;
    for (const pipe of [child.stdout, child.stderr]) {
      pipe.on("data", (chunk: Buffer) => {
        this.#output += chunk.toString();
        this.#onChange();
      });
    }
    child.stdin.on("error", () => {}); // The process has exited, which `close` reports.
    // A process that a test has left behind may still hold the pipes.
    const closePipes = (): unknown => child.stdout.destroy() && child.stderr.destroy();
    child.once("exit", () => void setTimeout(closePipes, PIPES_TIMEOUT_MS).unref());
    child.once("close", () => {
      this.#hasExited = true;
      this.#onChange();
    });
  }

  async run(file: string): Promise<FileRun> {
    const startedMs = performance.now();
    const cpuBefore = this.#readCpuSeconds() ?? 0;
    this.files.push(file);
    this.#output = "";
    this.#child.stdin.write(`${path.join(import.meta.dirname, "..", file)}\n`);
    const limit = setTimeout(() => {
      this.#output += `\n${file} printed nothing for ${MAX_SILENCE_MS} ms, and was killed.\n`;
      this.#child.kill("SIGKILL");
    }, MAX_SILENCE_MS);
    await new Promise<void>((resolve) => {
      this.#onChange = () => {
        limit.refresh();
        if (this.#hasExited || this.#output.split(END_MARKER).length > 2) resolve();
      };
      this.#onChange();
    });
    clearTimeout(limit);
    const cpuAfter = this.#readCpuSeconds();
    return {
      output: this.#output.replaceAll(END_MARKER, ""),
      hasExited: this.#hasExited,
      seconds: (performance.now() - startedMs) / 1000,
      cpuSeconds: cpuAfter === null ? null : cpuAfter - cpuBefore,
    };
  }

  close(): void {
    this.#child.stdin.end();
  }

  /** Adds up `utime`, `stime`, `cutime` and `cstime` of proc(5), which count hundredths of a second. */
  #readCpuSeconds(): number | null {
    try {
      const stat = readFileSync(`/proc/${this.#child.pid}/stat`, "utf8");
      const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
      return fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0) / 100;
    } catch {
      return null;
    }
  }
}
