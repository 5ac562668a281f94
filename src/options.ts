/** Checks the options of public functions: programs in JavaScript have no compiler that finds a misspelt name. */

import { ConclaveError } from "./errors.ts";

type TypeName<Value> = Value extends string
  ? "string"
  : Value extends number
    ? "number"
    : Value extends boolean
      ? "boolean"
      : Value extends null
        ? "null"
        : Value extends AbortSignal
          ? "AbortSignal"
          : Value extends readonly (infer Item)[]
            ? `${Item extends string ? "string" : Item extends number ? "number" : "object"}[]`
            : Value extends CallableFunction | NewableFunction
              ? "function"
              : "object";

/** `unknown` accepts every value: it is for data, and for options that the function checks itself. */
type OptionType<Value> = "unknown" | TypeName<Value> | `${TypeName<Value>} or ${TypeName<Value>}`;

/**
 * The type of each option, with a question mark if the option may be left out; for optional nested options, their own table.
 * The compiler rejects a table that lacks an option of `Options`.
 */
export type OptionTypes<Options> = {
  readonly [Name in keyof Required<Options>]: undefined extends Options[Name]
    ? `${OptionType<Exclude<Options[Name], undefined>>}?` | NestedTypes<NonNullable<Options[Name]>>
    : OptionType<Options[Name]>;
};

type NestedTypes<Value> = TypeName<Value> extends "object" ? OptionTypes<Value> : never;

interface Table {
  readonly [name: string]: string | Table;
}

/**
 * Checks that options have only known names, that none is missing, and that each has its type. Ranges are left to the function.
 * Allocates nothing for the options of calls.
 *
 * @param owner the name of the function, for error messages
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function checkOptions<Options>(owner: string, options: Options, types: OptionTypes<NoInfer<Options>>): void {
  checkTable(owner, options, types as Table, "");
}

function checkTable(owner: string, options: unknown, types: Table, prefix: string): void {
  if (typeOf(options) !== "object") {
    const subject = prefix === "" ? "The options" : `The option "${prefix.slice(0, -1)}"`;
    throw invalid(`${subject} of ${owner} must be an object, not ${typeOf(options)}. ${listOf(types)}`);
  }
  const values = options as Readonly<Record<string, unknown>>;
  for (const name in values) {
    if (Object.hasOwn(types, name)) continue;
    const nearest = nearestName(name, Object.keys(types));
    const remedy = nearest === null ? listOf(types) : `Did you mean "${prefix}${nearest}"?`;
    throw invalid(`Unknown option "${prefix}${name}" of ${owner}. ${remedy}`);
  }
  for (const name in types) {
    const value = values[name];
    const type = types[name] ?? "";
    if (typeof type !== "string") {
      if (value !== undefined) checkTable(owner, value, type, `${prefix}${name}.`);
    } else if (value === undefined) {
      if (!type.endsWith("?")) throw invalid(`The option "${prefix}${name}" of ${owner} is missing.`);
    } else if (!hasType(value, type)) {
      const actual = Array.isArray(value) ? `[${[...new Set(value.map(typeOf))].join(", ")}]` : typeOf(value);
      throw invalid(
        `The option "${prefix}${name}" of ${owner} must have the type ${type.replace("?", "")}, not ${actual}.`,
      );
    }
  }
}

function hasType(value: unknown, type: string): boolean {
  if (type.startsWith("unknown")) return true;
  if (!type.includes("[]")) return type.includes(typeOf(value));
  return Array.isArray(value) && haveType(value, type);
}

const haveType = (items: readonly unknown[], type: string): boolean =>
  items.every((item) => type.includes(typeOf(item)));

function typeOf(value: unknown): string {
  if (typeof value !== "object") return typeof value;
  if (value === null) return "null";
  if (Array.isArray(value)) return "array";
  // Not `instanceof`: test runners and polyfills have classes of their own.
  if ("aborted" in value && "addEventListener" in value) return "AbortSignal";
  return value instanceof Promise ? "Promise" : "object";
}

const listOf = (types: Table): string => `The known options are ${Object.keys(types).join(", ")}.`;

const invalid = (message: string): ConclaveError => new ConclaveError("INVALID_ARGUMENT", message);

/** Returns the name that was probably meant, or null if none is similar. A beginning is enough, and case is ignored. */
export function nearestName(word: string, names: readonly string[]): string | null {
  const lower = word.toLowerCase();
  const distanceTo = (name: string): number => (word !== "" && name.startsWith(lower) ? 0 : editDistance(lower, name));
  const [nearest] = names
    .map((name) => ({ name, distance: distanceTo(name.toLowerCase()) }))
    .sort((a, b) => a.distance - b.distance);
  return nearest !== undefined && nearest.distance <= word.length / 2 ? nearest.name : null;
}

/** The number of characters to insert, delete or replace (Levenshtein distance). */
function editDistance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, i) => i);
  for (const [i, character] of [...a].entries()) {
    const next = [i + 1];
    for (let j = 1; j <= b.length; j++) {
      const replace = (row[j - 1] ?? 0) + (character === b[j - 1] ? 0 : 1);
      next.push(Math.min(replace, (row[j] ?? 0) + 1, (next[j - 1] ?? 0) + 1));
    }
    row = next;
  }
  return row.at(-1) ?? 0;
}
