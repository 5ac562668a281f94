/** Reads the option `dataDir`, and finds the data directory of a program. */

import { realpath } from "node:fs/promises";
import * as path from "node:path";
import { readPath } from "../base/api/settings.ts";
import { invalidArgument } from "../base/errors.ts";
import { mayHaveSecret, REDACTED } from "../base/redact.ts";
import { warn } from "../base/warning.ts";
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

/** Parts of a path that are more likely a mistake in an environment file than the name of a folder. */
const MISTAKES: readonly (readonly [pattern: RegExp, cause: string])[] = [
  [/[\p{Cc}\uFEFF]/u, "a line break or another control character"],
  [/\uFFFD/, "a character that was not saved as UTF-8"],
  [/(?<=^|[\\/])["'`“‘]|["'`”’](?=$|[\\/])/, "a stray quote"],
  [/(?<=[\\/])\s|\s(?=[\\/])/, "a space beside a slash"],
  [/\s#/, "a comment"],
  [/[,;](?=$|\s*[\\/~])/, "a comma or semicolon, as in a list"],
  [/(?<=^|[\\/])\$[A-Za-z_]|\$[{(]|%[A-Za-z_]\w+%/, "a variable that was not expanded"],
  [/^~|(?<=[\\/])~(?=$|[\\/])/, "a ~ that was not expanded"],
  [/^\w{2,}:\/\//, "the scheme of a URL"],
];

/**
 * Returns the path that a user means by a `dataDir` or `--data-dir`. A misread path would start an empty cluster, so
 * a folder that has data under exactly the given name stays in use.
 *
 * @param folder the subfolder in which the node keeps its data
 * @throws ConclaveError `INVALID_ARGUMENT` if the path is ambiguous
 */
export async function readDataDir(given: string, folder: string): Promise<string> {
  const locate = async (dataDir: string): Promise<string> =>
    folder === ONE_HOST_FOLDER ? (await findSharedFolder(dataDir)).path : resolveDataDir(dataDir);
  // The data of one host always counts, because `checkNewCluster` looks for it.
  const hasData = async (dataDir: string): Promise<boolean> =>
    (await exists((await findSharedFolder(path.join(dataDir, ONE_HOST_FOLDER))).path)) ||
    (folder !== ONE_HOST_FOLDER && (await exists(resolveDataDir(dataDir, folder))));
  const meant = readPath(given);
  const subject = `The data directory ${quote(given)}`;
  if (meant === "") {
    if (await hasData(given)) return given;
    throw invalidArgument("`dataDir` or --data-dir is empty. Name a folder.");
  }
  if (meant !== given && (await hasData(given))) {
    const [odd, clean] = [quote(await locate(given)), quote(await locate(meant))];
    if (await hasData(meant)) {
      throw invalidArgument(
        `${subject} is ambiguous, because ${odd} and ${clean} both have data. Move one of them away.`,
      );
    }
    const remedy = `Before you correct the setting, stop all processes, and move that folder to ${clean}.`;
    warn("odd-data-dir", `${subject} has stray characters, and so the data is in ${odd}. ${remedy}`);
    return given;
  }
  for (const [pattern, cause] of MISTAKES) {
    // The path up to the last folder whose name has the pattern.
    const [odd] = new RegExp(`^.*(?:${pattern.source})[^\\\\/]*`, "su").exec(meant) ?? [];
    if (odd === undefined || (await exists(await locate(odd)))) continue;
    throw invalidArgument(`${subject} has ${cause}. Correct it. If a folder should have this name, create it first.`);
  }
  return meant;
}

/** Shows the control characters of a path. */
const quote = (file: string): string => (mayHaveSecret(file) ? REDACTED : JSON.stringify(file));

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
