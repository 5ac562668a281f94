/** `npm run docs`: writes the site. VitePress renders the guides, and `deno doc` the API reference. */

import { spawnSync } from "node:child_process";
import {
  appendFileSync,
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { invalidArgument } from "../../src/base/errors.ts";
import { createCommand, fail } from "../../src/tools/cli/processes/command.ts";
import { EXPORTS } from "./entries.ts";

const { out, base, serve } = createCommand("npm run docs --")
  .description("Writes the guides and the API reference as a site.")
  .option("--out <dir>", "a new folder for the site; by default docs, which is replaced")
  .option("--base <path>", "the path of the site on its server, such as /conclave/", "/")
  .option("--serve", "then serve the site on this computer, until Ctrl-C")
  .parse()
  .opts();

const PROJECT = path.join(import.meta.dirname, "..", "..");
const PACKAGE = "conclave";
/** Highlighting the long source files would take most of the time. */
const MAX_HIGHLIGHTED_LENGTH = 4_000;
/** Lists every guide. Its sections are the groups of the sidebar. */
const INDEX = "src/guides/README.md";
/** Without these rules, a long name or example makes a page of the reference wider than a phone. */
const FIT_TO_PHONES = `@media (max-width: 640px) {
  .ddoc * { min-width: 0; overflow-wrap: anywhere; }
  .ddoc pre { overflow-x: auto; }
  #topnav { height: auto !important; }
  #topnav > div { flex-wrap: wrap; }
  .breadcrumbs ul { display: none !important; }
}`;

const output = out === undefined ? path.join(PROJECT, "docs") : path.resolve(out);
if (out === undefined) rmSync(output, { recursive: true, force: true });
else if (existsSync(output)) fail(invalidArgument(`${output} exists. Choose another folder.`));

const temporary = mkdtempSync(path.join(os.tmpdir(), "conclave-docs-"));
process.on("exit", () => rmSync(temporary, { recursive: true }));
process.on("SIGINT", () => {}); // Ctrl-C ends the running program, and then this one removes the folder.
const site = path.join(temporary, "site");
const api = path.join(temporary, "api");

function run(cwd: string, program: string, ...args: readonly string[]): void {
  const shell = program === "npm" && process.platform === "win32"; // There it is a script.
  const { status, error } = spawnSync(program, args, { cwd, stdio: "inherit", shell });
  if (error !== undefined) throw error;
  if (status !== 0) process.exit(1);
}

const read = (file: string): string => readFileSync(path.join(PROJECT, file), "utf8");

function writePage(page: string, markdown: string): void {
  const file = path.join(site, "pages", page);
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, markdown);
}

/** `deno doc` takes module names from a `deno.json` beside the sources, so it runs on a copy of the project. */
function writeReference(): void {
  const copy = path.join(temporary, "project");
  for (const name of ["package.json", "src"]) {
    cpSync(path.join(PROJECT, name), path.join(copy, name), { recursive: true });
  }
  writeFileSync(path.join(copy, "deno.json"), JSON.stringify({ name: `@${PACKAGE}/${PACKAGE}`, exports: EXPORTS }));
  symlinkSync(path.join(PROJECT, "node_modules"), path.join(copy, "node_modules"), "junction");
  // `deno doc` has another tag for hidden members, and shows inherited methods only in a base class that is exported.
  for (const file of globSync("src/**/*.ts", { cwd: copy })) {
    writeFileSync(path.join(copy, file), read(file).replaceAll("@internal", "@ignore"));
  }
  const entry = path.join(copy, "src", "client.ts");
  appendFileSync(entry, 'export type { BaseClient } from "./features/base-client.ts";');
  appendFileSync(entry, 'export type { KeyValueMethods } from "./features/key-value/methods.ts";');
  const deno = path.join(PROJECT, "node_modules", "deno", "deno");
  run(copy, deno, "doc", "--quiet", "--html", `--name=${PACKAGE}`, `--output=${api}`, ...Object.values(EXPORTS));
  // `deno doc` omits the name of the package, so `from "client"` has to become `from "conclave/client"`.
  for (const file of globSync("**/*.html", { cwd: api }).map((name) => path.join(api, name))) {
    const text = readFileSync(file, "utf8").replaceAll(/(?<= from &quot;)[^&]+(?=&quot;;)/g, (name) =>
      name === "." || `./${name}` in EXPORTS ? path.posix.join(PACKAGE, name) : name,
    );
    writeFileSync(file, text);
  }
  appendFileSync(path.join(api, "page.css"), FIT_TO_PHONES);
}

