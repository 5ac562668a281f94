/**
 * `conclave convert-backup`: converts a backup of commit e439c1b96, which is from before release 0.1.0, to cluster
 * version 1. Only the queues and the counters differ. No other file can read that format.
 */

import { createReadStream, existsSync } from "node:fs";
import { rename, rm, writeFile } from "node:fs/promises";
import * as path from "node:path";
import type { Command } from "commander";
import { testRestore } from "../../backup.ts";
import { readPath } from "../../base/api/settings.ts";
import type { PayloadHandle } from "../../base/codec/payload.ts";
import { hasCode, invalidArgument } from "../../base/errors.ts";
import { custom } from "../../features/custom/machine.ts";
import { FEED_BOUNDS, KeyValueMachine } from "../../features/key-value/machine.ts";
import { type KeyValueState, keyValueSnapshotPieces, StateReader } from "../../features/key-value/state.ts";
import { quoteKey } from "../../features/key-value/values.ts";
import { BUILT_IN_MACHINES } from "../../features/machines.ts";
import { newJobFormat } from "../../features/queue/machine/job-rows.ts";
import { queues } from "../../features/queue/machine/machine.ts";
import { queuesVersion1 } from "../../features/queue/machine/version-1.ts";
import { type FinishedJob, isKeptAsData, type Repetition } from "../../features/queue/records.ts";
import { parseRepetition } from "../../features/queue/repetition.ts";
import { type AnyMachine, Machines, ReplicatedState } from "../../machine/index.ts";
import { type Row, type Table, Tables, type TablesLoader } from "../../machine/typed/tables.ts";
import { realEnvironment } from "../../os/real-environment.ts";
import { payloadFilesOf } from "../../storage/backup-file.ts";
import { clusterSaltOf } from "../../storage/identity.ts";
import { encodeBackupHeader, readBackup, toDiskError, type VerifiedBackup, verifyBackup } from "../../storage/index.ts";
import { createLister } from "../../storage/payload-writer.ts";
import { encodeSnapshot } from "../../storage/snapshot-file.ts";
import { repeated } from "./processes/command.ts";

export const define = (command: Command) =>
  command
    .description(
      "Converts a backup from before release 0.1.0, so that this release can restore it.\n\n" +
        'Such a backup has the same bytes for the counter 41 and the string "41". So each key with such a value has to ' +
        'match --counter or --string. A pattern is a key, or a prefix followed by "*". The longest match counts.',
    )
    .argument("<old>", "the backup to convert, which stays as it is", readPath)
    .argument("<new>", "the file to write", readPath)
    .option("--counter <pattern>", "these keys are counters, and become numbers; can be repeated", repeated)
    .option("--string <pattern>", "these keys stay strings; can be repeated", repeated);

const { disk } = realEnvironment;
const MAX_LISTED_KEYS = 10;

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const { counter = [], string = [] } = command.opts();
  const [from, to] = command.processedArgs;
  if (existsSync(to)) throw invalidArgument(`${to} exists already. Choose another name for the new backup.`);
  const backup = await verifyBackup(disk, from);
  const keys = new ConvertibleKeys();
  const state = await loadOldState(from, backup, keys);
  const count = convertCounters(keys.read(), counter, string);
  const draft = `${to}.new`;
  try {
    await writeFile(draft, encodeBackup(from, backup, state), { mode: 0o600, flush: true });
    await testRestore(disk, draft, await verifyBackup(disk, draft));
    await rename(draft, to);
    await disk.syncFolder(path.dirname(to));
  } catch (error) {
    await rm(draft, { force: true });
    throw toDiskError(error, `${to} can't be written`);
  }
  console.log(`Wrote ${to}, with ${count === 1 ? "1 counter" : `${count} counters`}. Restore it with this release.`);
}

