/** Reads and checks `cluster.config.json`. Each error is one line with the file, the line, the field and what to do. */

import { readFile } from "node:fs/promises";
import * as path from "node:path";
import * as v from "valibot";
import { readPath, readSettings } from "../base/api/settings.ts";
import { decodeTextFile } from "../base/codec/text-file.ts";
import { ConclaveError, hasSystemCode, messageOf } from "../base/errors.ts";
import { ownFields } from "../base/own-fields.ts";
import { mayHaveSecret, REDACTED } from "../base/redact.ts";
import { type FieldPath, parseJsonc } from "./jsonc.ts";
import { type Config, configSchema, findProblem, nameOfField } from "./schema.ts";

/**
 * Reads a configuration from a file, checks it, and fills in defaults.
 *
 * @throws ConclaveError `CONFIG_INVALID`
 */
export async function readConfig(given: string): Promise<Config> {
  const file = readPath(given);
  let text: string;
  try {
    text = decodeTextFile(await readFile(file));
  } catch (error) {
    if (mayHaveSecret(file)) throw invalid(REDACTED, "can't read the file: pass the path of a configuration");
    throw invalid(path.resolve(file), describeReadError(error));
  }
  const parsed = parseJsonc(text);
  if ("problem" in parsed) throw invalid(file, `line ${parsed.line}: ${parsed.problem}`);
  return parseConfig(parsed.value, file, parsed.lineOf);
}

function describeReadError(error: unknown): string {
  if (hasSystemCode(error, ["ENOENT"])) return "there is no such file: create it, or pass another one with --config";
  if (hasSystemCode(error, ["EISDIR"])) return "this is a folder: name the file in it with --config";
  return `can't read the file: ${messageOf(error)}`;
}

/**
 * Checks a configuration and fills in defaults.
 *
 * @param source the name of the configuration in error messages, for example the file
 * @param lineOf returns the line of a field in that file
 * @throws ConclaveError `CONFIG_INVALID`
 */
export function parseConfig(json: unknown, source: string, lineOf?: (field: FieldPath) => number): Config {
  const invalidField = (field: FieldPath, problem: string): ConclaveError =>
    invalid(source, `${lineOf === undefined ? "" : `line ${lineOf(field)}: `}${nameOfField(field)}: ${problem}`);
  const isObject = typeof json === "object" && json !== null && !Array.isArray(json);
  const result = v.safeParse(configSchema, isObject ? ownFields(readSettings(json)) : json);
  if (!result.success) {
    // Prefer the issue about an unknown key, because a misspelt key also explains why another key is missing.
    const issue = result.issues.find(({ expected }) => expected === "never") ?? result.issues[0];
    const field = (issue.path ?? []).map(({ key }) => (typeof key === "number" ? key : String(key)));
    throw invalidField(field, describeIssue(issue));
  }
  const problem = findProblem(result.output);
  if (problem !== null) throw invalidField(problem.field, problem.message);
  return result.output;
}

type Issue = v.InferIssue<typeof configSchema>;

function describeIssue(issue: Issue): string {
  const received = typeof issue.input === "string" && mayHaveSecret(issue.input) ? REDACTED : issue.received;
  if (issue.kind === "validation") return `${issue.message}, not ${received}`;
  if (issue.expected === "never") return `unknown key: remove it, or check its spelling. ${issue.message}`;
  if (issue.received === "undefined") return "this is missing: add it";
  return `must be of type ${issue.expected ?? "unknown"}, not ${received}`;
}

const invalid = (source: string, problem: string): ConclaveError =>
  new ConclaveError("CONFIG_INVALID", `${source}: ${problem}`);

/** Returns the port of a URL such as ws://127.0.0.1:7101. */
export const portOf = (url: string): number => Number(new URL(url).port || (url.startsWith("wss:") ? 443 : 80));

/** Returns the host to bind: `host` if it is given, otherwise the host of the URL. */
export const hostOf = ({ url, host }: { readonly url: string; readonly host?: string | undefined }): string =>
  (host ?? new URL(url).hostname).replace(/^\[|\]$/g, ""); // `[::]` in a URL is the address `::`.
