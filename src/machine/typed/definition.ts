/**
 * `defineMachine` defines a replicated state machine by its state and plain synchronous functions. Nodes run the
 * definition (`typed-machine.ts`), and clients derive the names and types of its methods from it
 * (`client/machine-client.ts`).
 */

import { brandClass } from "../../platform/brand.ts";
import type { Metric } from "../../platform/codec/prometheus.ts";
import { type ConclaveError, invalidArgument } from "../../platform/errors.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import type { CommandContext, QueryContext } from "./context.ts";

export type { CommandContext, QueryContext };

/**
 * Defines a replicated state machine.
 *
 * @example
 * ```ts
 * import { defineMachine } from "conclave";
 * import { testCluster } from "conclave/testing";
 *
 * const tally = defineMachine({
 *   name: "tally",
 *   version: 1,
 *   state: () => ({ sum: 0 }),
 *   commands: { add: (state, { by }: { by: number }) => (state.sum += by) },
 *   queries: { sum: (state) => state.sum },
 * });
 * await using cluster = await testCluster({ machines: [tally] });
 * await cluster.client.machine(tally).add({ by: 2 });
 * console.log(await cluster.client.machine(tally).sum()); // 2
 * ```
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if a name is invalid or unknown, or an upgrade does not fit the previous
 * version
 */
export function defineMachine<
  State,
  C extends CommandFunctions<State, Change>,
  Q extends QueryFunctions<State>,
  A extends Schemas,
  Change = never,
  Old = unknown,
>(
  options: MachineOptions<State, Change, C, Q, A, NoInfer<Old>> &
    KnownSchemas<C, Q, A> &
    CompatibleUpgrade<NoInfer<C>, NoInfer<Q>, Old>,
): Machine<State, Change, C, Q, A> {
  checkOptions<AnyMachine>("defineMachine", options, MACHINE_OPTIONS);
  const { name, version, commands, queries = {} as Q, timerCommands = [], args = {}, key } = options;
  if (!MACHINE_NAME.test(name)) {
    throw invalid(name, 'needs a name that starts with a letter and has at most 63 letters, digits, "-" and "_"');
  }
  if (name === "keys") throw invalid(name, "needs another name, because metrics use this one for the key-value store");
  if (!Number.isInteger(version) || version < 1 || version > 2 ** 31) {
    throw invalid(name, "needs a whole number from 1 on as its version");
  }
  for (const method of [...Object.keys(commands), ...Object.keys(queries)]) {
    if (RESERVED_NAMES.includes(method)) throw invalid(name, `can't have a command or query named "${method}"`);
    if (Object.hasOwn(commands, method) && Object.hasOwn(queries, method)) {
      throw invalid(name, `has both a command and a query named "${method}"`);
    }
  }
  for (const method of Object.keys(args)) {
    if (!Object.hasOwn(commands, method) && !Object.hasOwn(queries, method)) {
      throw invalid(name, `has a schema in "args" for "${method}", but no such command or query`);
    }
  }
  for (const method of timerCommands) {
    if (!Object.hasOwn(commands, method))
      throw invalid(name, `has "${method}" in "timerCommands", but no such command`);
  }
  if (key === "" || key === "__proto__") throw invalid(name, `can't use "${key}" as its key`);
  if (options.upgrade !== undefined) {
    checkUpgrade(options, options.upgrade);
    checkKeptOptions(options, options.upgrade.from);
  } else if (options.downgrade !== undefined)
    throw invalid(name, 'has a "downgrade", but no "upgrade" that names the previous version');
  return { ...options, queries };
}

export const MACHINE_NAME = /^[A-Za-z][A-Za-z0-9_-]{0,62}$/;
/** Names that a command or query can't have, because they have another meaning on the result of `client.machine`. */
const RESERVED_NAMES = ["changes", "then", "constructor", "__proto__"];

/** @throws ConclaveError `INVALID_ARGUMENT` if programs of the previous version could no longer call the machine */
function checkUpgrade({ name, version, key, commands, queries = {} }: AnyMachine, upgrade: Upgrade<unknown>): void {
  const { from, removed = [] } = upgrade;
  if (from.name !== name || from.version >= version) throw invalid(name, "can only upgrade an older version of itself");
  if (from.key !== key) {
    throw invalid(name, "must have the same key in all versions, because programs of several versions call it");
  }
  for (const [kind, before, now] of [
    ["command", from.commands, commands],
    ["query", from.queries ?? {}, queries],
  ] as const) {
    const missing = Object.keys(before).find((method) => !Object.hasOwn(now, method) && !removed.includes(method));
    if (missing === undefined) continue;
    throw invalid(
      name,
      `has no ${kind} "${missing}" in version ${version}, but programs with version ${from.version} may still call it. Keep it, or list it in "upgrade.removed" when no program calls it any longer`,
    );
  }
}