/** Loads a backup, and converts its queues. A backup without queues might be from any release. */
async function loadOldState(file: string, backup: VerifiedBackup, keys: KeyValueMachine): Promise<ReplicatedState> {
  const load = async (queueMachine: AnyMachine): Promise<ReplicatedState> => {
    const machines = BUILT_IN_MACHINES.map((machine) => (machine === queues ? queueMachine : machine));
    const state = new ReplicatedState(new Machines(keys, [...machines, { ...custom, state: () => new KeptPieces() }]));
    await state.restore(backup.index, readBackup(disk, file, backup.files));
    return state;
  };
  try {
    const state = await load(queues);
    if (state.version.active === 1 && (state.getTables(queues.name) as Tables).bytes === 0) return state;
    throw invalidArgument(`${file} is from release 0.1.0 or later, and needs no conversion. Restore it as it is.`);
  } catch (error) {
    if (!hasCode(error, "DATA_TOO_OLD")) throw error;
  }
  const state = await load({ ...queues, state: () => new OldQueues() });
  await (state.getTables(queues.name) as OldQueues).convert();
  return state;
}

async function* encodeBackup(file: string, old: VerifiedBackup, state: ReplicatedState): AsyncGenerator<Uint8Array> {
  yield encodeBackupHeader(old);
  const lister = createLister(disk, "", old.files);
  const { files } = yield* encodeSnapshot(clusterSaltOf(old), old, state.snapshot().pieces, undefined, lister);
  // Rows have moved, so the new snapshot can list the payload files in another order.
  const ranges = new Map(payloadFilesOf(file, old).map(({ info, range }) => [info.name, range]));
  for (const { start, end } of files.flatMap(({ name }) => ranges.get(name) ?? [])) {
    yield* createReadStream(file, { start, end: end - 1 });
  }
}

/** The state of a program's own `StateMachine`, which passes through as it is. */
class KeptPieces extends Tables {
  readonly #pieces: Uint8Array[] = [];

  override load(): TablesLoader {
    return { add: (piece) => void this.#pieces.push(new Uint8Array(piece)), finish: () => this };
  }

  override snapshot(): Iterable<Uint8Array> {
    return this.#pieces;
  }
}

/** A key-value store whose snapshot has the changes that are made to the result of `read`. */
class ConvertibleKeys extends KeyValueMachine {
  #state: KeyValueState | null = null;

  read(): KeyValueState {
    const reader = new StateReader(FEED_BOUNDS, { name: "" });
    for (const piece of super.snapshot()) reader.add(piece);
    this.#state = reader.finish();
    return this.#state;
  }

