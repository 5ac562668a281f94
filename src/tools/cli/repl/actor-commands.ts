/**
 * Commands that show actors, their rows and their processes, abort methods, and retry or remove calls that keep
 * failing or are set aside.
 */

import { onOneLine } from "../../../base/codec/escape.ts";
import { decodeState } from "../../../base/codec/value-codec.ts";
import { hasCode, invalidArgument } from "../../../base/errors.ts";
import type { ActorProcess, FailingCall, SetAsideCall } from "../../../features/actors/caller/status.ts";
import type { AnyActor } from "../../../features/actors/definition.ts";
import { unpackState } from "../../../features/actors/executor/state-fields.ts";
import { actors, type ExecutorRequest } from "../../../features/actors/machine/machine.ts";
import { MAX_LOADED_BYTES, unpackRows } from "../../../features/actors/machine/row-pages.ts";
import { type SavedActor, SLOTS, splitName } from "../../../features/actors/machine/state.ts";
import { sortByWork } from "../../../features/actors/messages.ts";
import type { Button, CommandWords, ViewTable } from "../../../live-page/protocol.ts";
import { inspectValue } from "../output/inspect-value.ts";
import type { ReplCommand, ReplContext } from "./command.ts";
import {
  agoText,
  commandOf,
  LIMIT_OPTION,
  type ListingCommand,
  limitOf,
  listingCommand,
  NOTHING,
  PAGE_OPTIONS,
  type Page,
  row,
  textOf,
  timeText,
} from "./listing.ts";

/** Limits for display. The names and errors of actors come from other processes, and can have any length. */
const MAX_NAME_LENGTH = 1_024;
const MAX_TEXT_LENGTH = 300;
/** How many slots (the shards into which actors are divided) are read at the same time. */
const SLOTS_AT_ONCE = 16;
const MAX_COMPLETIONS = 100;
/** The number of rows that `actor` shows. */
const FIRST_ROWS = 10;

const processText = ({ id, name }: ActorProcess): string => textOf(name ?? id);

const readTypes = ({ client, signal }: ReplContext) => client.machine(actors).counts(undefined, { signal });

/** Returns some of the saved actors whose names start with `name`, such as `room/`. */
async function readSaved(name: string, limit: number, { client, signal }: ReplContext): Promise<Page<string>> {
  const ids: string[] = [];
  let more = false;
  for (let first = 0; first < SLOTS && ids.length <= limit; first += SLOTS_AT_ONCE) {
    const read = (_: unknown, i: number) => client.machine(actors).list({ name, slot: first + i }, { signal });
    for (const page of await Promise.all(Array.from({ length: SLOTS_AT_ONCE }, read))) {
      ids.push(...page.ids);
      more ||= page.more;
    }
  }
  return { items: ids.sort().slice(0, limit), more: more || ids.length > limit };
}

async function completeSaved(words: readonly string[], context: ReplContext): Promise<string[]> {
  const [text = ""] = words;
  if (words.length > 1 || !text.includes("/")) return [];
  return (await readSaved(text, MAX_COMPLETIONS, context)).items.map((id) => `${splitName(text)[0]}/${id}`);
}

/** Reads the cluster's copy of an actor. That neither wakes the actor nor needs a process that runs it. */
async function readActor(name: string, { client, signal }: ReplContext): Promise<SavedActor> {
  if (!name.includes("/")) throw invalidArgument('Name an actor as TYPE/ID. "actors TYPE" lists the ids.');
  const { actor } = await client.machine(actors).load({ name }, { signal });
  if (actor === null) throw invalidArgument(`"${name}" has no saved state. "actors TYPE" lists the saved actors.`);
  return actor;
}

interface SavedRow {
  readonly key: string;
  readonly value: unknown;
}

/** Returns the first rows of an actor whose keys start with `prefix`, and are greater than `after`. */
async function readRows(
  name: string,
  prefix: string,
  after: string | null,
  limit: number,
  { client, signal }: ReplContext,
): Promise<Page<SavedRow>> {
  const items: SavedRow[] = [];
  const read = (start: string) => client.machine(actors).pages({ name, start, maxBytes: MAX_LOADED_BYTES }, { signal });
  for (let start: string | null = after !== null && after > prefix ? after : prefix; start !== null;) {
    const { pages, next } = await read(start);
    for (const page of pages) {
      for (const [key, value] of unpackRows(page)) {
        if (key < start || key === after) continue;
        if (!key.startsWith(prefix) || items.length === limit) return { items, more: key.startsWith(prefix) };
        items.push({ key, value: decodeState(value) });
      }
    }
    start = next;
  }
  return { items, more: false };
}

