/** Runs examples and complete programs of guides with the sources. `reference.test.ts` says what they can expect. */

import { mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import { format } from "node:util";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { ENDING_PROGRAM, fromSources } from "./from-sources.ts";
import { PROJECT } from "./packed.ts";
import type { Example, readModules } from "./reference.ts";

const EXAMPLE_TIMEOUT_MS = 60_000;

Object.assign(globalThis, {
  unsentMails: async function* () {
    yield "a mail";
  },
  send: async () => {},
  writeInvoice: async () => {},
});

/** Creates a folder in the project, so that the examples find its packages. */
export function createExampleFolder(): string {
  mkdirSync(path.join(PROJECT, ".conclave"), { recursive: true });
  return mkdtempSync(path.join(PROJECT, ".conclave", "reference-"));
}

/** Returns the failures, each with its place. @param modules the examples, by the results of `writeModule` */
export async function runExamples(modules: ReadonlyMap<string, Example>): Promise<string[]> {
  await using sharedCluster = await startReadyCluster();
  const failures: string[] = [];
  for (const [file, example] of modules) {
    const failed = await runExample(file, example, sharedCluster).catch((error: unknown) => error);
    if (failed !== undefined) failures.push(`${example.file}:${example.line}: ${format(failed)}`);
  }
  return failures;
}

/** Runs the programs that end by themselves, and returns the failures. @param guides the modules of each guide */
export async function runPrograms(
  folder: string,
  guides: readonly ReturnType<typeof readModules>[],
): Promise<string[]> {
  const failures: string[] = [];
  for (const own of guides) {
    const cwd = mkdtempSync(path.join(folder, "program-"));
    const [port] = await freePorts(1);
    for (const { name, code } of own) writeFileSync(path.join(cwd, name), fromSources(inFolder(code, cwd, port)));
    for (const { file, name, code, line } of own.filter((one) => ENDING_PROGRAM.test(one.code))) {
      await runModule(path.join(cwd, name), code).catch((error) => failures.push(`${file}:${line}: ${format(error)}`));
    }
  }
  return failures;
}

/** Writes an example as a module. @returns its file */
export function writeModule(folder: string, { file, line, code }: Example): string {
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
  const joinInFolder = `((options) => join({ ...options, dataDir: ${JSON.stringify(cwd)} + "/data" }))(`;
  return code.replaceAll(/(?<=await |=> )join\(/g, joinInFolder).replaceAll(/\b7101\b/g, `${port}`);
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
