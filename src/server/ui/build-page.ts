/** Builds the live page: one HTML document that contains its styles and its script. */

import { execFile } from "node:child_process";
import { readFile } from "node:fs/promises";
import * as path from "node:path";
import { promisify } from "node:util";

const FOLDER = path.join(import.meta.dirname, "browser");
const BUN = path.join(import.meta.dirname, "..", "..", "..", "node_modules", ".bin", "bun");
const STYLE = /<link rel="stylesheet" href="([\w.]+)">/g;
const SCRIPT = '<script type="module" src="main.ts"></script>';

const read = (file: string): Promise<string> => readFile(path.join(FOLDER, file), "utf8");

export async function buildPage(): Promise<string> {
  const page = await read("index.html");
  const files = [...page.matchAll(STYLE)].map(([, file = ""]) => file);
  const styles = new Map(await Promise.all(files.map(async (file) => [file, await read(file)] as const)));
  const command = ["build", path.join(FOLDER, "main.ts"), "--target=browser", "--minify"];
  const { stdout } = await promisify(execFile)(BUN, command, { maxBuffer: 2 ** 24 });
  // The end tag would end the script, even within a string.
  const script = stdout.replaceAll(/<\/(?=script)/gi, "<\\/");
  return page
    .replace(STYLE, (_, file: string) => `<style>${styles.get(file)}</style>`)
    .replace(SCRIPT, () => `<script type="module">${script}</script>`);
}
