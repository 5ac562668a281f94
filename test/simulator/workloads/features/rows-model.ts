/** The steps that calls run on the rows of an actor, and a model of these rows: a plain Map, without pages or saves. */

import { type ActorContext, defineActor } from "../../../../src/features/actors/definition.ts";
import type { ListRowsOptions } from "../../../../src/features/actors/rows.ts";
import { Rejection } from "../../../../src/machine/typed/definition.ts";
import type { Prng } from "../../engine/prng.ts";

export type Step =
  | { readonly type: "get" | "delete"; readonly key: string }
  | { readonly type: "set"; readonly key: string; readonly tag: string; readonly length: number }
  | { readonly type: "list"; readonly prefix: string; readonly options: ListRowsOptions }
  | { readonly type: "size" | "destroy" | "refuse" };

/** The result of a call: its number, and one text for what each step has seen. */
export type Report = readonly [call: number, seen: string];

export type ModelRows = ReadonlyMap<string, string>;

/** UTF-8 and JavaScript sort the last two of these differently. */
const LETTERS = ["a", "b", "c", "\ue000", "😀"];
/** A page holds a few of these values, or only the last one. */
const LENGTHS = [0, 0, 300, 300, 700, 2_500];
const MAX_STEPS = 5;

/** Returns a short text that tells all values of a run apart. */
const describe = (value: unknown): string =>
  typeof value === "string" ? `${value.trimEnd()}:${value.length}` : `${value}`;

export const describeRows = (rows: Iterable<readonly [string, unknown]>): string =>
  Array.from(rows, ([key, value]) => `${key}=${describe(value)}`).join();

export const sortRows = (rows: ModelRows): [string, string][] => [...rows].sort(([a], [b]) => (a < b ? -1 : 1));

export function createSteps(prng: Prng, call: number, mayWrite: boolean): Step[] {
  const keyOf = (length: number): string => Array.from({ length }, () => prng.pick(LETTERS)).join("");
  const bound = (): string | undefined => (prng.chance(0.3) ? keyOf(2) : undefined);
  const steps = Array.from({ length: 1 + prng.below(MAX_STEPS) }, (_, i): Step => {
    const key = keyOf(prng.chance(0.2) ? 1 : 2);
    const choice = prng.between(0, mayWrite ? 1 : 0.3);
    if (choice < 0.15) return { type: "get", key };
    if (choice < 0.2) return { type: "size" };
    if (choice <= 0.3) {
      const options = { after: bound(), before: bound(), reverse: prng.chance(0.5), limit: prng.pick([2, 100]) };
      return { type: "list", prefix: keyOf(prng.below(2)), options };
    }
    if (choice < 0.8) return { type: "set", key, tag: `${call}.${i}`, length: prng.pick(LENGTHS) };
    if (choice < 0.96) return { type: "delete", key };
    return { type: choice < 0.985 ? "refuse" : "destroy" };
  });
  // A method must not set rows after `destroy`.
  return steps.sort((a, b) => Number(a.type === "destroy") - Number(b.type === "destroy"));
}

function runSteps({ rows, destroy }: ActorContext<object>, call: number, steps: readonly Step[]): Report {
  const run = (step: Step): unknown => {
    if (step.type === "get") return describe(rows.get(step.key));
    if (step.type === "set") return rows.set(step.key, step.tag.padEnd(step.length));
    if (step.type === "delete") return rows.delete(step.key);
    if (step.type === "list") return describeRows(rows.list(step.prefix, step.options));
    if (step.type === "size") return rows.size;
    if (step.type === "destroy") return destroy();
    throw new Rejection("REFUSED");
  };
  return [call, steps.map(run).join(" ")];
}

/** Returns the rows after the steps, and what the steps see. Null if the call is refused. */
export function runOnModel(before: ModelRows, steps: readonly Step[]): { rows: ModelRows; seen: string } | null {
  if (steps.some(({ type }) => type === "refuse")) return null;
  const rows = new Map(before);
  const run = (step: Step): unknown => {
    if (step.type === "get") return describe(rows.get(step.key));
    if (step.type === "set") return void rows.set(step.key, step.tag.padEnd(step.length));
    if (step.type === "delete") return rows.delete(step.key);
    if (step.type !== "list") return step.type === "size" ? rows.size : undefined;
    const { after = null, before = null, reverse, limit } = step.options;
    const isInRange = (key: string) => (after === null || key > after) && (before === null || key < before);
    const found = sortRows(rows).filter(([key]) => key.startsWith(step.prefix) && isInRange(key));
    return describeRows((reverse === true ? found.reverse() : found).slice(0, limit));
  };
  const seen = steps.map(run).join(" ");
  return { rows: steps.some(({ type }) => type === "destroy") ? new Map() : rows, seen };
}

/** @param idleAfterMs a short time causes many loads */
export const defineLedger = (idleAfterMs: number) =>
  defineActor({
    name: "ledger",
    state: () => ({}),
    idleAfterMs,
    interleave: ["peek"],
    methods: { run: runSteps, peek: runSteps },
  });
