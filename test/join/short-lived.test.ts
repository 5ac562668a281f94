/**
 * Short-lived processes and downtime, in virtual time: see `short-lived/random.ts`.
 * `CONCLAVE_TEST_SEED=100 SEEDS=50` runs the seeds from 100 to 149.
 */

// @slow
// @own-process: it hides process warnings.

import * as assert from "uvu/assert";
import { Prng } from "../simulator/engine/prng.ts";
import { IS_FULL_RUN, suite } from "../support/suite.ts";
import { sleep, type VirtualHost } from "../support/virtual-time.ts";
import { simulate } from "./short-lived/random.ts";
import { OneHost, type Shape, withPostgres } from "./short-lived/shapes.ts";

const test = suite("join: short-lived processes");
process.removeAllListeners("warning");

const FIRST_SEED = Number(process.env["CONCLAVE_TEST_SEED"] ?? 1);
const SEEDS = Number(process.env["SEEDS"] ?? (IS_FULL_RUN ? 3 : 1));
const LIMIT = { timeoutMs: 1_000_000 };

const SHAPES: Record<string, (host: VirtualHost, prng: Prng) => Shape> = {
  "one host": (host, prng) => new OneHost(host, prng, true),
  "one host without proof": (host, prng) => new OneHost(host, prng, false),
  "PostgreSQL on the same host": (host) => withPostgres(host, "host"),
  "PostgreSQL whose clock is set": (host) => withPostgres(host, "database"),
  "PostgreSQL with hosts whose clocks are set": (host) => withPostgres(host, "replicas"),
};

for (const [name, create] of Object.entries(SHAPES)) {
  for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
    const prng = new Prng(seed);
    const title = `${name}: nothing has two holders, and what a dead process held becomes free: seed ${seed}`;
    const isQuick = seed === FIRST_SEED && name === "one host";
    (isQuick ? test.virtual : test.virtual.slow)(title, (host) => simulate(create(host, prng), prng), LIMIT);
  }
}

for (const name of ["one host", "PostgreSQL on the same host", "PostgreSQL whose clock is set"]) {
  test.virtual(
    `${name}: a takeover costs a live process neither its lock nor an attempt, although a clock is set`,
    async (host) => {
      const shape = SHAPES[name]?.(host, new Prng(1)) as Shape;
      const first = shape.start();
      await first.joined;
      const { client, close } = await shape.start().joined;
      const queue = client.queue("jobs");
      await queue.push(1);
      const [lock, job] = [await client.lock("report"), await queue.take()];
      await sleep(1_900);
      first.kill();
      shape.stepClock(3_600_000);
      await sleep(15_000);
      await job.ack();
      assert.equal([lock.isHeld, job.attempt], [true, 1]);
      await close();
    },
  );
}

test.virtual(
  "a replica that has followed the last holder trusts no wall clock, even if all of them are set",
  async (host) => {
    const shape = withPostgres(host, "all");
    const first = shape.start();
    await first.joined;
    const { client, close } = await shape.start().joined;
    const lock = await client.lock("report");
    await sleep(1_900);
    first.kill();
    shape.stepClock(3_600_000);
    await sleep(15_000);
    assert.ok(lock.isHeld);
    await close();
  },
);

test.virtual(
  "more scripts than the cluster has sessions can run, although none stays until a session times out",
  async (host) => {
    const shape = withPostgres(host, "host", { config: { limits: { maxSessions: 3 } } });
    for (let run = 1; run <= 8; run++) {
      await using node = await shape.start().joined;
      assert.is(await node.client.counter("runs").add(), run);
    }
  },
);

test.run();
