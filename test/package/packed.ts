/** Builds, packs and installs the package in temporary folders. */

import { spawn } from "node:child_process";
import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { rename } from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";

export const PROJECT = path.join(import.meta.dirname, "..", "..");

/** Why these tests are skipped, or null. */
export const SKIP_REASON =
  "Deno" in globalThis || "Bun" in globalThis
    ? "the tests on Node build the package, and run it on every runtime"
    : null;

/** The environment without the variables that `npm test` sets, because they would change the npm that the tests run. */
const environment = Object.fromEntries(
  Object.entries(process.env).filter(
    ([name]) => !/^(npm_(package|lifecycle|command|config_local_prefix)|INIT_CWD)/.test(name),
  ),
);

/** Runs a program and returns its output. @throws Error with all output if it fails */
export function run(command: string, args: readonly string[], cwd: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = spawn(command, args, { cwd, env: environment, stdio: ["ignore", "pipe", "pipe"] });
    let output = "";
    let all = "";
    child.stdout.on("data", (chunk) => {
      output += chunk;
      all += chunk;
    });
    child.stderr.on("data", (chunk) => {
      all += chunk;
    });
    child.once("error", reject);
    child.once("close", (code, signal) => {
      if (code === 0) resolve(output);
      else reject(new Error(`${command} ${args.join(" ")} ended with ${signal ?? code}:\n${all}`));
    });
  });
}

let folder: string | null = null;

/** Returns the temporary folder that contains all others. */
function rootFolder(): string {
  folder ??= mkdtempSync(path.join(os.tmpdir(), "conclave-package-"));
  return folder;
}

/** Returns a temporary folder that all test files of a run share: see test/run.ts. */
export const sharedFolder = (): string => process.env["CONCLAVE_TEST_FOLDER"] ?? rootFolder();

/** Removes the temporary folder. */
export function removeAll(): void {
  if (folder !== null) rmSync(folder, { recursive: true, force: true });
}

/** Creates a project without dependencies. @returns its folder */
export function createProject(name: string): string {
  const project = path.join(rootFolder(), name);
  mkdirSync(project, { recursive: true });
  writeFileSync(path.join(project, "package.json"), JSON.stringify({ name, private: true, type: "module" }));
  return project;
}

export const NPM_OPTIONS = ["--no-audit", "--no-fund", "--no-package-lock", "--prefer-offline", "--loglevel=error"];

export const npmInstall = (project: string, packages: readonly string[]): Promise<string> =>
  run("npm", ["install", ...NPM_OPTIONS, ...packages], project);

const SOURCES = ["scripts", "src", "package.json", "package-lock.json", "tsconfig.json", ".gitignore"];

/** Copies all that the package is made from. @returns the folder of the copy */
export function copySources(folderName: string, parent = rootFolder()): string {
  const copy = path.join(parent, folderName);
  mkdirSync(copy);
  for (const name of [...SOURCES, "LICENSE", ...globSync(["*.md", ".github/*.md", "test/**/*.md"], { cwd: PROJECT })]) {
    cpSync(path.join(PROJECT, name), path.join(copy, name), { recursive: true });
  }
  return copy;
}

/** Runs `npm pack` in a copy of the project, so that the build does not disturb other tests. @returns that copy */
async function packCopy(): Promise<string> {
  // All test files of a run use the first copy that is finished.
  const parent = sharedFolder();
  const finished = path.join(parent, "packed");
  if (!existsSync(finished)) {
    const copy = copySources("copy", mkdtempSync(path.join(parent, "packing-")));
    symlinkSync(path.join(PROJECT, "node_modules"), path.join(copy, "node_modules"));
    await run("npm", ["pack"], copy);
    await rename(copy, finished).catch((error: unknown) => existsSync(finished) || Promise.reject(error));
  }
  return finished;
}

let packed: Promise<string> | null = null;

/** Builds the package once. @returns the path of dist/ */
export async function build(): Promise<string> {
  packed ??= packCopy();
  return path.join(await packed, "dist");
}

/** Builds and packs the package once. @returns the path of the tarball */
export async function pack(): Promise<string> {
  const copy = path.dirname(await build());
  return path.join(copy, readdirSync(copy).find((file) => file.endsWith(".tgz")) ?? "");
}

export interface Installed {
  readonly tarball: string;
  readonly project: string;
  /** The folder of the installed package. */
  readonly package: string;
}

/** Installs the packed package into an empty project. */
export async function packAndInstall(): Promise<Installed> {
  const tarball = await pack();
  const project = createProject("user");
  await npmInstall(project, [tarball]);
  return { tarball, project, package: path.join(project, "node_modules", "conclave") };
}
