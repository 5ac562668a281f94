/**
 * Derives extreme arguments from the schemas of the features. Most are valid, because a value that the schema rejects
 * reaches no other code.
 */

import * as v from "valibot";
import { encodeValue } from "../../../../src/base/codec/value-codec.ts";
import type { Prng } from "../../engine/prng.ts";

/**
 * Returns a value for a schema. It keeps some parts of `usual`, so that calls still refer to the same jobs and locks.
 */
export type CreateExtreme = (prng: Prng, usual?: unknown) => unknown;

const MAX = Number.MAX_SAFE_INTEGER;
/** For fields that are encoded as unsigned integers. Timers of the runtime overflow at 2 ** 31. */
export const COUNTS = [0, 1, 2, 2 ** 31, 2 ** 32, Math.floor(MAX / 2), MAX - 1, MAX];
const NUMBERS = [...COUNTS, -0, -1, -MAX, 0.5, Number.MIN_VALUE, 2 ** 53, Number.POSITIVE_INFINITY, Number.NaN];
/** Some of these strings look like the ids that features build internally. */
const STRINGS = ["", "a", "a 0", "a/", "a\0a", "0", "__proto__", "\u{10ffff}", "a/\ud83d", "a/\ud83e"];
const NESTED_JSON = "[".repeat(600) + "]".repeat(600);
const BINARIES = [new Uint8Array(), Uint8Array.of(255), encodeValue("null"), encodeValue(NESTED_JSON)];
/**
 * The first two values imitate payloads. The last two have the form of a job in `push` that shares the options of
 * another job.
 */
const OTHERS = [
  { isLost: true },
  { id: 1, byteLength: 256, home: "wal", offset: 0 },
  null,
  true,
  false,
  {},
  [],
  ["a", "null", 0],
  ["0", new Uint8Array(), MAX],
];

/** Longer strings and lists do not fit into a simulated message. */
const MAX_TEXT_LENGTH = 4_096;
const MAX_LIST_LENGTH = 100;
const USUAL_CHANCE = 0.5;
const INVALID_CHANCE = 0.02;

/** The properties of valibot's schemas. Which of them a schema has depends on its `type`. */
export interface Schema extends v.GenericSchema {
  readonly pipe?: readonly Schema[];
  readonly entries: Readonly<Record<string, Schema>>;
  readonly wrapped: Schema;
  readonly item: Schema;
  readonly items: readonly Schema[];
  readonly options: readonly Schema[];
  readonly message: unknown;
  getter(input: unknown): Schema;
}

const cache = new WeakMap<v.GenericSchema, CreateExtreme>();

/**
 * Returns a function that creates extreme values for a schema.
 *
 * @throws RangeError if there is no valid value for a part of the schema
 */
export function extremesOf(schema: v.GenericSchema, path: string): CreateExtreme {
  const create = cache.get(schema) ?? deriveExtremes(schema as Schema, path);
  cache.set(schema, create);
  return create;
}

function deriveExtremes(given: Schema, path: string): CreateExtreme {
  const schema = given.pipe?.findLast(({ kind }) => kind === "schema") ?? given;
  const ofPart = (part: Schema): CreateExtreme => extremesOf(part, path);
  switch (schema.type) {
    case "object":
    case "strict_object":
      return extremesOfFields(schema.entries, path);
    case "optional":
    case "exact_optional":
    case "nullish":
    case "nullable": {
      const create = ofPart(schema.wrapped);
      return oneOf([create, create, create, () => (schema.type.startsWith("null") ? null : undefined)]);
    }
    case "array":
      return extremesOfList(ofPart(schema.item));
    case "strict_tuple": {
      const items = schema.items.map(ofPart);
      return (prng) => items.map((create) => create(prng));
    }
    case "union":
      return oneOf(schema.options.map(ofPart));
    case "lazy":
      return oneOf([0, {}].map((input) => ofPart(schema.getter(input))));
    case "picklist":
      return (prng) => prng.pick(schema.options);
    case "custom":
    case "boolean":
    case "literal":
    case "number":
    case "string":
      return extremesOfLeaf(schema, path);
    default:
      throw new RangeError(`the adversary has no values for ${path}, whose schema has the type ${schema.type}`);
  }
}

function oneOf(choices: readonly CreateExtreme[]): CreateExtreme {
  return (prng, usual) => prng.pick(choices)(prng, usual);
}

function extremesOfFields(entries: Schema["entries"], path: string): CreateExtreme {
  const fields = Object.entries(entries).map(([key, one]) => [key, one, extremesOf(one, `${path}.${key}`)] as const);
  return (prng, usual) => {
    const values = fields.map(([key, schema, create]) => {
      const value = (usual as Readonly<Record<string, unknown>> | undefined)?.[key];
      return [key, prng.chance(USUAL_CHANCE) && v.is(schema, value) ? value : create(prng, value)] as const;
    });
    return Object.fromEntries(values.filter(([, value]) => value !== undefined));
  };
}

/** Builds lists from only two different items, so that ids occur several times in a list. */
function extremesOfList(createItem: CreateExtreme): CreateExtreme {
  return (prng, usual) => {
    const first = (usual as readonly unknown[] | undefined)?.[0];
    const items = [createItem(prng, first), createItem(prng, first)];
    return Array.from({ length: prng.pick([0, 1, 2, 3, MAX_LIST_LENGTH]) }, () => prng.pick(items));
  };
}

/**
 * Returns numbers and strings on both sides of the bounds of a simple schema. The schema's check is an opaque function,
 * so the bounds are read from its message, such as "must be an integer from 1 to 100".
 */
export function valuesNearBounds(schema: Schema): [numbers: number[], strings: string[]] {
  const bounds = (String(schema.message).match(/-?\d+/g) ?? []).map(Number);
  const near = bounds.flatMap((bound) => [bound - 1, bound, bound + 0.5, bound + 1]);
  const lengths = near.filter((length) => Number.isInteger(length) && length > 2 && length <= MAX_TEXT_LENGTH);
  return [near, lengths.flatMap((length) => ["a".repeat(length), "a/".padEnd(length, "a")])];
}

function extremesOfLeaf(schema: Schema, path: string): CreateExtreme {
  const [near, long] = valuesNearBounds(schema);
  const all = [...NUMBERS, ...near, ...STRINGS, ...long, ...BINARIES, ...OTHERS];
  const valid = all.filter((value) => v.is(schema, value));
  if (valid.length === 0) throw new RangeError(`the adversary has no valid value for ${path}`);
  return (prng) => prng.pick(prng.chance(INVALID_CHANCE) ? all : valid);
}
