/**
 * A script of commands that the machines reject. Such commands reach real logs, for example from
 * `push(data, { priority: -1 })`. If a release accepted one of them, its replay would run a command that never ran.
 */

import * as v from "valibot";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { type Command, encodeCommand, MAX_KEY_TTL_MS } from "../../../src/features/key-value/commands.ts";
import { RATE_LIMITS } from "../../../src/features/key-value/spaces.ts";
import { BUILT_IN_MACHINES } from "../../../src/features/machines.ts";
import { queues } from "../../../src/features/queue/machine/machine.ts";
import { FIELDS } from "../../../src/features/rate-limit/machine.ts";
import { type DeclaredSchema, fields } from "../../../src/features/shared/arguments.ts";
import { encodeCall } from "../../../src/transport/protocol/machine-calls.ts";
import { type Schema, valuesNearBounds } from "../../simulator/workloads/adversary/extremes.ts";
import { BOUNDS } from "./queues.ts";
import type { Scripts } from "./scripted-log.ts";

const SIMPLE_VALUES = ["a", "a/a", 1, true, new Uint8Array(), ["a", "null", 0]];
const ODD_VALUES = [undefined, null, "", "a\0", -1];

export const MALFORMED_SCRIPTS: Scripts = {
  async malformed(log) {
    log.setQuota(100_000_000); // With less, a session can't store the results of a large batch.
    for (const machine of BUILT_IN_MACHINES.filter((one) => "commands" in one)) {
      const encode = (name: string, args?: unknown) => encodeCall(machine, { type: "command", name, args });
      for (const name of Object.keys(machine.commands)) {
        const schema = (machine.args?.[name] as DeclaredSchema | undefined)?.source;
        // A command without a schema is only for timers.
        log.send(...(schema ? invalidValuesOf(schema as Schema) : [undefined]).map((args) => encode(name, args)));
      }
      log.send(encode("unknown"), encodeCall(machine, { type: "query", name: "list", args: {} }));
    }
    for (const [type, own] of Object.entries(FIELDS)) {
      const requests = invalidValuesOf(fields({ ...own, type: v.literal(type) }) as Schema);
      log.send(
        ...requests.map((one) => encodeCommand({ op: "update", key: "k", args: encodeValue(one) }, RATE_LIMITS)),
      );
    }

    const put = { op: "put", key: "k", value: "1" } as const;
    const commands: Command[] = [
      ...[0, MAX_KEY_TTL_MS + 1, "lease" as const].map((expiry) => ({ ...put, expiry })),
      { op: "update", key: "k", args: encodeValue(null) },
    ];
    log.send(...commands.map((command) => encodeCommand(command)), encodeCommand(put, "unknown"));

    // Each kind of command is cut short, and gets a byte too many. Then the same commands run as they are.
    const args = { queue: "q", ...BOUNDS, jobs: [{ data: "0", delayMs: 0 }] };
    const valid = [encodeCommand(put), encodeCall(queues, { type: "command", name: "push", args })];
    for (const bytes of valid) log.send(bytes.subarray(0, 3), bytes.subarray(0, -1), Uint8Array.of(...bytes, 0));
    log.send(new Uint8Array(), ...valid);
  },
};

/** Returns values that a schema rejects. Each is wrong in only one place, so that it tests one check. */
const invalidValuesOf = (schema: Schema): unknown[] =>
  [...ODD_VALUES, ...variantsOf(schema)].filter((value) => !v.is(schema, value));

function variantsOf(given: Schema): unknown[] {
  const schema = unwrap(given);
  const valid = validValueOf(schema) as never[];
  if (schema.type === "strict_object") {
    const withField = ([key, part]: [string, Schema]) =>
      invalidValuesOf(part).map((value) => ({ ...valid, [key]: value }));
    const without = (key: string) => Object.fromEntries(Object.entries(valid).filter(([other]) => other !== key));
    const parts = Object.entries(schema.entries);
    return [{ ...valid, unknown: 1 }, ...Object.keys(valid).map(without), ...parts.flatMap(withField)];
  }
  if (schema.type === "strict_tuple") {
    const withItem = (item: Schema, i: number) => invalidValuesOf(item).map((value) => valid.with(i, value as never));
    return [[...valid, 1], ...schema.items.flatMap(withItem)];
  }
  if (schema.type === "array") {
    const maxLength =
      ((given.wrapped ?? given).pipe?.at(-1) as { requirement?: number } | undefined)?.requirement ?? Infinity;
    const tooLong = maxLength <= 1_000 ? [Array(maxLength + 1).fill(validValueOf(schema.item))] : [];
    return [...tooLong, ...invalidValuesOf(schema.item).map((item) => [item])];
  }
  const [numbers, strings] = valuesNearBounds(schema);
  return typeof valid === "number" ? numbers : strings.slice(-1);
}

/** Returns a small value that a schema accepts, without its optional fields. */
function validValueOf(given: Schema): unknown {
  const schema = unwrap(given);
  if (schema.type === "array") return [];
  if (schema.type === "strict_tuple") return schema.items.map(validValueOf);
  if (schema.type === "strict_object") {
    const required = Object.entries(schema.entries).filter(([, { type }]) => !/optional|nullish/.test(type));
    return Object.fromEntries(required.map(([key, part]) => [key, validValueOf(part)]));
  }
  const { literal } = schema as { literal?: unknown };
  const candidates = [...SIMPLE_VALUES, ...valuesNearBounds(schema)[0], schema.options?.[0], literal];
  const index = candidates.findIndex((value) => v.is(schema, value));
  if (index < 0) throw new RangeError(`SIMPLE_VALUES has no value that ${schema.message}.`);
  return candidates[index];
}

/** Returns the schema within `optional`, `pipe` or `lazy`. */
function unwrap(schema: Schema): Schema {
  const last = schema.pipe?.findLast(({ kind }) => kind === "schema");
  const inner = schema.wrapped ?? (schema.type === "lazy" ? schema.getter({}) : last);
  return inner === undefined ? schema : unwrap(inner);
}