/** Writes a page that links to every name of the reference, so that the search finds them. */
function writeReferenceIndex(): void {
  const sections = Object.keys(EXPORTS).flatMap((entry) => {
    const folder = path.posix.join(entry, "~");
    // A member has a page such as `Client.prototype.put.html`.
    const pages = globSync("*.html", { cwd: path.join(api, folder) }).map((file) => path.basename(file, ".html"));
    const linkTo = (page: string): string =>
      `[\`${page.replace(/^\w+\.(prototype\.)?/, "")}\`](<./api/${folder}/${page}.html>){target="_self"}`;
    const names = Map.groupBy(
      pages.filter((page) => !page.endsWith(".prototype")).sort(),
      (page) => page.split(".")[0],
    );
    const items = [...names].map(([name, own]) => `### ${name}\n\n${own.map(linkTo).join(" ")}`);
    return [`## ${path.posix.join(PACKAGE, entry)}`, ...items];
  });
  writePage("reference.md", ["# API reference", ...sections].join("\n\n"));
}

/** Returns the file that a link shows. For a link to a folder, that is its README.md, if it has one. */
function targetOf(at: string): string {
  const guide = path.posix.join(at, "README.md");
  return existsSync(path.join(PROJECT, guide)) ? guide : at.replace(/\/$/, "");
}

const isImage = (file: string): boolean => /\.(svg|png)$/.test(file);

/** Returns `src/index.md` for src/README.md, and `bank.mjs.md` for bank.mjs. VitePress skips hidden folders. */
function pageOf(file: string): string {
  const visible = file.replace(/^\.(?=\w)/, "");
  return file.endsWith(".md") || isImage(file) ? visible.replace(/README\.md$/, "index.md") : `${visible}.md`;
}

function codeBlockOf(file: string): string {
  const text = read(file).trimEnd();
  const isHighlighted = text.length < MAX_HIGHLIGHTED_LENGTH && /\.(mjs|json)$/.test(file);
  return `~~~~${isHighlighted ? "ts" : "text"}\n${text}\n~~~~\n`;
}

/** Writes the front page, and a page for each file that its links reach. */
function writePages(): void {
  const files = new Set(["README.md"]);
  const withLinks = (from: string, markdown: string): string =>
    markdown.replaceAll(/(?<=\]\()[^):#\s]+(?=[)#])/g, (href) => {
      const at = path.posix.join(from, "..", href);
      if (!existsSync(path.join(PROJECT, at))) return href; // VitePress reports it, unless it is code.
      const target = targetOf(at);
      files.add(target);
      return `./${path.posix.relative(path.posix.dirname(from), pageOf(target))}`;
    });
  for (const file of files) {
    if (isImage(file)) cpSync(path.join(PROJECT, file), path.join(site, "pages", file));
    else if (file.endsWith(".md")) writePage(pageOf(file), withLinks(file, read(file)));
    else writePage(pageOf(file), `---\nsearch: false\naside: false\n---\n\n# ${file}\n\n${codeBlockOf(file)}`);
  }
}

function readSidebar(): object {
  const [, ...sections] = read(INDEX).split(/^## /m);
  return sections.map((section) => ({
    text: section.slice(0, section.indexOf("\n")),
    items: [...section.matchAll(/^- \[(.+?)\]\((.+?)\)/gm)].map(([, text, link = ""]) => ({
      text,
      link: `/${pageOf(path.posix.join(INDEX, "..", link))}`,
    })),
  }));
}

writeReference();
writeReferenceIndex();
writePages();
cpSync(path.join(import.meta.dirname, "site"), site, { recursive: true });
cpSync(path.join(site, "config.ts"), path.join(site, ".vitepress", "config.ts"));
writeFileSync(path.join(site, ".vitepress", "sidebar.json"), JSON.stringify(readSidebar()));
run(site, "npm", "ci", "--include=dev", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund");
const vitepress = path.join(site, "node_modules", "vitepress", "bin", "vitepress.js");
const built = path.join(site, ".vitepress", "dist");
run(site, process.execPath, vitepress, "build", `--base=${base}`);
cpSync(api, path.join(built, "api"), { recursive: true });
cpSync(built, output, { recursive: true });
console.log(`The site is in ${output}. It needs a web server, such as that of "npm run docs -- --serve".`);
if (serve === true) run(site, process.execPath, vitepress, "preview", `--base=${base}`);
