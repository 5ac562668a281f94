/** Shortens the very first start of the demo from the sources. */

import { existsSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import * as module from "node:module";
import * as path from "node:path";
import { COMMAND_LINE, spawnProgram } from "../processes/child.ts";

/**
 * Lets one process put the code of a node into an empty compile cache. Otherwise all nodes would strip the types of the
 * same files at the same time. A failure only makes the start slower.
 *
 * @returns null if there is nothing to do
 */
export function precompileNode(): Promise<void> | null {
  if ("Deno" in globalThis || "Bun" in globalThis || !COMMAND_LINE.endsWith(".ts")) return null;
  const folder = module.getCompileCacheDir();
  const marker = folder === undefined ? null : path.join(folder, "has-node");
  if (marker === null || existsSync(marker)) return null;
  const child = spawnProgram(COMMAND_LINE, ["node", "--help"], { isServer: true });
  const ended = new Promise((resolve) => child.once("exit", resolve).once("error", resolve));
  return ended.then(() => writeFile(marker, "")).catch(() => {});
}
