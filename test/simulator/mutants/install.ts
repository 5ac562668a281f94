/** Replaces the real code by a mutant in everything that this process imports from now on. */

import { registerHooks } from "node:module";
import { applyEdits, type Mutant } from "./mutant.ts";

const SRC = new URL("../../../src/", import.meta.url).href;

export function installMutant(mutant: Mutant): void {
  const files = new Set(mutant.edits.map(({ file }) => file));
  registerHooks({
    load: (url, context, nextLoad) => {
      const loaded = nextLoad(url, context);
      const file = url.startsWith(SRC) ? url.slice(SRC.length) : "";
      if (!files.has(file)) return loaded;
      const { source } = loaded;
      if (source === undefined || source === null) throw new Error(`${url} was loaded without its source`);
      const text = typeof source === "string" ? source : new TextDecoder().decode(source);
      return { ...loaded, source: applyEdits(mutant, file, text) };
    },
  });
}
