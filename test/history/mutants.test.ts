/** The test of the stored history fails if a rule or a format changes, and accepts a change in a new cluster version. */

// @slow @node-only

import { execFile } from "node:child_process";
import { join } from "node:path";
import * as assert from "uvu/assert";
import { CLUSTER_VERSIONS } from "../../src/transport/link/hello.ts";
import type { Edit } from "../simulator/mutants/mutant.ts";
import { MUTANTS } from "../simulator/mutants/mutants.ts";
import { suite } from "../support/suite.ts";

const test = suite("stored history: mutants");

const PROGRAM = join(import.meta.dirname, "mutant-program.ts");
const { highest } = CLUSTER_VERSIONS;

/** Returns the output of a program with changed sources. Without the runner's variables, a test file runs all tests. */
const runWith = (file: string, ...edits: readonly Edit[]): Promise<string> =>
  new Promise((resolve) => {
    const args = [PROGRAM, JSON.stringify({ name: "of this test", edits }), file];
    const env = { NODE_COMPILE_CACHE: process.env["NODE_COMPILE_CACHE"] };
    execFile(process.execPath, args, { env }, (_, stdout, stderr) => resolve(stdout + stderr));
  });

const testWith = (...edits: readonly Edit[]): Promise<string> => runWith("history.test.ts", ...edits);

const edit = (file: string, find: string, replace: string): Edit => ({ file, find, replace });
const insertAfter = (file: string, find: string, added: string): Edit => edit(file, find, find + added);

const ATTEMPTS = "features/queue/machine/attempts.ts";
const NEW_COMMAND = insertAfter("features/queue/machine/machine.ts", "...producerCommands,", "shuffle() {},");

test.slow("if the machine allows 4 attempts, the failure names the entry, its command, and the remedy", async () => {
  const fourAttempts = insertAfter(ATTEMPTS, "const isLast = ", "job.attempts === 4 || ");
  assert.match(await testWith(fourAttempts), /entry \d+ \(queues\.nack\) has another result.*npm run history/);
});

test.slow("a new version with a new rule, command and field lacks only its own history", async () => {
  const output = await testWith(
    edit("transport/link/hello.ts", `highest: ${highest} }`, `highest: ${highest + 1} }`),
    insertAfter(ATTEMPTS, "const position = ", `context.version > ${highest} || `),
    NEW_COMMAND,
    insertAfter(
      "features/lock/machine.ts",
      "holders.put(name, { id, permits",
      `, ...(context.version > ${highest} && { at: 1 })`,
    ),
  );
  assert.match(output, `Cluster version ${highest + 1} has no history`);
  assert.is(output.match(/FAIL/g)?.length, 1, output);
});

test.slow("if a check is loosened, the failure names the command that a replay would now run", async () => {
  const loosened = edit("features/queue/machine/arguments.ts", "integer(0, MAX_PRIORITY)", "integer(-1, MAX_PRIORITY)");
  assert.match(
    await testWith(loosened),
    /"malformed".*entry \d+ \(queues\.push\).*Users have files of cluster version 1/s,
  );
});

test.slow("`npm run history` refuses to record a released version", async () => {
  const asVersion1 = edit("transport/link/hello.ts", `highest: ${highest} }`, "highest: 1 }");
  assert.match(await runWith("record.ts", asVersion1), /^Nothing was recorded.* since commit 512f72f56/);
});

const defaultAttempts = (count: number): Edit =>
  edit("features/queue/records.ts", "DEFAULT_ATTEMPTS = 5", `DEFAULT_ATTEMPTS = ${count}`);

for (const [name, change, expected] of [
  ["a default of 4 attempts", defaultAttempts(4), /rest of the 5 attempts/],
  ["a default of 6 attempts", defaultAttempts(6), /rest of the 5 attempts/],
  ["a command that no log uses", NEW_COMMAND, /No stored log uses queues\.shuffle/],
  [
    "another size of a job",
    insertAfter("features/queue/machine/job-rows.ts", "const JOB_BYTES = ", "1 + "),
    /queues\.push/,
  ],
  ["another share of the quota", edit("machine/quota.ts", "new: 0.75", "new: 0.76"), /In a replay from/],
  [
    "another time for which failed jobs keep their space",
    edit("machine/quota.ts", "KEPT_FIXED_MS = 24", "KEPT_FIXED_MS = 23"),
    /lower-quotas/,
  ],
  ["another format of snapshots", edit("machine/state-snapshot.ts", "quota: 20", "quota: 99"), /leaves another state/],
  [
    "another format of backups",
    edit("storage/backup-file.ts", 'encode("CONCBACK")', 'encode("CONCSAVE")'),
    /can't restore/,
  ],
  [
    "another key of a rate limit",
    insertAfter("features/rate-limit/client.ts", "HASH_LENGTH = ", "1 + "),
    /FAIL.*reads all data/,
  ],
] as const) {
  test.full(`the stored history notices ${name}`, async () => assert.match(await testWith(change), expected));
}

/** Mutants of the simulator, from each part of the replicated state. */
const SAMPLE = [
  "retry-applied-twice",
  "release-ends-other-handles",
  "time-between-leaders-lost",
  "rejected-transaction-partly-applied",
  "lock-granted-twice",
  "rate-limiter-forgets-old-buckets",
  "cron-run-claimed-twice",
  "replaced-job-loses-outcome",
  "ordered-job-overtakes-retry",
  "scheduled-job-added-early",
  "former-owner-saves-actor",
];

for (const name of SAMPLE) {
  test.full(`the stored history notices the mutant ${name}`, async () => {
    const mutant = MUTANTS.find((one) => one.name === name);
    assert.ok(mutant, "There is no such mutant.");
    assert.match(await testWith(...mutant.edits), /In a replay from/);
  });
}

test.run();
