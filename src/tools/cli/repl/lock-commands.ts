/** Commands that show which processes hold locks, permits of semaphores and leaderships, and which ones wait. */

import { locks, type OwnerDescription } from "../../../features/lock/machine.ts";
import type { Table } from "../../../live-page/protocol.ts";
import type { Arguments, ReplContext } from "./command.ts";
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
    value === null ? null : `value ${textOf(value)}`,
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
  usage: "locks [PREFIX] [--limit N]",
  help: "show the locks, semaphores and elections that are held, and by which process",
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
    const tables = [{ title: "Locks, semaphores and elections", columns, rows, note, next }];
    return { tables, search, result: { locks: items.map(resultOf), more } };
  },
});

const holders = listingCommand({
  name: "holders",
  aliases: ["lock"],
  usage: "holders NAME [--limit N]",
  help: "show the processes that hold a lock, and those that wait for it, in order",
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
    const tables = items.map(({ name: key, held, waiting, owners }): Table => {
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
      return { title: `The ${kind} ${name}`, columns: ["state", "process", "since", "fencing token"], rows, note };
    });
    const free = { title: name, columns: [], rows: [], note: `No process holds "${name}".` };
    return { tables: tables.length > 0 ? tables : [free], result: items.map(resultOf) };
  },
});

export const LOCK_LISTINGS: readonly ListingCommand[] = [list, holders];