function rowTable({ items, more }: Page<SavedRow>, next: CommandWords, title = "Rows"): ViewTable {
  const rows = items.map(({ key, value }) => row([key, textOf(value, MAX_TEXT_LENGTH)]));
  const note = rows.length === 0 ? "No rows." : undefined;
  return { title, columns: ["key", "value"], rows, note, next: more ? next : undefined };
}

/** Returns the first calls that are set aside, and those that keep failing, of the actors whose names start with `prefix`. */
async function readCalls(prefix: string, limit: number, { client, signal }: ReplContext) {
  const [setAside, failing] = await Promise.all([
    takeCalls(client.actors.listSetAside({ signal }), prefix, limit),
    takeCalls(client.actors.listFailing({ signal }), prefix, limit).catch((error): Page<FailingCall> => {
      if (hasCode(error, "MACHINE_INACTIVE")) return { items: [], more: false }; // The node runs release 0.1.0.
      throw error;
    }),
  ]);
  return { setAside, failing };
}

async function takeCalls<Call extends FailingCall | SetAsideCall>(
  calls: AsyncIterable<Call>,
  prefix: string,
  limit: number,
): Promise<Page<Call>> {
  const items: Call[] = [];
  for await (const call of calls) {
    if (!call.actor.startsWith(prefix)) continue;
    if (items.length === limit) return { items, more: true };
    items.push(call);
  }
  return { items, more: false };
}

/** @param onRetry the consequence of a retry, which the live page shows before it asks for confirmation */
function callRow({ id, actor, method, args }: FailingCall | SetAsideCall, cells: (string | number)[], onRetry: string) {
  const button = (label: string, name: string, consequence: string): Button => {
    return { label, question: `${label} ${method} of ${actor}?`, consequence, command: commandOf(name, [id]) };
  };
  const call = `${textOf(method)}(${args.length === 0 ? "" : textOf(args).replace(/^\[ | \]$/g, "")})`;
  return row(
    [id, actor, { text: call, isBad: true }, ...cells],
    [
      button("Retry", "retry-call", onRetry),
      button("Discard", "remove-call", "It is deleted, and is not repeated. This can't be undone."),
    ],
  );
}

function setAsideTable({ items, more }: Page<SetAsideCall>, context: ReplContext): ViewTable {
  const onRetry = "It may end its process again. Then it is set aside again.";
  return {
    title: "Calls that are set aside, and no longer run",
    columns: ["id", "actor", "call", "crashes", "since"],
    minorColumns: ["since", "crashes"],
    rows: items.map((call) => callRow(call, [call.crashes, agoText(call.setAsideAt, context)], onRetry)),
    note: more ? "There are more." : undefined,
  };
}

function failingTable({ items, more }: Page<FailingCall>): ViewTable {
  return {
    title: "Calls that keep failing, and are repeated",
    columns: ["id", "actor", "call", "failures"],
    minorColumns: ["failures"],
    rows: items.map((call) => callRow(call, [call.failures], "It runs now, instead of after its delay.")),
    note: more ? "There are more." : undefined,
  };
}

function processTable(processes: readonly ActorProcess[], executors: readonly ExecutorRequest[]): ViewTable {
  const rows = processes.map((one) => {
    const awake = one.awake ?? { text: "does not respond", isBad: true };
    const types = executors.find(({ executor }) => executor === one.id)?.types ?? [];
    const versions = types.map(({ name, version }) => `${name} (version ${version})`).join(", ");
    return row([processText(one), one.zone ?? NOTHING, textOf(versions, MAX_TEXT_LENGTH), awake]);
  });
  const note = rows.length === 0 ? "No process runs actors." : undefined;
  return { title: "Processes", columns: ["process", "zone", "types", "in memory"], minorColumns: ["zone"], rows, note };
}

