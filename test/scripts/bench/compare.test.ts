/** `npm run bench -- etcd` and `redis`, their checks, and the tables that the guides publish. */

// @full-tier @node-only

import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { type BacklogResults, backlogText } from "../../../scripts/bench/backlog/results.ts";
import { GETS, JOBS, LOCKS, PUTS, type StoreClient, type Work } from "../../../scripts/bench/compare/works.ts";
import { type Load, measureSpeed, ONE_PROGRAM } from "../../../scripts/bench/comparison.ts";
import type { StoredValue } from "../../../scripts/bench/ledger.ts";
import { type QuietResults, quietText } from "../../../scripts/bench/quiet/results.ts";
import {
  backendsText,
  type Comparison,
  detailsText,
  featuresText,
  ratiosOf,
  ratiosText,
  short,
  winnerText,
} from "../../../scripts/bench/ratios.ts";
import type { SystemClient, WorkerOptions } from "../../../scripts/bench/redis/system.ts";
import { median } from "../../../scripts/bench/samples.ts";
import { type CrowdResults, crowdSummaryText } from "../../../scripts/bench/socket.io/results.ts";
import { PROJECT, scriptCommand } from "../../end-to-end/cluster.ts";
import { suite } from "../../support/suite.ts";

const test = suite("scripts: bench/compare");

const GUIDES = ["README.md", "src/guides/reference/benchmarks.md", "src/guides/how-to/scale-beyond-one-leader.md"];
const TABLES = {
  ratios: ratiosText,
  backlog: backlogText,
  quiet: quietText,
  crowd: crowdSummaryText,
  backends: backendsText,
  features: featuresText,
};
/** A comment that names a table and its file, and the text up to the end of the next table. */
const PUBLISHED = /^(<!-- (ratios|backlog|quiet|crowd|backends|features) of ([\w.-]+\.json) -->\n\n)[^|]*(?:\|.*\n)+/gm;

/**
 * A result of etcd.json or redis.json in a sentence, such as `Redis is twice as fast<!-- locks 64 redlock -->`. The rival
 * is the first system whose name contains the last words of the comment. For a new sentence, write only the comment.
 */
const QUOTED = /(?:\w+ is (?:twice|\S+ times) as fast|both are about equally fast)?(<!-- ([\w-]+) (\d+) ([\w ]+) -->)/g;
/** The calls per second of one system, such as `2,600<!-- rate in etcd.json: puts 64 Conclave -->`. */
const RATE = /[\d.,]+(<!-- rate in ([\w.-]+\.json): (.+?) -->)/g;

const readResults = (name: string): Comparison & BacklogResults & QuietResults & CrowdResults =>
  JSON.parse(readFileSync(path.join(PROJECT, "scripts/bench/published", name), "utf8"));

function quote(_: string, comment: string, work: string, callers: string, system: string): string {
  const [rival, name] = system.includes("etcd") ? ["etcd", "etcd.json"] : ["Redis", "redis.json"];
  const found = ratiosOf(readResults(name)).find(
    (one) => one.work === work && one.callers === Number(callers) && one.system.includes(system),
  );
  assert.ok(found, `${comment} was not measured`);
  return `${winnerText(found.ratio, rival)}${comment}`;
}

function quoteRate(_: string, comment: string, name: string, row: string): string {
  const found = readResults(name).measurements.find((one) => `${one.work} ${one.callers} ${one.system}` === row);
  assert.ok(found, `${comment} was not measured`);
  return `${short(median(found.rounds.map(({ ops }) => ops)))}${comment}`;
}

test("the tables and ratios in the guides show the published results", () => {
  const shown = new Set<string>();
  const generate = (_: string, comment: string, table: keyof typeof TABLES, name: string): string => {
    shown.add(name);
    return `${comment}${TABLES[table](readResults(name))}\n`;
  };
  for (const guide of GUIDES) {
    const text = readFileSync(path.join(PROJECT, guide), "utf8");
    const generated = text.replace(PUBLISHED, generate).replace(QUOTED, quote).replace(RATE, quoteRate);
    if (process.env["RESULTS"] === "write") writeFileSync(path.join(PROJECT, guide), generated);
    else assert.ok(text === generated, `${guide} is out of date: run "RESULTS=write npm test -- bench/compare"`);
  }
  assert.equal([...shown].sort(), readdirSync(path.join(PROJECT, "scripts/bench/published")).sort());
});

function comparisonOf(systems: Readonly<Record<string, readonly [number[], number, number]>>): Comparison {
  const measurements = Object.entries(systems).map(([system, [rates, client_us, servers_us]]) => {
    const rounds = rates.map((ops) => ({ ops, p50_ms: 1, p99_ms: 2, client_us, servers_us }));
    return { work: "puts", callers: 1_000, clients: 10, system, cold: (rates[0] ?? 0) / 2, rounds };
  });
  return { setup: "a host", cores: 2, seconds: 2, measurements };
}

const cellsOf = (text: string): string[][] =>
  text
    .split("\n")
    .filter((line) => line.startsWith("|"))
    .slice(2)
    .map((line) => line.split(/ *\| */).slice(1, -1));

test("a ratio is the median of the ratios of all rounds, also if Conclave is slower", () => {
  const comparison = comparisonOf({ Conclave: [[100, 200, 900], 1, 1], other: [[300, 100, 1_800], 1, 1] });
  assert.equal(cellsOf(ratiosText(comparison)), [["puts", "other", "0.5×"]]);
});

