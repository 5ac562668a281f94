/**
 * Node loads this file before a program of the tests: see runtime.ts. Each file in src is an ES module. Node would
 * search package.json for that at each import, which takes a third of the time to load the sources.
 */

import { registerHooks } from "node:module";

const SOURCES = new URL("../../src/", import.meta.url).href;

registerHooks({
  resolve: (specifier, context, next) => {
    const isSource = context.parentURL?.startsWith(SOURCES) && specifier.startsWith(".") && specifier.endsWith(".ts");
    if (!isSource) return next(specifier, context);
    return { url: new URL(specifier, context.parentURL).href, format: "module-typescript", shortCircuit: true };
  },
});
