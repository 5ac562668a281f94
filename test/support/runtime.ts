/** How a test starts a program that imports the sources. */

function getRuntimeArguments(): readonly string[] {
  if ("Deno" in globalThis) return ["run", "--allow-all"];
  return "Bun" in globalThis ? [] : ["--import", new URL("resolve-sources.ts", import.meta.url).href];
}

/** The arguments of `process.execPath` before the path of the program. */
export const RUNTIME_ARGUMENTS = getRuntimeArguments();
