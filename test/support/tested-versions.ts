/** Reads the table of the packages that the adapters are for. */

import { readFileSync } from "node:fs";
import manifest from "../../package.json" with { type: "json" };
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

/** The versions in both manifests, by the names of the packages. */
export const PINNED_VERSIONS: Readonly<Record<string, string>> = {
  ...manifest.dependencies,
  ...manifest.devDependencies,
  ...others.devDependencies,
};
