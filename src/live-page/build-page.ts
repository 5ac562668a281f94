/** Builds the live page: one HTML document that contains its styles, its script and its Content Security Policy. */

import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import * as path from "node:path";
import { promisify } from "node:util";

/**
 * The path of Bun, which is called `bun.exe` on every system. On Windows, `node_modules/.bin` has only shell scripts.
 */
const BUN = path.join(import.meta.dirname, "..", "..", "node_modules", "bun", "bin", "bun.exe");

/** The options of `Bun.build`. With `compile`, it writes scripts and styles into the document. */
const OPTIONS = {
  entrypoints: [path.join(import.meta.dirname, "browser", "index.html")],
  target: "browser",
  compile: true,
  minify: true,
  banner: "/*! Contains lit-html. Copyright 2017 Google LLC. SPDX-License-Identifier: BSD-3-Clause */",
};

/**
 * Builds the page in a child process, so that a node that runs from the sources does not keep a bundler in its memory.
 */
export async function buildPage(): Promise<string> {
  const program = `await Bun.write(Bun.stdout, (await Bun.build(${JSON.stringify(OPTIONS)})).outputs[0])`;
  // Otherwise Bun chooses the development builds of dependencies.
  const env = { ...process.env, NODE_ENV: "production" };
  const { stdout } = await promisify(execFile)(BUN, ["--eval", program], { env, maxBuffer: 2 ** 24 });
  return stdout.replace("<title>", `<meta http-equiv="content-security-policy" content="${policyOf(stdout)}">$&`);
}

/**
 * Allows only the script and the styles that the document has now. The page loads nothing but the recordings of nodes,
 * and only its template library is allowed to turn strings into HTML.
 */
function policyOf(html: string): string {
  const hashOf = (tag: string): string => {
    const content = new RegExp(`<${tag}[^>]*>(.*?)</${tag}>`, "s").exec(html)?.[1];
    if (content === undefined) throw new Error(`The live page has no <${tag}>.`);
    return `'sha256-${createHash("sha256").update(content).digest("base64")}'`;
  };
  return (
    `default-src 'none'; script-src ${hashOf("script")}; style-src ${hashOf("style")}; img-src data:; connect-src *; ` +
    "base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'; trusted-types lit-html"
  );
}
