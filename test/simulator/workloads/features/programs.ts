/** The state machines of the simulated nodes: those of the features, and the bank, next to the key-value store. */

import { BUILT_IN_MACHINES } from "../../../../src/features/machines.ts";
import { BATCH_SIZES, type BatchSizes } from "../../../../src/features/queue/machine/batch.ts";
import { queues } from "../../../../src/features/queue/machine/machine.ts";
import { type Context, State } from "../../../../src/features/queue/machine/state.ts";
import type { RawMachine } from "../../../../src/machine/index.ts";
import { type MachineFactory, Machines } from "../../../../src/machine/machines.ts";
import type { AnyMachine } from "../../../../src/machine/typed/definition.ts";
import { bank, NEXT_VERSION, oldBank } from "./bank.ts";
import { brokenRules } from "./queue-commands/state-rules.ts";
import { withShortages } from "./queue-model/shortage.ts";

/** A small history of changes, so that slow subscribers miss some, and snapshots stay small. */
export const MAX_CHANGES = 20;

const limitChanges = (machine: AnyMachine | MachineFactory): AnyMachine | MachineFactory =>
  "create" in machine || machine.changes === undefined
    ? machine
    : { ...machine, changes: { ...machine.changes, maxCount: MAX_CHANGES } };

/** The sizes with which all nodes of a run apply the commands of queues. */
export interface QueueSizes extends BatchSizes {
  /** Replaces `historyBytes` and `failureBytes` unless it is infinite. Memory is then short, although the quota rejects no command. */
  readonly historyBytes: number;
}

export const REAL_SIZES: QueueSizes = { ...BATCH_SIZES, historyBytes: Number.POSITIVE_INFINITY };

function resizeQueues({ historyBytes, ...sizes }: QueueSizes): AnyMachine {
  const resized = {
    ...queues,
    state: () => withShortages(new State(sizes)),
    queries: { ...queues.queries, brokenRules },
  };
  if (historyBytes === Number.POSITIVE_INFINITY) return resized;
  const get = (context: Context, name: string): unknown => {
    const value: unknown =
      name === "historyBytes" || name === "failureBytes" ? historyBytes : Reflect.get(context, name);
    return typeof value === "function" ? value.bind(context) : value;
  };
  const commands = Object.entries(queues.commands).map(([name, run]) => [
    name,
    (state: State, args: never, context: Context) => run(state, args, new Proxy(context, { get })),
  ]);
  return { ...resized, commands: Object.fromEntries(commands) };
}

const createFeatures = (sizes: QueueSizes): (AnyMachine | MachineFactory)[] =>
  BUILT_IN_MACHINES.map((machine) => limitChanges(machine.name === queues.name ? resizeQueues(sizes) : machine));

const hasBank = (machines: readonly AnyMachine[]): boolean => machines.some(({ name }) => name === bank.name);

/**
 * Returns all state machines of a node.
 *
 * @param others the machines of the workloads, or another definition of the bank.
 */
export const createProgram = (
  keyValueStore: RawMachine,
  others: readonly AnyMachine[] = [],
  sizes = REAL_SIZES,
): RawMachine =>
  new Machines(keyValueStore, [...createFeatures(sizes), ...(hasBank(others) ? [] : [bank]), ...others], NEXT_VERSION);

/** Returns the state machines of the release before that of `createProgram`. */
export function createOldProgram(
  keyValueStore: RawMachine,
  others: readonly AnyMachine[],
  sizes: QueueSizes,
): RawMachine {
  const complete = [...createFeatures(sizes), ...others].filter(({ name }) => name !== bank.name);
  return new Machines(keyValueStore, [...complete, oldBank], NEXT_VERSION - 1);
}
