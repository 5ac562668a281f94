/** Commands that show virtual actors, and the processes that run them. */

import { actors } from "../../../features/actors/machine.ts";
import { sortByWork } from "../../../features/actors/messages.ts";
import { SLOTS } from "../../../features/actors/state.ts";
import type { ActorProcess } from "../../../features/actors/status.ts";
import { translateRejections } from "../../../features/shared/rejections.ts";
import { invalidArgument } from "../../../platform/errors.ts";
import type { Table } from "../../../transport/protocol/listing.ts";
import type { ConsoleContext } from "./command.ts";
import {
  commandOf,
  LIMIT_OPTION,
  type ListingCommand,
  limitOf,
  listingCommand,
  NOTHING,
  type Page,
  row,
  textOf,
} from "./listing.ts";

/** Other processes send the names and errors of their actors, so these can have any length. */
const NAME_LENGTH_MAX = 1_024;
const ERROR_LENGTH_MAX = 300;
/** The slots that are read at the same time. */
const SLOTS_AT_ONCE = 16;

const processText = ({ id, name }: ActorProcess): string => textOf(name ?? id);

const readTypes = ({ client, signal }: ConsoleContext) => client.machine(actors).counts(undefined, { signal });

/** Returns some of the saved actors whose names start with `name`, such as `room/`. */
async function readSaved(name: string, limit: number, { client, signal }: ConsoleContext): Promise<Page<string>> {
  const ids: string[] = [];
  let more = false;
  for (let first = 0; first < SLOTS && ids.length <= limit; first += SLOTS_AT_ONCE) {
    const read = (_: unknown, i: number) => client.machine(actors).list({ name, slot: first + i, skip: 0 }, { signal });
    for (const page of await translateRejections(Promise.all(Array.from({ length: SLOTS_AT_ONCE }, read)))) {
      ids.push(...page.ids);
      more ||= page.more;
    }
  }
  return { items: ids.sort().slice(0, limit), more: more || ids.length > limit };
}

function processTable(processes: readonly ActorProcess[]): Table {
  const rows = processes.map((one) => {
    const awake = one.awake ?? { text: "does not answer", isBad: true };
    return row([processText(one), one.zone ?? NOTHING, textOf(one.types.join(", ")), awake]);
  });
  const note = rows.length === 0 ? "No process runs actors." : undefined;
  return { title: "Processes", columns: ["process", "zone", "types", "in memory"], rows, note };
}

function busiestTable(processes: readonly ActorProcess[], prefix: string, limit: number): Table {
  const processOf = new Map(processes.flatMap((one) => one.busiest.map((actor) => [actor, processText(one)] as const)));
  const busiest = sortByWork([...processOf.keys()].filter(({ name }) => name.startsWith(prefix))).slice(0, limit);
  const rows = busiest.map((actor) => {
    const { name, running, waiting, calls, lastError } = actor;
    const error = lastError === null ? NOTHING : { text: textOf(lastError, ERROR_LENGTH_MAX), isBad: true };
    const process = processOf.get(actor) ?? NOTHING;
    return row([textOf(name, NAME_LENGTH_MAX), process, textOf(running ?? NOTHING), waiting, calls, error]);
  });
  const columns = ["actor", "process", "runs", "waiting", "calls", "last error"];
  return { title: "Busiest actors in memory", columns, rows, note: rows.length === 0 ? "None." : undefined };
}

const list = listingCommand({
  name: "actors",
  usage: "actors [TYPE[/PREFIX]] [--limit N]",
  help: "show the types of actors, their processes and their work; with TYPE also its saved actors",
  words: [0, 1],
  options: LIMIT_OPTION,
  complete: async (words, context) => (words.length > 1 ? [] : (await readTypes(context)).map(({ type }) => type)),
  read: async (args, context) => {
    const { client, signal } = context;
    const [text = ""] = args.words;
    const [type = ""] = text.split("/");
    const prefix = text === "" || text.includes("/") ? text : `${text}/`;
    const limit = limitOf(args);
    const [allTypes, allProcesses] = await Promise.all([readTypes(context), client.actors.status({ signal })]);
    const types = allTypes.filter((one) => text === "" || one.type === type);
    if (text !== "" && types.length === 0) throw invalidArgument(`There is no type "${type}". "actors" lists them.`);
    const processes = allProcesses.filter((one) => text === "" || one.types.includes(type));
    const rows = types.map(({ type, count }) => {
      const hosts = processes.filter((one) => one.types.includes(type)).length;
      return row([{ text: type, link: commandOf("actors", [type]) }, count, { text: `${hosts}`, isBad: hosts === 0 }]);
    });
    const note = rows.length === 0 ? "No types of actors." : undefined;
    const tables: Table[] = [
      { title: "Types", columns: ["type", "saved actors", "processes"], rows, note },
      processTable(processes),
      busiestTable(processes, prefix, limit),
    ];
    const search = { label: "Type, or type/start of the id", text, command: ["actors", "--", null] };
    if (text === "") return { tables, search, result: { types, processes } };
    const { items: ids, more } = await readSaved(prefix, limit, context);
    tables.push({
      title: "Saved actors",
      columns: ["actor"],
      rows: ids.map((id) => row([`${type}/${id}`])),
      note: more ? `There are more. ${type}/PREFIX shows fewer.` : ids.length === 0 ? "None." : undefined,
    });
    return { tables, search, result: { types, processes, ids, more } };
  },
});

export const ACTOR_LISTINGS: readonly ListingCommand[] = [list];
