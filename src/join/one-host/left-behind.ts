/** Warns of deployments that would leave the data of one host behind. */

import * as path from "node:path";
import { warn } from "../../base/warning.ts";
import { Client } from "../../features/client.ts";
import { exists } from "../../os/process/host.ts";
import { isPermitted } from "../../os/process/permissions.ts";
import { isProduction, realEnvironment } from "../../os/real-environment.ts";
import type { NodeEvent } from "../../server/index.ts";
import { generationOf } from "../../transport/protocol/cluster-id.ts";
import { DEFAULT_DATA_DIR, findSharedFolder, resolveDataDir } from "../data-dir.ts";
import type { FixedHostsOptions } from "../options.ts";
import { NODE_ID } from "../takeover/node.ts";
import { listenerOf } from "../warnings.ts";
import { FOLDER } from "./folder.ts";

/** Capistrano, Deployer and similar tools put each release into such a folder, named by a time, a number or a commit. */
const RELEASE = /^.*[\\/]releases[\\/](?:v?\d[^\\/]*|[\da-f]{7,40})(?=[\\/])/;

/** @param folder without symbolic links, because `current` is a link to a release, and a release can link to shared data */
export function warnIfInRelease(folder: string): void {
  const [release] = RELEASE.exec(folder) ?? [];
  if (release === undefined) return;
  const problem = `The data in ${folder} is inside the release ${release}, so the next release would start empty.`;
  const remedy = "Stop all processes, move the data directory out of the release, and pass its new path as `dataDir`.";
  warn("data-in-release", `${problem} ${remedy}`);
}

/**
 * Returns the data directory in which `join` has stored data on one host, if there is one. A program with a relative
 * `dataDir` might have used the default before, and so might a program in production, which needs an absolute path.
 */
export async function findOneHostData(dataDir = DEFAULT_DATA_DIR): Promise<string | undefined> {
  const mayHaveMoved = isProduction() || !path.isAbsolute(dataDir);
  for (const candidate of new Set(mayHaveMoved ? [dataDir, DEFAULT_DATA_DIR] : [dataDir])) {
    const { path: folder } = await findSharedFolder(path.join(candidate, FOLDER));
    if (!isPermitted({ name: "read", path: folder })) continue;
    const names = await realEnvironment.disk.list(folder).catch((): string[] => []);
    if (names.includes(NODE_ID)) return path.dirname(folder);
  }
  return undefined;
}

/** Warns if one host starts empty in production, although the project's default folder has data. */
export async function warnIfDefaultHasData(dataDir: string): Promise<void> {
  const folder = path.join(dataDir, FOLDER);
  const found = (await exists(folder)) ? undefined : await findOneHostData();
  if (found === undefined) return;
  const old = path.join(found, FOLDER);
  const problem = `This program has started with empty data in ${folder}, and does not use the data in ${old}.`;
  const remedy = "To use that data, stop all processes, delete the first folder, and move the second folder there.";
  warn("one-host-data-unused", `${problem} ${remedy}`);
}

/** Warns if a node of fixed hosts starts empty in production, at a path that depends on the folder of the release. */
export async function warnIfRelative({ id, dataDir, environment }: FixedHostsOptions): Promise<void> {
  if (!isProduction() || environment !== undefined || path.isAbsolute(dataDir)) return;
  const folder = resolveDataDir(dataDir, id);
  if (await exists(folder)) return;
  const problem = `Node ${id} starts empty in ${folder}. Its \`dataDir\` is relative, so each release in a new folder does that.`;
  const remedy = "Stop the node, move its data to a folder that outlasts your releases, and pass that absolute path.";
  warn("data-in-release", `${problem} ${remedy}`);
}

interface EmptyStartWatch {
  /** Replaces the option `onEvent` of the node, and calls it. */
  onEvent(event: NodeEvent): void;
  /** Waits for a leader. Then warns if the node had no data, and its cluster did not begin with a backup. */
  warnIfEmpty(client: Client): Promise<void>;
}

/**
 * Watches the start of a node with `peers`, `config` or `discover`. Returns null if no data of one host is beside it.
 *
 * @param subfolder the node's folder in its data directory
 */
export async function watchForEmptyStart(
  options: FixedHostsOptions,
  subfolder: string,
): Promise<EmptyStartWatch | null> {
  const { dataDir, environment } = options;
  const found = environment === undefined ? await findOneHostData(dataDir) : undefined;
  if (found === undefined) return null;
  const clear = `move ${resolveDataDir(dataDir, subfolder)} and the folders of the other nodes aside`;
  let hasStartedEmpty = false;
  return {
    onEvent(event) {
      hasStartedEmpty ||= event.type === "recovered" && event.lastIndex === 0;
      return listenerOf(options)(event);
    },
    async warnIfEmpty(client) {
      const clusterId = await Client.getClusterId(client);
      if (hasStartedEmpty && generationOf(clusterId) === 0) warnOfEmptyStart(found, clear);
    },
  };
}

/** @param clear says how to get rid of the new cluster, because a restore never replaces data */
export function warnOfEmptyStart(dataDir: string, clear: string): void {
  const problem = `This cluster has started without the data that \`join\` stored on one host, in ${dataDir}.`;
  const save = `run \`conclave backup --data-dir ${dataDir} --to backups\``;
  const move = `stop all processes, ${clear}, ${save}, and pass the new file as the option \`restore\` of join`;
  const remove = `If you don't need the data, delete ${path.join(dataDir, FOLDER)}.`;
  warn("one-host-data-unused", `${problem} To move it, ${move}. See the guide "Back up and restore". ${remove}`);
}
