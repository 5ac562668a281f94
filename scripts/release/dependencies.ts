/**
 * Decides where the package finds its dependencies. Node runs the installed packages, so that an update or an override
 * in a user's project takes effect. The build adds copies only for the runtimes and tools that can't use those packages.
 */

import { readdirSync, readFileSync } from "node:fs";
import * as path from "node:path";
import type { RenderedChunk } from "rolldown";
import manifest from "../../package.json" with { type: "json" };

/**
 * The dependencies that are CommonJS modules, with the exports that the sources use. The package imports each as
 * `#dependencies/NAME`. The conditions in package.json lead Node to `dist/installed`, and all others to `dist/copies`:
 *
 * - An ESM bundle of esbuild can't run the `require` calls of `ws`, and Rollup needs a plugin for any CommonJS.
 * - Bun replaces `ws` by its own version, which lacks the limits that a node relies on.
 * - Deno would ask for the permission to read the environment variables of `ws`.
 */
export const COMMON_JS = {
  ws: ["WebSocket", "WebSocketServer"],
  "sorted-btree": ["EmptyBTree"],
};

const PEERS = Object.keys(manifest.peerDependencies);

/** The packages that each build imports, and the names under which it imports them. It contains all other packages. */
export const IMPORTED = {
  esm: {
    external: [...Object.keys(manifest.dependencies), ...PEERS, "#ws"],
    paths: {
      ...Object.fromEntries(Object.keys(COMMON_JS).map((name) => [name, `#dependencies/${name}`])),
      "#ws": "#dependencies/ws",
    },
  },
  // Jest can't `require` the packages that are ES modules, and with jsdom it would get the stub of `ws` for browsers.
  cjs: { external: ["croner", ...PEERS, "#ws"], paths: { "#ws": "./ws.js" } },
};

/**
 * Returns the module in `dist/installed` for a package. It uses `require`, because an `import` of `ws` passes each of
 * its files through both of Node's loaders, which is slower.
 */
export const requireInstalled = (name: string, exported: readonly string[]): string =>
  `const { ${exported.join(", ")} } = require("${name}");\nmodule.exports = { ${exported.join(", ")} };\n`;

/** Returns comments with the licences of the packages that a chunk contains. */
export function listLicences({ moduleIds }: RenderedChunk): string {
  const folders = new Set(moduleIds.flatMap((id) => /^.*node_modules[\\/][^\\/]+/.exec(id) ?? []));
  return [...folders]
    .map((folder) => {
      const file = readdirSync(folder).find((one) => /^license/i.test(one));
      return `/*! ${path.basename(folder)}\n\n${readFileSync(`${folder}/${file}`, "utf8")}*/`;
    })
    .join("\n");
}