test("a sentence names the faster system, whichever it is", () => {
  assert.equal(
    [0.038, 0.21, 0.82, 0.95, 1.05, 2.02, 2.7, 14.3].map((ratio) => winnerText(ratio, "Redis")),
    [
      "Redis is 26 times as fast",
      "Redis is five times as fast",
      "Redis is 1.2 times as fast",
      "both are about equally fast",
      "both are about equally fast",
      "Conclave is twice as fast",
      "Conclave is 2.7 times as fast",
      "Conclave is 14 times as fast",
    ],
  );
});

test("each deployment of Conclave has a row of its own, with its ratios to the other systems", () => {
  const comparison = comparisonOf({
    "Conclave, 1 node": [[400], 1, 1],
    "Conclave, 3 nodes": [[100], 1, 1],
    Redis: [[200], 1, 1],
    PostgreSQL: [[50], 1, 1],
  });
  assert.equal(cellsOf(backendsText(comparison)), [
    ["1,000", "Conclave, 1 node", "2×", "8×"],
    ["1,000", "Conclave, 3 nodes", "0.5×", "2×"],
  ]);
});

test("each system makes the calls of the warm-up, however short the rounds are", async () => {
  const calls = new Map<number, number>();
  const contender = {
    name: "a system",
    call: async () => {},
    beforeRound: async () => 10,
    afterRound: async ({ callers }: Load) => void calls.set(callers, (calls.get(callers) ?? 0) + 10),
  };
  await measureSpeed("puts", ONE_PROGRAM, [contender], { rounds: 0, seconds: 0.001, warmUp: 100 });
  assert.equal(Object.fromEntries(calls), { 1: 10 + 100, 64: 10 + 300 }); // The first round is the cold one.
});

test("the details say whether the client, or the host, had no CPU time left", () => {
  const comparison = comparisonOf({ a: [[1_000], 900, 100], b: [[1_000], 400, 1_400], c: [[1_000], 400, 900] });
  const limits = cellsOf(detailsText(comparison)).map((cells) => cells.at(-1));
  assert.equal(limits, ["the client's CPU", "all cores", ""]);
});

/** A system in memory. With a fault, it makes that mistake. */
function createSystem(fault: string | null) {
  const entries = new Map<string, StoredValue>();
  let revision = 0;
  let worker: WorkerOptions | undefined;
  let released = Promise.resolve();
  const client: StoreClient & SystemClient = {
    async put(key, value) {
      revision += fault === "applies a put twice" ? 2 : 1;
      if (fault !== "loses a put" || revision % 100 !== 1) entries.set(key, { value, revision });
      return { revision };
    },
    get: async (key) => entries.get(key) ?? null,
    withLock(_, work) {
      const lock = { signal: new AbortController().signal, fencingToken: fault === "repeats a token" ? 1 : ++revision };
      released = fault === "grants a lock twice" ? work(lock) : released.then(() => work(lock));
      return released;
    },
    async runJobs(options) {
      worker = options;
    },
    async addJob(id) {
      if (fault === "runs a job twice") await worker?.run(id);
      await worker?.run(id);
      worker?.onDone?.(id);
    },
    countJobs: async () => (fault === "keeps a job" ? 1 : 0),
    close: async () => {},
  };
  const connect = async () => client;
  return { name: "A system", pids: [], connect, connectToStore: connect, stop: async () => {} };
}

for (const [name, work, fault] of [
  ["puts", PUTS, "loses a put"],
  ["puts", PUTS, "applies a put twice"],
  ["gets", GETS, "loses a put"],
  ["locks", LOCKS, "repeats a token"],
  ["locks", LOCKS, "grants a lock twice"],
  ["jobs", JOBS, "runs a job twice"],
  ["jobs", JOBS, "keeps a job"],
] as const satisfies readonly (readonly [string, Work<ReturnType<typeof createSystem>>, string])[]) {
  test(`the comparison of ${name} fails if a system ${fault}`, async () => {
    const measure = async (system: ReturnType<typeof createSystem>): Promise<string> => {
      const { call, finish } = await work.prepare(system);
      for (let i = 0; i < 3; i++) await call(0, 0);
      await finish();
      return "passed";
    };
    assert.is(await measure(createSystem(null)), "passed");
    assert.is(await measure(createSystem(fault)).catch(({ code }) => code), "WRONG_RESULT");
  });
}

const [command, script] = scriptCommand("bench.ts");

test.slow("without etcd, bench/etcd.ts says how to install it", () => {
  const { status, stderr } = spawnSync(command, [...script, "etcd"], { encoding: "utf8", env: { PATH: "" } });
  assert.is(status, 1);
  assert.match(stderr, /etcd is not on the PATH. Install it, for example with "apt install etcd-server"/);
});

for (const [name, program, ratios] of [
  ["etcd", "etcd", 8],
  ["redis", "redis-server", 12],
] as const) {
  test.skipIf(spawnSync(program, ["--version"]).status === 0 ? null : `this host has no ${program}`).slow(
    `bench/${name}.ts prints and saves its ratios, and leaves no file`,
    () => {
      const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-compare-test-"));
      try {
        const file = path.join(folder, "results.json");
        const args = [...script, name, "--rounds", "1", "--seconds", "0.1", "--warm-up", "10", "--save", file];
        const env = { ...process.env, TMPDIR: folder };
        const { status, stdout, stderr } = spawnSync(command, args, { encoding: "utf8", env, timeout: 580_000 });
        assert.is(status, 0, stderr);
        assert.is(stdout.match(/[\d.,]+×/g)?.length, ratios, stdout);
        assert.ok(stdout.includes(ratiosText(JSON.parse(readFileSync(file, "utf8")))));
        assert.equal(readdirSync(folder), ["results.json"]);
      } finally {
        rmSync(folder, { recursive: true });
      }
    },
    { timeoutMs: 600_000 },
  );
}

test.run();
