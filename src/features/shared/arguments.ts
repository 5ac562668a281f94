/**
 * The building blocks for the argument schemas of the built-in machines. Error messages are part of a command's result,
 * so they must be equal on all nodes. For this reason they never quote the invalid value, whose text could differ
 * between runtimes. Each schema has a message of its own, because a program can change valibot's default messages.
 */

import * as v from "valibot";
import type { StandardSchema } from "../../machine/typed/definition.ts";
import { MAX_TTL_MS, MIN_TTL_MS } from "../../transport/protocol/leases.ts";
import { isName, isText, MAX_NAME_LENGTH, NAME_RULE } from "./checks.ts";

type Schema<T> = v.GenericSchema<T>;
type Fields<Entries extends v.ObjectEntries> = v.InferInput<v.StrictObjectSchema<Entries, undefined>>;

/** Stops at the first invalid field, because a hostile message could have a million, and each issue takes memory. */
const FIRST_ISSUE_ONLY = { abortEarly: true };

export interface DeclaredSchema<T = unknown> extends StandardSchema<T> {
  /** The underlying valibot schema. The simulator derives extreme arguments from it. */
  readonly source: Schema<T>;
}

/** Returns a schema for `args` of a machine. */
export const declare = <T>(schema: Schema<T>): DeclaredSchema<T> => ({
  source: schema,
  "~standard": {
    version: 1,
    vendor: "conclave",
    validate: (value) => toResult(v.safeParse(schema, value, FIRST_ISSUE_ONLY)),
  },
});

const toResult = <T>({ output, issues }: v.SafeParseResult<Schema<T>>) =>
  issues === undefined ? { value: output as T } : { issues: issues as readonly { readonly message: string }[] };

/** Returns a schema for `args` of a machine: an object with these fields. */
export const args = <Entries extends v.ObjectEntries>(entries: Entries): StandardSchema<Fields<Entries>> =>
  declare(fields(entries));

/** An object with these fields, and no others. */
export const fields = <Entries extends v.ObjectEntries>(entries: Entries): Schema<Fields<Entries>> =>
  v.strictObject(entries, ({ expected }) =>
    expected === "Object" ? "must be an object" : expected === "never" ? "is unknown" : "is missing",
  );

export const list = <T>(item: Schema<T>, maxLength = Number.POSITIVE_INFINITY): Schema<readonly T[]> =>
  v.pipe(v.array(item, "must be an array"), v.maxLength(maxLength, `must have at most ${maxLength} elements`));

/** A value that passes a test. @param rule completes "must be" */
export const matching = <T>(test: (value: unknown) => boolean, rule: string): Schema<T> =>
  v.custom<T>(test, `must be ${rule}`);

export const number = (min: number, max: number): Schema<number> =>
  matching((value) => typeof value === "number" && value >= min && value <= max, `a number from ${min} to ${max}`);

export const integer = (min: number, max: number): Schema<number> =>
  matching(
    (value) => Number.isInteger(value) && (value as number) >= min && (value as number) <= max,
    `an integer from ${min} to ${max}`,
  );

export const text = (maxLength: number): Schema<string> =>
  matching(
    (value) => isText(value, maxLength),
    `a string with at most ${maxLength} characters, without a lone surrogate`,
  );

/** Like `text`, of any length. */
export const TEXT: Schema<string> = matching(isText, "a string without a lone surrogate");
export const NAME: Schema<string> = matching(isName, NAME_RULE);
/** A prefix of names. "" matches all names. */
export const PREFIX: Schema<string> = text(MAX_NAME_LENGTH);
/** The `processName` of a client, if it has one. */
export const PROCESS: v.OptionalSchema<Schema<string>, undefined> = v.optional(NAME);
export const COUNT: Schema<number> = integer(0, Number.MAX_SAFE_INTEGER);
export const TTL: Schema<number> = number(MIN_TTL_MS, MAX_TTL_MS);
export const BOOLEAN: Schema<boolean> = v.boolean("must be true or false");
export const BYTES: Schema<Uint8Array> = matching((value) => value instanceof Uint8Array, "a Uint8Array");
