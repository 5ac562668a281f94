/**
 * `npm run build`: writes the published package to dist/: JavaScript modules, type declarations, the client for browsers as
 * one module (`client.min.js`), and the package for CommonJS (`require/`).
 *
 * The modules are the sources with spaces in place of types. Lines and columns stay the same, so stack traces match src/
 * without source maps.
 *
 * The import `#environment` is resolved here: one for programs, and one for browsers.
 */

import { spawnSync } from "node:child_process";
import { copyFileSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { stripTypeScriptTypes } from "node:module";
import * as path from "node:path";
import { buildPage } from "../../src/server/ui/build-page.ts";

const PROJECT = path.join(import.meta.dirname, "..", "..");
const DIST = path.join(PROJECT, "dist");
const SRC = path.join(PROJECT, "src");
/** Files that only this repository needs: benchmarks, and the generator of the JSON schema. */
const UNPUBLISHED = ["**/*.bench.ts", "platform/config/json-schema.ts"];
/** Files that are published as they are. */
const COPIED = [
  "platform/config/cluster.config.schema.json",
  "tools/cli/monitoring/alerts.yml",
  "tools/cli/monitoring/dashboard.json",
  ...globSync("tools/cli/init/*", { cwd: SRC, exclude: ["**/*.md"] }),
];
/** The sources of the live page, which the build writes as one HTML document to server/ui/page.js. */
const PAGE_SOURCES = ["server/ui/browser/**", "server/ui/build-page.ts"];
/** The modules that programs import, such as `tools/testing/index`. */
const ENTRIES = Object.values<string>(JSON.parse(readFileSync(path.join(PROJECT, "jsr.json"), "utf8")).exports).map(
  (source) => source.replace(/^\.\/src\/(.+)\.ts$/, "$1"),
);
/** Dependencies that Node can `require`. The bundle for CommonJS includes the others. */
const COMMON_JS_DEPENDENCIES = ["sorted-btree", "valibot", "ws"];

function run(program: string, args: readonly string[]): void {
  const { status, error } = spawnSync(path.join(PROJECT, "node_modules", ".bin", program), args, { stdio: "inherit" });
  if (error !== undefined) throw error;
  if (status !== 0) process.exit(1);
}

/** @throws Error if the file does not contain `from` */
function replaceInFile(file: string, from: string, to: string): void {
  const text = readFileSync(file, "utf8");
  if (!text.includes(from)) throw new Error(`${file} does not contain ${from}`);
  writeFileSync(file, text.replaceAll(from, to));
}

/** Imports `.js` instead of `.ts`, which has the same length, so that columns do not change. */
const withJsImports = (text: string): string =>
  text.replaceAll(/(\bfrom |\bimport |\bimport\()"(\.[^"]+)\.ts"/g, '$1"$2.js"');

rmSync(DIST, { recursive: true, force: true });
const declarations = ["--declaration", "--emitDeclarationOnly", "--stripInternal", "--outDir", DIST];
run("tsc", ["--project", path.join(PROJECT, "scripts", "release", "tsconfig.build.json"), ...declarations]);
for (const name of globSync("**/*.ts", { cwd: SRC, exclude: [...UNPUBLISHED, ...PAGE_SOURCES] })) {
  const file = path.join(DIST, name.replace(/ts$/, "js"));
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, withJsImports(stripTypeScriptTypes(readFileSync(path.join(SRC, name), "utf8"))));
}
const page = JSON.stringify(await buildPage());
writeFileSync(
  path.join(DIST, "server", "ui", "page.js"),
  `const page = ${page};\nexport const getPage = async () => page;\n`,
);
for (const name of COPIED) {
  mkdirSync(path.dirname(path.join(DIST, name)), { recursive: true });
  copyFileSync(path.join(SRC, name), path.join(DIST, name));
}
for (const name of globSync("**/*.d.ts", { cwd: DIST })) {
  const file = path.join(DIST, name);
  writeFileSync(file, withJsImports(readFileSync(file, "utf8")));
}

// Removes the declarations that no entry needs.
const needed = new Set(ENTRIES.map((entry) => path.join(DIST, `${entry}.d.ts`)));
for (const file of needed) {
  for (const [, imported] of readFileSync(file, "utf8").matchAll(/(?:from |import\()"(\.[^"]+)\.js"/g)) {
    needed.add(path.join(path.dirname(file), `${imported}.d.ts`));
  }
}
for (const name of globSync("**/*.d.ts", { cwd: DIST })) {
  const file = path.join(DIST, name);
  if (!needed.has(file)) rmSync(file);
}

const client = path.join(DIST, "client.js");
replaceInFile(client, "#environment", "./platform/runtime/browser-environment.js");
run("bun", ["build", client, "--target=browser", "--minify", `--outfile=${path.join(DIST, "client.min.js")}`]);
replaceInFile(client, "./platform/runtime/browser-environment.js", "./platform/runtime/client-environment.js");
writeFileSync(path.join(DIST, "client.min.d.ts"), 'export * from "./client.js";\n');

/**
 * Writes dist/require: one CommonJS bundle, and for each entry a module that exports its part of it. Jest, and Node before
 * 20.19, cannot `require` ES modules. One bundle, so that all entries share their classes.
 */
function writeCommonJs(): void {
  const folder = path.join(DIST, "require");
  const bundled = path.join(DIST, "bundle.js");
  writeFileSync(bundled, ENTRIES.map((entry, i) => `export * as entry${i} from "./${entry}.js";\n`).join(""));
  const external = COMMON_JS_DEPENDENCIES.map((name) => `--external=${name}`);
  const options = ["--target=node", "--format=cjs", ...external, `--outdir=${folder}`];
  run("bun", ["build", bundled, ...options]);
  rmSync(bundled);
  for (const [i, entry] of ENTRIES.entries()) {
    const up = path.posix.relative(path.posix.dirname(entry), ".") || ".";
    mkdirSync(path.dirname(path.join(folder, entry)), { recursive: true });
    writeFileSync(path.join(folder, `${entry}.js`), `module.exports = require("${up}/bundle.js").entry${i};\n`);
    writeFileSync(path.join(folder, `${entry}.d.ts`), `export * from "${up}/../${entry}.js";\n`);
  }
  // Node and TypeScript treat the files beside it as CommonJS.
  writeFileSync(path.join(folder, "package.json"), '{ "type": "commonjs" }\n');
}

writeCommonJs();