/** @throws ConclaveError `INVALID_ARGUMENT` if an option of the previous version was lost, or copied, by accident */
function checkKeptOptions(next: AnyMachine, from: AnyMachine): void {
  const { name, version, commands, queries = {}, args = {} } = next;
  const lost = (what: string, option: string): ConclaveError =>
    invalid(
      name,
      `has lost ${what} in version ${version}. Copy it from version ${from.version}, or drop it on purpose with \`${option}\``,
    );
  for (const [method, schema] of Object.entries(from.args ?? {})) {
    const isKept = Object.hasOwn(commands, method) || Object.hasOwn(queries, method);
    if (!isKept || schema === undefined || Object.hasOwn(args, method)) continue;
    throw lost(`the schema of "${method}"`, `args: { ${method}: undefined }`);
  }
  for (const option of ["changes", "timerCommands"] as const) {
    if (from[option] !== undefined && !Object.hasOwn(next, option)) throw lost(`"${option}"`, `${option}: undefined`);
  }
  for (const option of ["snapshot", "downgrade"] as const) {
    if (next[option] === undefined || next[option] !== from[option]) continue;
    throw invalid(
      name,
      `has the "${option}" of version ${from.version} in version ${version}. Define one for the new state, or set it to undefined`,
    );
  }
}

const invalid = (name: string, why: string): ConclaveError => invalidArgument(`The machine "${name}" ${why}.`);

/** The options of `defineMachine`. */
export interface MachineOptions<State, Change, C, Q, A, Old = never> {
  /** The name of the machine in the cluster: a letter, then up to 62 letters, digits, "-" and "_". */
  readonly name: string;
  /** A whole number from 1 on. Increase it whenever commands behave differently or the state has another structure. */
  readonly version: number;
  /**
   * Returns the initial state: an object, array, `Map` or `Set`. It can contain further objects, arrays, Maps and Sets,
   * and strings, numbers, `bigint`, `Date` and typed arrays.
   */
  readonly state: () => State;
  readonly commands: C;
  readonly queries?: Q;
  /**
   * The names of commands that are only for `CommandContext.setTimer` and `attach`. Clients can't call these commands.
   */
  readonly timerCommands?: readonly string[] | undefined;
  /** The changes that commands emit, see `defineChanges`. */
  readonly changes?: Changes<Change> | undefined;
  /**
   * Schemas for the arguments, by the name of the command or query. The client validates the arguments, and sends them
   * as they were passed. Nodes validate them again, and call the function with the output of the schema. A schema must
   * therefore be synchronous and deterministic, and must not change the argument that `key` names. Calls by timers and
   * leases are not validated.
   */
  readonly args?: A;
  /**
   * The name of the argument that says which part of the machine a call uses, such as `"room"`. Traces show its value.
   */
  readonly key?: string;
  /** A custom format of the state in snapshots. By default, it is encoded as plain values. */
  readonly snapshot?: SnapshotFormat<NoInfer<State>> | undefined;
  /**
   * Converts the state of the previous version. Without it, a cluster that runs an older version can't change to this
   * one.
   */
  readonly upgrade?: Upgrade<State, Old>;
  /**
   * Converts a copy of the state back for the previous version. It lets `cluster.pinMachine` take the cluster back to
   * that version, so that a deployment can be rolled back. Unlike the other functions, it can be added and removed
   * without a new `version`.
   */
  readonly downgrade?: ((state: NoInfer<State>) => object) | undefined;
  /**
   * Returns metrics of the state for the page `/metrics`. It must be fast. It gets the real state and not a draft, and
   * must not change it.
   *
   * @internal
   */
  metrics?(state: NoInfer<State>): readonly Metric[];
  /**
   * Returns the name to which a `key` belongs, and its parts of the state, which are not drafts. Each name then has a
   * share of the quota. By default, the machine has one share.
   *
   * @internal
   */
  shareOf?(state: NoInfer<State>, key: string): StateShare;
  /**
   * Declares that commands never change binary data or dates in place. Commands can then read and store such values
   * without a copy.
   *
   * @internal
   */
  readonly sharesLeaves?: boolean;
  /**
   * The state is an instance of `Tables`, which commands change without a draft. Each name in it has a share of the
   * quota.
   *
   * @internal
   */
  readonly hasTables?: boolean;
}

