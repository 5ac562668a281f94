/** The tests in the guides to testing pass under vitest, Jest and `node:test`, with fake timers and without. */

// @full-tier @node-only

import { readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { PROJECT } from "../package/packed.ts";
import { suite } from "../support/suite.ts";
import { pinned } from "../support/tested-versions.ts";
import { binOf } from "./guide.ts";
import { installProject, removeAll, run, writeFiles } from "./project.ts";

/** Returns the program of a guide whose first line is a comment with its file name. */
function readProgram(guide: string, file: string): string {
  const text = readFileSync(path.join(PROJECT, "src/guides/how-to", guide), "utf8");
  const at = text.indexOf(`// ${file}\n`);
  assert.ok(at >= 0, `${guide} has ${file}`);
  return text.slice(at, text.indexOf("```", at));
}

const CART = readProgram("test-time.md", "cart.test.mjs");
const GREETING = readProgram("test-your-program.md", "greeting.test.mjs");

/** A worker does real I/O on three nodes, and sees the cluster's time in `Date.now()`. Follows the imports of `CART`. */
const createJobTest = (followCluster: string): string => `
import { stat } from "node:fs/promises";

test("a schedule runs on each of three days, also after a kill", async () => {
  const cluster = await testCluster({ startAt: new Date("2030-01-01T08:00:00Z") });
  try {
    ${followCluster};
    const runs = [];
    cluster.client.queue("reports").work(async () => {
      const startedAt = Date.now();
      await stat(".");
      runs.push(new Date(startedAt).toISOString().slice(8, 13));
    });
    await cluster.client.queue("reports").schedule("daily", {}, { cron: "0 9 * * *", timeZone: "UTC" });
    cluster.kill((await cluster.leader()).id);
    await cluster.advanceTime(3 * 24 * 60 * MINUTE, { maxWaitMs: MINUTE });
    assert.equal(runs.join(), "01T09,02T09,03T09");
  } finally {
    await cluster.close();
  }
});
`;

/** Jest runs the package in a realm of its own, where the errors of `node:fs` are not instances of `Error`. */
const JOIN = `
import { join } from "conclave";

test("a node keeps its data on a real disk", async () => {
  for (const count of [1, 2]) {
    const node = await join({ oneHost: true });
    expect(await node.client.counter("starts").add().finally(node.close)).toBe(count);
  }
});
`;

const toCommonJs = (code: string): string => code.replaceAll(/^import (.*) from (".*");$/gm, "const $1 = require($2);");

interface Framework {
  /** Replaces the import from `node:test`. */
  readonly imports: string;
  readonly useFakeTimers: string;
  readonly followCluster: string;
  /** The other tests of the guides that run under this framework. */
  readonly others: readonly string[];
  readonly isCommonJs?: boolean;
  getCommand(project: string): readonly [command: string, ...args: string[]];
}

const FRAMEWORKS: Readonly<Record<string, Framework>> = {
  "node:test": {
    imports: 'import { mock, test } from "node:test";',
    useFakeTimers: "mock.timers.enable()",
    followCluster: 'mock.method(Date, "now", cluster.now)',
    others: [],
    getCommand: () => [process.execPath, "--test"],
  },
  vitest: {
    imports: 'import { test, vi } from "vitest";',
    useFakeTimers: "vi.useFakeTimers()",
    followCluster: 'vi.spyOn(Date, "now").mockImplementation(cluster.now)',
    others: [GREETING],
    getCommand: (project) => [binOf(project, "vitest"), "run", "--testTimeout=120000", "--hookTimeout=120000"],
  },
  jest: {
    imports: "",
    useFakeTimers: "jest.useFakeTimers()",
    followCluster: 'jest.spyOn(Date, "now").mockImplementation(cluster.now)',
    others: [GREETING.replace(/^import .* from "vitest";$/m, ""), JOIN],
    isCommonJs: true,
    getCommand: (project) => [binOf(project, "jest"), "--testTimeout=120000"],
  },
};

const test = suite("deployments: test frameworks");
test.after(removeAll);
let installed: Promise<string> | undefined;

for (const [name, framework] of Object.entries(FRAMEWORKS)) {
  test.slow(`the tests of the guides pass under ${name}, with fake timers and without`, async () => {
    installed ??= installProject("tested", { packages: pinned("vitest", "jest") });
    const project = await installed;
    const { imports, useFakeTimers, followCluster, others, isCommonJs = false } = framework;
    const real = CART.replace('import { test } from "node:test";', imports) + createJobTest(followCluster);
    const fake = real.replace("const MINUTE", `${useFakeTimers};\nconst MINUTE`);
    const files = [real, fake, ...others].map((code, i): [string, string] =>
      isCommonJs ? [`${i}.test.js`, toCommonJs(code)] : [`${i}.test.mjs`, code],
    );
    // Each framework finds the tests in its own folder.
    const folder = path.join(project, name.replace(":", "-"));
    writeFiles(folder, { ...Object.fromEntries(files), "package.json": "{}" });
    const [command, ...args] = framework.getCommand(project);
    await run(command, args, folder);
  });
}

test.run();
