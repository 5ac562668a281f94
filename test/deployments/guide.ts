/** The programs and commands of the guides to deployments, and the servers that run them. */

import { readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { Running } from "../end-to-end/cluster.ts";
import { PROJECT } from "../package/packed.ts";
import { afterTest } from "../support/suite.ts";

export const readGuide = (guide: string): string =>
  readFileSync(path.join(PROJECT, "src/guides/how-to", `${guide}.md`), "utf8");
const GUIDE = ["run-replicas", "use-a-web-framework", "use-other-runtimes"].map(readGuide).join("");

/** Returns the text of the guide that begins with `begin`, up to the next `end`. */
export function quote(begin: string, end: string, text = GUIDE): string {
  const at = text.indexOf(begin);
  assert.ok(at >= 0, `the guide has ${begin}`);
  return text.slice(at, text.indexOf(end, at));
}

/** Returns the program whose first line is a comment with its file name. */
export const programOf = (file: string, guide?: string): string =>
  quote(`// ${file}\n`, "```", guide && readGuide(guide));

/** Returns the arguments of the command that begins with these words. */
export const argumentsOf = (begin: string): string[] => quote(begin, "\n").split(" ").slice(1);

/** The beginning of the command that runs a replica on Deno. */
export const DENO_REPLICA = "deno run --allow-net --allow-read=.conclave --allow-write=.conclave --allow-env=CONCLAVE";

export const binOf = (project: string, name: string): string => path.join(project, "node_modules", ".bin", name);

/** Starts a program, which is killed at the end of the test. */
export function start(command: string, args: readonly string[], cwd: string, env = {}): Running {
  const running = new Running(command, args, { NO_COLOR: "1", ...env }, cwd);
  afterTest(() => void running.kill("SIGKILL"));
  return running;
}

export async function post(port: number, route = "/"): Promise<unknown> {
  const response = await fetch(`http://127.0.0.1:${port}${route}`, { method: "POST" });
  const text = await response.text();
  assert.ok(response.ok, text);
  return JSON.parse(text);
}
