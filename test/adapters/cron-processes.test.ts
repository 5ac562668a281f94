/** Cron jobs in several processes with different clocks, which are killed and restarted. */

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { type Change, join } from "../../src/index.ts";
import { RUNTIME_ARGUMENTS } from "../support/runtime.ts";
import { suite } from "../support/suite.ts";

const test = suite("adapters: processes with cron jobs");

const SECOND_MS = 1_000;
const PROGRAM = path.join(import.meta.dirname, "cron-process.ts");

for (const packageName of ["croner", "node-cron", "@nestjs/schedule"]) {
  test.slow(
    `with ${packageName}, each run happens in exactly one process, although clocks differ and processes are killed`,
    async () => {
      const dataDir = mkdtempSync(path.join(os.tmpdir(), "conclave-cron-"));
      const [port] = await freePorts(1);
      const url = `ws://127.0.0.1:${port}`;
      const node = await join({ id: "a", peers: { a: url }, dataDir });
      const times: number[] = [];
      const waitForRuns = async (runs: AsyncIterator<Change>, count: number): Promise<void> => {
        for (let i = 0; i < count; i++) {
          const { key, value } = (await runs.next()).value;
          assert.is(value, 1, key);
          times.push(Number(key.slice("runs/".length)));
        }
      };
      const processes: ChildProcess[] = [];
      const start = async (aheadMs: number): Promise<void> => {
        const child = spawn(process.execPath, [...RUNTIME_ARGUMENTS, PROGRAM, packageName, url, `${aheadMs}`], {
          stdio: ["ignore", "pipe", "inherit"],
        });
        processes.push(child);
        await once(child.stdout, "data");
      };
      try {
        // If the process whose clock is late ran alone at first, the start of another one would skip runs.
        await Promise.all([start(0), start(5 * SECOND_MS)]);
        const runs = node.client.watchPrefix("runs/");
        await Promise.all([start(-3 * SECOND_MS), waitForRuns(runs, 3)]);
        processes[0]?.kill("SIGKILL");
        await Promise.all([start(0), waitForRuns(runs, 3)]);
        processes[1]?.kill("SIGKILL");
        await waitForRuns(runs, 4);
        const missing = times.sort().filter((timeMs, i) => i > 0 && timeMs - (times[i - 1] ?? 0) !== SECOND_MS);
        // A process that is killed may have claimed a run that it has not counted.
        assert.ok(missing.length <= 2, `runs are missing before ${missing}`);
      } finally {
        for (const one of processes) one.kill("SIGKILL");
        await node.close();
        rmSync(dataDir, { recursive: true });
      }
    },
    { timeoutMs: 60_000 },
  );
}

test.run();
