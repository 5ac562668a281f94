/**
 * Clients of two state machines with objects, arrays, Maps and Sets. Commands get a draft of the state, which must
 * behave exactly like plain values. A rejected command must leave no trace.
 */

import { defineMachine, Rejection, type StandardSchema } from "../../../../src/machine/typed/definition.ts";
import { hasCode } from "../../../../src/platform/errors.ts";
import type { CreateFeatureWorkload } from "./feature.ts";

interface Item {
  count: number;
}

interface State {
  readonly map: Map<number, Item>;
  readonly set: Set<number>;
  readonly array: Item[];
  readonly object: Record<string, Item | bigint>;
  /** Copies of the collections. */
  copies: readonly unknown[];
}

const KEYS = 5;
const MAX_STEPS = 8;
const REJECTED_SHARE = 0.15;

const createState = (): State => ({ map: new Map(), set: new Set(), array: [], object: {}, copies: [] });

function collect(collection: { forEach(visit: (value: unknown) => void): void }): unknown[] {
  const values: unknown[] = [];
  collection.forEach((value) => void values.push(format(value)));
  return values;
}

/**
 * Replacements for the methods of `Set` that Node 20 lacks. Drafts always have these methods, but the plain sets to
 * which they are compared lack them on Node 20.
 */
const SET_OPERATIONS = {
  union: (a, b) => [...new Set([...a, ...b])],
  intersection: (a, b) => a.filter((member) => b.includes(member)),
  difference: (a, b) => a.filter((member) => !b.includes(member)),
  symmetricDifference: (a, b) => [...a, ...b].filter((member) => a.includes(member) !== b.includes(member)),
  isSubsetOf: (a, b) => a.every((member) => b.includes(member)),
  isSupersetOf: (a, b) => b.every((member) => a.includes(member)),
  isDisjointFrom: (a, b) => !a.some((member) => b.includes(member)),
} as const satisfies Record<string, (a: number[], b: number[]) => number[] | boolean>;

const combineSets = ({ set }: State, key: number): unknown[] =>
  (Object.keys(SET_OPERATIONS) as (keyof typeof SET_OPERATIONS)[]).map((name) => {
    const other = [key, key + 1];
    // Node 20 does not have these methods.
    const method: ((other: Set<number>) => Set<number> | boolean) | undefined = Reflect.get(set, name);
    const result = method?.call(set, new Set(other)) ?? SET_OPERATIONS[name]([...set], other);
    return typeof result === "boolean" ? result : [...result].sort();
  });

const increment = (item: Item | bigint | undefined): number => (typeof item === "object" ? ++item.count : 0);

const STEPS: readonly ((state: State, key: number) => unknown)[] = [
  ({ map }, key) => map.set(key, { count: key }).size,
  ({ map }, key) => map.set(key + 1, { count: 0 }).has(key),
  ({ map }, key) => map.delete(key),
  ({ map }, key) => increment(map.get(key)),
  ({ map }) => [[...map.values()].map(increment), [...map.keys()], collect(map)],
  ({ map }, key) => key === 0 && map.clear(),
  ({ set }, key) => set.add(key).size,
  ({ set }, key) => set.add(key + 1).has(key),
  ({ set }, key) => set.delete(key),
  ({ set }) => [[...set.keys()], [...set.entries()], collect(set)],
  ({ set }, key) => key === 0 && set.clear(),
  combineSets,
  ({ array }, key) => array.length < KEYS && array.push({ count: key }),
  ({ array }, key) => array.splice(key, 1),
  ({ array }, key) => increment(array[key]),
  ({ array }) => array.sort((a, b) => a.count - b.count).reverse(),
  ({ object }, key) => Object.assign(object, { [`k${key}`]: key === 0 ? 2n ** 70n : { count: key } }),
  ({ object }, key) => delete object[`k${key}`],
  ({ object }, key) => [increment(object[`k${key}`]), `k${key}` in object],
  // Moves an item from one collection to another.
  ({ array, map }, key) => {
    const item = array.shift();
    return item !== undefined && map.set(key, item).size;
  },
  (state) => {
    state.copies = [new Set(state.set), [...state.map.keys()]];
  },
];

/** Formats a value so that the order of the members of Maps and Sets shows. */
const format = (value: unknown): string =>
  JSON.stringify(value ?? null, (_, one: unknown) =>
    one instanceof Map || one instanceof Set ? [...one] : typeof one === "bigint" ? `${one}n` : one,
  );

interface Steps {
  /** The position in `STEPS`, and the key. */
  readonly steps: readonly (readonly [step: number, key: number])[];
  readonly isRejected: boolean;
}

const runSteps = (state: State, { steps }: Steps): string[] =>
  steps.map(([step, key]) => format(STEPS[step]?.(state, key)));

const stepsSchema: StandardSchema<Steps> = {
  "~standard": {
    version: 1,
    vendor: "simulation",
    validate: (value) =>
      (value as Steps).steps.length > 0
        ? { value: value as Steps }
        : { issues: [{ message: "empty", path: ["steps"] }] },
  },
};

const definition = {
  version: 1,
  state: createState,
  args: { run: stepsSchema },
  commands: {
    run(state: State, args: Steps) {
      const results = runSteps(state, args);
      if (args.isRejected) throw new Rejection("REJECTED");
      // Returns the draft itself, to test results that contain drafts.
      return { results, state };
    },
  },
  queries: { state: (state: State) => state },
};

const DRAFT_MACHINES = [defineMachine({ ...definition, name: "drafts" })] as const;

export const createDraftWorkload: CreateFeatureWorkload = ({ log, report }) => {
  for (const { name } of DRAFT_MACHINES) {
    const plain = createState();
    log.on(name, (event, replica) => {
      if (event.type !== "command") return;
      const args = event.args as Steps;
      const compare = (what: string, actual: unknown, expected: unknown): void => {
        if (format(actual) === format(expected)) return;
        const invariant = args.isRejected ? "command-atomic" : "drafts-exact";
        report(invariant, `after ${format(args)}, the ${what} is ${format(actual)} instead of ${format(expected)}`);
      };
      if (!args.isRejected) {
        const { result } = event;
        compare("result", result.type === "done" ? result.value : result, {
          results: runSteps(plain, args),
          state: plain,
        });
      }
      compare("state", replica.query("state"), plain);
    });
  }

  return {
    machines: DRAFT_MACHINES,
    work: async ({ client, prng }) => {
      const length = prng.below(MAX_STEPS);
      const steps = Array.from({ length }, () => [prng.below(STEPS.length), prng.below(KEYS)] as const);
      const isRejected = prng.chance(REJECTED_SHARE);
      try {
        await client.machine(prng.pick(DRAFT_MACHINES)).run({ steps, isRejected });
        if (length === 0 || isRejected) report("command-atomic", "a command succeeds that has to be rejected");
      } catch (error) {
        if (length === 0 ? !hasCode(error, "INVALID_ARGUMENT") : !(error instanceof Rejection)) throw error;
      }
    },
  };
};
