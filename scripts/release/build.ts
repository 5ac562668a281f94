/**
 * `npm run build`: writes the published package to dist/: modules with their types, the same for CommonJS (`require/`),
 * the client for browsers (`browser.js`), and the files that lead to the dependencies (see dependencies.ts).
 *
 * Code that several entries use is in `chunks/`, so that all entries share their classes: see loading.ts. Only the client for browsers
 * is minified. Elsewhere stack traces have the names of the sources, and comments mark where each source file begins.
 */

import { execFile } from "node:child_process";
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { builtinModules } from "node:module";
import * as path from "node:path";
import { promisify } from "node:util";
import { type BuildOptions, build, type OutputOptions, type Plugin, type RenderedChunk } from "rolldown";
import { esmExternalRequirePlugin } from "rolldown/plugins";
import { buildPage } from "../../src/live-page/build-page.ts";
import { COMMON_JS, IMPORTED, listLicences, requireInstalled } from "./dependencies.ts";
import { EXPORTS } from "./entries.ts";
import { chunkNames, LIGHT_ENTRIES, lightEntries, machineNames, onlyAscii, plainHttp } from "./loading.ts";
import { listInstalledFile, listTracedFiles, THREAD_ENTRIES } from "./tracing.ts";

process.chdir(path.join(import.meta.dirname, "..", ".."));

/** The sources of the modules that programs import, by their names in dist/, such as `tools/testing/index`. */
const ENTRIES = Object.fromEntries(
  Object.values(EXPORTS).map((source) => [source.slice("./src/".length, -".ts".length), source]),
);

/** The oldest browsers in which `conclave/browser` runs. */
const BROWSERS = ["safari16", "chrome109", "firefox109"];

/** The files that are published as they are, and their places in dist/. */
const COPIED = {
  "src/config/cluster.config.schema.json": "config/cluster.config.schema.json",
  "src/tools/cli/init": "cli/init",
  "src/tools/cli/monitoring": "cli/monitoring",
};

/** The package.json of a folder whose files are CommonJS modules. */
const COMMON_JS_MANIFEST = '{ "type": "commonjs" }\n';

/** Replaces the module that builds the live page by a module with the finished page, which loads at the first request. */
const livePage = (page: string): Plugin => ({
  name: "live-page",
  load: {
    filter: { id: "**/src/live-page/{page,build-page}.ts" },
    handler: (id) =>
      id.endsWith("build-page.ts")
        ? `export default ${JSON.stringify(page)};`
        : 'export const getPage = async () => (await import("./build-page.ts")).default;',
  },
});

const COMMON = {
  transform: { target: "es2022" },
  // Warnings fail the build. An import that is not found would otherwise fail only in a user's program.
  onLog: (level, log, handle) => handle(level === "warn" ? "error" : level, log),
  checks: { pluginTimings: false },
} as const satisfies BuildOptions;

async function writeModules(): Promise<void> {
  const plugins = [livePage(await buildPage()), lightEntries, machineNames, onlyAscii];
  const options = {
    ...COMMON,
    platform: "node",
    // The `main` of jsonc-parser is a UMD module, whose imports a bundler can't follow.
    resolve: { alias: { "jsonc-parser": "jsonc-parser/lib/esm/main.js" } },
    preserveEntrySignatures: "allow-extension",
    plugins,
  } satisfies BuildOptions;
  // The output omits doc comments, because the type declarations have them.
  const output = (format: "esm" | "cjs", { hasCommands = false } = {}) => ({
    format,
    chunkFileNames: "chunks/[name].js",
    paths: IMPORTED[format].paths,
    minifyInternalExports: false,
    comments: { jsdoc: false },
    postBanner: listLicences,
    postFooter: (chunk: RenderedChunk) => listTracedFiles(chunk, format),
    codeSplitting: { groups: [{ name: chunkNames(hasCommands), includeDependenciesRecursively: false }] },
  });
  await build({
    ...options,
    external: IMPORTED.esm.external,
    input: {
      ...ENTRIES,
      ...LIGHT_ENTRIES,
      ...THREAD_ENTRIES,
      "cli/main": "./src/tools/cli/main.ts",
    },
    output: { ...output("esm", { hasCommands: true }), dir: "dist" },
  });
  // Jest can neither `require` ES modules nor use `import()`.
  await build({
    ...options,
    external: IMPORTED.cjs.external,
    input: { ...ENTRIES, ...LIGHT_ENTRIES },
    output: { ...output("cjs"), dir: "dist/require", dynamicImportInCjs: false },
  });
  write("dist/require/package.json", COMMON_JS_MANIFEST);
  // Replaces the entry for pages by one file without imports, which a server can send as it is.
  await build({
    ...COMMON,
    transform: { target: BROWSERS },
    platform: "browser",
    input: "./src/browser.ts",
    output: { file: "dist/browser.js", minify: true, comments: false },
  });
}

