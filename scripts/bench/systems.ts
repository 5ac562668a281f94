/** Starts and stops the servers that a comparison measures. */

import { execFileSync, spawnSync } from "node:child_process";
import { rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { invalidArgument } from "../../src/base/errors.ts";
import { errorText } from "../../src/tools/cli/output/text.ts";
import { exitCodeOf, fail, onStop } from "../../src/tools/cli/processes/command.ts";
import { Failure, interrupted } from "./failure.ts";

const INSTALL = {
  etcd: '"apt install etcd-server", "brew install etcd" or "micromamba install -c conda-forge etcd"',
  "redis-server":
    '"apt install redis-server", "brew install redis" or "micromamba install -c conda-forge redis-server"',
};

/** Returns the name and version of an installed server. @throws ConclaveError `INVALID_ARGUMENT` if there is none */
export function serverVersion(program: keyof typeof INSTALL): string {
  const { stdout, error } = spawnSync(program, ["--version"], { encoding: "utf8" });
  if (error === undefined) return `${program} ${/\d+\.\d+\.\d+/.exec(stdout)?.[0] ?? "of an unknown version"}`;
  throw invalidArgument(`${program} is not on the PATH. Install it, for example with ${INSTALL[program]}.`);
}

/** Builds the package, for a comparison whose servers run from dist/, because the sources need more memory. */
export function buildPackage(): void {
  execFileSync(process.execPath, [path.join(import.meta.dirname, "..", "release", "build.ts")], { stdio: "inherit" });
}

const FOLDER = path.join(os.tmpdir(), `conclave-bench-${process.pid}`);
let folders = 0;

/** Returns a new path for the data of a system. */
export const nextFolder = (): string => path.join(FOLDER, `${folders++}`);

const stopped = new Promise<Parameters<typeof exitCodeOf>[0]>(onStop);

/** Starts the systems in turn, and stops them at the end, also after an error or a signal. */
export async function withSystems<S extends { stop(): Promise<void> }, T>(
  starts: readonly (() => Promise<S>)[],
  use: (systems: S[]) => Promise<T>,
): Promise<T> {
  const systems: S[] = [];
  try {
    for (const start of starts) systems.push(await start());
    return await Promise.race([use(systems), stopped.then(() => Promise.reject(interrupted()))]);
  } finally {
    await Promise.all(systems.map((system) => system.stop()));
  }
}

/** Runs a comparison, and ends the process. */
export async function runProgram(main: () => Promise<void>): Promise<never> {
  process.once("exit", () => rmSync(FOLDER, { recursive: true, force: true, maxRetries: 3 }));
  try {
    await main();
  } catch (error) {
    if (!(error instanceof Failure)) fail(error);
    process.stderr.write(`${errorText(error)}\n`);
    process.exit(error.code === "INTERRUPTED" ? exitCodeOf(await stopped) : 1);
  }
  process.exit(0);
}
