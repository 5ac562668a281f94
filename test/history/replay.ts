/** Reads a data directory with the storage code of a node, applies its log, and compares the digests of each entry. */

import { ByteWriter, decodeText, encodeText } from "../../src/base/codec/bytes.ts";
import type { SnapshotPiece } from "../../src/base/codec/payload.ts";
import { machineOf } from "../../src/features/machines.ts";
import { Digest, type RawMachine, ReplicatedState } from "../../src/machine/index.ts";
import { EntryKind } from "../../src/raft/index.ts";
import { clusterSaltOf, nodeSaltOf, readIdentity } from "../../src/storage/identity.ts";
import { SnapshotStore, type WalEntry } from "../../src/storage/index.ts";
import { snapshotIndexes } from "../../src/storage/snapshot-store.ts";
import { recoverLog } from "../../src/storage/wal-recovery.ts";
import type { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { encodeEntryData, stampTimes } from "../../src/transport/protocol/entry.ts";
import { writeOutcomes } from "../../src/transport/protocol/outcome.ts";
import { PlainLog } from "../storage/plain-log.ts";
import { DATA_DIR, DIGESTS, listLogs, listVersions, loadFiles } from "./files.ts";
import { Journal } from "./journal.ts";

/** A line of the file `digests`. `commands` names the commands that the entry has run when it was recorded. */
export type EntryDigests = readonly [result: string, state: string, commands: string];

/** A changed rule alters many digests, so short digests are enough. */
const DIGEST_LENGTH = 4;
/** The digest of a state costs as much as many commands, so a replay computes it only after this many entries. */
const STATE_INTERVAL = 50;
/** The number of entries that are applied to each snapshot. They show whether its indexes were rebuilt correctly. */
const ENTRIES_AFTER_SNAPSHOT = 150;

export const createMachine = (): RawMachine => machineOf({ machine: () => new Journal() });

export function digestOf(pieces: Iterable<SnapshotPiece>): string {
  const digest = new Digest();
  for (const piece of pieces) digest.add(piece);
  return digest.value.slice(0, DIGEST_LENGTH);
}

/** Applies an entry. Returns the digest of its results, of the sizes that the quotas count, and of the next deadline. */
export function applyEntry(state: ReplicatedState, { index, term, kind, data }: WalEntry): string {
  const applied = state.apply(index, kind === EntryKind.command ? data : null, term);
  const outcomes = applied?.type === "outcomes" ? applied.outcomes : [];
  const holes = outcomes.flatMap((outcome) => (outcome.type === "applied" ? (outcome.holes ?? []) : []));
  const numbers = [state.stateBytes, state.payloadBytes, state.deadlines.firstDueInMs];
  return digestOf([
    writeOutcomes(new ByteWriter(), outcomes).finish(),
    holes.map((hole) => hole.payload),
    encodeText(numbers.join()),
  ]);
}

export async function openDataDir(disk: MemoryDisk) {
  const identity = await readIdentity(disk, DATA_DIR);
  if (identity === null) throw new Error("The data directory is empty.");
  const log = new PlainLog();
  await recoverLog({ disk, folder: DATA_DIR, salt: nodeSaltOf(identity) }, identity.newestSegment, log);
  const store = await SnapshotStore.open(disk, DATA_DIR, { salt: clusterSaltOf(identity) });
  /** Returns the state of a snapshot, or the empty state for index 0. */
  const loadState = async (index: number, machine = createMachine()): Promise<ReplicatedState> => {
    const state = new ReplicatedState(machine);
    if (index > 0) await store.loadInto(state, index);
    return state;
  };
  return { log, loadState };
}

/**
 * Activates a version at the end of each log of the earlier versions. Returns a line for each log, with a digest of the
 * converted state.
 */
export async function describeUpgrades(version: number): Promise<string> {
  let text = "";
  for (const earlier of listVersions().filter((one) => one < version)) {
    for (const name of listLogs(earlier)) {
      const disk = await loadFiles(earlier, name);
      const { log, loadState } = await openDataDir(disk);
      const state = await loadState(Math.max(log.start, ...snapshotIndexes(await disk.list(DATA_DIR))));
      for (const entry of log.entriesAfter(state.appliedIndex)) applyEntry(state, entry);
      const data = encodeEntryData({ type: "activate-version", version });
      stampTimes(data, state.time);
      const result = applyEntry(state, {
        index: log.lastIndex + 1,
        term: state.time.term,
        kind: EntryKind.command,
        data,
      });
      text += `${earlier}/${name} ${result} ${digestOf(state.snapshot().pieces)}\n`;
    }
  }
  return text;
}

/** Replays a log from its start, and from each snapshot. Describes the first difference, or returns null. */
export async function findDifference(disk: MemoryDisk): Promise<string | null> {
  const { log, loadState } = await openDataDir(disk);
  const lines = decodeText(disk.bytesOf(DIGESTS)).split("\n");
  if (lines.length !== log.entries.length) return `The log has ${log.entries.length} entries, not ${lines.length}.`;
  const snapshots = snapshotIndexes(await disk.list(DATA_DIR)).filter((index) => index > log.start);

  const replay = async (from: number, to: number, stateInterval: number): Promise<string | null> => {
    const state = await loadState(from);
    for (const [i, entry] of log
      .entriesAfter(from)
      .slice(0, to - from)
      .entries()) {
      const [result, after, commands] = JSON.parse(lines[entry.index - log.start - 1] ?? "") as EntryDigests;
      const origin = from === 0 ? "the start" : `the snapshot of entry ${from}`;
      const subject = `In a replay from ${origin}, entry ${entry.index} (${commands})`;
      if (applyEntry(state, entry) !== result) return `${subject} has another result, size or deadline.`;
      const isChecked = i % stateInterval === 0 || entry.index === to || snapshots.includes(entry.index);
      if (isChecked && digestOf(state.snapshot().pieces) !== after) return `${subject} leaves another state.`;
    }
    return null;
  };

  const ranges = snapshots.map((from) => [from, Math.min(from + ENTRIES_AFTER_SNAPSHOT, log.lastIndex)] as const);
  for (const [from, to] of [[log.start, log.lastIndex] as const, ...ranges]) {
    // The second replay compares every state, to find the first entry that differs.
    if ((await replay(from, to, STATE_INTERVAL)) !== null) return replay(from, to, 1);
  }
  return null;
}
