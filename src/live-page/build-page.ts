/** Builds the live page: one HTML document that contains its styles, its script and its Content Security Policy. */

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import * as path from "node:path";
import { build } from "rolldown";

const FOLDER = path.join(import.meta.dirname, "browser");
const LICENCE = "/*! Contains lit-html. Copyright 2017 Google LLC. SPDX-License-Identifier: BSD-3-Clause */";
const STYLE_LINK = /<link rel="stylesheet" href="(.+?)">\s*/g;

const read = (file: string): string => readFileSync(path.join(FOLDER, file), "utf8");

export async function buildPage(): Promise<string> {
  const { output } = await build({
    input: path.join(FOLDER, "main.ts"),
    platform: "browser",
    write: false,
    output: { minify: true, comments: false, postBanner: LICENCE },
  });
  const template = read("index.html");
  const styles = [...template.matchAll(STYLE_LINK)].map(([, file = ""]) => read(file)).join("");
  const html = template
    .replaceAll(STYLE_LINK, "")
    .replace("</head>", () => `<style>${styles}</style></head>`)
    .replace(' src="main.ts">', () => `>${output[0].code}`);
  return html.replace("<title>", `<meta http-equiv="content-security-policy" content="${policyOf(html)}">$&`);
}

/**
 * Allows only the script and the styles that the document has now. The page shows all data of the cluster, so it may
 * connect only to its own server. Only its template library is allowed to turn strings into HTML.
 */
function policyOf(html: string): string {
  const hashOf = (tag: string): string => {
    const content = new RegExp(`<${tag}[^>]*>(.*?)</${tag}>`, "s").exec(html)?.[1];
    if (content === undefined) throw new Error(`The live page has no <${tag}>.`);
    return `'sha256-${createHash("sha256").update(content).digest("base64")}'`;
  };
  return (
    `default-src 'none'; script-src ${hashOf("script")}; style-src ${hashOf("style")}; img-src data:; connect-src 'self'; ` +
    "base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'; trusted-types lit-html"
  );
}
