/** `npm run test:bullmq -- CHECKOUT`: runs BullMQ's own tests, unchanged, on Conclave's backend. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { invalidArgument } from "../../src/base/errors.ts";
import { join } from "../../src/index.ts";
import { createCommand, fail, integerOption } from "../../src/tools/cli/processes/command.ts";
import { judge, nameOf, type Report, type Run } from "./verdict.ts";

/** The files that BullMQ shares between its backends. The others test Redis, its clients, or the SQL of PostgreSQL. */
const CORE = [
  "bulk",
  "clean",
  "concurrency",
  "deduplication",
  "delay",
  "events",
  "flow",
  "getters",
  "job",
  "job_scheduler",
  "pause",
  "queue",
  "rate_limiter",
  "stalled_jobs",
  "worker",
];
const FURTHER = [
  "job_cancellation",
  "job_cancellation_advanced",
  "job_scheduler_stress",
  "lock_manager",
  "metrics",
  "obliterate",
  "sandboxed_process",
  "telemetry_interface",
];

const PREPARE =
  "Check out the release 6.9.12 of https://github.com/taskforcesh/bullmq, install its dependencies, and build it. " +
  "Its packages for linting, docs and releases are not needed. " +
  "See BullMQ's own instructions in its contributing.md, and the scripts in its package.json.";

const command = createCommand("npm run test:bullmq --")
  .description(`Runs the tests of a built checkout of BullMQ on one node of Conclave. ${PREPARE}`)
  .argument("<checkout>", "the folder of a checkout that is already built")
  .option("--files <name...>", "only these files, such as flow")
  .option("--name <pattern>", "only the tests whose names match")
  .option("--parallel <n>", "the number of files that run at once", integerOption(1, 16), 2)
  .option("--save <file>", "also write vitest's report to a file, as JSON")
  .parse();
const options = command.opts();
const checkout = path.resolve(process.env["INIT_CWD"] ?? ".", command.processedArgs[0]);
const vitest = path.join(checkout, "node_modules/vitest/vitest.mjs");
const missing = [vitest, path.join(checkout, "dist/cjs")].find((file) => !existsSync(file));
if (missing !== undefined) {
  fail(invalidArgument(`${checkout} is not a built checkout of BullMQ, because ${missing} is missing. ${PREPARE}`));
}

/** `sandboxed_process` keeps its jobs in the backend too, but after each test it deletes keys in a local Redis. */
const files = options.files ?? [...CORE, ...FURTHER];
if (files.includes("sandboxed_process") && !(await hasRedis())) {
  console.log("Leaving out sandboxed_process, which needs a Redis server at localhost:6379 for its clean-up.");
  files.splice(files.indexOf("sandboxed_process"), 1);
}

const folder = mkdtempSync(path.join(tmpdir(), "conclave-bullmq-"));
const dataDir = path.join(folder, "data");
const reportFile = options.save === undefined ? path.join(folder, "report.json") : path.resolve(options.save);
const errorsFile = path.join(folder, "errors.json");
const node = await join({ oneHost: true, dataDir });
try {
  const env = { ...process.env, BULLMQ_TEST_BACKEND: "postgres" }; // Selects the paths of the tests that need no Redis.
  const args = [vitest, "run", "--config", writeConfig(), ...(options.name === undefined ? [] : ["-t", options.name])];
  const [code, signal] = await once(spawn(process.execPath, args, { cwd: checkout, env, stdio: "inherit" }), "exit");
  // Known failures cause the exit code 1, too.
  if ((code === 0 || code === 1) && [reportFile, errorsFile].every(existsSync)) {
    const run: Run = { ...readJson(reportFile), files, errors: readJson(errorsFile) };
    printSummary(run);
    process.exitCode = printVerdict(run);
  } else {
    console.error(`FAILED: vitest has ended early, with ${signal ?? `the exit code ${code}`}.`);
    process.exitCode = 1;
  }
} finally {
  await node.close();
  rmSync(folder, { recursive: true, force: true });
}

function readJson(file: string | URL) {
  return JSON.parse(readFileSync(file, "utf8"));
}

