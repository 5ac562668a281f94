/**
 * Random sequences of BullMQ's calls have the same results, events and states on Conclave as on a real Redis.
 * `comparison/differences.ts` lists the exceptions. `SEED` sets the first seed, and `SEEDS` the number for each test.
 */

// @node-only
// @own-process: it replaces `Date`.

import { suite } from "../../support/suite.ts";
import type { Backends } from "./comparison/backends.ts";
import type { Topic } from "./comparison/side.ts";

const test = suite("BullMQ on Conclave and on Redis");

const FIRST_SEED = Number(process.env["SEED"] ?? 1);
const SEEDS = Number(process.env["SEEDS"] ?? 10);

const SUBJECTS: Readonly<Record<string, readonly Topic[]>> = {
  "changing and reading jobs": ["edits"],
  "retention and removal": ["removal"],
  flows: ["flows"],
  "flows that are changed and removed": ["flows", "edits", "removal"],
  deduplication: ["deduplication"],
  "pauses and limits": ["limits"],
  "job schedulers": ["schedulers"],
  "all features together": ["edits", "removal", "flows", "deduplication", "limits", "schedulers"],
};

let starting: Promise<Backends> | undefined;
test.after(async () => (await starting?.catch(() => undefined))?.close());

for (const [subject, topics] of Object.entries(SUBJECTS)) {
  test.slow(
    `random calls for ${subject} have the same results, events and states`,
    async () => {
      // Imported here, so that `npm test` does not load BullMQ only to skip these tests.
      const { findMismatch, formatMismatch, randomSequence, shrink } = await import("./comparison/sequence.ts");
      starting ??= import("./comparison/backends.ts").then(({ startBackends }) => startBackends());
      const backends = await starting;
      for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
        const mismatch = await findMismatch(backends, randomSequence(topics, seed));
        if (mismatch === null) continue;
        const command = `SEED=${seed} SEEDS=1 npx node test/adapters/bullmq/comparison.test.ts`;
        throw new Error(`Repeat with: ${command}\n  ${formatMismatch(await shrink(backends, mismatch))}`);
      }
    },
    { timeoutMs: SEEDS * 10_000 },
  );
}

test.run();
