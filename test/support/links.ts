/** Finds the links that lead nowhere, in a tree of Markdown or of HTML files. */

import { readFileSync } from "node:fs";
import * as path from "node:path";

interface Page {
  readonly links: readonly string[];
  readonly anchors: readonly string[];
}

interface Format {
  readonly extension: string;
  /** The page that a link to its folder shows. */
  readonly index: string;
  parse(text: string): Page;
}

const matchesOf = (text: string, pattern: RegExp): string[] => [...text.matchAll(pattern)].map(([, one = ""]) => one);

/** Returns the anchor that GitHub gives to a heading. */
const anchorOf = (heading: string): string =>
  heading
    .replaceAll(/\]\([^)]*\)/g, "")
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N}_ -]/gu, "")
    .replaceAll(" ", "-");

export const MARKDOWN: Format = {
  extension: ".md",
  index: "README.md",
  parse(text) {
    const prose = text.replaceAll(/^ *```[\s\S]*?^ *```/gm, "");
    return {
      links: matchesOf(prose.replaceAll(/`[^`\n]*`/g, ""), /\]\(([^)]*)\)/g),
      anchors: matchesOf(prose, /^#+ (.+)$/gm).map(anchorOf),
    };
  },
};

export const HTML: Format = {
  extension: ".html",
  index: "index.html",
  parse: (text) => ({
    links: matchesOf(text, /<(?:a|img)\b[^>]*? (?:href|src)="([^"]*)"/g),
    anchors: matchesOf(text, /<[^>]*? id="([^"]*)"/g),
  }),
};

/**
 * Returns each link whose file or anchor is missing, after the name of its page. Links to other sites are not checked.
 *
 * @param files the paths from `root` of all files to which a link may lead
 * @param isChecked chooses the pages whose links are checked
 */
export function findDeadLinks(
  root: string,
  files: readonly string[],
  { extension, index, parse }: Format,
  isChecked: (file: string) => boolean = () => true,
): string[] {
  const all = new Set(files.map((file) => file.replaceAll("\\", "/")));
  const pages = new Map<string, Page>();
  const pageOf = (file: string): Page => {
    const page = pages.get(file) ?? parse(readFileSync(path.join(root, file), "utf8"));
    pages.set(file, page);
    return page;
  };
  const isAlive = (from: string, link: string): boolean => {
    if (/^[a-z]+:/.test(link)) return true;
    const [href = "", anchor = ""] = link.split("#").map(decodeURIComponent);
    const at = href === "" ? from : path.posix.join(href.startsWith("/") ? "." : path.posix.dirname(from), href);
    const target = [path.posix.join(at, index), at].find((file) => all.has(file));
    if (target === undefined) return false;
    return anchor === "" || (target.endsWith(extension) && pageOf(target).anchors.includes(anchor));
  };
  return [...all]
    .filter((file) => file.endsWith(extension) && isChecked(file))
    .flatMap((file) => pageOf(file).links.flatMap((link) => (isAlive(file, link) ? [] : [`${file}: ${link}`])));
}
