/**
 * The commands that only the demo's REPL has: they cause failures and end them, or show the Raft logs of all nodes
 * side by side, as they are on the disks.
 */

import * as path from "node:path";
import type { NodeReport } from "../../../client.ts";
import { decodeCommand } from "../../../features/key-value/commands.ts";
import { decodeKeyValue } from "../../../features/key-value/values.ts";
import type { ProcessState } from "../../../live-page/protocol.ts";
import { onOneLine } from "../../../platform/codec/escape.ts";
import { shorten } from "../../../platform/errors.ts";
import type { Disk } from "../../../platform/runtime/environment.ts";
import { type Entry, EntryKind } from "../../../raft/types.ts";
import { decodeEntryData } from "../../../transport/protocol/entry.ts";
import { describeCall } from "../../../transport/protocol/target.ts";
import { colourOf, colours, table } from "../output/text.ts";
import type { Supervisor } from "../processes/supervisor.ts";
import { type ReplCommand, type ReplContext, splitLine } from "../repl/command.ts";
import { CLIENT_COMMANDS, runCommand } from "../repl/commands.ts";
import { LIMIT_OPTION, limitOf, textOf } from "../repl/listing.ts";

export function failureCommands(supervisor: Supervisor): ReplCommand[] {
  const cause = (name: "kill" | "pause" | "isolate", help: string, done: (id: string) => string): ReplCommand => ({
    name,
    usage: `${name} NODE`,
    help,
    words: [1, 1],
    run: async ({ words: [target = ""], options }, context) => {
      const next = splitLine(options.get("--then") ?? "");
      const process = target === "leader" ? await findLeader(context) : target;
      await supervisor[name](process);
      context.print(done(process));
      if (next.length > 0) await runCommand(CLIENT_COMMANDS, next, context);
      return { process };
    },
  });

  const undo = (
    name: "restart" | "resume" | "reconnect",
    help: string,
    done: string,
    isNeeded: (state: ProcessState) => boolean,
  ): ReplCommand => ({
    name,
    usage: `${name} [NODE]`,
    help: `${help}; without NODE, all of them`,
    words: [0, 1],
    run: async ({ words }, { print }) => {
      const processes = words.length > 0 ? words : supervisor.names.filter((id) => isNeeded(supervisor.stateOf(id)));
      await Promise.all(processes.map((id) => supervisor[name](id)));
      print(processes.length === 0 ? `nothing to ${name}` : `${done} ${processes.join(", ")}`);
      return { processes };
    },
  });

  return [
    cause(
      "kill",
      'kill a process as a crash would; NODE can also be "leader" or "directory"',
      (id) => `killed ${id}; "restart ${id}" starts it again`,
    ),
    {
      ...undo("restart", "start a killed process again", "restarted", ({ isRunning }) => !isRunning),
      aliases: ["start"],
    },
    cause(
      "pause",
      "stop a process for a while, as an overloaded computer would",
      (id) => `paused ${id}; "resume ${id}" continues it`,
    ),
    undo("resume", "continue a paused process", "resumed", ({ isRunning, isPaused }) => isRunning && isPaused),
    {
      ...cause(
        "isolate",
        "cut a node off from the other nodes, but not from clients; --then runs a command right after that",
        (id) => `isolated ${id}; "reconnect ${id}" ends that`,
      ),
      // An isolated leader steps down within an election timeout, which is too soon to type another command.
      usage: 'isolate NODE [--then "COMMAND"]',
      options: { "--then": "a command in quotes" },
    },
    undo("reconnect", "connect an isolated node again", "reconnected", ({ isIsolated }) => isIsolated),
  ];
}

/** Waits until there is a leader, and the client is connected to it. */
async function findLeader({ client, signal }: ReplContext): Promise<string> {
  await client.cluster.members({ signal });
  return client.leader?.id ?? "";
}

const DEFAULT_ROWS = 8;
const MAX_TEXT_LENGTH = 24;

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
  usage: "logs [--limit N]",
  help: `show the last ${DEFAULT_ROWS} entries of the Raft log of every node`,
  words: [0, 0],
  options: LIMIT_OPTION,
  run: async (args, { client, disk, nodes, print }) => {
    const limit = args.options.has("--limit") ? limitOf(args) : DEFAULT_ROWS;
    const reports = await client.cluster.status();
    const logs = await Promise.all(nodes.map((id) => readLog(disk, path.join(dataDir, id), id, reports)));
    const lastIndex = Math.max(...logs.map((log) => log.lastIndex));
    const length = Math.min(limit, lastIndex);
    const indexes = Array.from({ length }, (_, i) => lastIndex - length + 1 + i);
    const rows = indexes.map((index) => [String(index), ...logs.map((log) => cellText(log, index, logs))]);
    const text = table([["index", ...logs.map(({ id, role }) => `${colourOf(id)(id)} ${role}`)], ...rows]);
    print(text.includes(NOT_COMMITTED) ? `${text}\n${colours.dim("(?) marks an entry that is not committed.")}` : text);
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

function cellText({ entries, base, lastIndex }: NodeLog, index: number, all: readonly NodeLog[]): string {
  if (index <= base) return colours.dim("in a snapshot");
  const entry = index > lastIndex ? undefined : entries.get(index);
  if (entry === undefined) return colours.dim("-");
  const text = `t${entry.term} ${shorten(onOneLine(entryText(entry)), MAX_TEXT_LENGTH)}`;
  // Entries with the same index and term are the same entry (paper, section 5.3).
  const isCommitted = all.some((log) => index <= log.commitIndex && log.entries.get(index)?.term === entry.term);
  return isCommitted ? text : colours.yellow(text + NOT_COMMITTED);
}

function entryText({ kind, data }: StoredEntry): string {
  if (kind === EntryKind.noop) return "no-op";
  if (kind === EntryKind.configuration) return "members";
  try {
    const decoded = decodeEntryData(data);
    return decoded.type === "commands" ? decoded.commands.slice(0, 3).map(commandText).join(", ") : decoded.type;
  } catch {
    return "invalid"; // A client can send any bytes.
  }
}

function commandText(bytes: Uint8Array): string {
  const { machine, name, keys } = describeCall(bytes);
  if (machine !== "") return `${machine}.${name}`;
  const command = decodeCommand(bytes);
  const values = "value" in command ? [textOf(decodeKeyValue(command.key, command.value))] : [];
  return [name, ...keys, ...values].join(" ");
}
