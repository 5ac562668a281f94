/** `npm run bench -- redis-failover`. */

// @full-tier @node-only

import { spawnSync } from "node:child_process";
import * as assert from "uvu/assert";
import { JobTally, LockTally, PauseTally } from "../../../scripts/bench/redis/tally.ts";
import { scriptCommand } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/redis-failover.ts");

/** Returns a promise, and a function that resolves it. */
function pause(): { readonly ended: Promise<void>; readonly end: () => void } {
  let end = (): void => {};
  const ended = new Promise<void>((resolve) => {
    end = resolve;
  });
  return { ended, end };
}

test("a lock is held twice if it is acquired while the signal of another holder is not aborted", async () => {
  const tally = new LockTally();
  const first = new AbortController();
  const { ended, end } = pause();
  const hold = (name: string, signal = new AbortController().signal): Promise<void> =>
    tally.hold(name, { signal, fencingToken: null }, () => ended);
  const holding = [hold("a", first.signal), hold("b")];
  assert.is(tally.heldTwice, 0);
  holding.push(hold("a"));
  assert.is(tally.heldTwice, 1);
  end();
  await Promise.all(holding);
  await hold("a");
  assert.is(tally.heldTwice, 1, "the others have released it");
  assert.ok(tally.heldTwiceMs > 0);
});

test("a holder whose signal was aborted does not count", async () => {
  const tally = new LockTally();
  const first = new AbortController();
  const { ended, end } = pause();
  const holding = tally.hold("a", { signal: first.signal, fencingToken: 1 }, () => ended);
  first.abort();
  await tally.hold("a", { signal: new AbortController().signal, fencingToken: 2 }, async () => {});
  end();
  await holding;
  assert.equal([tally.acquired, tally.heldTwice, tally.tokensBackwards], [2, 0, 0]);
  await tally.hold("a", { signal: new AbortController().signal, fencingToken: 1 }, async () => {});
  assert.is(tally.tokensBackwards, 1);
});

test("jobs count as lost, repeated, or run twice at once", async () => {
  const tally = new JobTally();
  const { ended, end } = pause();
  for (const id of ["lost", "done", "again", "twice"]) tally.onAdded(id);
  await tally.run("done", async () => {});
  await tally.run("again", async () => {});
  await tally.run("again", async () => {});
  const running = [tally.run("twice", () => ended), tally.run("twice", () => ended)];
  end();
  await Promise.all(running);
  assert.equal([tally.added, tally.lost, tally.ranAgain, tally.ranTwiceAtOnce], [4, 1, 2, 1]);
});

test("the longest pause is that between two successes", () => {
  const tally = new PauseTally();
  tally.onSuccess();
  const longestMs = tally.take();
  assert.ok(longestMs > 0);
  assert.is(tally.take(), 0);
});

const [command, script] = scriptCommand("bench.ts");
const HAS_REDIS = spawnSync("redis-server", ["--version"]).status === 0;

test.slow("without redis-server, bench/redis-failover.ts says how to install it", () => {
  const { status, stderr } = spawnSync(command, [...script, "redis-failover"], { encoding: "utf8", env: { PATH: "" } });
  assert.is(status, 1);
  assert.match(stderr, /redis-server is not on the PATH. Install it, for example with "apt install/);
});

const TIMEOUT_MS = 300_000;

if (HAS_REDIS) {
  test.slow(
    "bench/redis-failover.ts prints what each system loses when its primary is killed",
    () => {
      const args = ["redis-failover", "--failures", "1", "--interval", "1"];
      const { status, stdout, stderr } = spawnSync(command, [...script, ...args], {
        encoding: "utf8",
        timeout: TIMEOUT_MS,
      });
      assert.is(status, 0, stderr);
      assert.match(stdout, /^locks held by two processes at once +0 /m);
      assert.match(stdout, /^jobs lost +0 /m);
    },
    { timeoutMs: TIMEOUT_MS },
  );
} else test.skipSlow("bench/redis-failover.ts prints the losses of each system", "this host has no redis-server");

test.run();
