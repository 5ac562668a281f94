/** Installs packages that only one benchmark needs, in a temporary folder. `npm ci` of the project leaves them out. */

import { execSync } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import * as os from "node:os";
import * as path from "node:path";

let folder = "";

/**
 * @param benchmark the folder whose subfolder `packages` has the manifest and the lock file
 * @returns the names and versions of the packages
 */
export function installPackages(benchmark: "pg-boss" | "dbos"): string {
  folder = mkdtempSync(path.join(os.tmpdir(), "conclave-bench-packages-"));
  process.once("exit", () => rmSync(folder, { recursive: true }));
  cpSync(path.join(import.meta.dirname, benchmark, "packages"), folder, { recursive: true });
  execSync("npm ci --include=dev --prefer-offline --ignore-scripts --no-audit --no-fund", { cwd: folder });
  return Object.entries(JSON.parse(readFileSync(path.join(folder, "package.json"), "utf8")).devDependencies)
    .map((entry) => entry.join(" "))
    .join(", ");
}

/** Returns the exports of an installed package, without types. */
export const loadPackage = (name: string) => createRequire(path.join(folder, "package.json"))(name);
