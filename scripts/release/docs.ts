/**
 * `npm run docs`: writes a site to docs/, or to the folder that is its argument: the guides, which are the README files of the
 * repository, and the API reference. It needs no server: open `index.html`.
 */

import { spawnSync } from "node:child_process";
import {
  copyFileSync,
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { Marked } from "marked";

const PROJECT = path.join(import.meta.dirname, "..", "..");
const PACKAGE = "conclave";

const [, , folder] = process.argv;
const output = folder === undefined ? path.join(PROJECT, "docs") : path.resolve(folder);
const api = path.join(output, "api");
const modules: Readonly<Record<string, string>> = JSON.parse(
  readFileSync(path.join(PROJECT, "jsr.json"), "utf8"),
).exports;

/**
 * Writes the API reference. `deno doc` takes module names from a `deno.json` beside the sources, so it runs on a copy of the
 * project. It omits the package's name, which `addPackageName` adds.
 */
function writeReference(): void {
  const copy = mkdtempSync(path.join(os.tmpdir(), "conclave-docs-"));
  try {
    for (const name of ["package.json", "src"]) {
      cpSync(path.join(PROJECT, name), path.join(copy, name), { recursive: true });
    }
    cpSync(path.join(PROJECT, "jsr.json"), path.join(copy, "deno.json"));
    symlinkSync(path.join(PROJECT, "node_modules"), path.join(copy, "node_modules"), "junction");
    const deno = path.join(PROJECT, "node_modules", ".bin", "deno");
    const args = ["doc", "--quiet", "--html", `--name=${PACKAGE}`, `--output=${api}`, ...Object.values(modules)];
    const { status, error } = spawnSync(deno, args, { cwd: copy, stdio: "inherit" });
    if (error !== undefined) throw error;
    if (status !== 0) throw new Error(`deno doc failed with exit code ${status}`);
  } finally {
    rmSync(copy, { recursive: true });
  }
}

/** Changes `from "."` to `from "conclave"`, and `from "client"` to `from "conclave/client"`. */
function addPackageName(): void {
  for (const file of readdirSync(api, { recursive: true, encoding: "utf8" })) {
    if (!file.endsWith(".html")) continue;
    const page = path.join(api, file);
    const text = readFileSync(page, "utf8").replaceAll(/ from &quot;([^&]+)&quot;;/g, (all, name: string) => {
      if (name === ".") return ` from &quot;${PACKAGE}&quot;;`;
      return `./${name}` in modules ? ` from &quot;${PACKAGE}/${name}&quot;;` : all;
    });
    writeFileSync(page, text);
  }
}

interface Section {
  readonly id: number;
  readonly title: string;
  readonly text: string;
  readonly url: string;
}

const sections: Section[] = [];
/** Files, and folders without a guide, to which guides link. */
const linkedFiles = new Set<string>();

const idOf = (heading: string): string =>
  heading
    .toLowerCase()
    .replace(/[^\w\s-]/g, "")
    .trim()
    .replace(/\s+/g, "-");
const escapeHtml = (text: string): string => text.replace(/&/g, "&amp;").replace(/</g, "&lt;");

/** Returns the page of a file: `src/tools/cli/index.html` for src/tools/cli/README.md, `src/platform/limits.ts.html` for src/platform/limits.ts. */
const pageOf = (file: string): string =>
  file.endsWith("README.md") ? file.replace(/README\.md$/, "index.html") : `${file}.html`;

/** Returns the URL of a link on the site. Links to folders lead to their guides. */
function urlOf(href: string, from: string): string {
  if (/^(\w+:|#)/.test(href)) return href;
  const [target = "", fragment] = href.split("#");
  const at = path.posix.join(path.posix.dirname(from), target);
  const file = path.join(PROJECT, at);
  if (!existsSync(file)) throw new Error(`${from} links to ${href}, which does not exist`);
  const guide = path.posix.join(at, "README.md");
  const linked = existsSync(path.join(PROJECT, guide)) ? guide : at;
  if (!linked.endsWith(".md")) linkedFiles.add(linked);
  const url = /\.(svg|png)$/.test(linked) ? linked : pageOf(linked);
  return path.posix.relative(path.posix.dirname(pageOf(from)), url) + (fragment === undefined ? "" : `#${fragment}`);
}

/** Returns links to the files in a folder. */
function listOf(folder: string): string {
  const names = readdirSync(path.join(PROJECT, folder)).sort();
  for (const name of names) linkedFiles.add(path.posix.join(folder, name));
  const base = path.posix.basename(folder);
  const links = names.map((name) => `<li><a href="${base}/${name}.html">${name}</a></li>`);
  return `<h1>${folder}</h1><ul>${links.join("")}</ul>`;
}

const titleOf = (markdown: string): string => /^# (.+)$/m.exec(markdown)?.[1] ?? PACKAGE;

function writeGuide(file: string, guides: ReadonlyMap<string, string>): void {
  const markdown = guides.get(file) ?? "";
  const page = pageOf(file);
  const marked = new Marked({
    walkTokens: (token) => {
      if (token.type === "link" || token.type === "image") token["href"] = urlOf(token["href"], file);
    },
    renderer: {
      heading({ tokens, depth, text }) {
        return `<h${depth} id="${idOf(text)}">${this.parser.parseInline(tokens)}</h${depth}>\n`;
      },
    },
  });
  for (const section of markdown.split(/^(?=#{1,3} )/m)) {
    const heading = /^#+ (.+)$/m.exec(section)?.[1];
    if (heading === undefined) continue;
    sections.push({ id: sections.length, title: heading, text: section, url: `${page}#${idOf(heading)}` });
  }
  writePage(page, titleOf(markdown), marked.parse(markdown, { async: false }), guides);
}

function writePage(page: string, title: string, content: string, guides: ReadonlyMap<string, string>): void {
  const root = path.posix.relative(path.posix.dirname(page), ".") || ".";
  const links = [...guides].map(([file, text]) => `<a href="${root}/${pageOf(file)}">${escapeHtml(titleOf(text))}</a>`);
  const file = path.join(output, page);
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(
    file,
    `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>${escapeHtml(title)}</title><link rel="stylesheet" href="${root}/site.css">
<nav><input type="search" id="search" placeholder="Search" aria-label="Search" data-root="${root}"><ul id="found"></ul>
${links.join("\n")}\n<a href="${root}/api/index.html">API reference</a></nav>
<main>${content}</main>
<script src="${root}/minisearch.js"></script><script src="${root}/sections.js"></script><script src="${root}/search.js"></script></html>\n`,
  );
}

const STYLE = `body { margin: 0 auto; max-width: 76rem; display: flex; flex-wrap: wrap; font: 16px/1.6 system-ui, sans-serif; }
nav { flex: 1 1 14rem; padding: 1rem; } nav a { display: block; } main { flex: 1 1 40rem; min-width: 0; padding: 0 1rem 4rem; }
pre { overflow-x: auto; padding: 1rem; background: #f4f4f6; font-size: 13px; line-height: 1.45; } img { max-width: 100%; }
table { border-collapse: collapse; display: block; overflow-x: auto; } td, th { border: 1px solid #ccc; padding: .3rem .6rem; text-align: left; }
#search { width: 100%; box-sizing: border-box; padding: .4rem; } #found { padding-left: 1rem; }
@media (prefers-color-scheme: dark) { body { background: #16181d; color: #ddd; } a { color: #8ab4f8; } pre { background: #22252c; } }
`;

/** Runs in the browser. Scripts instead of modules and requests, so that it also works for files. */
const SEARCH = `const index = new MiniSearch({ fields: ["title", "text"], storeFields: ["title", "url"] });
index.addAll(SECTIONS);
const [input, found] = [document.querySelector("#search"), document.querySelector("#found")];
input.addEventListener("input", () => {
  found.replaceChildren(...index.search(input.value, { prefix: true, fuzzy: 0.2, boost: { title: 3 } }).slice(0, 12).map(({ title, url }) => {
    const [item, link] = [document.createElement("li"), document.createElement("a")];
    link.href = input.dataset.root + "/" + url;
    link.textContent = title;
    item.append(link);
    return item;
  }));
});
`;

/** Adds the names of the API reference to the search. */
function addReference(): void {
  for (const file of globSync("**/~/*.html", { cwd: api })) {
    const title = path.basename(file, ".html");
    // Members of classes have pages such as `Client.put.html`.
    sections.push({ id: sections.length, title, text: title.replaceAll(".", " "), url: `api/${file}` });
  }
}

if (folder === undefined) rmSync(output, { recursive: true, force: true });
else if (existsSync(output)) throw new Error(`${output} exists already: choose another folder`);
mkdirSync(output, { recursive: true });
writeReference();
addPackageName();
const files = [
  "README.md",
  ...globSync(["src/**/*.md", "test/**/*.md"], { cwd: PROJECT }).sort(),
  "CONTRIBUTING.md",
  "CHANGELOG.md",
];
const guides = new Map(files.map((file) => [file, readFileSync(path.join(PROJECT, file), "utf8")]));
for (const file of files) writeGuide(file, guides);
for (const file of linkedFiles) {
  const source = path.join(PROJECT, file);
  if (/\.(svg|png)$/.test(file)) cpSync(source, path.join(output, file));
  else if (statSync(source).isDirectory()) writePage(pageOf(file), file, listOf(file), guides);
  else writePage(pageOf(file), file, `<h1>${file}</h1><pre>${escapeHtml(readFileSync(source, "utf8"))}</pre>`, guides);
}
addReference();
writeFileSync(path.join(output, "site.css"), STYLE);
writeFileSync(path.join(output, "search.js"), SEARCH);
writeFileSync(path.join(output, "sections.js"), `const SECTIONS = ${JSON.stringify(sections)};\n`);
copyFileSync(path.join(PROJECT, "node_modules/minisearch/dist/umd/index.js"), path.join(output, "minisearch.js"));
console.log(`Open ${path.join(output, "index.html")}`);