/** Writes one file with the given exports of a dependency. */
async function writeCopy(name: string, exported: readonly string[], output: OutputOptions): Promise<void> {
  // Leaves out the optional native add-ons of `ws`, which bundlers can't find. Deno then also needs no permission to
  // read these environment variables.
  const define = { "process.env.WS_NO_BUFFER_UTIL": "true", "process.env.WS_NO_UTF_8_VALIDATE": "true" };
  const entry: Plugin = {
    name: "entry",
    resolveId: (id) => (id === "entry" ? id : null),
    load: (id) => (id === "entry" ? `export { ${exported.join(", ")} } from "${name}";` : null),
  };
  const external = builtinModules.filter((one) => one !== "http");
  await build({
    ...COMMON,
    transform: { ...COMMON.transform, define },
    // The platform "node" would call `createRequire`, which fails in a CommonJS bundle.
    platform: "neutral",
    resolve: { mainFields: ["main"] },
    input: "entry",
    plugins: [entry, esmExternalRequirePlugin({ external }), plainHttp],
    output: { ...output, paths: (one) => `node:${one}`, comments: { jsdoc: false }, postBanner: listLicences },
  });
}

/** Writes both targets of each `#dependencies/NAME`, and the copy of `ws` for the build for `require`. */
async function writeDependencies(): Promise<void> {
  for (const [name, exported] of Object.entries(COMMON_JS)) {
    write(`dist/installed/${name}.js`, requireInstalled(name, exported));
    await writeCopy(name, exported, { file: `dist/copies/${name}.js`, postFooter: listInstalledFile(name) });
  }
  write("dist/installed/package.json", COMMON_JS_MANIFEST);
  await writeCopy("ws", COMMON_JS.ws, { file: "dist/require/chunks/ws.js", format: "cjs" });
}

/**
 * Writes the type declarations that the entries need. The export `./internal/*.js` in package.json lets the compiler
 * refer to all of them. Without it, a program that is compiled with `declaration` could not export a value whose type
 * no entry exports (TS2742).
 */
async function writeTypes(): Promise<void> {
  const all = "dist/all-types";
  const options = ["--declaration", "--emitDeclarationOnly", "--stripInternal", "--noCheck", "--outDir", all];
  const tsc = ["node_modules/typescript/bin/tsc", "--project", "scripts/release/tsconfig.build.json"];
  await promisify(execFile)(process.execPath, [...tsc, ...options]);
  const needed = new Set(Object.keys(ENTRIES));
  for (const name of needed) {
    // The compiler leaves the ending `.ts` in the imports of declarations.
    const text = readFileSync(`${all}/${name}.d.ts`, "utf8").replaceAll(
      /(?<=from "|import\(")(\.[^"]+)\.ts(?=")/g,
      (_, imported: string) => {
        needed.add(path.posix.join(name, "..", imported));
        return `${imported}.js`;
      },
    );
    write(`dist/${name}.d.ts`, text);
  }
  rmSync(all, { recursive: true });
  for (const name of Object.keys(ENTRIES)) {
    const target = path.posix.relative(path.posix.dirname(`require/${name}`), name);
    write(`dist/require/${name}.d.ts`, `export * from "${target}.js";\n`);
  }
}

function write(file: string, text: string): void {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, text);
}

rmSync("dist", { recursive: true, force: true });
await Promise.all([writeModules(), writeDependencies(), writeTypes()]);
for (const [source, target] of Object.entries(COPIED)) cpSync(source, `dist/${target}`, { recursive: true });
