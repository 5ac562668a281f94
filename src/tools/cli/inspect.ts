/** `conclave inspect`: shows and checks a data directory or a backup, and changes nothing. */

import { readdir, stat } from "node:fs/promises";
import * as path from "node:path";
import type { Command } from "commander";
import { readPath } from "../../base/api/settings.ts";
import { type OnProgress, throttleProgress } from "../../base/async/progress.ts";
import { ConclaveError, invalidArgument, messageOf } from "../../base/errors.ts";
import { byteSize } from "../../base/units.ts";
import { checkSnapshotVersion } from "../../machine/state-snapshot.ts";
import { realEnvironment } from "../../os/real-environment.ts";
import {
  type Inspection,
  inspect,
  isNodeFolder,
  type PayloadFileReport,
  type Range,
  readBackup,
  type SnapshotReport,
  verifyBackup,
} from "../../storage/index.ts";
import { CLUSTER_VERSIONS } from "../../transport/link/hello.ts";
import { table } from "./output/layout.ts";
import { colours, describeMissingPayloads, errorText } from "./output/text.ts";

export const define = (command: Command) =>
  command
    .description(
      "Shows and checks stored data, and changes nothing. The last write of a running node may look incomplete.\n\n" +
        "The exit code is 1 if something is damaged.",
    )
    .argument("<path>", "the data directory of a node, a folder with several of them, or a backup", readPath)
    .option("--json", "print one JSON object per node");

const { clock, disk } = realEnvironment;
/** With more payload files than this, the output lists only the damaged files. */
const MAX_LISTED_FILES = 20;

/** Prints to standard error, so that standard output has only the report. */
const printProgress = (target: string): OnProgress =>
  throttleProgress(clock, (bytes, total) =>
    console.error(`checked ${byteSize(bytes)} of ${byteSize(total)} in ${target}`),
  );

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

/** @returns whether the backup has all of its payloads @throws ConclaveError `DATA_CORRUPT`, `DATA_TOO_NEW` */
async function showBackup(file: string, isJson = false): Promise<boolean> {
  const backup = await verifyBackup(disk, file, printProgress(file));
  await checkSnapshotVersion(readBackup(disk, file, backup.files), CLUSTER_VERSIONS.highest);
  const { cluster, index, term, bytes, pieces, missingPayloads } = backup;
  const savedAt = new Date(backup.savedAt).toISOString();
  const payloadBytes = backup.files.reduce((sum, one) => sum + one.bytes, 0);
  const payloads = payloadBytes === 0 ? "" : `, of which ${byteSize(payloadBytes)} are payloads of jobs`;
  const verdict =
    missingPayloads === 0
      ? NO_DAMAGE
      : colours.red(`The backup can be restored. ${describeMissingPayloads(missingPayloads)}`);
  console.log(
    isJson
      ? JSON.stringify({ file, cluster, savedAt, index, term, bytes, pieces, payloadBytes, missingPayloads })
      : `Backup of cluster "${cluster}" up to index ${index} of term ${term}, ${byteSize(bytes)}${payloads}\n` +
          `Saved at ${savedAt}\n\n${verdict}`,
  );
  return missingPayloads === 0;
}

/** @returns whether no node has damaged data */
async function showNodes(folder: string, isJson = false): Promise<boolean> {
  let isSound = true;
  for (const [i, dataDir] of (await dataDirsIn(folder)).entries()) {
    if (i > 0 && !isJson) console.log("\n");
    try {
      const inspection = await inspect(disk, dataDir, undefined, printProgress(dataDir));
      if (hasDamage(inspection)) isSound = false;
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
const REPAIR = "It then copies the data of jobs from other members, and a job fails only if no member has its data.";

const hasDamage = ({ damage, snapshots, payloadFiles }: Inspection): boolean =>
  damage !== null ||
  [...snapshots, ...payloadFiles].some((report) => report.damage !== null) ||
  (snapshots.at(-1)?.missingPayloads ?? 0) > 0;

function inspectionText(folder: string, inspection: Inspection): string {
  const { identity, snapshots, payloadFiles, segments, base, state, terms, tornBytes, divergedAt } = inspection;
  const isNew = !identity.admitted && terms.length === 0 && snapshots.length === 0;
  const parts = [
    `${colours.bold(identity.node)} of cluster "${identity.cluster}", in ${folder}`,
    isNew && "This node has not become a member of the cluster yet.",
    state !== null &&
      `term ${state.term}, voted for ${state.votedFor ?? "none"}, committed up to index ${state.commitIndex}`,
    snapshots.length > 0 && table([["snapshot", "index", "term", "bytes", "damage"], ...snapshots.map(snapshotRow)]),
    payloadFiles.length > 0 && payloadFilesText(payloadFiles),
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
    hasDamage(inspection) ? colours.red(damageText(inspection)) : NO_DAMAGE,
    divergedAt !== null &&
      colours.red(`STATE DIVERGED at index ${divergedAt}. The node starts only with an empty data directory.`),
  ];
  return parts.filter((part) => part !== false).join("\n\n");
}

function damageText({ damage, snapshots, payloadFiles }: Inspection): string {
  if (damage !== null) {
    const text = `DAMAGED: ${damage.file} at byte ${damage.offset}: ${damage.why}`;
    if (!payloadFiles.some(({ file }) => file === damage.file)) return text;
    return `${text}\nThe node does not start without it. Put it back, or create an empty file with its name. ${REPAIR}`;
  }
  if (payloadFiles.some((one) => one.damage !== null && one.liveBytes > 0)) {
    return `DAMAGED PAYLOADS. The node can start. ${REPAIR}`;
  }
  const count = snapshots.at(-1)?.missingPayloads ?? 0;
  if (count > 0) return `The newest snapshot is intact, and the node can start. ${describeMissingPayloads(count)}`;
  return "Only files of older snapshots are damaged. The node starts without them.";
}

function payloadFilesText(files: readonly PayloadFileReport[]): string {
  const listed = files.length <= MAX_LISTED_FILES ? files : files.filter(({ damage }) => damage !== null);
  const rowOf = (name: string, some: readonly PayloadFileReport[], damage: string): string[] => [
    name,
    grouped(some.reduce((sum, { bytes }) => sum + bytes, 0)),
    grouped(some.reduce((sum, { liveBytes }) => sum + liveBytes, 0)),
    damage,
  ];
  const rows = listed.map((one) => rowOf(one.file, [one], one.isMissing ? colours.red("MISSING") : damageCell(one)));
  const intact = files.filter(({ damage }) => damage === null);
  if (listed.length < files.length) rows.push(rowOf(`${grouped(intact.length)} intact files`, intact, "none"));
  return table([["payload file", "bytes", "in use", "damage"], ...rows]);
}

const damageCell = ({ damage }: Pick<SnapshotReport, "damage">): string =>
  damage === null ? "none" : colours.red(`DAMAGED at byte ${damage.offset}: ${damage.why}`);

const snapshotRow = ({ file, index, term, bytes, damage }: SnapshotReport): string[] => [
  file,
  String(index),
  term === null ? "-" : String(term),
  bytes === null ? "-" : grouped(bytes),
  damageCell({ damage }),
];

const grouped = (number: number): string => number.toLocaleString("en");

function rangeText(range: Range): string {
  if (range === null) return "-";
  const [first, last] = range;
  return first === last ? `${first}` : `${first}–${last}`;
}
