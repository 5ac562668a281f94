/** Starts `member-program.ts` in a process of its own. */

import { type ChildProcess, spawn } from "node:child_process";
import * as path from "node:path";
import { createInterface } from "node:readline";
import { Events } from "../support/network.ts";
import { RUNTIME_ARGUMENTS } from "../support/runtime.ts";

export interface MemberProcess {
  readonly child: ChildProcess;
  /** The lines that it has printed: `joined`, each message, and `gap`. */
  readonly lines: Events<string>;
}

/** Resolves when the process has joined. */
export async function startMember(url: string, secret: string): Promise<MemberProcess> {
  const file = path.join(import.meta.dirname, "member-program.ts");
  const child = spawn(process.execPath, [...RUNTIME_ARGUMENTS, file, url], {
    stdio: ["ignore", "pipe", "inherit"],
    env: { ...process.env, CONCLAVE_SECRET: secret },
  });
  const lines = new Events<string>();
  createInterface({ input: child.stdout }).on("line", (line) => lines.add(line));
  await lines.when("the start", (line) => line === "joined");
  return { child, lines };
}
