/** A copy of the sources with the change that a next release might make: a job gets at most four attempts. */

import { cpSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { CLUSTER_VERSIONS } from "../../src/transport/link/index.ts";
import { type Command, command, PROJECT } from "./cluster.ts";

export const PRESENT_VERSION = CLUSTER_VERSIONS.highest;
export const NEXT_VERSION = PRESENT_VERSION + 1;

export class NextRelease {
  readonly root: string;
  /** Its command `conclave node`. */
  readonly node: Command;
  readonly #delayFile: string;

  constructor(parent: string) {
    this.root = path.join(parent, "next-release");
    this.node = command(path.join(this.root, "src/tools/cli/main.ts"), "node");
    this.#delayFile = path.join(parent, "delay-has-passed");
    for (const name of ["package.json", "src", "test/end-to-end/programs"]) {
      cpSync(path.join(PROJECT, name), path.join(this.root, name), { recursive: true });
    }
    symlinkSync(path.join(PROJECT, "node_modules"), path.join(this.root, "node_modules"));
    this.#edit("transport/link/hello.ts", `highest: ${PRESENT_VERSION} }`, `highest: ${NEXT_VERSION} }`);
    this.#edit(
      "features/queue/machine/attempts.ts",
      "const isLast = ",
      `const isLast = (context.version >= ${NEXT_VERSION} && job.attempts === 4) || `,
    );
    const hasFile = `process.getBuiltinModule("node:fs").existsSync(${JSON.stringify(this.#delayFile)})`;
    this.#edit("server/activation.ts", "limits.activationDelayMs", `(${hasFile} ? 0 : limits.activationDelayMs)`);
  }

  /** If true, its nodes act as if the ten minutes before an activation had passed. */
  set hasDelayPassed(hasPassed: boolean) {
    if (hasPassed) writeFileSync(this.#delayFile, "");
    else rmSync(this.#delayFile);
  }

  #edit(name: string, find: string, replace: string): void {
    const file = path.join(this.root, "src", name);
    const parts = readFileSync(file, "utf8").split(find);
    if (parts.length !== 2) throw new Error(`src/${name} has to contain "${find}" once.`);
    writeFileSync(file, parts.join(replace));
  }
}
