/** The demo's command `logs`, which shows the Raft logs of all nodes side by side, as they are on the disks. */

import * as path from "node:path";
import { onOneLine } from "../../../base/codec/escape.ts";
import type { Disk } from "../../../base/environment.ts";
import type { NodeReport } from "../../../client.ts";
import { decodeCommand } from "../../../features/key-value/commands.ts";
import { decodeKeyValue } from "../../../features/key-value/values.ts";
import { type Entry, EntryKind } from "../../../raft/types.ts";
import { decodeEntryData } from "../../../transport/protocol/entry.ts";
import { decodeLeaseCommand, isLeaseCommand } from "../../../transport/protocol/leases.ts";
import { describeCall } from "../../../transport/protocol/target.ts";
import { colourOf, colours } from "../output/text.ts";
import type { ReplCommand } from "../repl/command.ts";
import { FULL_OPTION, isFull, LIMIT_OPTION, limitOf, printTables, textOf } from "../repl/listing.ts";

const DEFAULT_ROWS = 8;
/** An entry can have thousands of commands. */
const MAX_COMMANDS = 3;

type StoredEntry = { readonly term: number; readonly kind: number } & Pick<Entry, "data">;

interface NodeLog {
  readonly id: string;
  readonly role: string;
  /** By index. Entries that a snapshot has replaced are missing. */
  readonly entries: ReadonlyMap<number, StoredEntry>;
  /** The index of the last entry that only a snapshot contains; 0 if the log is complete. */
  readonly base: number;
  readonly lastIndex: number;
  readonly commitIndex: number;
}

/** @param dataDir the folder that contains the data directories of the nodes */
export const logsCommand = (dataDir: string): ReplCommand => ({
  name: "logs",
  aliases: ["log"],
  topic: "demo",
  usage: "logs",
  help: "compare the nodes' Raft logs",
  details: `It shows the last ${DEFAULT_ROWS} entries. A node's column has the term of its entry, such as t1, or "-" if the node lacks the entry.`,
  example: "logs --limit 20",
  words: [0, 0],
  options: { ...LIMIT_OPTION, ...FULL_OPTION },
  run: async (args, context) => {
    const { client, disk, nodes, demo } = context;
    const limit = args.options.has("--limit") ? limitOf(args) : DEFAULT_ROWS;
    const reports = await client.cluster.status();
    const logs = await Promise.all(nodes.map((id) => readLog(disk, path.join(dataDir, id), id, reports)));
    const lastIndex = Math.max(...logs.map((log) => log.lastIndex));
    const length = Math.min(limit, lastIndex);
    const indexes = Array.from({ length }, (_, i) => lastIndex - length + 1 + i);
    const columns = [
      "index",
      ...logs.map(({ id, role }) => `${colourOf(id)(id)}\n${demo?.isPaused(id) ? "paused" : role}`),
      "entry",
    ];
    const rows = indexes.map((index) => [
      String(index),
      ...logs.map((log) => termText(log, index, logs)),
      entriesText(logs, index),
    ]);
    const hasMark = rows.some((row) => row.slice(1, -1).some((cell) => cell.includes(NOT_COMMITTED)));
    const notes = hasMark ? [colours.dim("(?) marks an entry that is not committed.")] : [];
    printTables([{ columns, rows, notes }], isFull(args), context);
  },
});

/** Reads the files, so that it also works for a node that is killed. */
async function readLog(disk: Disk, folder: string, id: string, reports: readonly NodeReport[]): Promise<NodeLog> {
  const { inspect } = await import("../../../storage/inspect.ts");
  const entries = new Map<number, StoredEntry>();
  const { base, terms, state } = await inspect(disk, folder, (entry) => entries.set(entry.index, entry));
  const lastIndex = terms.at(-1)?.last ?? base;
  const log = { id, entries, base, lastIndex };
  const report = reports.find((one) => one.id === id);
  if (report === undefined || "error" in report) return { ...log, role: "down", commitIndex: state?.commitIndex ?? 0 };
  // Takes the commit index from the node's status, because the commit index on the disk lags behind.
  return { ...log, role: report.role, commitIndex: Math.min(report.commitIndex, report.durableIndex) };
}

const NOT_COMMITTED = " (?)";

const entryAt = ({ entries, base, lastIndex }: NodeLog, index: number): StoredEntry | undefined =>
  index > base && index <= lastIndex ? entries.get(index) : undefined;

function termText(log: NodeLog, index: number, all: readonly NodeLog[]): string {
  const { term } = entryAt(log, index) ?? {};
  if (term === undefined) return colours.dim(index <= log.base ? "snapshot" : "-");
  const isCommitted = all.some((one) => index <= one.commitIndex && one.entries.get(index)?.term === term);
  return isCommitted ? `t${term}` : colours.yellow(`t${term}${NOT_COMMITTED}`);
}

/** Returns one line for each term, because entries with the same index and term are the same entry (paper, section 5.3). */
function entriesText(logs: readonly NodeLog[], index: number): string {
  const byTerm = new Map(logs.flatMap((log) => entryAt(log, index) ?? []).map((entry) => [entry.term, entry]));
  const entries = [...byTerm.values()].sort((a, b) => a.term - b.term);
  return entries.map((entry) => `t${entry.term} ${onOneLine(entryText(entry))}`).join("\n");
}

function entryText({ kind, data }: StoredEntry): string {
  if (kind === EntryKind.noop) return "no-op";
  if (kind === EntryKind.configuration) return "members";
  try {
    const decoded = decodeEntryData(data);
    return decoded.type === "commands" ? commandsText(decoded.commands) : decoded.type;
  } catch {
    return "invalid"; // A client can send any bytes.
  }
}

function commandsText(commands: readonly Uint8Array[]): string {
  const rest = commands.length > MAX_COMMANDS ? [`${commands.length - MAX_COMMANDS} more`] : [];
  return [...commands.slice(0, MAX_COMMANDS).map(commandText), ...rest].join(", ");
}

function commandText(bytes: Uint8Array): string {
  if (isLeaseCommand(bytes)) {
    const command = decodeLeaseCommand(bytes);
    return command.type === "call" ? commandText(command.call) : `lease.${command.type}`;
  }
  const { machine, name, keys } = describeCall(bytes);
  if (machine !== "") return `${machine}.${name}`;
  const command = decodeCommand(bytes);
  const values = "value" in command ? [textOf(decodeKeyValue(command.key, command.value))] : [];
  return [name, ...keys, ...values].join(" ");
}
