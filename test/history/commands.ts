/** Lists everything that a log can contain, and finds out which of it a log uses. */

import { encodeText } from "../../src/base/codec/bytes.ts";
import { custom } from "../../src/features/custom/machine.ts";
import type { Command } from "../../src/features/key-value/commands.ts";
import { BUILT_IN_MACHINES } from "../../src/features/machines.ts";
import { EntryKind } from "../../src/raft/index.ts";
import type { WalEntry } from "../../src/storage/index.ts";
import type { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { decodeEntryData, type EntryData } from "../../src/transport/protocol/entry.ts";
import { decodeLeaseCommand, isLeaseCommand, type LeaseCommand } from "../../src/transport/protocol/leases.ts";
import { describeCall } from "../../src/transport/protocol/target.ts";
import { applyEntry, createMachine, digestOf, type EntryDigests, openDataDir } from "./replay.ts";

/** Lists the members of a union. The compiler reports a missing member. */
const membersOf = <Name extends string>(names: Record<Name, 0>): string[] => Object.keys(names);

const ENTRY_TYPES = membersOf<EntryData["type"]>({
  commands: 0,
  "open-session": 0,
  "expire-sessions": 0,
  tick: 0,
  "renew-leases": 0,
  "end-processes": 0,
  "support-version": 0,
  "activate-version": 0,
  "activate-machine": 0,
  "set-quota": 0,
  "set-disk-quota": 0,
  compare: 0,
  "record-backup": 0,
  "revoke-secret": 0,
});
const LEASE_COMMANDS = membersOf<LeaseCommand["type"]>({ open: 0, call: 0, release: 0, end: 0, token: 0 });
const KEY_COMMANDS = membersOf<Exclude<Command["op"], "update"> | "expire">({
  put: 0,
  delete: 0,
  cas: 0,
  increment: 0,
  append: 0,
  deletePrefix: 0,
  deleteFirst: 0,
  transaction: 0,
  expire: 0,
});

/** The only purpose of this command is to fail. */
const WITHOUT_EFFECT = "queues.refuseCommand";

const nameOf = (machine: string, command: string): string => `${machine || "keys"}.${command}`;

export const ALL_COMMANDS: readonly string[] = [
  ...Object.keys(EntryKind).map((kind) => nameOf("raft", kind)),
  ...ENTRY_TYPES.map((type) => nameOf("entry", type)),
  ...LEASE_COMMANDS.map((type) => nameOf("lease", type)),
  ...KEY_COMMANDS.map((op) => nameOf("", op)),
  nameOf("rate-limits", "update"),
  ...[...BUILT_IN_MACHINES, custom].flatMap((machine) =>
    ("commands" in machine ? Object.keys(machine.commands) : KEY_COMMANDS).map((name) => nameOf(machine.name, name)),
  ),
];

/** Returns the kind of an entry, its type, and its commands for leases. */
function describeEntry({ kind, data }: WalEntry): string[] {
  const raft = Object.entries(EntryKind).flatMap(([name, one]) => (one === kind ? nameOf("raft", name) : []));
  if (kind !== EntryKind.command) return raft;
  const content = decodeEntryData(data);
  const leases = content.type === "commands" ? content.commands.filter(isLeaseCommand).map(decodeLeaseCommand) : [];
  return [...raft, nameOf("entry", content.type), ...leases.map(({ type }) => nameOf("lease", type))];
}

/**
 * Replays a new log, and returns the digests of its entries. Adds its commands to `used`. The command of a machine
 * counts only if it has changed the state.
 */
export async function describeLog(disk: MemoryDisk, used: Set<string>): Promise<EntryDigests[]> {
  const { log, loadState } = await openDataDir(disk);
  const machine = createMachine();
  const state = await loadState(log.start, machine);
  const called = new Set<string>();
  // A snapshot of the whole state would change the sessions while their commands run.
  const digestMachine = () => digestOf([...machine.snapshot([]), encodeText(String(state.deadlines.firstDueInMs))]);
  const observe = <T>(name: string, run: () => T): T => {
    called.add(name);
    if (used.has(name)) return run();
    const [before, result] = [digestMachine(), run()];
    if (digestMachine() !== before || name === WITHOUT_EFFECT) used.add(name);
    return result;
  };
  const [apply, fire] = [machine.apply.bind(machine), machine.fire?.bind(machine)];
  machine.apply = (command, context) => {
    const call = describeCall(command);
    return observe(nameOf(call.machine, call.name), () => apply(command, context));
  };
  machine.fire = (id, data, ...rest) => {
    const call = machine.describeDeferred?.(id, data);
    observe(nameOf(call?.machine ?? "", call?.command ?? ""), () => fire?.(id, data, ...rest));
  };
  return log.entries.map((entry) => {
    const names = describeEntry(entry);
    for (const name of names) used.add(name);
    called.clear();
    const result = applyEntry(state, entry);
    return [result, digestOf(state.snapshot().pieces), (called.size > 0 ? [...called] : names.slice(-1)).join(", ")];
  });
}
