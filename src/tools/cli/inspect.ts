/** `conclave inspect`: shows and checks a data directory or a backup, and changes nothing. */

import { readdir, stat } from "node:fs/promises";
import * as path from "node:path";
import type { Command } from "commander";
import { ConclaveError, invalidArgument, messageOf } from "../../platform/errors.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import {
  type Inspection,
  inspect,
  isNodeFolder,
  type Range,
  type SnapshotReport,
  verifyBackup,
} from "../../storage/index.ts";
import { byteSize, colours, errorText, table } from "./console/index.ts";

export const define = (command: Command) =>
  command
    .description(
      "Shows and checks stored data, and changes nothing. The last write of a running node may look incomplete.\n\n" +
        "The exit code is 1 if something is damaged.",
    )
    .argument("<path>", "the data directory of a node, a folder with several of them, or a backup")
    .option("--json", "print one JSON object per node");

const { disk } = realEnvironment;

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const [target] = command.processedArgs;
  const isFile = await stat(target).then(
    (found) => found.isFile(),
    () => false,
  );
  const isSound = isFile ? await showBackup(target, values.json) : await showNodes(target, values.json);
  process.exitCode = isSound ? 0 : 1;
}

/** @throws ConclaveError `DATA_CORRUPT` */
async function showBackup(file: string, isJson = false): Promise<true> {
  const { cluster, index, term, bytes, pieces, ...origin } = await verifyBackup(disk, file);
  const savedAt = new Date(origin.savedAt).toISOString();
  if (isJson) console.log(JSON.stringify({ file, cluster, savedAt, index, term, bytes, pieces }));
  else
    console.log(
      `Backup of cluster "${cluster}" up to index ${index} of term ${term}, ${byteSize(bytes)}\n` +
        `Saved at ${savedAt}\n\n${NO_DAMAGE}`,
    );
  return true;
}

/** @returns whether no node has damaged data */
async function showNodes(folder: string, isJson = false): Promise<boolean> {
  let isSound = true;
  for (const [i, dataDir] of (await dataDirsIn(folder)).entries()) {
    if (i > 0 && !isJson) console.log("\n");
    try {
      const inspection = await inspect(disk, dataDir);
      if (inspection.damage !== null || inspection.snapshots.some(({ damage }) => damage !== null)) isSound = false;
      console.log(isJson ? JSON.stringify({ folder: dataDir, ...inspection }) : inspectionText(dataDir, inspection));
    } catch (error) {
      if (!(error instanceof ConclaveError)) throw error;
      isSound = false;
      const { code, message } = error;
      console.log(isJson ? JSON.stringify({ folder: dataDir, error: { code, message } }) : errorText(error));
    }
  }
  return isSound;
}

/**
 * Returns `folder` if it is the data directory of a node, and otherwise the data directories in it.
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
async function dataDirsIn(folder: string): Promise<string[]> {
  const entries = await readdir(folder, { withFileTypes: true }).catch((cause: unknown) => {
    throw invalidArgument(`Cannot read ${folder}: ${messageOf(cause)}`);
  });
  if (await isNodeFolder(disk, folder)) return [folder];
  const found: string[] = [];
  for (const entry of entries.sort((a, b) => (a.name < b.name ? -1 : 1))) {
    const inner = path.join(folder, entry.name);
    // Includes a folder that can't be read, because it might belong to a node. Its error is then reported.
    if (entry.isDirectory() && (await isNodeFolder(disk, inner).catch(() => true))) found.push(inner);
  }
  if (found.length > 0) return found;
  throw invalidArgument(`${folder} does not contain the data of a node.`);
}

const NO_DAMAGE = colours.green("No damage found.");

function inspectionText(folder: string, inspection: Inspection): string {
  const { identity, snapshots, segments, base, state, terms, tornBytes, divergedAt, damage } = inspection;
  const isNew = !identity.admitted && terms.length === 0 && snapshots.length === 0;
  const parts = [
    `${colours.bold(identity.node)} of cluster "${identity.cluster}", in ${folder}`,
    isNew && "This node has not become a member of the cluster yet.",
    state !== null &&
      `term ${state.term}, voted for ${state.votedFor ?? "none"}, committed up to index ${state.commitIndex}`,
    snapshots.length > 0 && table([["snapshot", "index", "term", "bytes", "damage"], ...snapshots.map(snapshotRow)]),
    segments.length === 0
      ? "The log is empty."
      : table([
          ["log file", "entries", "terms", "bytes"],
          ...segments.map(({ file, entries, terms, bytes }) => [
            file,
            rangeText(entries),
            rangeText(terms),
            grouped(bytes),
          ]),
        ]),
    base > 0 && `The log starts after index ${base}. Snapshots contain what came before.`,
    terms.length > 0 &&
      table([["term", "entries"], ...terms.map(({ term, first, last }) => [`${term}`, rangeText([first, last])])]),
    tornBytes > 0 && `The last write is incomplete. The next start removes its ${grouped(tornBytes)} bytes.`,
    damage === null ? NO_DAMAGE : colours.red(`DAMAGED: ${damage.file} at byte ${damage.offset}: ${damage.why}`),
    divergedAt !== null &&
      colours.red(`STATE DIVERGED at index ${divergedAt}. The node starts only with an empty data directory.`),
  ];
  return parts.filter((part) => part !== false).join("\n\n");
}

const snapshotRow = ({ file, index, term, bytes, damage }: SnapshotReport): string[] => [
  file,
  String(index),
  term === null ? "-" : String(term),
  bytes === null ? "-" : grouped(bytes),
  damage === null ? "none" : colours.red(`DAMAGED at byte ${damage.offset}: ${damage.why}`),
];

const grouped = (number: number): string => number.toLocaleString("en");

function rangeText(range: Range): string {
  if (range === null) return "-";
  const [first, last] = range;
  return first === last ? `${first}` : `${first}–${last}`;
}