/** @internal See `MachineOptions.shareOf`. */
export interface StateShare {
  readonly name: string;
  readonly parts: readonly unknown[];
}

/** A command: changes the state, and may return a plain value. */
type CommandFunction<State, Change> = (state: State, args: never, context: CommandContext<Change>) => unknown;
/** A query: reads the state, and returns a plain value. */
type QueryFunction<State> = (state: State, args: never, context: QueryContext) => unknown;

/**
 * Throw this in a command of a machine, or in a method of an actor, to refuse the call. The state does not change, and
 * the caller gets a `Rejection` with the same code, details and message. An ordinary error counts as a bug, and reaches
 * the caller as `MACHINE_FAILED` or `ACTOR_FAILED`.
 *
 * @example
 * ```ts
 * import { defineMachine, Rejection } from "conclave";
 * import { testCluster } from "conclave/testing";
 *
 * const till = defineMachine({
 *   name: "till",
 *   version: 1,
 *   state: () => ({ left: 10 }),
 *   commands: {
 *     take(state, amount: number) {
 *       state.left -= amount;
 *       if (state.left < 0) throw new Rejection("NOT_ENOUGH"); // Nothing has changed.
 *     },
 *   },
 * });
 * await using cluster = await testCluster({ machines: [till] });
 * try {
 *   await cluster.client.machine(till).take(11);
 * } catch (error) {
 *   if (error instanceof Rejection) console.log(error.code); // NOT_ENOUGH
 * }
 * ```
 */
export class Rejection extends Error {
  override readonly name = "Rejection";
  readonly code: string;
  readonly details: unknown;

  static {
    brandClass(Rejection, "Rejection");
  }

  constructor(code: string, details?: unknown, message = code) {
    super(message);
    this.code = code;
    this.details = details;
  }
}

/** The type of the changes that a machine emits, and how many of them the cluster keeps for later subscribers. */
export interface Changes<Change> {
  readonly maxCount: number;
  readonly maxBytes: number;
  /** Never set. It only lets TypeScript infer the type of the changes. */
  readonly change?: Change;
}

/**
 * Declares the type of the changes that a machine emits. The cluster keeps the latest 10,000 changes, or 8 MiB of them,
 * unless `bounds` says otherwise. Every node must use the same bounds: change them only with a new `version`.
 *
 * @example
 * ```ts
 * import { defineChanges, defineMachine } from "conclave";
 *
 * const chat = defineMachine({
 *   name: "chat",
 *   version: 1,
 *   state: () => ({}),
 *   changes: defineChanges<{ text: string }>(),
 *   commands: { say: (_, text: string, context) => context.emit({ text }) },
 * });
 * ```
 */
export const defineChanges = <Change>(
  bounds: { readonly maxCount?: number; readonly maxBytes?: number } = {},
): Changes<Change> => {
  checkOptions("defineChanges", bounds, { maxCount: "number?", maxBytes: "number?" });
  const { maxCount = 10_000, maxBytes = 8 * 1024 * 1024 } = bounds;
  return { maxCount, maxBytes };
};

/**
 * Converts the state of the previous version. Nodes run the old version until every member supports the new one, and
 * then change to it at the same entry of the log. Therefore the new definition contains the old one.
 *
 * During a deployment, programs of both versions call the machine, whichever version is active. So a command or query
 * that keeps its name has to accept the arguments of both versions, and return what both expect. Otherwise give it a
 * new name, and keep the old one until no program calls it any longer. The compiler checks that the old version accepts
 * the calls of programs with the new version.
 */
export interface Upgrade<State, Old = never> {
  /** The definition of the previous version. */
  readonly from: AnyMachine;
  /** Returns the new state. Receives a copy of the old one. */
  readonly state: (old: Old) => State;
  /** Commands and queries that the new version no longer has. Programs and timers must no longer call them. */
  readonly removed?: readonly string[];
}

/**
 * A custom format of a machine's state in snapshots, for example to make them smaller. The node blocks while it saves
 * or loads the whole state. To change the format, increase the version of the machine.
 */
export interface SnapshotFormat<State> {
  /** Encodes the state. Equal states must give equal bytes, because replicas compare them. */
  save(state: State): Uint8Array;
  /** Decodes the state. The result must equal the state that was saved, or the replicas disagree about its size. */
  load(bytes: Uint8Array): State;
}

/** The interface of Standard Schema (standardschema.dev), which valibot, zod, arktype and others implement. */
export interface StandardSchema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly version: 1;
    readonly vendor: string;
    readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

type SchemaResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: readonly SchemaIssue[] };

export interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/**
 * The definition of a machine, as returned by `defineMachine`. Pass it to `join` on nodes, and to `client.machine` on
 * clients.
 */
export interface Machine<State, Change, C, Q, A>
  // Omits the options that fit only this version's state, so that the next version can start with `...previous`.
  extends Omit<MachineOptions<State, Change, C, Q, A>, "snapshot" | "upgrade" | "downgrade"> {
  readonly queries: Q;
}

/** A machine of any type, for functions that accept every machine. */
export interface AnyMachine {
  readonly name: string;
  readonly version: number;
  readonly state: () => unknown;
  readonly commands: Readonly<Record<string, (state: never, args: never, context: never) => unknown>>;
  readonly queries?: Readonly<Record<string, (state: never, args: never, context: never) => unknown>>;
  readonly timerCommands?: readonly string[] | undefined;
  readonly changes?: Changes<unknown> | undefined;
  readonly args?: Schemas;
  readonly key?: string;
  readonly snapshot?: SnapshotFormat<unknown> | undefined;
  readonly upgrade?: Upgrade<unknown>;
  readonly downgrade?: ((state: never) => object) | undefined;
  /** @internal */
  metrics?(state: never): readonly Metric[];
  /** @internal */
  shareOf?(state: never, key: string): StateShare;
  /** @internal */
  readonly sharesLeaves?: boolean;
  /** @internal */
  readonly hasTables?: boolean;
}

export const MACHINE_OPTIONS: OptionTypes<AnyMachine> = {
  name: "string",
  version: "number",
  state: "function",
  commands: "object",
  queries: "object?",
  timerCommands: "string[]?",
  changes: { maxCount: "number", maxBytes: "number", change: "unknown?" },
  args: "object?",
  key: "string?",
  snapshot: { save: "function", load: "function" },
  upgrade: { from: "object", state: "function", removed: "string[]?" },
  downgrade: "function?",
  metrics: "function?",
  shareOf: "function?",
  sharesLeaves: "boolean?",
  hasTables: "boolean?",
};

type CommandFunctions<State, Change> = Readonly<Record<string, CommandFunction<State, Change>>>;
type QueryFunctions<State> = Readonly<Record<string, QueryFunction<State>>>;
type Schemas = Readonly<Record<string, StandardSchema | undefined>>;

/**
 * `T`, or an empty object if the option was omitted. For an omitted option, TypeScript infers a record with any names.
 */
type OrEmpty<T> = string extends keyof T ? Record<never, never> : T;

/** Allows schemas in `args` only for commands and queries that exist. */
interface KnownSchemas<C, Q, A> {
  readonly args?: Readonly<Record<Exclude<keyof OrEmpty<A>, keyof C | keyof OrEmpty<Q>>, never>>;
}

/**
 * Requires that the previous version accepts the arguments of the new one, and returns results that its callers expect.
 */
interface CompatibleUpgrade<C, Q, Old> {
  readonly upgrade?: {
    readonly from: {
      readonly state: () => Old;
      readonly commands: OldFunctions<OrEmpty<C>>;
      readonly queries?: OldFunctions<OrEmpty<Q>>;
    };
  };
}

type OldFunctions<F> = {
  readonly [K in keyof F]?: (state: never, args: ArgsOf<F[K]>, context: never) => ResultOf<F[K]>;
};

/** The arguments that a caller of method `K` passes: the input of its schema, or else those of the function `F`. */
type CallerArgs<F, A, K> = K extends keyof A
  ? A[K] extends StandardSchema<infer Input, unknown>
    ? Input
    : ArgsOf<F>
  : ArgsOf<F>;
type ArgsOf<F> = F extends (state: never, ...rest: infer Rest) => unknown ? Rest[0] : never;
type ResultOf<F> = F extends (...args: never) => infer Result ? Result : never;

/** A method of the client. A function without parameters for arguments has `never` as their type. */
type Method<Args, Options, Result> = [Args] extends [never]
  ? (args?: undefined, options?: Options) => Promise<Result>
  : undefined extends Args
    ? (args?: Args, options?: Options) => Promise<Result>
    : (args: Args, options?: Options) => Promise<Result>;

/** The commands or queries `F` of a machine as methods of its client. */
export type MethodsOf<F, A, Options> = {
  readonly [K in keyof OrEmpty<F>]: Method<CallerArgs<OrEmpty<F>[K], OrEmpty<A>, K>, Options, ResultOf<OrEmpty<F>[K]>>;
};
