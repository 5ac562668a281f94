/**
 * The examples in doc comments and guides pass the type checker, run, and print the output in their comments, such as
 * `console.log(sum); // 3`. Every public name has a doc comment.
 *
 * Each example is a separate module, and is checked as strictly as the sources. All TypeScript blocks of one guide are one module.
 * These globals exist:
 *
 *     client     connected to a healthy cluster
 *     cluster    from `testCluster`, with three nodes, only for this example
 *     url        a free address on this host
 *     folder     an empty folder
 *
 * The complete JavaScript programs with which guides begin run here too, if they end by themselves.
 */

// @full-tier @node-only @long

import { existsSync, globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import { format } from "node:util";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { EXPORTS } from "../../scripts/release/entries.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { findDeadLinks, HTML } from "../support/links.ts";
import { suite } from "../support/suite.ts";
import { ENDING_PROGRAM, fromSources } from "./from-sources.ts";
import { PROJECT, run, SKIP_REASON } from "./packed.ts";
import type { Example } from "./reference.ts";

/** Classes whose members also need doc comments. */
const WITH_MEMBERS = ["Client", "EtcdClient"];
const EXAMPLE_TIMEOUT_MS = 60_000;

/** The types of the globals. */
const GLOBALS = `import type { Client } from "../../src/index.ts";
import type { TestCluster } from "../../src/tools/testing/index.ts";

declare global {
  const client: Client;
  const cluster: TestCluster;
  const url: string;
  const folder: string;
  // Functions that the guides assume in the reader's program.
  function unsentMails(signal: AbortSignal): AsyncIterable<string>;
  function send(mail: string): Promise<void>;
  function writeInvoice(options: { fencingToken: number; signal: AbortSignal }): Promise<void>;
}
`;

Object.assign(globalThis, {
  unsentMails: async function* () {
    yield "a mail";
  },
  send: async () => {},
  writeInvoice: async () => {},
});

const GUIDES = ["README.md", ...globSync("src/**/*.md", { cwd: PROJECT })];

const test = suite("package: reference");
if (SKIP_REASON === null) {
  const { findPublicNames, readGuide, readModules, withCompiler } = await import("./reference.ts");
  const publicNames = findPublicNames(Object.values(EXPORTS), WITH_MEMBERS);
  // EXAMPLES=src/machine runs only those of files whose path contains that.
  const isChosen = ({ file }: Example): boolean => file.includes(process.env["EXAMPLES"] ?? "");
  const examples = [...publicNames.flatMap((one) => one.examples), ...GUIDES.map(readGuide)].filter(isChosen);
  // In the project, so that the examples find its packages.
  mkdirSync(path.join(PROJECT, ".conclave"), { recursive: true });
  const folder = mkdtempSync(path.join(PROJECT, ".conclave", "reference-"));
  const configFile = path.join(folder, "tsconfig.json");
  /** The examples by file. Each example has the same line numbers as in its source. */
  const modules = new Map(examples.map((example) => [writeModule(folder, example), example]));
  writeFileSync(path.join(folder, "globals.d.ts"), GLOBALS);
  const compilerOptions = { noUnusedLocals: false, typeRoots: [path.join(PROJECT, "node_modules", "@types")] };
  writeFileSync(configFile, JSON.stringify({ extends: "../../tsconfig.json", compilerOptions, include: ["."] }));

  test("every exported name has a doc comment", () => {
    assert.ok(publicNames.length > 150, "the names were found");
    const incomplete = publicNames.filter(({ description }) => description === "");
    assert.equal(
      incomplete.map(({ name, file, line }) => `${name} ${file}:${line}`),
      [],
    );
  });

  test("every example in a doc comment or guide passes the type checker", () => {
    const mistakes = withCompiler(configFile, ({ program }) =>
      [...modules].flatMap(([file, { file: source }]) =>
        [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)].map(
          ({ pos, text }) => `${source}:${program.getSourceFile(file)?.text.slice(0, pos).split("\n").length}: ${text}`,
        ),
      ),
    );
    assert.equal(mistakes, []);
  });

  test(
    "every example in a doc comment or guide runs, and prints the documented output",
    async () => {
      const sharedCluster = await startReadyCluster();
      const failures: string[] = [];
      for (const [file, example] of modules) {
        const failed = await runExample(file, example, sharedCluster).catch((error: unknown) => error);
        if (failed !== undefined) failures.push(`${example.file}:${example.line}: ${format(failed)}`);
      }
      await sharedCluster.close();
      assert.is(failures.join("\n"), "");
    },
    { timeoutMs: 180_000 },
  );

  test(
    "the program with which a guide begins runs, and prints the documented output",
    async () => {
      const failures: string[] = [];
      for (const guide of GUIDES) {
        const cwd = mkdtempSync(path.join(folder, "program-"));
        const own = readModules(guide).filter(isChosen);
        const [port] = await freePorts(1);
        for (const { name, code } of own) writeFileSync(path.join(cwd, name), fromSources(inFolder(code, cwd, port)));
        for (const { name, code, line } of own.filter((one) => ENDING_PROGRAM.test(one.code))) {
          await runModule(path.join(cwd, name), code).catch((error) =>
            failures.push(`${guide}:${line}: ${format(error)}`),
          );
        }
      }
      assert.is(failures.join("\n"), "");
    },
    { timeoutMs: 180_000 },
  );

  test(
    "`npm run docs` writes all guides with working links and a search, and a page for every exported name",
    async () => {
      const site = path.join(folder, "docs");
      const pages = path.join(site, "api");
      await run(process.execPath, [path.join(PROJECT, "scripts", "release", "docs.ts"), "--out", site], PROJECT);
      const read = (file: string): string => readFileSync(path.join(site, file), "utf8");
      const isGuide = (file: string): boolean => !file.startsWith("api/");
      assert.equal(findDeadLinks(site, globSync("**/*.*", { cwd: site }), HTML, isGuide), []);
      assert.match(
        read("src/guides/index.html"),
        /class="VPSidebar"[\s\S]*href="\/src\/guides\/how-to\/back-up-and-restore\.html"/,
      );
      assert.match(read("src/guides/how-it-works/architecture.html"), '<img alt="Diagram" src="data:image/svg+xml');
      assert.match(read("scripts/examples/bank.mjs.html"), "defineActor");
      const [index = ""] = globSync("assets/chunks/@localSearchIndex*", { cwd: site });
      assert.match(read(index), "/#use-it");
      assert.match(read(index), "/reference.html#connect");
      assert.match(read("reference.html"), "prototype.runSingleton.html"); // `Client` inherits this method.
      assert.not.match(read("reference.html"), "prototype.machine.html"); // This method is internal.
      for (const { name } of publicNames.filter((one) => !/[./]/.test(one.name))) {
        const file = Object.keys(EXPORTS)
          .map((entry) => path.join(pages, entry, "~", `${name}.html`))
          .find((page) => existsSync(page));
        assert.ok(file, `${name} has a page`);
        assert.match(readFileSync(file, "utf8"), /Usage<[\s\S]* from &quot;conclave/);
      }
    },
    { timeoutMs: 300_000 },
  );

  test.after(() => rmSync(folder, { recursive: true }));
} else test.skipSlow("every example runs, and prints the documented output", SKIP_REASON);

