/** Describes the data directory of a node without changing it and without starting the node. */

import type { OnProgress } from "../base/async/progress.ts";
import type { Disk } from "../base/environment.ts";
import { invalidArgument, messageOf } from "../base/errors.ts";
import { type DataFolder, readFile, toDiskError } from "./files.ts";
import { draftName } from "./force-new-cluster.ts";
import { clusterSaltOf, type NodeIdentity, nodeSaltOf, readIdentity } from "./identity.ts";
import {
  damageIn,
  type FileDamage,
  inspectPayloadFiles,
  isDeleted,
  MISSING,
  type PayloadFileReport,
} from "./inspect-payloads.ts";
import type { PayloadFileInfo } from "./payload-format.ts";
import { readSnapshotInfo, verifySnapshot } from "./snapshot-file.ts";
import { divergedIndex, snapshotIndexes, snapshotName } from "./snapshot-store.ts";
import { decodeRecords, type RecordHandler, type StoredState, segmentName, segmentNumbers } from "./wal-format.ts";
import { WalIndex } from "./wal-index.ts";
import { missingSegment, scanSegment } from "./wal-recovery.ts";

/** The first and the last number of a range; null if it is empty. */
export type Range = readonly [first: number, last: number] | null;

interface Damage extends FileDamage {
  /** The name of the file in the folder. */
  readonly file: string;
}

/** One file of the log. */
interface SegmentReport {
  readonly file: string;
  readonly bytes: number;
  readonly frames: Range;
  /** The lowest and the highest index of the segment's entries, including entries that were replaced later. */
  readonly entries: Range;
  readonly terms: Range;
}

/** Consecutive entries of one term. */
interface TermReport {
  readonly term: number;
  readonly first: number;
  readonly last: number;
}

export interface SnapshotReport {
  readonly file: string;
  readonly index: number;
  /** Null if the snapshot is damaged, as are the next two fields. */
  readonly term: number | null;
  readonly bytes: number | null;
  readonly pieces: number | null;
  readonly payloadFiles: readonly PayloadFileInfo[];
  /** The number of payloads that are in no file, because they were damaged before the snapshot was written. */
  readonly missingPayloads: number;
  /** The first damaged chunk; null if the snapshot is intact. */
  readonly damage: FileDamage | null;
}

interface LogReport {
  /** Oldest first. */
  readonly segments: readonly SegmentReport[];
  /** Term, vote and commit index; null if none were written yet. */
  readonly state: StoredState | null;
  /** The index of the last entry before the log, which a snapshot has to cover; 0 if the log is complete. */
  readonly base: number;
  /** The valid entries by term, without overwritten ones. */
  readonly terms: readonly TermReport[];
  /** The size of a torn write at the end, which the next start truncates. A running node may be writing it. */
  readonly tornBytes: number;
}

export interface Inspection extends LogReport {
  readonly identity: NodeIdentity;
  /** Oldest first. */
  readonly snapshots: readonly SnapshotReport[];
  /** The files that the snapshots list, oldest first. A damaged file does not keep the node from starting. */
  readonly payloadFiles: readonly PayloadFileReport[];
  /** The index at which the state of this node has diverged from the majority's; null if it has not. */
  readonly divergedAt: number | null;
  /**
   * The first damage that keeps the node from starting: in the log, in the newest snapshot, a gap between the two,
   * or a missing payload file of that snapshot. The report does not cover the log after damage in the log.
   * Null if the node can start.
   */
  readonly damage: Damage | null;
}

const MAX_ATTEMPTS = 5;

/**
 * Inspects the data directory of a node. The node may be running.
 *
 * @param onEntry receives the entries in the order in which they were written, also those that were overwritten later
 * @param onProgress receives the number of checked bytes while payload files are checked
 * @throws ConclaveError `INVALID_ARGUMENT` if the folder belongs to no node, `DATA_CORRUPT` if the identity is damaged,
 * `DATA_TOO_NEW`, `DISK_FAILED`
 */
