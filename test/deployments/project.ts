/** Creates the project of a user in a temporary folder. A test file ends with `test.after(removeAll)`. */

import { mkdirSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { createProject, npmInstall, pack } from "../package/packed.ts";

export { removeAll, run } from "../package/packed.ts";

export interface ProjectContent {
  /** The exact versions of other packages from npm, by name. */
  readonly packages?: Readonly<Record<string, string>>;
  /** The contents of files, by relative path. */
  readonly files?: Readonly<Record<string, string>>;
}

/** Writes files, and creates their folders. */
export function writeFiles(project: string, files: Readonly<Record<string, string>>): void {
  for (const [name, text] of Object.entries(files)) {
    const file = path.join(project, name);
    mkdirSync(path.dirname(file), { recursive: true });
    writeFileSync(file, text);
  }
}

/** Creates a project of ES modules, and installs the packed package into it. @returns its folder */
export async function installProject(name: string, content: ProjectContent = {}): Promise<string> {
  const project = createProject(name);
  const others = Object.entries(content.packages ?? {}).map((entry) => entry.join("@"));
  await npmInstall(project, ["--save-exact", await pack(), ...others]);
  writeFiles(project, content.files ?? {});
  return project;
}
