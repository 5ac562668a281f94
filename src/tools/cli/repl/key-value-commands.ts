/** Commands that read and write the key-value store. */

import { onOneLine } from "../../../base/codec/escape.ts";
import { invalidArgument } from "../../../base/errors.ts";
import type { Change, Client, KeyValueEntry, ReadOptions } from "../../../client.ts";
import type { Comparable } from "../../../features/key-value/transactions.ts";
import { colours, revisionText, valueText } from "../output/text.ts";
import {
  type Arguments,
  NODE_OPTION,
  nodeOption,
  parseInteger,
  type ReplCommand,
  type ReplContext,
  untilCtrlC,
  wordAt,
} from "./command.ts";
import { FULL_OPTION, isFull, printTables, toJson } from "./listing.ts";
import { txn } from "./transaction.ts";
import { parseText, parseValue } from "./values.ts";

const READ_OPTIONS = {
  "--stale": { help: "read faster, and accept a value that may be old" },
  "--lease": { help: "read faster, and rely on the clocks of the nodes" },
  ...NODE_OPTION,
};

async function readOptions(args: Arguments, context: ReplContext): Promise<ReadOptions> {
  const [consistency, other] = (["stale", "lease"] as const).filter((one) => args.options.has(`--${one}`));
  if (other !== undefined) throw invalidArgument("Use either --stale or --lease, not both.");
  const node = await nodeOption(args, context);
  return { signal: context.signal, ...(consistency === undefined ? {} : { consistency }), ...node };
}

const NO_SUCH_KEY = "(no such key)";

/** Returns a note to follow the value of a key that expires; "" for others. */
const expiryText = ({ ttlMs, isLeased }: KeyValueEntry): string =>
  ttlMs === undefined ? (isLeased ? colours.dim(" (with a lease)") : "") : colours.dim(` (expires in ${ttlMs} ms)`);

const put: ReplCommand = {
  name: "put",
  aliases: ["set"],
  topic: "keys",
  usage: "put KEY VALUE",
  help: "write JSON or text to a key",
  details: 'Put JSON in single quotes, as in \'{"name":"ann"}\'.',
  example: 'put greeting "hello world"',
  words: [2, 2],
  options: { "--ttl-ms": { value: "N", help: "delete the key after N milliseconds" } },
  run: async (args, { client, signal, print }) => {
    const [key = ""] = args.words;
    const ttl = args.options.get("--ttl-ms");
    const expiry = ttl === undefined ? {} : { ttlMs: parseInteger(ttl, "--ttl-ms") };
    const result = await client.put(key, parseValue(wordAt(args, 1)), { ...expiry, signal });
    print(`ok, ${revisionText(result.revision)}`);
    return result;
  },
};

const get: ReplCommand = {
  name: "get",
  topic: "keys",
  usage: "get KEY",
  help: "read a key",
  example: "get greeting",
  words: [1, 1],
  options: READ_OPTIONS,
  run: async (args, context) => {
    const entry = await context.client.get(args.words[0] ?? "", await readOptions(args, context));
    context.print(entry === null ? colours.dim(NO_SUCH_KEY) : valueText(entry.value));
    return toJson(entry);
  },
};

const del: ReplCommand = {
  name: "del",
  aliases: ["delete", "rm"],
  topic: "keys",
  usage: "del KEY",
  help: "delete a key",
  example: "del greeting",
  words: [1, 1],
  options: { "--prefix": { help: "delete all keys that start with KEY, at most 10,000" } },
  run: async ({ words: [key = ""], options }, { client, signal, print }) => {
    if (options.has("--prefix")) {
      const result = await client.deletePrefix(key, { signal });
      print(`ok, ${result.deleted} ${result.deleted === 1 ? "key" : "keys"}, ${revisionText(result.revision)}`);
      return result;
    }
    const result = await client.delete(key, { signal });
    print(result.existed ? `ok, ${revisionText(result.revision)}` : colours.dim(NO_SUCH_KEY));
    return result;
  },
};

const list: ReplCommand = {
  name: "list",
  aliases: ["ls", "keys", "scan"],
  topic: "keys",
  usage: "list [PREFIX] [LIMIT]",
  help: "show the keys that start with PREFIX",
  details: "Without LIMIT, it shows at most 100 keys.",
  example: "list users/ 10",
  words: [0, 2],
  options: { ...READ_OPTIONS, ...FULL_OPTION },
  run: async (args, context) => {
    const { client } = context;
    const [prefix = "", limitText = "100"] = args.words;
    const limit = parseInteger(limitText, "LIMIT");
    const page = await client.list(prefix, { ...(await readOptions(args, context)), limit });
    const rows = page.entries.map((entry) => [
      onOneLine(entry.key),
      String(entry.revision),
      onOneLine(valueText(entry.value)) + expiryText(entry),
    ]);
    const none = prefix.includes("*") ? "(no keys; PREFIX is the start of a key, and not a pattern)" : "(no keys)";
    const notes = page.more || rows.length === 0 ? [colours.dim(page.more ? "(there are more)" : none)] : [];
    printTables([{ columns: ["key", "revision", "value"], rows, notes }], isFull(args), context);
    return toJson(page);
  },
};

