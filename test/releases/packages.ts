/** Builds the packages of earlier commits, and installs them into projects beside the current package. */

import { cpSync, existsSync, globSync, mkdtempSync, symlinkSync } from "node:fs";
import { rename } from "node:fs/promises";
import * as path from "node:path";
import { listReleases, listVersions } from "../history/files.ts";
import { createProject, npmInstall, PROJECT, pack, run, sharedFolder } from "../package/packed.ts";

/** The commits that a `released.txt` names, the oldest first. */
export const RELEASES: readonly string[] = listVersions().flatMap(listReleases);

/** The packages that the shop and the programs of the front page import. */
const OTHER_PACKAGES = ["bullmq", "keyv", "pg", "valibot"];

export const shortNameOf = (commit: string): string => commit.slice(0, 9);

/** Checks a commit out, installs the packages of its own lock file, and packs it. @returns the folder */
export async function buildCommit(commit: string): Promise<string> {
  const finished = path.join(sharedFolder(), `commit-${commit}`);
  if (existsSync(finished)) return finished;
  const folder = mkdtempSync(path.join(sharedFolder(), "building-"));
  const archive = path.join(folder, "commit.tar");
  await run("git", ["archive", "--output", archive, commit], PROJECT).catch((cause: unknown) => {
    throw new Error(`This clone lacks the commit ${commit}. Run "git fetch --unshallow --tags".`, { cause });
  });
  await run("tar", ["-xf", archive], folder);
  await run("npm", ["ci", "--prefer-offline", "--no-audit", "--no-fund", "--ignore-scripts"], folder);
  await run("npm", ["pack"], folder);
  await rename(folder, finished).catch((error: unknown) => existsSync(finished) || Promise.reject(error));
  return finished;
}

const projects = new Map<string, Promise<string>>();

/** Returns a project with the files of the shop, and with the package of a commit, or the current package. */
export function projectOf(commit = "current"): Promise<string> {
  const project = projects.get(commit) ?? install(commit);
  projects.set(commit, project);
  return project;
}

async function install(commit: string): Promise<string> {
  const tarballs = commit === "current" ? [await pack()] : globSync(path.join(await buildCommit(commit), "*.tgz"));
  const project = createProject(`shop-${shortNameOf(commit)}`);
  await npmInstall(project, tarballs);
  for (const name of OTHER_PACKAGES) {
    const link = path.join(project, "node_modules", name);
    if (!existsSync(link)) symlinkSync(path.join(PROJECT, "node_modules", name), link);
  }
  cpSync(path.join(import.meta.dirname, "shop"), project, { recursive: true });
  return project;
}
