/**
 * Random sequences of BullMQ's calls have the same results, events and states on Conclave as on a real Redis.
 * `comparison/differences.ts` lists the exceptions. `SEED` sets the first seed, and `SEEDS` the number for each test.
 */

// @slow @node-only
// @own-process: it replaces `Date`.

import { IS_FULL_RUN, suite } from "../../support/suite.ts";
import type { Backends } from "./comparison/backends.ts";
import type { Call } from "./comparison/sequence.ts";
import type { Topic } from "./comparison/side.ts";

const test = suite("BullMQ on Conclave and on Redis");

const FIRST_SEED = Number(process.env["SEED"] ?? 1);
const SEEDS = Number(process.env["SEEDS"] ?? (IS_FULL_RUN ? 6 : 2));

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

/** A call on the first job that fits, or on the first queue. */
const call = (name: string, args?: unknown): Call => ({
  name,
  args,
  choice: 0,
  isOnAnyJob: false,
  token: "right",
  via: "worker",
});
const add = (opts: object): Call => call("add", { data: 0, opts });
const [delay, ttl] = [3_600_000, 3_600_000];

/** Cases that random sequences reach only rarely. */
const RARE_CASES: Readonly<Record<string, readonly Call[]>> = {
  "drain leaves the children that a waiting parent has in another queue": [
    add({}),
    { ...call("addChild", { queue: 1, opts: {} }), isOnAnyJob: true },
    call("drain", false),
  ],
  "removing a job that was retried ends the ttl of its deduplication id": [
    add({ deduplication: { id: "x", ttl } }),
    call("getNextJob"),
    call("moveToFailed", { error: "first", fetchNext: false }),
    call("retry", {}),
    call("remove", true),
  ],
  "a job that replaces a job without a ttl gets no ttl": [
    add({ delay, deduplication: { id: "x" } }),
    add({ deduplication: { id: "x", ttl, replace: true } }),
    call("getNextJob"),
    call("moveToCompleted", { value: 1, fetchNext: false }),
  ],
  "a duplicate reschedules and replaces a delayed job that has children": [
    add({ delay, deduplication: { id: "x" } }),
    { ...call("addChild", { queue: 0, opts: {} }), isOnAnyJob: true },
    add({ delay, deduplication: { id: "x", reschedule: true } }),
    add({ delay, deduplication: { id: "x", replace: true } }),
  ],
};

let starting: Promise<Backends> | undefined;
test.after(async () => (await starting?.catch(() => undefined))?.close());

/** Imports the modules here, so that `npm test` does not load BullMQ only to skip these tests. */
async function start() {
  starting ??= import("./comparison/backends.ts").then(({ startBackends }) => startBackends());
  return { backends: await starting, ...(await import("./comparison/sequence.ts")) };
}

for (const [subject, topics] of Object.entries(SUBJECTS)) {
  test.slow(
    `random calls for ${subject} have the same results, events and states`,
    async () => {
      const { backends, findMismatch, formatMismatch, randomSequence, shrink } = await start();
      for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
        const mismatch = await findMismatch(backends, await randomSequence(topics, seed));
        if (mismatch === null) continue;
        const command = `SEED=${seed} SEEDS=1 npm run test:full -- bullmq/comparison`;
        throw new Error(`Repeat with: ${command}\n  ${formatMismatch(await shrink(backends, mismatch))}`);
      }
    },
    { timeoutMs: SEEDS * 10_000 },
  );
}

for (const [name, calls] of Object.entries(RARE_CASES)) {
  test.slow(name, async () => {
    const { backends, findMismatch, formatMismatch } = await start();
    const mismatch = await findMismatch(backends, { topics: ["flows", "deduplication"], settings: {}, calls });
    if (mismatch !== null) throw new Error(formatMismatch(mismatch));
  });
}

test.run();