const watch: ReplCommand = {
  name: "watch",
  topic: "keys",
  usage: "watch [PREFIX]",
  help: "print the changes of keys, until Ctrl-C",
  example: "watch users/",
  words: [0, 1],
  options: { "--from": { value: "REVISION", help: "begin with the changes of this revision" } },
  run: async ({ words: [prefix = ""], options }, context) => {
    const { client, print, emit } = context;
    const from = options.get("--from");
    const fromRevision = from === undefined ? {} : { fromRevision: parseInteger(from, "REVISION") };
    return untilCtrlC(context, async (signal) => {
      for await (const change of client.watchPrefix(prefix, { signal, ...fromRevision })) {
        print(changeText(change));
        emit?.(toJson(change));
      }
    });
  },
};

/** A change looks like the command that would make it. */
const changeText = (change: Change): string => {
  const key = onOneLine(change.key);
  const command = change.type === "put" ? `put ${key} ${valueText(change.value)}` : `del ${key}`;
  return `${command} ${revisionText(change.revision)}`;
};

const cas: ReplCommand = {
  name: "cas",
  topic: "keys",
  usage: "cas KEY EXPECTED VALUE",
  help: "write a key only if its value is EXPECTED",
  example: "cas color blue green",
  words: [2, 3],
  options: { "--revision": { value: "N", help: "expect this revision instead of EXPECTED; 0 for a new key" } },
  run: async (args, { client, signal, print }) => {
    const { words, options } = args;
    const revision = options.get("--revision");
    if (words.length !== (revision === undefined ? 3 : 2))
      throw invalidArgument("Give either EXPECTED or --revision N, and then VALUE.");
    const [key = ""] = words;
    const [second, third] = [wordAt(args, 1), wordAt(args, 2)];
    const result =
      revision === undefined
        ? await client.cas(key, { value: parseValue(second) as Comparable }, parseValue(third), { signal })
        : await client.cas(key, { revision: parseInteger(revision, "--revision") }, parseValue(second), { signal });
    print(
      result.swapped ? `ok, ${revisionText(result.revision)}` : `not written: ${await conflict(client, key, signal)}`,
    );
    return result;
  },
};

/** Describes why a `cas` has failed. Reads the key again, because the result does not contain the current value. */
async function conflict(client: Client, key: string, signal: AbortSignal): Promise<string> {
  const entry = await client.get(key, { signal }).catch(() => undefined);
  if (entry === undefined) return "the key has another value, or does not exist";
  return entry === null ? "the key does not exist" : `the key has another value, ${revisionText(entry.revision)}`;
}

const incr: ReplCommand = {
  name: "incr",
  aliases: ["increment"],
  topic: "keys",
  usage: "incr KEY [BY]",
  help: "add 1 or BY to a number",
  example: "incr visits",
  words: [1, 2],
  run: async ({ words: [key = "", by = "1"] }, { client, signal, print }) => {
    const result = await client.increment(key, parseInteger(by, "BY"), { signal });
    print(String(result.value));
    return result;
  },
};

const append: ReplCommand = {
  name: "append",
  topic: "keys",
  usage: "append KEY TEXT",
  help: "add text to the end of a value",
  example: 'append greeting "!"',
  words: [2, 2],
  run: async (args, { client, signal, print }) => {
    const result = await client.append(args.words[0] ?? "", parseText(wordAt(args, 1)), { signal });
    print(`ok, ${result.bytes} bytes, ${revisionText(result.revision)}`);
    return result;
  },
};

const MAX_BENCH_PUTS = 10_000_000;
const BENCH_CALLERS = 100;
const BENCH_KEYS = 10_000;

const bench: ReplCommand = {
  name: "bench",
  topic: "keys",
  usage: "bench N",
  help: "write N values, and measure the speed",
  details: `It writes keys that start with bench/, ${BENCH_CALLERS} at a time.`,
  example: "bench 10000",
  words: [1, 1],
  run: async ({ words: [count = ""] }, { client, clock, signal, print }) => {
    const total = parseInteger(count, "N");
    if (total < 1 || total > MAX_BENCH_PUTS) throw invalidArgument(`N has to be from 1 to ${MAX_BENCH_PUTS}.`);
    const latenciesMs = new Float64Array(total);
    let started = 0;
    let finished = 0;
    const startMs = clock.nowMs();
    const caller = async (): Promise<void> => {
      while (started < total && !signal.aborted) {
        const key = `bench/${started++ % BENCH_KEYS}`;
        const sentMs = clock.nowMs();
        await client.put(key, "x".repeat(64), { signal });
        latenciesMs[finished++] = clock.nowMs() - sentMs;
      }
    };
    await Promise.all(Array.from({ length: Math.min(BENCH_CALLERS, total) }, caller));
    const seconds = (clock.nowMs() - startMs) / 1000;
    const sorted = latenciesMs.subarray(0, finished).sort();
    const percentileMs = (share: number): number =>
      Number((sorted[Math.min(finished - 1, Math.floor(finished * share))] ?? 0).toFixed(2));
    const result = {
      puts: finished,
      ops: Math.round(finished / seconds),
      p50_ms: percentileMs(0.5),
      p99_ms: percentileMs(0.99),
    };
    print(`${result.puts} puts, ${result.ops} per second, p50 ${result.p50_ms} ms, p99 ${result.p99_ms} ms`);
    return result;
  },
};

export const KEY_VALUE_COMMANDS: readonly ReplCommand[] = [put, get, del, list, watch, cas, incr, append, txn, bench];