export async function inspect(
  disk: Disk,
  folder: string,
  onEntry: RecordHandler["entry"] = () => {},
  onProgress: OnProgress = () => {},
): Promise<Inspection> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await inspectOnce(disk, folder, onEntry, onProgress);
    } catch (error) {
      // Tries again if a running node has deleted a file after the folder was listed.
      if (!isDeleted(error) || attempt === MAX_ATTEMPTS) throw toDiskError(error, `${folder} can't be read`);
    }
  }
}

async function inspectOnce(
  disk: Disk,
  folder: string,
  onEntry: RecordHandler["entry"],
  onProgress: OnProgress,
): Promise<Inspection> {
  const identity = await readIdentity(disk, folder);
  if (identity === null) throw invalidArgument(`${folder} is not the data directory of a node.`);
  const salt = clusterSaltOf(identity);
  const listed = await disk.list(folder);
  // The first snapshot of a new cluster replaces the log and all other snapshots at the next start.
  const draft = listed.find((name) => name === draftName(identity.clusterId ?? ""));
  // Reads the log before the snapshots. If a running node compacts its log in between, the new snapshot covers the gap.
  const log = await inspectLog(disk, folder, identity, draft === undefined ? segmentNumbers(listed) : [], onEntry);
  const snapshots: SnapshotReport[] = [];
  const names = await disk.list(folder);
  const indexes =
    draft === undefined ? snapshotIndexes(names) : [(await readSnapshotInfo(disk, `${folder}/${draft}`, salt)).index];
  for (const index of indexes) {
    snapshots.push(await inspectSnapshot({ disk, folder, salt }, draft ?? snapshotName(index), index));
  }
  const newest = snapshots.at(-1) ?? null;
  const payloadFiles = await inspectPayloadFiles(disk, folder, snapshots, onProgress);
  const missing = payloadFiles.find(({ isMissing, liveBytes }) => isMissing && liveBytes > 0) ?? null;
  const damage = log.damage ?? damageOf(newest) ?? gapBetween(newest, log) ?? damageOf(missing);
  return { identity, ...log.report, snapshots, payloadFiles, divergedAt: divergedIndex(names), damage };
}

async function inspectSnapshot(
  { disk, folder, salt }: DataFolder,
  file: string,
  index: number,
): Promise<SnapshotReport> {
  try {
    const found = await verifySnapshot(disk, `${folder}/${file}`, salt);
    const { term, bytes, pieces, files: payloadFiles, missingPayloads } = found;
    const damage = found.index === index ? null : { offset: 0, why: `this is the snapshot of entry ${found.index}` };
    return { file, index, term, bytes, pieces, payloadFiles, missingPayloads, damage };
  } catch (error) {
    const unknown = { term: null, bytes: null, pieces: null, payloadFiles: [], missingPayloads: 0 };
    return { file, index, ...unknown, damage: damageIn(error) };
  }
}

const damageOf = (report: SnapshotReport | PayloadFileReport | null): Damage | null =>
  report === null || report.damage === null ? null : { file: report.file, ...report.damage };

/** Returns damage if the log starts after the end of the newest snapshot, because the entries in between are lost. */
function gapBetween(newest: SnapshotReport | null, { report: { base }, baseAt }: LogInspection): Damage | null {
  const covered = newest?.index ?? 0;
  if (base <= covered) return null;
  const snapshot = newest === null ? "there is no snapshot" : `the newest snapshot ends at entry ${covered}`;
  return { ...baseAt, why: `the log starts after entry ${base}, but ${snapshot}` };
}

interface LogInspection {
  readonly report: LogReport;
  /** The file and the offset of the record that gives the start of the log, for the report of a gap. */
  readonly baseAt: Pick<Damage, "file" | "offset">;
  readonly damage: Damage | null;
}