function busiestTable(processes: readonly ActorProcess[], prefix: string, limit: number): ViewTable {
  const processOf = new Map(processes.flatMap((one) => one.busiest.map((actor) => [actor, processText(one)] as const)));
  const busiest = sortByWork([...processOf.keys()].filter(({ name }) => name.startsWith(prefix))).slice(0, limit);
  const rows = busiest.map((actor) => {
    const { name, running, waiting, calls, lastError } = actor;
    const error = lastError === null ? NOTHING : { text: textOf(lastError, MAX_TEXT_LENGTH), isBad: true };
    const process = processOf.get(actor) ?? NOTHING;
    const shown = textOf(name, MAX_NAME_LENGTH);
    const consequence = "The methods that it runs then are aborted, and their calls fail.";
    const abort = {
      label: "Abort",
      question: `Abort ${shown}?`,
      consequence,
      command: commandOf("abort-actor", [shown]),
    };
    return row([shown, process, textOf(running ?? NOTHING), waiting, calls, error], running === null ? [] : [abort]);
  });
  const columns = ["actor", "process", "runs", "waiting", "calls", "last error"];
  const note = rows.length === 0 ? "None." : undefined;
  return { title: "Busiest actors in memory", columns, minorColumns: ["process", "last error", "calls"], rows, note };
}

const list = listingCommand({
  name: "actors",
  topic: "actors",
  usage: "actors [TYPE[/PREFIX]]",
  help: "show the types, processes and busiest actors",
  details:
    "It also shows the scheduled and one-way calls that keep failing, or are set aside because they crashed their processes. With TYPE, it lists the ids of the saved actors.",
  example: "actors cart",
  words: [0, 1],
  options: LIMIT_OPTION,
  complete: async (words, context) => (words.length > 1 ? [] : (await readTypes(context)).map(({ type }) => type)),
  read: async (args, context) => {
    const { client, signal } = context;
    const [text = ""] = args.words;
    const [type = ""] = text.split("/");
    const prefix = text === "" || text.includes("/") ? text : `${text}/`;
    const limit = limitOf(args);
    const [allTypes, allProcesses, executors, { setAside, failing }] = await Promise.all([
      readTypes(context),
      client.actors.status({ signal }),
      client.machine(actors).executors(undefined, { signal }),
      readCalls(prefix, limit, context),
    ]);
    const types = allTypes.filter((one) => text === "" || one.type === type);
    if (text !== "" && types.length === 0) throw invalidArgument(`There is no type "${type}". "actors" lists them.`);
    const processes = allProcesses.filter((one) => text === "" || one.types.includes(type));
    const rows = types.map(({ type, count }) => {
      const { length } = processes.filter((one) => one.types.includes(type));
      return row([
        { text: type, link: commandOf("actors", [type]) },
        count,
        { text: `${length}`, isBad: length === 0 },
      ]);
    });
    const note = rows.length === 0 ? "No types of actors." : undefined;
    const tables: ViewTable[] = [
      ...(setAside.items.length > 0 ? [setAsideTable(setAside, context)] : []),
      ...(failing.items.length > 0 ? [failingTable(failing)] : []),
      { title: "Types", columns: ["type", "saved actors", "processes"], rows, note },
      processTable(processes, executors),
      busiestTable(processes, prefix, limit),
    ];
    const search = { label: "Type, or type/start of the id", text, command: ["actors", "--", null] };
    const result = { types, processes, setAside: setAside.items, failing: failing.items };
    if (text === "") return { tables, search, result };
    const { items: ids, more } = await readSaved(prefix, limit, context);
    tables.push({
      title: "Saved actors",
      columns: ["actor"],
      rows: ids.map((id) => row([{ text: `${type}/${id}`, link: commandOf("actor", [`${type}/${id}`]) }])),
      note: more ? `There are more. ${type}/PREFIX shows fewer.` : ids.length === 0 ? "None." : undefined,
    });
    return { tables, search, result: { ...result, ids, more } };
  },
});

