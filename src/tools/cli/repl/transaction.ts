/** The `txn` command: several operations that take effect together. */

import { suggestName } from "../../../base/api/options.ts";
import { onOneLine } from "../../../base/codec/escape.ts";
import { invalidArgument } from "../../../base/errors.ts";
import type { Comparison, TransactionOperation } from "../../../client.ts";
import type { OperationResult } from "../../../features/key-value/transactions.ts";
import { colours, revisionText, valueText } from "../output/text.ts";
import { parseInteger, type ReplCommand, wordAt } from "./command.ts";
import { toJson } from "./listing.ts";
import { parseText, parseValue, type Word } from "./values.ts";

const GRAMMAR = "txn [if COMPARISON...] then OPERATION [; ...] [else OPERATION [; ...]]";
const COMPARISONS = "KEY=VALUE, !=, < or > for values, and KEY@N, @!=N, @<N or @>N for revisions";
const OPERATIONS = "get KEY, put KEY VALUE, del KEY, incr KEY [BY] or append KEY TEXT";
const MAX_WORDS = 1_000;

export const txn: ReplCommand = {
  name: "txn",
  topic: "keys",
  usage: "txn [if …] then … [else …]",
  help: "run several operations as one",
  details: `In full:\n${GRAMMAR}\nA COMPARISON is ${COMPARISONS}. An OPERATION is ${OPERATIONS}.`,
  example: "txn if a=1 b@0 then put a 2 ; del c else get a",
  words: [0, MAX_WORDS],
  run: async (args, { client, signal, print }) => {
    const transaction = parseTransaction(args.words.map((_, i) => wordAt(args, i)));
    const { succeeded, results, revision } = await client.transaction(transaction, { signal });
    const operations = succeeded ? transaction.then : transaction.else;
    const lines = operations.map((operation, i) => resultText(operation, results[i] ?? null));
    print([`${succeeded ? "then" : "else"} ${revisionText(revision)}`, ...lines].join("\n"));
    return { succeeded, results: toJson(results), revision };
  },
};

interface ParsedTransaction {
  readonly if: readonly Comparison[];
  readonly then: readonly TransactionOperation[];
  readonly else: readonly TransactionOperation[];
}

function parseTransaction(given: readonly Word[]): ParsedTransaction {
  const words = [...given];
  const comparisons: Comparison[] = [];
  if (words[0]?.text === "if") {
    words.shift();
    for (let word = words.at(0); word !== undefined && word.text !== "then"; word = words.at(0)) {
      comparisons.push(parseComparison(word));
      words.shift();
    }
  }
  if (words.shift()?.text !== "then") throw invalidArgument(`Usage: ${GRAMMAR}`);
  const then = takeOperations(words);
  const otherwise = words.shift()?.text === "else" ? takeOperations(words) : [];
  if (words.length > 0) throw invalidArgument(`Usage: ${GRAMMAR}`);
  return { if: comparisons, then, else: otherwise };
}

function parseComparison({ text: word, written }: Word): Comparison {
  const match = /^(?<key>.+?)(?:@(?<by>=|!=|<|>)?(?<revision>\d+)|(?<relation>=|!=|<|>)(?<value>.*))$/s.exec(word);
  const { key = "", by, revision, relation, value = "" } = match?.groups ?? {};
  if (match === null) throw invalidArgument(`"${word}" is not a comparison. Use ${COMPARISONS}.`);
  if (revision !== undefined) return { key, revision: operand(by, parseInteger(revision, "A revision")) };
  const start = `${key}${relation}`;
  const operandWord = { text: value, written: written?.startsWith(start) ? written.slice(start.length) : undefined };
  // The cast is safe, because the client rejects a value that does not fit the relation.
  return { key, value: operand(relation, parseValue(operandWord) as number) };
}

function operand(relation: string | undefined, value: number) {
  if (relation === "!=") return { not: value };
  if (relation === "<") return { lessThan: value };
  return relation === ">" ? { greaterThan: value } : value;
}

/** Removes and returns the operations at the start of `words`, up to `else` or the end. */
function takeOperations(words: Word[]): TransactionOperation[] {
  const operations = [takeOperation(words)];
  while (words.length > 0 && words[0]?.text !== "else") {
    if (words[0]?.text !== ";") {
      throw invalidArgument(`Put a ";" between two operations, with spaces around it, before "${words[0]?.text}".`);
    }
    words.shift();
    operations.push(takeOperation(words));
  }
  return operations;
}

/**
 * Removes and returns one operation. Counts words instead of searching for separators, because a value can be ";" or
 * "else".
 */
function takeOperation(words: Word[]): TransactionOperation {
  const [name = "", key, value] = words.slice(0, 3).map(({ text }) => text);
  const [, , valueWord] = words;
  const remove = (count: number): void => void words.splice(0, count);
  if (key === undefined) throw invalidArgument(`An operation is ${OPERATIONS}.`);
  if (name === "get" || name === "del") {
    remove(2);
    return name === "get" ? { get: key } : { delete: key };
  }
  if (name === "incr") {
    const hasNumber = value !== undefined && value !== ";" && value !== "else";
    remove(hasNumber ? 3 : 2);
    return { increment: key, by: hasNumber ? parseInteger(value, "BY") : 1 };
  }
  if (name !== "put" && name !== "append") {
    const hint = suggestName(name, ["get", "put", "del", "incr", "append"], `An operation is ${OPERATIONS}.`);
    throw invalidArgument(`Unknown operation "${name}". ${hint}`);
  }
  if (valueWord === undefined) throw invalidArgument(`An operation is ${OPERATIONS}.`);
  remove(3);
  return name === "put" ? { put: key, value: parseValue(valueWord) } : { append: key, value: parseText(valueWord) };
}

type Result = OperationResult<TransactionOperation>;

/** The operation and its result, on one line. */
function resultText(operation: TransactionOperation, result: Result): string {
  const { get, put, delete: deleted, increment, append } = operation;
  const key = onOneLine(get ?? put ?? deleted ?? increment ?? append ?? "");
  const noSuchKey = colours.dim("(no such key)");
  if (result === null) return `get ${key} ${noSuchKey}`;
  if ("key" in result) return `get ${key} ${valueText(result.value)} ${revisionText(result.revision)}`;
  if ("existed" in result) return `del ${key} ${result.existed ? revisionText(result.revision) : noSuchKey}`;
  if ("bytes" in result) return `append ${key} ${result.bytes} bytes ${revisionText(result.revision)}`;
  if ("value" in result) return `incr ${key} ${result.value} ${revisionText(result.revision)}`;
  return `put ${key} ${revisionText(result.revision)}`;
}
