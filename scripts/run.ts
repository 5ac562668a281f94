/**
 * Runs the program of a script in this folder. Node 22.18 and later, Deno and Bun run TypeScript directly. An older
 * Node starts the newer Node that `npm ci` has installed in node_modules. The older Node reads this file as CommonJS,
 * so the file must not have types or `import` statements.
 */

/** The scripts that are shortcuts for a command of `conclave`, with the name of that command. */
const COMMANDS = new Map([
  ["start-cluster", "start"],
  ["start-node", "node"],
  ["start-directory", "directory"],
  ["client", "client"],
  ["inspect", "inspect"],
]);

const [, script = "", ...args] = process.argv;
const nodeModules = `${__dirname}/../node_modules`;
const isNode = !("Deno" in globalThis || "Bun" in globalThis);
const isWindows = process.platform === "win32";

async function run() {
  const { basename } = await import("node:path");
  const { flushCompileCache, registerHooks } = await import("node:module");
  const { useCompileCache } = await import("../src/tools/cli/processes/compile-cache.ts");
  useCompileCache(`${nodeModules}/.cache/conclave`);
  const name = basename(script, ".ts");
  const command = COMMANDS.get(name);
  if (name === "simulate") await import("../test/simulator/command/main.ts");
  else if (name === "bench") await import("./bench/main.ts");
  else {
    // Every file in src is an ES module. Node would search package.json for that at each import, which takes a quarter
    // of the time that a node needs to load.
    if (isNode) {
      registerHooks({
        resolve: (specifier, context, next) =>
          specifier.startsWith(".") && specifier.endsWith(".ts")
            ? { url: new URL(specifier, context.parentURL).href, format: "module-typescript", shortCircuit: true }
            : next(specifier, context),
      });
    }
    const { run, runCommandLine } = await import("../src/tools/cli/command-line.ts");
    await (command === undefined ? runCommandLine(args) : run(command, args, `node scripts/${name}.ts`));
  }
  flushCompileCache?.();
}

async function runOnNewerNode() {
  const { spawn } = await import("node:child_process");
  const { existsSync } = await import("node:fs");
  const os = await import("node:os");
  const path = await import("node:path");
  // On Windows, `node_modules/.bin` has only scripts for shells.
  const node = path.join(nodeModules, "node", "bin", isWindows ? "node.exe" : "node");
  if (!existsSync(node)) {
    console.error(
      `Node ${process.versions.node} cannot run TypeScript. Run "npm ci" to install a version that can, or use Node 22.18 or later.`,
    );
    process.exit(1);
  }
  // The child notices through the IPC channel when this process ends, even by SIGKILL.
  const child = spawn(node, [script, ...args], { stdio: ["inherit", "inherit", "inherit", "ipc"] });
  // Ctrl-C and the other events of a console on Windows reach the child as well, which decides when to end.
  for (const signal of isWindows ? ["SIGINT", "SIGBREAK", "SIGHUP"] : ["SIGINT"]) process.on(signal, () => {});
  if (!isWindows) {
    process.on("SIGTERM", () => child.kill("SIGTERM"));
    process.on("SIGHUP", () => child.kill("SIGHUP"));
  }
  child.once("error", (error) => {
    console.error(`Cannot run ${node}: ${error.message}`);
    process.exit(1);
  });
  child.once("exit", (code, signal) => {
    process.exit(signal === null ? (code ?? 1) : 128 + os.constants.signals[signal]);
  });
}

void (!isNode || process.features.typescript ? run() : runOnNewerNode());
