/** Commands that take a lock, and show which processes hold or wait for locks, permits of semaphores and leaderships. */

import { untilAborted } from "../../../base/async/wait.ts";
import { onOneLine } from "../../../base/codec/escape.ts";
import { fromHolderValue } from "../../../features/lock/holder-value.ts";
import { locks, type OwnerDescription } from "../../../features/lock/machine.ts";
import type { ViewTable } from "../../../live-page/protocol.ts";
import { type Arguments, type ReplCommand, type ReplContext, untilCtrlC } from "./command.ts";
import {
  agoText,
  commandOf,
  LIMIT_OPTION,
  type ListingCommand,
  limitOf,
  listingCommand,
  NOTHING,
  PAGE_OPTIONS,
  readNames,
  row,
  startingWith,
  textOf,
  timeText,
} from "./listing.ts";

interface LockItem {
  /** Ends with the kind, such as `invoices:lock`. */
  readonly name: string;
  readonly permits: number;
  readonly held: number;
  readonly waiting: number;
  readonly owners: readonly OwnerDescription[];
}

const KINDS = ["lock", "semaphore", "election"];

function splitKey(key: string): { readonly name: string; readonly kind: string } {
  const kind = KINDS.find((one) => key.endsWith(`:${one}`));
  return kind === undefined ? { name: key, kind: NOTHING } : { name: key.slice(0, -kind.length - 1), kind };
}

const readLocks = (args: Arguments, { client, signal }: ReplContext) =>
  readNames(args, {
    machine: locks.name,
    read: (name, page) => client.machine(locks).owners({ name, ...page, count: 1 }, { signal }),
  });

/**
 * Describes a holder or a waiter. The client chooses `process` itself, and only `caller` is verified by the cluster.
 */
function ownerText({ process, caller, value }: OwnerDescription): string {
  const parts = [
    process && textOf(process),
    caller && `secret of ${textOf(caller)}`,
    value === null ? null : `value ${textOf(fromHolderValue(value))}`,
  ];
  return parts.filter(Boolean).join(", ") || "a client without a name";
}

const resultOf = ({ name, ...lock }: LockItem): object => ({ ...splitKey(name), ...lock });

async function completeName(words: readonly string[], context: ReplContext): Promise<readonly string[]> {
  if (words.length > 1) return [];
  const { items } = await readLocks(startingWith(words[0] ?? ""), context);
  return items.map(({ name }) => splitKey(name).name);
}

const list = listingCommand({
  name: "locks",
  topic: "locks",
  usage: "locks [PREFIX]",
  help: "show the locks that are held",
  details: "It also shows semaphores and elections.",
  example: "locks invoices",
  words: [0, 1],
  options: PAGE_OPTIONS,
  complete: completeName,
  read: async (args, context) => {
    const { items, more, next, search } = await readLocks(args, context);
    const rows = items.map(({ name: key, permits, held, waiting, owners }) => {
      const first = owners[0] as OwnerDescription; // A lock exists only while it has a holder.
      const { name, kind } = splitKey(key);
      return row([
        { text: name, link: commandOf("holders", [name]) },
        kind === "semaphore" ? `${kind}, ${held} of ${permits}` : kind,
        ownerText(first) + (held > 1 ? ` and ${held - 1} more` : ""),
        agoText(first.startedAt, context),
        first.token ?? NOTHING,
        waiting,
      ]);
    });
    const columns = ["name", "kind", "held by", "since", "fencing token", "waiting"];
    const note = rows.length === 0 ? "No locks are held." : undefined;
    const minorColumns = ["fencing token", "since", "kind"];
    const tables = [{ title: "Locks, semaphores and elections", columns, minorColumns, rows, note, next }];
    return { tables, search, result: { locks: items.map(resultOf), more } };
  },
});

const holders = listingCommand({
  name: "holders",
  topic: "locks",
  usage: "holders NAME",
  help: "show which processes hold a lock, or wait for it",
  details: "The waiting processes get the lock in this order.",
  example: "holders invoices",
  words: [1, 1],
  options: LIMIT_OPTION,
  complete: completeName,
  read: async (args, context) => {
    const { client, signal } = context;
    const [name = ""] = args.words;
    const request = { after: "", limit: 1, count: limitOf(args) };
    const found = KINDS.map(async (kind) => {
      const key = `${name}:${kind}`;
      const { items } = await client.machine(locks).owners({ name: key, ...request }, { signal });
      return items.filter((item) => item.name === key);
    });
    const items = (await Promise.all(found)).flat();
    const tables = items.map(({ name: key, held, waiting, owners }): ViewTable => {
      const { kind } = splitKey(key);
      const rows = owners.map((owner) => {
        const { token, startedAt } = owner;
        return row([
          token === null ? "waits" : "holds",
          ownerText(owner),
          timeText(startedAt, context),
          token ?? NOTHING,
        ]);
      });
      const note = rows.length < held + waiting ? `In all, ${held} hold it and ${waiting} wait.` : undefined;
      const columns = ["state", "process", "since", "fencing token"];
      return { title: `The ${kind} ${name}`, columns, minorColumns: ["since"], rows, note };
    });
    const free = { title: name, columns: [], rows: [], note: `No process holds "${name}".` };
    return { tables: tables.length > 0 ? tables : [free], result: items.map(resultOf) };
  },
});

export const lock: ReplCommand = {
  name: "lock",
  topic: "locks",
  usage: "lock NAME",
  help: "hold a lock, until Ctrl-C",
  details:
    "If another process holds the lock, this command waits for its turn. If the holder dies, its lock expires, by default after 10 s. Try it in two terminals.",
  example: "lock invoices",
  words: [1, 1],
  complete: completeName,
  run: ({ words: [name = ""] }, context) =>
    untilCtrlC(context, async (signal) => {
      const { client, print, emit } = context;
      const report = (text: string, result: object): void => {
        print(onOneLine(text));
        emit?.({ name, ...result });
      };
      let held = await client.tryLock(name, { signal });
      if (held === null) report(`waiting for the lock ${name}, which another process holds`, { state: "waiting" });
      held ??= await client.lock(name, { signal });
      const { fencingToken } = held;
      report(`holding the lock ${name}, with the fencing token ${fencingToken}`, { state: "held", fencingToken });
      await untilAborted(signal, held.signal);
      if (!signal.aborted) throw held.signal.reason;
      await held.release();
      const rest = client.leader === null ? ". The cluster frees it when it has a leader again" : "";
      report(`released the lock ${name}${rest}`, { state: "released" });
    }),
};

export const LOCK_LISTINGS: readonly ListingCommand[] = [list, holders];
