/**
 * Checks the versions of packages that a program uses together with Conclave. A range in `peerDependencies` would also
 * stop the installation for a program that does not combine the two.
 */

import { ConclaveError } from "../../base/errors.ts";

/** The folder of the innermost package in a path. */
const PACKAGE_FOLDER = /^.*\/node_modules\/((?:@[^/]+\/)?[^/]+)/;

/** Compares the numbers of two versions. A prerelease counts as its release. */
export function isAtLeast(version: string, lowest: string): boolean {
  const numbers = version.split(".").map((part) => Number.parseInt(part, 10));
  const differences = lowest.split(".").map((part, i) => (numbers[i] ?? 0) - Number(part));
  return (differences.find((difference) => difference !== 0) ?? 0) >= 0;
}

/** @param found describes the version of the program, if that is known */
export const unsupportedVersion = (name: string, lowest: string, found = "lacks what Conclave uses"): ConclaveError =>
  new ConclaveError(
    "NOT_SUPPORTED",
    `Conclave needs ${name} ${lowest} or later for this call, and the program's version ${found}. Upgrade ${name}. ` +
      "If it is up to date, upgrade Conclave.",
  );

/**
 * Accepts a program that has any suitable copy of the package, because it is unknown which copy the program uses.
 * Returns the suitable versions, which are none in a bundle without `node_modules`.
 *
 * @throws ConclaveError `NOT_SUPPORTED` if all copies are older than `lowest`
 */
export function checkPackageVersion(name: string, lowest: string): string[] {
  const versions = findVersions(name);
  const suitable = versions.filter((version) => isAtLeast(version, lowest));
  if (suitable.length === 0 && versions.length > 0) throw unsupportedVersion(name, lowest, `is ${versions[0]}`);
  return suitable;
}

/**
 * Returns the versions of the copies that are loaded as CommonJS, and of those that the main script or the current
 * folder would import. It imports nothing, because that could load a second copy, or add one to a bundle.
 */
function findVersions(name: string): string[] {
  const { Deno } = globalThis as { Deno?: { permissions: { querySync(of: object): { state: string } } } };
  try {
    // Deno would otherwise prompt for each folder.
    if (Deno !== undefined && Deno.permissions.querySync({ name: "read" }).state !== "granted") return [];
    const { existsSync, readFileSync, realpathSync } = process.getBuiltinModule("node:fs");
    const { dirname } = process.getBuiltinModule("node:path");
    const { cache } = process.getBuiltinModule("node:module").createRequire(process.execPath);
    const findAbove = (start: string): string[] => {
      const folder = `${start}/node_modules/${name}`;
      if (existsSync(folder)) return [folder];
      return dirname(start) === start ? [] : findAbove(dirname(start));
    };
    const loaded = Object.keys(cache).flatMap((file) => {
      const [folder = "", alias = ""] = PACKAGE_FOLDER.exec(file.replaceAll("\\", "/")) ?? [];
      return alias.includes(name) ? [folder] : [];
    });
    const [, script = "."] = process.argv;
    const starts = [existsSync(script) ? realpathSync(script) : script, process.cwd()];
    return [...new Set([...loaded, ...starts.flatMap(findAbove)])]
      .map((folder) => JSON.parse(readFileSync(`${folder}/package.json`, "utf8")))
      .flatMap((manifest) => (manifest.name === name ? [String(manifest.version)] : []));
  } catch {
    return []; // The program has no file system, or no permission to read it.
  }
}
