/**
 * Refuses a first start in production that would leave data behind, now or at the next release. These checks write
 * nothing, and never refuse a node that has data.
 */

import { realpath } from "node:fs/promises";
import * as path from "node:path";
import { ConclaveError } from "../base/errors.ts";
import { warn } from "../base/warning.ts";
import { exists } from "../os/process/host.ts";
import { isPermitted, readOptionalVariable } from "../os/process/permissions.ts";
import { isProduction, realEnvironment } from "../os/real-environment.ts";
import { findIdentity } from "../storage/index.ts";
import { DEFAULT_DATA_DIR, findSharedFolder, NODE_ID, ONE_HOST_FOLDER, resolveDataDir } from "./data-dir.ts";
import type { FixedHostsOptions } from "./options.ts";
import { REPLICA_FOLDER, resolveBackup } from "./start.ts";

type StartOptions = Pick<FixedHostsOptions, "dataDir" | "restore" | "joinUrls" | "environment">;

/** Capistrano, Deployer and similar tools put each release into such a folder, named by a time, a number or a commit. */
const RELEASE = /^.*[\\/]releases[\\/](?:v?\d[^\\/]*|[\da-f]{7,40})(?=[\\/])/;

/** Returns the error for a start that only production refuses. */
export function refuseInProduction(problem: string): ConclaveError {
  const reason =
    readOptionalVariable("NODE_ENV") === "production"
      ? 'NODE_ENV is "production".'
      : 'This hosting platform counts as production, unless NODE_ENV is "development" or "test".';
  return new ConclaveError("CONFIG_INVALID", `${reason} ${problem}`);
}

/**
 * Whether a node has founded or joined a cluster. A start that failed can leave files without that. Damaged data counts,
 * so that the start reports the damage.
 */
async function hasData(folder: string): Promise<boolean> {
  if (!isPermitted({ name: "read", path: folder })) return false;
  return findIdentity(realEnvironment.disk, folder).then(
    (identity) => Boolean(identity?.clusterId),
    () => true,
  );
}

/** Returns the folder of one host in a data directory, if that folder has data. */
export async function findOneHostData(dataDir: string): Promise<string | undefined> {
  const { path: folder } = await findSharedFolder(path.join(dataDir, ONE_HOST_FOLDER));
  return (await hasData(path.join(folder, NODE_ID))) ? folder : undefined;
}

/** Checks the first start of one host in production. @throws ConclaveError `CONFIG_INVALID` */
export async function checkFirstStartOnOneHost({ dataDir, restore }: StartOptions): Promise<void> {
  const folder = path.join(dataDir, ONE_HOST_FOLDER);
  await checkLastingFolder(dataDir, folder);
  const old = resolveBackup(restore) === undefined ? await findOneHostData(DEFAULT_DATA_DIR) : undefined;
  if (old === undefined) return;
  const remedy = `To use that data, stop all processes, and move ${old} to ${folder}. Otherwise delete it.`;
  throw refuseInProduction(`This program would start empty, although it has data in its default folder. ${remedy}`);
}

/** Checks the start of a node on a fixed host. @throws ConclaveError `CONFIG_INVALID` */
export async function checkNodeStart(options: StartOptions & { readonly id: string }): Promise<void> {
  const folder = resolveDataDir(options.dataDir, options.id);
  if (options.environment !== undefined || (await hasData(folder))) return;
  if (isProduction()) await checkLastingFolder(options.dataDir, folder);
  if (!options.joinUrls?.length) await checkNewCluster(options);
}

/** Checks the start of a replica, which needs no lasting folder. @throws ConclaveError `CONFIG_INVALID` */
export async function checkReplicaStart(options: StartOptions): Promise<void> {
  if (options.environment !== undefined || (await hasData(resolveDataDir(options.dataDir, REPLICA_FOLDER)))) return;
  await checkNewCluster(options);
}

/**
 * Refuses to start a new cluster without the data of one host. Outside of production it only warns, because a project
 * can try one deployment after the other.
 *
 * @throws ConclaveError `CONFIG_INVALID`
 */
export async function checkNewCluster({ dataDir, restore }: StartOptions): Promise<void> {
  if (resolveBackup(restore) !== undefined) return;
  // A program with a relative path might have used the default before, and so might one that production made change it.
  const mayHaveMoved = isProduction() || !path.isAbsolute(dataDir);
  const old = (await findOneHostData(dataDir)) ?? (mayHaveMoved ? await findOneHostData(DEFAULT_DATA_DIR) : undefined);
  if (old === undefined) return;
  const save = `run \`conclave backup --data-dir ${path.dirname(old)} --to backups\``;
  const move = `To move that data, ${save}, and start a new cluster with that file as \`restore\`.`;
  const problem = `A new cluster does not have the data that \`join\` stored on one host. ${move} Otherwise delete ${old}.`;
  if (isProduction()) throw refuseInProduction(problem);
  warn("one-host-data-unused", problem);
}

/** @param folder the folder in `dataDir` that would get the data */
async function checkLastingFolder(dataDir: string, folder: string): Promise<void> {
  const remedy =
    'Name a volume, or a folder that outlasts your releases, such as "/var/lib/shop". Move the data of an earlier ' +
    "release there.";
  if (!path.isAbsolute(dataDir)) {
    const risk = "or else a release in a new folder, or a new container, would start empty";
    throw refuseInProduction(`A first start needs an absolute path as \`dataDir\` or --data-dir, ${risk}. ${remedy}`);
  }
  // `current` is a link to a release, and a release can link to shared data.
  const [release] = RELEASE.exec(await followLinks(folder)) ?? [];
  if (release === undefined) return;
  throw refuseInProduction(`${dataDir} is inside the release ${release}, so each release would start empty. ${remedy}`);
}

/** Resolves the symbolic links in the part of a path that exists. */
async function followLinks(file: string): Promise<string> {
  if (await exists(file)) return realpath(file);
  const parent = path.dirname(file);
  return parent === file ? file : path.join(await followLinks(parent), path.basename(file));
}
