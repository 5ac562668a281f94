/** Workers in processes that are killed, and that are asked to end. */

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { createInterface } from "node:readline";
import * as assert from "uvu/assert";
import { freePorts } from "../../../scripts/bench/ports.ts";
import { join } from "../../../src/index.ts";
import { RUNTIME_ARGUMENTS } from "../../support/runtime.ts";
import { suite } from "../../support/suite.ts";

const test = suite("queue: killed workers");

const JOBS = Array.from({ length: 40 }, (_, i) => `job ${i}`);

class WorkerProcess {
  readonly started = new Set<string>();
  readonly ended = new Set<string>();
  readonly #child: ChildProcess;

  constructor(url: string, durationMs: number) {
    const args = [...RUNTIME_ARGUMENTS, path.join(import.meta.dirname, "program.ts"), url, `${durationMs}`];
    this.#child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "inherit"] });
  }

  /** Sends a signal when the process has started a number of jobs, and reads its output until it has ended. */
  async end(signal: "SIGKILL" | "SIGTERM", startedCount: number): Promise<unknown> {
    const exited = once(this.#child, "exit");
    const lines = this.#child.stdout === null ? [] : createInterface({ input: this.#child.stdout });
    for await (const line of lines) {
      const [, type, id = ""] = /^(start|end) (.*)$/.exec(line) ?? [];
      (type === "start" ? this.started : this.ended).add(id);
      if (type === "start" && this.started.size === startedCount) this.#child.kill(signal);
    }
    const [code] = await exited;
    return code;
  }

  kill(): void {
    this.#child.kill("SIGKILL");
  }
}

test.slow(
  "other workers repeat the jobs of a killed process, and a process that gets SIGTERM ends its jobs first",
  async () => {
    const dataDir = mkdtempSync(path.join(os.tmpdir(), "conclave-worker-"));
    const [port] = await freePorts(1);
    const url = `ws://127.0.0.1:${port}`;
    const node = await join({ id: "a", peers: { a: url }, dataDir });
    const [killed, terminated] = [new WorkerProcess(url, 60_000), new WorkerProcess(url, 100)];
    try {
      const ended = Promise.all([killed.end("SIGKILL", 4), terminated.end("SIGTERM", 10)]);
      const queue = node.client.queue<null>("work");
      for (const id of JOBS) await queue.push(null, { id });
      assert.equal(await ended, [null, 0]);
      assert.equal([...terminated.ended].toSorted(), [...terminated.started].toSorted());
      const attempts = new Map<string, number>();
      await using _worker = queue.work(({ id, attempt }) => void attempts.set(id, attempt));
      await Promise.all(JOBS.map((id) => queue.result(id)));
      assert.equal([...terminated.ended, ...attempts.keys()].toSorted(), JOBS.toSorted(), "each job has ended once");
      const repeated = [...attempts].filter(([, attempt]) => attempt > 1).map(([id]) => id);
      assert.ok(repeated.every((id) => killed.started.has(id)));
      assert.is(killed.started.size, 4);
    } finally {
      for (const worker of [killed, terminated]) worker.kill();
      await node.close();
      rmSync(dataDir, { recursive: true });
    }
  },
);

test.run();
