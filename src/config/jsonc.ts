/** Parses JSON with comments and final commas, and finds the line of each field. */

import {
  findNodeAtLocation,
  getNodeValue,
  type Node,
  type ParseError,
  parseTree,
  printParseErrorCode,
} from "jsonc-parser";
import { redact } from "../base/redact.ts";

/** The keys and indexes that lead to a field. */
export type FieldPath = readonly (string | number)[];

type Parsed =
  { readonly value: unknown; lineOf(field: FieldPath): number } | { readonly problem: string; readonly line: number };

/** No problem quotes the file, because the user might have named a file with secrets by mistake. */
const PROBLEMS: Readonly<Record<ReturnType<typeof printParseErrorCode>, string>> = {
  InvalidSymbol:
    "this word is not a number, true, false or null. A key or string needs double quotes, and a comment begins with //",
  InvalidNumberFormat: "a number is malformed",
  PropertyNameExpected: "a key in double quotes is missing, or a comma is repeated",
  ValueExpected: "a value is missing, or a comma is repeated",
  ColonExpected: "a colon is missing after the key",
  CommaExpected: "a comma is missing here, or at the end of the previous line",
  CloseBraceExpected: "a closing } is missing",
  CloseBracketExpected: "a closing ] is missing",
  EndOfFileExpected: "there is more text after the end of the configuration",
  InvalidCommentToken: "a comment is malformed",
  UnexpectedEndOfComment: "a comment lacks its closing */",
  UnexpectedEndOfString: "a string lacks its closing quote",
  UnexpectedEndOfNumber: "a number is incomplete",
  InvalidUnicode: "\\u needs four hexadecimal digits",
  InvalidEscapeCharacter: "a backslash has to be written as \\\\",
  InvalidCharacter: "a string contains a tab or another control character",
  "<unknown ParseErrorCode>": "the syntax is wrong",
};

export function parseJsonc(text: string): Parsed {
  const lineAt = (offset: number): number => text.slice(0, offset).split(/\r\n?|\n/).length;
  const errors: ParseError[] = [];
  const root = parseTree(text, errors, { allowTrailingComma: true, allowEmptyContent: true });
  const [error] = errors;
  if (error !== undefined) {
    return { problem: `this is not valid JSON: ${describeError(text, error)}`, line: lineAt(error.offset) };
  }
  if (root === undefined) return { problem: "the file is empty", line: 1 };
  const repeated = findRepeatedKey(root);
  if (repeated !== undefined) {
    return { problem: `the key "${redact(repeated.value)}" is repeated: keep one`, line: lineAt(repeated.offset) };
  }
  // A missing field has the line of the object that lacks it.
  const find = (field: FieldPath): Node => findNodeAtLocation(root, [...field]) ?? find(field.slice(0, -1));
  // The clone gives the objects their usual prototype.
  return { value: structuredClone(getNodeValue(root)), lineOf: (field) => lineAt(find(field).offset) };
}

function describeError(text: string, { error, offset, length }: ParseError): string {
  if (offset === text.length) return "the file ends too early, or a closing } or ] is missing";
  const code = printParseErrorCode(error);
  const symbol = code === "InvalidSymbol" ? text.slice(offset, offset + length) : "";
  if (symbol.includes("\0") || symbol.includes("\uFFFD")) return "save the file as UTF-8";
  if (symbol.startsWith("```")) return "remove the backticks of Markdown";
  if (/[“”„‘’]/.test(symbol)) return 'replace the curly quotes by straight ones (")';
  const [invisible] = /[\p{Z}\p{Cf}\p{Cc}]/u.exec(symbol) ?? [];
  if (invisible === undefined) return PROBLEMS[code];
  return `remove the invisible character U+${invisible.codePointAt(0)?.toString(16).toUpperCase().padStart(4, "0")}`;
}

/** Returns the first key that its object already has. The later value would silently replace the earlier one. */
function findRepeatedKey({ children = [], type }: Node): Node | undefined {
  const keys = new Set<string>();
  for (const child of children) {
    const key = type === "object" ? child.children?.[0] : undefined;
    if (key !== undefined && keys.has(key.value)) return key;
    if (key !== undefined) keys.add(key.value);
    const inner = findRepeatedKey(child);
    if (inner !== undefined) return inner;
  }
  return undefined;
}
