/** Lets code that imports the package use the sources instead, so that the package need not be built. */

import * as path from "node:path";
import { pathToFileURL } from "node:url";
import { EXPORTS } from "../../scripts/release/entries.ts";

const PROJECT = path.join(import.meta.dirname, "..", "..");

/**
 * Replaces imports of `conclave` and its entries by imports of the source files behind them.
 * @param root the project, as an import names it. The type checker does not follow the default, a URL.
 */
export const fromSources = (code: string, root = pathToFileURL(PROJECT).href): string =>
  code.replaceAll(/ from "conclave(\/[^"]+)?";/g, (_all, entry: string = "") => {
    return ` from "${root}/${path.posix.normalize(EXPORTS[`.${entry}`] ?? "")}";`;
  });

/** A complete program of a guide that ends by itself. It begins with the name of its file. */
export const ENDING_PROGRAM = /^\/\/ \S+\.mjs\n[\s\S]*\nawait \w+\.close\(\);\n$/;