const show = listingCommand({
  name: "actor",
  topic: "actors",
  usage: "actor TYPE/ID",
  help: "show the state that an actor has saved",
  details: "It also shows the actor's scheduled calls, and its first rows.",
  example: "actor cart/ann",
  words: [1, 1],
  complete: completeSaved,
  read: async ({ words: [name = ""] }, context) => {
    const actor = await readActor(name, context);
    const { version, timers, rowCount } = actor;
    const { state } = unpackState(actor.state);
    const stateText = { text: inspectValue(state, { depth: 8, maxStringLength: MAX_TEXT_LENGTH }), hasLines: true };
    const scheduled = timers.map(({ id, method, atMs, failures }) => ({ id, method, atMs, failures }));
    const tables: ViewTable[] = [
      {
        title: name,
        columns: [],
        rows: [row(["version", version]), row(["state", stateText]), row(["rows", rowCount])],
      },
    ];
    if (scheduled.length > 0) {
      const rows = scheduled.map((call) =>
        row([call.id, textOf(call.method), timeText(call.atMs, context), call.failures]),
      );
      tables.push({ title: "Scheduled calls", columns: ["id", "method", "due", "failures"], rows });
    }
    if (rowCount > 0) {
      const first = await readRows(name, "", null, FIRST_ROWS, context);
      tables.push(rowTable(first, commandOf("rows", [name], { "--after": first.items.at(-1)?.key })));
    }
    return { tables, result: { actor: name, version, state, scheduled, rowCount } };
  },
});

const listRows = listingCommand({
  name: "rows",
  topic: "actors",
  usage: "rows TYPE/ID [PREFIX]",
  help: "show the rows that an actor has saved",
  example: "rows cart/ann --limit 10",
  words: [1, 2],
  options: PAGE_OPTIONS,
  complete: completeSaved,
  read: async (args, context) => {
    const { words, options } = args;
    const [name = "", prefix = ""] = words;
    await readActor(name, context);
    const page = await readRows(name, prefix, options.get("--after") ?? null, limitOf(args), context);
    const next = commandOf("rows", words, { "--limit": options.get("--limit"), "--after": page.items.at(-1)?.key });
    const search = { label: "Start of the key", text: prefix, command: ["rows", "--", name, null] };
    return { tables: [rowTable(page, next, `Rows of ${name}`)], search, result: { rows: page.items, more: page.more } };
  },
});

const abort: ReplCommand = {
  name: "abort-actor",
  topic: "actors",
  usage: "abort-actor TYPE/ID",
  help: "abort the methods that an actor runs now",
  example: "abort-actor cart/ann",
  words: [1, 1],
  complete: async (words, { client, signal }) => {
    const awake = words.length > 1 ? [] : (await client.actors.status({ signal })).flatMap(({ busiest }) => busiest);
    return awake.filter(({ running }) => running !== null).map(({ name }) => name);
  },
  run: async ({ words: [actor = ""] }, { client, signal, print }) => {
    if (!actor.includes("/")) throw invalidArgument(`Usage: ${abort.usage}`);
    const [name, id] = splitName(actor);
    const aborted = await client.actors.abort({ name } as AnyActor, id, { signal });
    print(onOneLine(`aborted ${aborted} ${aborted === 1 ? "method" : "methods"} of ${actor}`));
    return { actor, aborted };
  },
};

const callCommand = (method: "retry" | "remove", done: string, help: string): ReplCommand => ({
  name: `${method}-call`,
  topic: "actors",
  usage: `${method}-call ID`,
  help,
  details: '"actors" lists these calls with their ids.',
  example: `${method}-call 12`,
  words: [1, 1],
  complete: async (words, context) => {
    if (words.length > 1) return [];
    const { setAside, failing } = await readCalls("", MAX_COMPLETIONS, context);
    return [...setAside.items, ...failing.items].map(({ id }) => id);
  },
  run: async ({ words: [id = ""] }, { client, signal, print }) => {
    if (!(await client.actors[method](id, { signal }))) {
      throw invalidArgument(`No call "${id}" keeps failing or is set aside. "actors" lists such calls.`);
    }
    print(onOneLine(`${done} call ${id}`));
    return { id };
  },
});

export const ACTOR_LISTINGS: readonly ListingCommand[] = [list, show, listRows];
export const ACTOR_COMMANDS: readonly ReplCommand[] = [
  abort,
  callCommand("retry", "retried", "run a failing or set-aside call now"),
  callCommand("remove", "removed", "delete a failing or set-aside call"),
];
