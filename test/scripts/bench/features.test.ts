/** `npm run bench -- features`, and the checks of its results. */

// @full-tier @node-only @other-packages

import { spawnSync } from "node:child_process";
import { mkdtempDisposableSync, readFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { measureSpeed } from "../../../scripts/bench/comparison.ts";
import type { Order } from "../../../scripts/bench/features/data.ts";
import * as works from "../../../scripts/bench/features/works.ts";
import { type Comparison, featuresText } from "../../../scripts/bench/ratios.ts";
import { PROJECT, scriptCommand } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/features.ts");

const BYTES = 1_000;
const JOBS = 1_000;

/** Adds a test in which a correct system in memory passes, and the same system with a fault fails. */
function testCheck<Api>(
  fault: string,
  work: works.Work<Api>,
  create: (isFaulty: boolean) => NoInfer<Api>,
  callers = 1,
): void {
  const measure = async (isFaulty: boolean): Promise<string> => {
    const contender = { name: "a system", ...(await work(create(isFaulty), JOBS)) };
    await measureSpeed("a work", [{ callers, clients: 1 }], [contender], { rounds: 0, seconds: 0.01, warmUp: 0 });
    return "passed";
  };
  test(`the comparison fails if a system ${fault}`, async () => {
    assert.is(await measure(false), "passed");
    assert.is(await measure(true).catch(({ code }) => code), "WRONG_RESULT");
  });
}

function createStore(isFaulty: boolean): works.Store {
  const orders = new Map<string, Order>();
  return { put: async (key, order) => isFaulty || orders.set(key, order), get: async (key) => orders.get(key) };
}

testCheck("loses a put", works.puts(BYTES), createStore);
testCheck("does not find a key", works.gets(BYTES), createStore);

testCheck("does not save a state", works.reads(BYTES), (isFaulty) => {
  let lines = 0;
  return { set: async (order) => (lines = isFaulty ? 0 : order.lines.length), countLines: async () => lines };
});

testCheck("delivers a message twice", works.deliveries(BYTES), (isFaulty) => async (onOrder) => async (order) => {
  if (isFaulty) onOrder(order);
  onOrder(order);
});

testCheck("changes a message", works.deliveries(BYTES), (isFaulty) => async (onOrder) => async (order) => {
  onOrder(isFaulty ? { ...order, lines: order.lines.slice(1) } : order);
});

function createLock(isFaulty: boolean): works.WithLock {
  let released = Promise.resolve();
  return (run) => (released = isFaulty ? run() : released.then(run));
}

testCheck("grants a lock twice", works.contention, createLock, 2);

testCheck(
  "does not count a request",
  works.requests,
  (isFaulty) => async () => works.RATE_LIMIT.limit - (isFaulty ? 0 : 1),
);

testCheck(
  "drops a token",
  works.answers,
  (isFaulty) => async (askModel) =>
    async function* () {
      yield (await Array.fromAsync(askModel())).slice(isFaulty ? 1 : 0);
    },
);

testCheck(
  "forgets the result of a step",
  works.polling,
  (isFaulty) => async (workflow) => () =>
    workflow({ step: async (_, run) => (isFaulty ? 0 : run()), sleep: async () => {} }),
);

function createBacklog() {
  const waiting: number[] = [];
  return { waiting, add: async (numbers: readonly number[]) => waiting.push(...numbers) };
}

testCheck("runs a job twice", works.draining, (isFaulty) => {
  const { waiting, add } = createBacklog();
  return {
    add,
    async work(run) {
      run([...waiting.splice(0), ...(isFaulty ? [0] : [])]);
      return async () => {};
    },
    countUnfinished: async () => waiting.length,
  };
});

testCheck("returns another page", works.paging, (isFaulty) => {
  const { waiting, add } = createBacklog();
  return { add, list: async (first, last) => (isFaulty ? waiting.toReversed() : waiting).slice(first, last + 1) };
});

testCheck("does not restore a job", works.restoring, (isFaulty) => {
  const { waiting, add } = createBacklog();
  const restore = async () => ({ waiting: waiting.length - (isFaulty ? 1 : 0), stop: async () => {} });
  return { add, saveBackup: async () => {}, restore };
});

const NO_REDIS = spawnSync("redis-server", ["--version"]).status === 0 ? null : "this host has no redis-server";

const readResults = (file: string): Comparison => JSON.parse(readFileSync(file, "utf8"));
const rowsOf = ({ measurements }: Comparison): string[] =>
  measurements.map(({ work, callers, system }) => `${work}, ${callers}, ${system}`);

test.skipIf(NO_REDIS).slow(
  "bench/features.ts prints and saves the rows that are published",
  () => {
    using folder = mkdtempDisposableSync(path.join(os.tmpdir(), "conclave-features-test-"));
    const file = path.join(folder.path, "results.json");
    const [command, script] = scriptCommand("bench.ts");
    const short = ["--rounds", "1", "--seconds", "0.05", "--warm-up", "0", "--jobs", `${JOBS}`];
    const args = [...script, "features", ...short, "--save", file];
    const { status, stdout, stderr } = spawnSync(command, args, { encoding: "utf8", timeout: 580_000 });
    assert.is(status, 0, stderr);
    const results = readResults(file);
    assert.ok(stdout.includes(featuresText(results)), stdout);
    assert.equal(rowsOf(results), rowsOf(readResults(path.join(PROJECT, "scripts/bench/published/features.json"))));
    assert.is(stdout.match(/\| [\d.,]*[1-9][\d.,]*×/g)?.length, 24, stdout);
  },
  { timeoutMs: 600_000 },
);

test.run();