/** Reads the log as `recoverLog` does, but changes nothing. After damage, it returns what it has read up to there. */
async function inspectLog(
  disk: Disk,
  folder: string,
  identity: NodeIdentity,
  numbers: readonly number[],
  onEntry: RecordHandler["entry"],
): Promise<LogInspection> {
  const salt = nodeSaltOf(identity);
  const recorded = identity.newestSegment;
  const segments: SegmentReport[] = [];
  const entries = new ValidEntries();
  const index = new WalIndex();
  let baseAt = { file: "", offset: 0 };
  let tornBytes = 0;
  const result = (damage: Damage | null): LogInspection => {
    const { base, terms } = entries;
    return { report: { segments, state: index.nextSegmentStart.state, base, terms, tornBytes }, baseAt, damage };
  };

  const missing = missingSegment(numbers, recorded);
  for (const segment of numbers) {
    if (missing !== null && segment > missing) break;
    const file = segmentName(segment);
    const bytes = await readFile(disk, `${folder}/${file}`);
    const start = index.newestSegment === 0 ? null : index.nextSegmentStart;
    let scan: ReturnType<typeof scanSegment>;
    try {
      scan = scanSegment(salt, bytes, { folder, segment, start, recorded, isNewest: segment === numbers.at(-1) });
    } catch (error) {
      return result({ file, ...damageIn(error) });
    }
    if (scan === null) {
      tornBytes = bytes.byteLength;
      continue;
    }
    if (index.newestSegment === 0) {
      entries.reset(scan.header.base.index);
      baseAt = { file, offset: 0 };
    }
    index.beginSegment(scan.header, scan.headerBytes);
    const ranges = { frames: new MinMax(), entries: new MinMax(), terms: new MinMax() };
    for (const { number, offset, end, body } of scan.frames) {
      const handler: RecordHandler = {
        reset: (to, term) => {
          entries.reset(to);
          baseAt = { file, offset };
          index.reset(to, term);
        },
        entry: (entry) => {
          entries.add(entry.index, entry.term);
          index.entry(entry);
          ranges.entries.add(entry.index);
          ranges.terms.add(entry.term);
          onEntry(entry);
        },
        state: (state) => index.state(state),
      };
      index.beginFrame(offset);
      try {
        decodeRecords(body, handler);
      } catch (error) {
        return result({ file, offset, why: messageOf(error) });
      }
      index.endFrame(end);
      ranges.frames.add(number);
    }
    segments.push({
      file,
      bytes: bytes.byteLength,
      frames: ranges.frames.range,
      entries: ranges.entries.range,
      terms: ranges.terms.range,
    });
    if (scan.damage !== null) return result({ file, offset: scan.end, why: scan.damage });
    tornBytes = scan.tornBytes;
  }
  return result(missing === null ? null : { file: segmentName(missing), ...MISSING });
}

class MinMax {
  #min = Number.POSITIVE_INFINITY;
  #max = Number.NEGATIVE_INFINITY;

  add(number: number): void {
    this.#min = Math.min(this.#min, number);
    this.#max = Math.max(this.#max, number);
  }

  get range(): Range {
    return this.#min <= this.#max ? [this.#min, this.#max] : null;
  }
}

/**
 * Tracks the terms of the entries that remain valid. A later entry replaces the entry at its index, and all after it.
 */
class ValidEntries {
  readonly #runs: { readonly term: number; readonly first: number }[] = [];
  /** The index of the entry before the first one. */
  #base = 0;
  #last = 0;

  get base(): number {
    return this.#base;
  }

  get terms(): TermReport[] {
    return this.#runs.map(({ term, first }, i) => ({
      term,
      first,
      last: (this.#runs[i + 1]?.first ?? this.#last + 1) - 1,
    }));
  }

  reset(base: number): void {
    this.#runs.length = 0;
    this.#base = base;
    this.#last = base;
  }

  /** @throws RangeError if the entry leaves a gap */
  add(index: number, term: number): void {
    if (index > this.#last + 1) throw new RangeError(`entry ${index} follows entry ${this.#last}`);
    // An entry can replace an entry from before the oldest segment, which moves the base back.
    this.#base = Math.min(this.#base, index - 1);
    while ((this.#runs.at(-1)?.first ?? 0) >= index) this.#runs.pop();
    if (this.#runs.at(-1)?.term !== term) this.#runs.push({ term, first: index });
    this.#last = index;
  }
}