/** Writes an example as a module. @returns its file */
function writeModule(folder: string, { file, line, code }: Example): string {
  const written = path.join(folder, `${file.replaceAll("/", "-")}-${line}.ts`);
  writeFileSync(written, "\n".repeat(line - 1) + fromSources(withLocalAddresses(code), "../.."));
  return written;
}

/** Replaces the addresses and the folder of a guide's program, and closes the nodes and clusters that it leaves running. */
function withLocalAddresses(code: string): string {
  const local = code
    .replaceAll(/peers: \{ a: "[^}]*\}/g, "peers: { a: url }")
    .replaceAll(/dataDir: "(?:data|\/var\/lib\/shop)"/g, "dataDir: folder");
  const running = [...local.matchAll(/^const (\w+) = await (?:join|testCluster)\(/gm)].map(([, name]) => name);
  return [local, ...running.map((name) => `await ${name}.close();`)].join(" ");
}

/** Gives the node of a complete program a data directory and a port. */
function inFolder(code: string, cwd: string, port: number | undefined): string {
  return code
    .replaceAll("await join(", `await ((options) => join({ ...options, dataDir: ${JSON.stringify(cwd)} + "/data" }))(`)
    .replaceAll(/\b7101\b/g, `${port}`);
}

/** Runs an example with its globals. */
async function runExample(file: string, { code }: Example, sharedCluster: TestCluster): Promise<void> {
  const needsOwnCluster = /\bcluster\b(?!:)/.test(code) && !/\busing cluster\b/.test(code);
  await using own = needsOwnCluster ? await startReadyCluster() : null;
  const client = await (own ?? sharedCluster).connect();
  const [port] = await freePorts(1);
  const folder = mkdtempSync(path.join(path.dirname(file), "folder-"));
  Object.assign(globalThis, { client, cluster: own, url: `ws://127.0.0.1:${port}`, folder });
  await runModule(file, code);
  await client.close();
}

/** @throws the error of the module, and Error if it does not end or prints another output */
async function runModule(file: string, code: string): Promise<void> {
  const printed = await capturePrinted(() => withTimeout(import(pathToFileURL(file).href)));
  const documented = [...code.matchAll(/\bconsole\.log\(.*\);? \/\/ (.*)$/gm)].map(([, text]) => text);
  if (documented.length > 0) assert.equal(printed, documented);
}

/** Starts a cluster, and waits until it accepts membership changes. */
async function startReadyCluster(): Promise<TestCluster> {
  const cluster = await testCluster();
  for (;;) {
    const members = await cluster.client.cluster.members();
    await cluster.client.cluster.change([]);
    if (members.every(({ incarnation }) => incarnation !== null)) return cluster;
  }
}

/** Runs a function, and returns the lines that it logs. */
async function capturePrinted(run: () => Promise<void>): Promise<string[]> {
  const printed: string[] = [];
  const { log } = console;
  console.log = (...values) => void printed.push(format(...values));
  try {
    await run();
    return printed;
  } finally {
    console.log = log;
  }
}

async function withTimeout(running: Promise<unknown>): Promise<void> {
  let timer: ReturnType<typeof setTimeout> | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`it did not end within ${EXAMPLE_TIMEOUT_MS} ms`)), EXAMPLE_TIMEOUT_MS);
  });
  await Promise.race([running, late]).finally(() => clearTimeout(timer));
}

test.run();
