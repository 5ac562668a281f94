/** Starts a worker thread of this package. */

import cluster from "node:cluster";
import { stat } from "node:fs/promises";
import { Worker } from "node:worker_threads";
import { isPermitted } from "../process/permissions.ts";
import { isCommonJsBuild } from "./files.ts";

/**
 * Whether nodes use a thread by default. Tests turn this off, because another thread would not use their virtual time.
 */
export const threads = { isDefault: true };

/**
 * The flags of Node that the node's thread inherits. Other flags are dropped, because they might load the program's
 * code.
 */
const PASSED_FLAG = /^--tls-m(in|ax)-/;

const IS_DENO = "Deno" in globalThis;
/** By default, a thread takes up to 192 MiB for new objects, and keeps them for minutes. A node needs far less. */
const RESOURCE_LIMITS = { maxYoungGenerationSizeMb: 24 };

/**
 * @throws Error if the file is missing, as in a bundle, or if the process is not permitted to read it or to start a
 * thread
 */
export async function checkThread(file: string): Promise<void> {
  if (IS_DENO && cluster.isWorker) throw new Error("on Deno, a thread fails in a worker of node:cluster");
  // Jest runs the program with its own built-in classes and timers, which a thread would not share.
  if (isCommonJsBuild()) throw new Error("Conclave is loaded as CommonJS, as in Jest");
  // A thread with other flags would escape the permission model, and a thread with the same flags is not permitted to
  // flush files synchronously.
  if (!IS_DENO && process.permission !== undefined) throw new Error("Node runs with its permission model");
  if (!isPermitted({ name: "read", path: file })) throw new Error(`Deno needs --allow-read for ${file}`);
  // Check that the file exists, because Deno would print an error if the thread failed to load it.
  await stat(file).catch(() => Promise.reject(new Error(`${file} is missing, as in a bundle`)));
}

/** @throws Error as `checkThread` */
export async function startThread(file: string, workerData: unknown): Promise<Worker> {
  await checkThread(file);
  // Avoid `new Worker`, because bundlers would try to bundle its file.
  return Reflect.construct(Worker, [
    file,
    { workerData, resourceLimits: RESOURCE_LIMITS, ...(!IS_DENO && getFlags()) },
  ]);
}

function getFlags(): { readonly execArgv: string[]; readonly env: object } {
  const { NODE_OPTIONS = "", ...env } = process.env;
  return { execArgv: [...NODE_OPTIONS.split(" "), ...process.execArgv].filter((flag) => PASSED_FLAG.test(flag)), env };
}
