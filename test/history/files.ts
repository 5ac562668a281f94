/**
 * The files of the stored history. `versions` has a folder for each cluster version, with these files:
 *
 *     commands.txt        the commands that have an effect in the logs of this version
 *     released.txt        the commit or tag of each release with this highest version; missing until the first
 *     upgrades.txt        a digest of the last state of each earlier log, after the activation of this version
 *     NAME/data/n1/*.br   the data directory of a node, with a whole log
 *     NAME/digests.br     a line for each entry of that log, see `replay.ts`
 *     NAME/backups/*.br   a backup, which only `application` has
 *
 * Each `.br` file is compressed with Brotli, because some commands run only after megabytes of similar data.
 */

import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { brotliCompressSync, brotliDecompressSync } from "node:zlib";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";

const VERSIONS = fileURLToPath(new URL("versions", import.meta.url));
const SUFFIX = ".br";

/** The paths on a disk in memory. */
export const DATA_DIR = "/data/n1";
export const DIGESTS = "/digests";
export const BACKUP = "/backups/cluster.backup";

export const folderOf = (version: number): string => join(VERSIONS, String(version));
export const commandsFileOf = (version: number): string => join(folderOf(version), "commands.txt");
export const upgradesFileOf = (version: number): string => join(folderOf(version), "upgrades.txt");
export const releaseFileOf = (version: number): string => join(folderOf(version), "released.txt");

const listFolders = (parent: string): string[] =>
  readdirSync(parent, { withFileTypes: true }).flatMap((entry) => (entry.isDirectory() ? entry.name : []));

export const listVersions = (): number[] =>
  listFolders(VERSIONS)
    .map(Number)
    .sort((a, b) => a - b);
export const listLogs = (version: number): string[] => listFolders(folderOf(version)).sort();

/** Returns the commits of the releases whose highest cluster version is `version`, the oldest first. */
export const listReleases = (version: number): string[] =>
  existsSync(releaseFileOf(version)) ? readFileSync(releaseFileOf(version), "utf8").trim().split("\n") : [];

/** Copies the files of one log to a disk in memory, so that no test can change the stored files. */
export async function loadFiles(version: number, name: string, disk = new MemoryDisk()): Promise<MemoryDisk> {
  await disk.makeFolder(DATA_DIR);
  const folder = join(folderOf(version), name);
  for (const file of readdirSync(folder, { recursive: true, encoding: "utf8" })) {
    if (!file.endsWith(SUFFIX)) continue;
    const path = `/${file.slice(0, -SUFFIX.length).replaceAll("\\", "/")}`;
    disk.putFile(path, new Uint8Array(brotliDecompressSync(readFileSync(join(folder, file)))));
  }
  return disk;
}

export function saveFile(version: number, name: string, path: string, bytes: Uint8Array): void {
  const file = join(folderOf(version), name, path + SUFFIX);
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, brotliCompressSync(bytes));
}
