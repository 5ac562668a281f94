/** Runs the program of a script in this folder. It loads that program only after it has made loading faster. */

import * as module from "node:module";
import * as path from "node:path";
import { useCompileCache } from "../src/tools/cli/processes/compile-cache.ts";

/** The scripts that are shortcuts for a command of `conclave`, with the name of that command. */
const COMMANDS = new Map([
  ["start-cluster", "start"],
  ["start-node", "node"],
  ["start-directory", "directory"],
  ["client", "client"],
  ["inspect", "inspect"],
]);

const [, script = "", ...args] = process.argv;
const name = path.basename(script, ".ts");
const isNode = !("Deno" in globalThis || "Bun" in globalThis);

async function runCommand(): Promise<void> {
  // Every file in src is an ES module. Node would search package.json for that at each import, which takes a quarter
  // of the time that a node needs to load.
  if (isNode) {
    module.registerHooks({
      resolve: (specifier, context, next) =>
        specifier.startsWith(".") && specifier.endsWith(".ts")
          ? { url: new URL(specifier, context.parentURL).href, format: "module-typescript", shortCircuit: true }
          : next(specifier, context),
    });
  }
  const { run, runCommandLine } = await import("../src/tools/cli/command-line.ts");
  const command = COMMANDS.get(name);
  await (command === undefined ? runCommandLine(args) : run(command, args, `node scripts/${name}.ts`));
}

useCompileCache(path.join(import.meta.dirname, "..", "node_modules", ".cache", "conclave"));
if (name === "simulate") await import("../test/simulator/command/main.ts");
else if (name === "bench") await import("./bench/main.ts");
else await runCommand();
if (isNode) module.flushCompileCache();
