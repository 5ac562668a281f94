/** Reads the versions of other packages from the manifests, and from the guide's table of the adapters' packages. */

import { readFileSync } from "node:fs";
import manifest from "../../package.json" with { type: "json" };
import onDemand from "../packages/on-demand/package.json" with { type: "json" };
import others from "../packages/package.json" with { type: "json" };

const GUIDE = readFileSync(new URL("../../src/guides/reference/platforms.md", import.meta.url), "utf8");

/** The part `newest` of `.ci/run` reads the same rows. */
export const PEERS = [...GUIDE.matchAll(/^\| `(\S+)` \| (.+) \| (.+) \| (.+) \|$/gm)].map(
  ([, name = "", entryPoint = "", lowest = "", tested = ""]) => ({
    name,
    entryPoint: entryPoint.replaceAll("`", ""),
    lowest,
    tested: tested.split(" and "),
  }),
);

/** Returns the versions of a package that the table promises to test, the oldest first. */
export const testedVersionsOf = (name: string): string[] => PEERS.find((peer) => peer.name === name)?.tested ?? [];

/** The versions in all manifests, by the names of the packages. */
export const PINNED_VERSIONS: Readonly<Record<string, string>> = {
  ...manifest.dependencies,
  ...manifest.devDependencies,
  ...others.devDependencies,
  ...onDemand.dependencies,
};

function versionOf(name: string): string {
  const version = PINNED_VERSIONS[name];
  if (version === undefined) throw new Error(`Add the version of "${name}" to test/packages/on-demand/package.json.`);
  return version;
}

/** Returns the versions of packages, by their names. */
export const pinned = (...names: readonly string[]): Record<string, string> =>
  Object.fromEntries(names.map((name) => [name, versionOf(name)]));

/** Returns `name@version`, as `npm install` takes it. */
export const withVersion = (name: string): string => `${name}@${versionOf(name)}`;
