/**
 * Installs the packages of the manifest in this folder: those that the adapters are tested against, Deno and Bun, the
 * tools of `npm run check`, and the rivals of the benchmarks. Each command that needs them calls this first, so that
 * `npm ci` can leave them out.
 *
 * npm installs them in a hidden folder within `node_modules`. A link beside the project's own packages lets every file
 * import them by their names.
 */

import { execSync } from "node:child_process";
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import manifest from "./package.json" with { type: "json" };

const NODE_MODULES = path.join(import.meta.dirname, "..", "..", "node_modules");
const FOLDER = path.join(NODE_MODULES, ".packages");
const INSTALLED = path.join(FOLDER, "node_modules");
/** A copy of the lock file, which is written once npm has succeeded. */
const INSTALLED_LOCK = path.join(FOLDER, "installed-lock.json");

/** Does nothing if the packages are installed and the lock file has not changed. @throws Error if npm fails */
export function installPackages(): void {
  const lock = readFileSync(path.join(import.meta.dirname, "package-lock.json"), "utf8");
  if (!existsSync(INSTALLED_LOCK) || readFileSync(INSTALLED_LOCK, "utf8") !== lock) {
    console.error("Installing the packages of test/packages, which `npm ci` leaves out.");
    rmSync(FOLDER, { recursive: true, force: true });
    for (const file of ["package.json", "package-lock.json"]) {
      cpSync(path.join(import.meta.dirname, file), path.join(FOLDER, file));
    }
    execSync("npm ci --include=dev --prefer-offline --no-audit --no-fund --loglevel=error", {
      cwd: FOLDER,
      stdio: ["ignore", "ignore", "inherit"],
    });
    writeFileSync(INSTALLED_LOCK, lock);
  }
  // `npm install` in the project removes the links, so each call checks them.
  for (const name of Object.keys(manifest.devDependencies)) linkPackage(name);
  for (const name of readdirSync(path.join(INSTALLED, ".bin"))) linkProgram(name);
}

function linkPackage(name: string): void {
  const link = path.join(NODE_MODULES, name);
  if (existsSync(link)) return;
  mkdirSync(path.dirname(link), { recursive: true });
  symlinkSync(path.relative(path.dirname(link), path.join(INSTALLED, name)), link, "junction");
}

/** On Windows, a program is a script that finds its package by a relative path, so a copy works like a link. */
function linkProgram(name: string): void {
  const link = path.join(NODE_MODULES, ".bin", name);
  if (!existsSync(link)) cpSync(path.join(INSTALLED, ".bin", name), link);
}

if (import.meta.main) installPackages();