async function hasRedis(): Promise<boolean> {
  const socket = connect(6379, "localhost");
  const isOpen = await once(socket, "connect").then(Boolean, () => false);
  socket.destroy();
  return isOpen;
}

/** Writes the files for vitest outside of the checkout. Returns the path of its configuration. */
function writeConfig(): string {
  const sources = fileURLToPath(new URL("../../src/", import.meta.url));
  const from = (...parts: string[]): string => JSON.stringify(path.join(...parts));
  const [setupFile, configFile] = [path.join(folder, "setup.mjs"), path.join(folder, "vitest.config.mjs")];
  writeFileSync(
    setupFile,
    `import { EventEmitter } from "node:events";
    import { createRequire } from "node:module";
    import { setDefaultBackendFactory } from ${from(checkout, "src/utils/create-backend")};
    import { setConnectionFactory } from ${from(checkout, "tests/utils/connection-factory")};

    // Node loads these files itself, which is faster than vitest.
    const require = createRequire(import.meta.url);
    const { connect } = require(${from(sources, "index.ts")});
    const { createBackend } = require(${from(sources, "adapters/bullmq.ts")});
    const [client, RealDate] = [await connect({ dataDir: ${from(dataDir)} }), Date];
    const [real, fake] = [false, true].map((fakeTimers) => createBackend(client, { fakeTimers }));
    // The tests are unchanged, so those with fake timers can't pass that option themselves.
    setDefaultBackendFactory((...args) => (Date === RealDate ? real : fake)(...args));

    // The tests pass this as the option "connection", and close it.
    const unused = Object.assign(new EventEmitter(), { connect() {}, disconnect() {}, quit() {}, duplicate: () => unused });
    setConnectionFactory(() => unused);`,
  );
  // The report in JSON lacks the errors outside of tests.
  const reporterFile = path.join(folder, "reporter.mjs");
  writeFileSync(
    reporterFile,
    `import { writeFileSync } from "node:fs";
    export default class {
      onTestRunEnd(modules, unhandled) {
        const errors = unhandled.map(({ VITEST_TEST_PATH: file = "vitest", message }) => ({ file, message }));
        for (const module of modules) {
          for (const suite of [module, ...module.children.allSuites()]) {
            for (const { message } of suite.errors()) errors.push({ file: module.moduleId, message });
          }
        }
        writeFileSync(${from(errorsFile)}, JSON.stringify(errors));
      }
    }`,
  );
  const test = {
    include: files.map((name) => `tests/${name}.test.ts`),
    setupFiles: [setupFile],
    testTimeout: 10_000,
    hookTimeout: 10_000,
    maxWorkers: options.parallel,
    reporters: ["dot", "json", reporterFile],
    outputFile: reportFile,
  };
  writeFileSync(
    configFile,
    `export default ${JSON.stringify({ root: checkout, server: { fs: { strict: false } }, test })};`,
  );
  return configFile;
}

function printSummary({ testResults }: Report): void {
  const { version } = readJson(path.join(checkout, "package.json"));
  for (const [label, isCore] of [
    ["core", true],
    ["further", false],
  ] as const) {
    const tests = testResults.flatMap((file) =>
      CORE.includes(nameOf(file.name)) === isCore ? file.assertionResults : [],
    );
    const [passed = 0, failed = 0] = ["passed", "failed"].map(
      (one) => tests.filter(({ status }) => status === one).length,
    );
    const counts = `${passed} passed, ${failed} failed, ${tests.length - passed - failed} skipped`;
    if (tests.length > 0) console.log(`BullMQ ${version}, ${label} files: ${counts}`);
  }
}

/** Returns the exit code. */
function printVerdict(run: Run): number {
  const { problems, unexpectedPasses } = judge(run, readJson(new URL("known-failures.json", import.meta.url)));
  for (const test of unexpectedPasses) console.log(`passed, although it is listed: ${test}`);
  for (const problem of problems) console.log(`FAILED: ${problem}`);
  console.log(`Failures that are not in scripts/bullmq-tests/known-failures.json: ${problems.length}`);
  return problems.length === 0 ? 0 : 1;
}
