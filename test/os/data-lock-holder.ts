/** A process or worker thread that tries to lock a folder, reports the result, and holds the lock until it ends. */

import module from "node:module";
import { parentPort, workerData } from "node:worker_threads";
import { lockFolder } from "../../src/os/disk/data-lock.ts";
import { codeOf } from "./code-of.ts";

// Node writes its cache only when it exits, but the tests kill this process.
module.flushCompileCache?.();

const code = await codeOf(lockFolder(workerData ?? process.argv[2] ?? ""));
const said = code === "resolved" ? "locked" : code;
if (parentPort === null) {
  console.log(said);
  process.stdin.resume();
  process.stdin.once("end", () => process.exit(0));
} else {
  parentPort.postMessage(said);
  parentPort.on("message", () => {}); // Keeps the thread running.
}
