/** Finds the data directory of a program. */

import { realpath } from "node:fs/promises";
import * as path from "node:path";
import { exists } from "../os/process/host.ts";
import { readOptionalVariable } from "../os/process/permissions.ts";

export const DEFAULT_DATA_DIR = ".conclave";
/** The subfolder of a data directory that the processes of one host share. */
export const ONE_HOST_FOLDER = "one-host";
/** The id of a node that several processes share, and the name of its folder. */
export const NODE_ID = "local";

/** A built server of Next.js or Nuxt can have one of these folders as its working directory. The next build deletes it. */
const BUILD_OUTPUT = /(?<=[\\/])(?:\.next[\\/]standalone(?:[\\/].*)?|\.output(?:[\\/]server)?)$/;
/** A script inside `node_modules` uses the data of the project that has installed it. */
const NODE_MODULES = /(?<=[\\/])node_modules(?:[\\/].*)?$/;
/** The files that make a folder a project: for npm and Bun, and for Deno. */
const PROJECT_FILES = ["package.json", "deno.json", "deno.jsonc"];

/** Returns an absolute path, because the program might change its working directory later. */
export const resolveDataDir = (dataDir: string, ...below: readonly string[]): string =>
  path.resolve(path.resolve().replace(BUILD_OUTPUT, ""), dataDir, ...below);

/** The paths from which a process searches for its project. */
export interface ProcessOrigin {
  readonly workingDirectory: string;
  readonly home: string | undefined;
  /** The path of the main module. */
  readonly script: string | undefined;
}

const getOwnOrigin = (): ProcessOrigin => ({
  workingDirectory: path.resolve(),
  home: readOptionalVariable(process.platform === "win32" ? "USERPROFILE" : "HOME"),
  script: process.argv[1],
});

interface SharedFolder {
  /** Absolute. The folder might not exist yet. */
  readonly path: string;
  /**
   * If `path` does not exist: an existing folder of the same name in an outer project, such as the root of a workspace.
   */
  readonly outer: string | undefined;
}

/**
 * Finds a folder that the processes of a project share. A relative path starts at the project. It starts at the working
 * directory instead if there is no project, or if the folder exists only there.
 */
export async function findSharedFolder(given: string, origin?: ProcessOrigin): Promise<SharedFolder> {
  if (path.isAbsolute(given)) return { path: path.resolve(given), outer: undefined };
  const { workingDirectory, ...rest } = origin ?? getOwnOrigin();
  const start = path.resolve(workingDirectory.replace(BUILD_OUTPUT, ""));
  const plain = path.resolve(start, given);
  const projects = await findProjects({ workingDirectory: start, ...rest });
  const [own = plain, ...outer] = projects.map((project) => path.resolve(project, given));
  const found = await findExisting([own, plain]);
  return { path: found ?? own, outer: found === undefined ? await findExisting(outer) : undefined };
}

/**
 * Returns the project folders that contain the working directory, the nearest first. The home folder and the root never
 * count as projects. cron and systemd start processes in these two folders, so the search then begins at the script.
 */
async function findProjects({ workingDirectory, home, script }: ProcessOrigin): Promise<string[]> {
  const isTop = (folder: string): boolean => folder === path.dirname(folder) || folder === (home && path.resolve(home));
  let folder = workingDirectory;
  if (isTop(folder) && script) {
    const file = await followLinks(path.resolve(folder, script));
    folder = path.resolve(path.dirname(file).replace(BUILD_OUTPUT, "").replace(NODE_MODULES, ""));
  }
  const projects: string[] = [];
  for (; !isTop(folder); folder = path.dirname(folder)) {
    if (await findExisting(PROJECT_FILES.map((name) => path.join(folder, name)))) projects.push(folder);
  }
  return projects;
}

/**
 * Resolves symbolic links, because a crontab might name a symbolic link to the script. Paths within `node_modules` stay
 * unresolved, because the result could be outside the project.
 */
const followLinks = async (file: string): Promise<string> =>
  !NODE_MODULES.test(file) && (await exists(file)) ? realpath(file).catch(() => file) : file;

async function findExisting(files: readonly string[]): Promise<string | undefined> {
  const found = await Promise.all(files.map(exists));
  return files[found.indexOf(true)];
}
