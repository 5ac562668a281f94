/** Runs programs as child processes, on the runtime of this process. */

import { type ChildProcessByStdio, spawn } from "node:child_process";
import type { Readable, Writable } from "node:stream";
import { fileURLToPath } from "node:url";

const isBuilt = import.meta.url.endsWith(".js");
const fileOf = (relative: string): string => fileURLToPath(new URL(relative, import.meta.url));

/** The folder with the templates of `conclave init`. In the package, this module is in dist/cli or dist/chunks. */
export const TEMPLATES = fileOf(isBuilt ? "../cli/init" : "../init");

/** The program that runs every command. */
export const COMMAND_LINE = fileOf(isBuilt ? "../cli/main.js" : "../../../../scripts/conclave.ts");

/** The text that users type before the name of a command. */
export const TYPED_COMMAND = isBuilt ? "npx --no-install conclave" : "node scripts/conclave.ts";
const TYPED_RUNTIME = "Deno" in globalThis ? "deno run -A" : "Bun" in globalThis ? "bun" : "node";
export const TYPED_CLIENT = isBuilt ? `${TYPED_COMMAND} client` : `${TYPED_RUNTIME} scripts/client.ts`;

/**
 * The environment variable that marks a child process. Such a process leaves Ctrl-C to its parent, and stops when its
 * standard input ends, because then the parent has ended.
 */
export const SUPERVISED = "CONCLAVE_SUPERVISED";

/** Windows has no signals between processes: SIGTERM and SIGKILL both end a process at once, and others fail. */
export const HAS_SIGNALS = process.platform !== "win32";

/** A process whose standard streams are pipes. */
export type PipedProcess = ChildProcessByStdio<Writable, Readable, Readable>;

/** Arguments that the runtime needs before the name of a program. */
export const runtimeArguments: readonly string[] = "Deno" in globalThis ? ["run", "--allow-all"] : [];

/**
 * Limits V8's heap for young objects to a quarter of its default. That saves 100 MiB per server, and halves the pauses
 * of the garbage collector, at the same throughput.
 */
const V8_FLAG = "--max-semi-space-size=8";

function serverArguments(): readonly string[] {
  if ("Deno" in globalThis) return [...runtimeArguments, `--v8-flags=${V8_FLAG}`];
  return "Bun" in globalThis ? [] : [V8_FLAG];
}

/** Saves memory with one malloc arena for all threads. Separate arenas would each keep their freed memory. */
const SERVER_ENVIRONMENT = { MALLOC_ARENA_MAX: "1" } as const;

/** @param options.isServer uses settings that save memory in long-running processes */
export function spawnProgram(file: string, args: readonly string[], { isServer = false } = {}): PipedProcess {
  const runtime = isServer ? serverArguments() : runtimeArguments;
  return spawn(process.execPath, [...runtime, file, ...args], {
    stdio: ["pipe", "pipe", "pipe"],
    env: { ...(isServer ? SERVER_ENVIRONMENT : {}), ...process.env, [SUPERVISED]: "1" },
  });
}

/** Sends a signal that ends the process. Resolves when it has ended and its output was read. */
export function stopChild(child: PipedProcess, ...signals: readonly NodeJS.Signals[]): Promise<void> {
  return new Promise((resolve) => {
    child.once("close", () => resolve());
    for (const signal of signals) child.kill(signal);
  });
}