  override snapshot(): Iterable<Uint8Array> {
    return keyValueSnapshotPieces(this.#state ?? this.read());
  }
}

/** Returns the number of counters. @throws ConclaveError `INVALID_ARGUMENT` unless the patterns decide each key */
function convertCounters({ entries }: KeyValueState, counters: readonly string[], strings: readonly string[]): number {
  // A counter never had leading zeros, so "007" is a string.
  const candidates = entries.valuesArray().filter(({ value }) => typeof value === "string" && isCounterText(value));
  const unused = counters.find((pattern) => !candidates.some(({ key }) => matchLength([pattern], key) >= 0));
  if (unused !== undefined) {
    throw invalidArgument(`No key with a whole number matches --counter ${quoteKey(unused)}. Correct the pattern.`);
  }
  const open = candidates.filter(({ key }) => matchLength(counters, key) === matchLength(strings, key));
  if (open.length > 0) {
    const listed = open.slice(0, MAX_LISTED_KEYS).map(({ key }) => JSON.stringify(key));
    if (open.length > listed.length) listed.push(`and ${open.length - listed.length} more`);
    throw invalidArgument(
      `Which of these keys are counters? ${listed.join(", ")}. Name each key in either --counter or --string, as in ` +
        "--counter 'visits/*' --string '*'. A key is a counter if your program uses it with `counter` or `increment`.",
    );
  }
  const chosen = candidates.filter(({ key }) => matchLength(counters, key) > matchLength(strings, key));
  for (const entry of chosen) entries.set(entry.key, { ...entry, value: Number(entry.value) });
  return chosen.length;
}

const isCounterText = (text: string): boolean => Number.isSafeInteger(Number(text)) && `${Number(text)}` === text;

/** Returns the length of the longest prefix that matches a key; Infinity for the key itself, and -1 for no match. */
function matchLength(patterns: readonly string[], key: string): number {
  if (patterns.includes(key)) return Number.POSITIVE_INFINITY;
  const prefixes = patterns.filter((pattern) => pattern.endsWith("*") && key.startsWith(pattern.slice(0, -1)));
  return Math.max(0, ...prefixes.map(({ length }) => length)) - 1;
}

interface OldLimits {
  readonly rateLimit?: { readonly max: number; readonly durationMs: number } | null;
  readonly group?: OldLimits;
}

/** The fields that have changed, of the rows of several tables. */
interface OldRow extends Row {
  readonly limits?: OldLimits | null;
  readonly taken?: { readonly maxAttempts: number | null; readonly defaultAttempts?: number };
  readonly repetition?: Repetition;
  readonly timeMs?: number;
}

const NEW_IDS = queuesVersion1.tables?.ids ?? [];
/** Failed jobs and their lists had no tables of their own. */
const OLD_IDS = NEW_IDS.filter((id) => id !== "failedJobs" && id !== "failedLists");
const JOB_IDS = ["jobs", "failedJobs", "optionalJobs", "keptJobs"];

/** The tables of the queues without their indexes. They are read by the old numbers, and written by the new ones. */
class OldQueues extends Tables {
  readonly #byId = new Map<string, Table<OldRow>>();

  constructor() {
    super();
    for (const id of NEW_IDS) {
      const format = JOB_IDS.includes(id) && { newFormat: newJobFormat<FinishedJob> };
      this.#byId.set(id, this.addTable(id, { sizeOf: () => 0, ...format }) as Table<OldRow>);
    }
  }

  override load(payloads?: PayloadHandle[]): TablesLoader {
    return super.load(payloads, { ids: OLD_IDS });
  }

  async convert(): Promise<void> {
    const changes: (() => void)[] = [];
    for (const [id, table] of this.#byId) {
      for (const name of table.names()) {
        for (const old of table.valuesOf(name)) {
          const [target, row] = [this.#byId.get(newTableOf(id, old)) ?? table, await convertRow(id, old)];
          if (target !== table) changes.push(() => table.delete(name, old.id));
          if (target !== table || row !== old) changes.push(() => target.put(name, row));
        }
      }
    }
    this.change(() => {
      for (const change of changes) change();
    });
  }
}

function newTableOf(table: string, row: Row): string {
  if (table === "lists" && row.id === "failed") return "failedLists";
  const job = row as FinishedJob;
  const isFailure = table === "optionalJobs" && job.state === "failed" && job.data !== undefined;
  return isFailure && !isKeptAsData(job, "failed") ? "failedJobs" : table;
}

async function convertRow(table: string, row: OldRow): Promise<Row> {
  const { limits, taken, repetition, timeMs = 0 } = row;
  const withFields = (fields: object): Row => ({ ...row, ...fields });
  if ((table === "queues" || table === "groups") && limits) return withFields({ limits: convertLimits(limits) });
  if (table === "schedules" && repetition)
    return withFields({ gapMs: (await parseRepetition(repetition))(timeMs) - timeMs });
  if (table !== "jobs" || taken === undefined) return row;
  const { maxAttempts: max, defaultAttempts, ...rest } = taken;
  return withFields({ taken: { ...rest, defaultAttempts: max && Math.min(defaultAttempts ?? max, max) } });
}

const convertLimits = ({ rateLimit, group, ...rest }: OldLimits): object => ({
  ...rest,
  ...(rateLimit !== undefined && { rateLimit: rateLimit && { limit: rateLimit.max, windowMs: rateLimit.durationMs } }),
  ...(group && { group: convertLimits(group) }),
});
