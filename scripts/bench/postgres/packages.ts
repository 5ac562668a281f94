/** Installs pg-boss and graphile-worker in a temporary folder. They need Node 22, so `npm ci` leaves them out. */

import { execSync } from "node:child_process";
import { cpSync, mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import * as os from "node:os";
import * as path from "node:path";
import manifest from "./packages/package.json" with { type: "json" };

let folder = "";

/** @returns the names and versions of the packages */
export function installPackages(): string {
  folder = mkdtempSync(path.join(os.tmpdir(), "conclave-bench-packages-"));
  process.once("exit", () => rmSync(folder, { recursive: true }));
  cpSync(path.join(import.meta.dirname, "packages"), folder, { recursive: true });
  execSync("npm ci --include=dev --prefer-offline --ignore-scripts --no-audit --no-fund", { cwd: folder });
  return Object.entries(manifest.devDependencies)
    .map((entry) => entry.join(" "))
    .join(", ");
}

/** Returns the exports of an installed package, without types. */
export const loadPackage = (name: keyof typeof manifest.devDependencies) =>
  createRequire(path.join(folder, "package.json"))(name);
