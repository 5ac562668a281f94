/** `defineActor` defines a type of virtual actors by its state and its methods. */

import type { CallOptions } from "../../client/options.ts";
import type { SubscribeOptions, Subscription } from "../../client/topics.ts";
import type { StandardSchema } from "../../machine/typed/definition.ts";
import { type ConclaveError, invalidArgument } from "../../platform/errors.ts";
import { MAX_TOPIC_LENGTH } from "../../platform/limits.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import type { GetMachine } from "./machine-calls.ts";

/**
 * Defines a type of virtual actors. Each actor of the type has an id and a state of its own. It runs in one process at a time.
 *
 * @example
 * ```ts
 * import { defineActor } from "conclave/client";
 * import { testCluster } from "conclave/testing";
 *
 * const cart = defineActor({
 *   name: "cart",
 *   state: () => ({ items: new Map<string, number>() }),
 *   methods: {
 *     add({ state }, item: string, count: number) {
 *       state.items.set(item, (state.items.get(item) ?? 0) + count);
 *       return state.items.size;
 *     },
 *   },
 * });
 * await using cluster = await testCluster({ actors: [cart] });
 * console.log(await cluster.client.actor(cart, "ann").add("tea", 2)); // 1
 * ```
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if a name is invalid or unknown
 */
export function defineActor<State extends object, M extends ActorMethods<State>>(
  options: ActorOptions<State, M>,
): Actor<State, M> {
  checkOptions<AnyActor>("defineActor", options, ACTOR_OPTIONS);
  const {
    name,
    version = 1,
    methods,
    interleave = [],
    args = {},
    idleAfterMs = 1,
    maxRunMs = 1,
    maxCloseMs = 0,
  } = options;
  const invalid = (why: string): ConclaveError => invalidArgument(`The type of actors "${name}" ${why}.`);
  if (!ACTOR_NAME.test(name)) {
    throw invalid('needs a name that starts with a letter and has at most 63 letters, digits, "-" and "_"');
  }
  if (!Number.isInteger(version) || version < 1 || version >= MAX_VERSION) {
    throw invalid("needs a whole number from 1 on as its version");
  }
  if (options.downgrade !== undefined && (version === 1 || options.upgrade === undefined)) {
    throw invalid("needs an `upgrade` and a `version` from 2 on for its `downgrade`");
  }
  if (!(idleAfterMs >= 0)) throw invalid("needs an `idleAfterMs` of at least 0");
  if (!(maxCloseMs >= 0)) throw invalid("needs a `maxCloseMs` of at least 0");
  if (!(maxRunMs > 0)) throw invalid("needs a `maxRunMs` above 0");
  for (const method of Object.keys(methods)) {
    if (RESERVED_NAMES.includes(method)) throw invalid(`can't have a method named "${method}"`);
  }
  for (const [option, names] of Object.entries({
    interleave,
    private: options.private ?? [],
    args: Object.keys(args),
  })) {
    const unknown = names.find((method) => !Object.hasOwn(methods, method));
    if (unknown !== undefined) throw invalid(`has "${unknown}" in "${option}", but no such method`);
  }
  return options;
}

/** Returns the name of an actor, such as `room/lobby`. @throws ConclaveError `INVALID_ARGUMENT` */
export function nameOfActor<State, M>(definition: Actor<State, M>, id: string): string {
  const { name: type, methods }: Partial<Actor<State, M>> = definition ?? {};
  if (typeof type !== "string" || typeof methods !== "object" || methods === null || Array.isArray(methods)) {
    throw invalidArgument('A type of actors must have a name and methods: { name: "room", methods: { say: null } }.');
  }
  const maxIdLength = MAX_TOPIC_LENGTH - `${type}/`.length;
  if (typeof id !== "string" || id === "" || id.length > maxIdLength || !id.isWellFormed()) {
    throw invalidArgument(`The id of an actor must be a valid string with 1 to ${maxIdLength} characters.`);
  }
  return `${type}/${id}`;
}

const ACTOR_NAME = /^[A-Za-z][A-Za-z0-9_-]{0,62}$/;
const MAX_VERSION = 2 ** 31;
/** Names that a method can't have, because they mean something else on the client's object. */
const RESERVED_NAMES = ["subscribe", "then", "constructor", "__proto__"];

/** The options of `defineActor`. */
export interface ActorOptions<State, M> {
  /** The name of the type in the cluster: a letter, then up to 62 letters, digits, "-" and "_". */
  readonly name: string;
  /** A whole number; increase it when the state has another structure. Default 1. */
  readonly version?: number;
  /**
   * Returns the state of an actor that has saved none: an object, array, `Map` or `Set`. It may contain these, text, numbers,
   * `bigint`, `Date` and typed arrays. It is called for each call, until one changes the state.
   */
  readonly state: () => State;
  /** Converts the state that an earlier version has saved. It runs each time the actor wakes, until a call changes the state. */
  readonly upgrade?: (old: never, version: number) => NoInfer<State>;
  /**
   * Converts a copy of the state for the version before this one. Each save then has both states, so processes of both
   * versions can run the actors, and a deployment can be rolled back.
   */
  readonly downgrade?: (state: NoInfer<State>) => object;
  /**
   * Functions of a context and the arguments of the call. They may be asynchronous, and do anything; `async *` streams its
   * items to the caller. Any other method runs again if its process has crashed, or lost the actor, before the changes were saved.
   */
  readonly methods: M;
  /**
   * Methods that run at once, even while another call is handled. They get a copy of the state as it was saved last, and can't
   * change it.
   */
  readonly interleave?: readonly (keyof NoInfer<M> & string)[];
  /** Methods that only `schedule` and other actors can call. Clients get `FORBIDDEN`. */
  readonly private?: readonly (keyof NoInfer<M> & string)[];
  /**
   * Schemas for the lists of arguments, by the name of the method, such as `{ say: v.tuple([v.string()]) }`. The process
   * that runs the actor checks each call that is not scheduled, and passes the output of the schema to the method.
   */
  readonly args?: { readonly [_ in keyof NoInfer<M>]?: StandardSchema<unknown, readonly unknown[]> };
  /** An actor without calls for this time leaves the memory, until the next call or timer. Default 60,000 ms. */
  readonly idleAfterMs?: number;
  /**
   * A method that runs for longer is aborted, and fails with `TIMEOUT`; one that streams has this time for each item.
   * Default: 30,000 ms, or the `timeoutMs` of the call if that is longer, for a user with a token up to 5 minutes.
   */
  readonly maxRunMs?: number;
  /**
   * `close()` waits this long for the methods that run. Then they are aborted, and run again in another process.
   * Default: it waits until they end.
   */
  readonly maxCloseMs?: number;
  /** The `zone` of the processes that run these actors, as long as there are any. */
  readonly prefer?: string;
}

/** The first argument of each method. */
export interface ActorContext<State = unknown> {
  /** The id of this actor, such as `lobby`. */
  readonly id: string;
  /**
   * The subject of the caller's secret, which the cluster has verified; for a limited secret without one, its id. Null for
   * other secrets, and for scheduled and one-way calls. If another actor calls, it is that of the process which runs that actor.
   */
  readonly caller: string | null;
  /**
   * A copy of the state for this call. Saved when the method returns, if it has changed: an object that it contains twice
   * becomes two. Changes have no effect if the method throws, or after it has returned.
   */
  state: State;
  /**
   * Aborted if the caller cancels or gives up, after `maxRunMs`, by `client.actors.abort`, and before another process
   * can run this actor. The method should then stop: its changes are undone, and the actor continues without it. Check
   * `signal.aborted` before each step: it reads the clock, while the `abort` event is late after a pause of the process.
   */
  readonly signal: AbortSignal;
  /** A fencing token: larger than that of every process that has run this actor before. */
  readonly fencingToken: number;
  /** Sends a message to the subscribers of this actor, once the state is saved. */
  broadcast(message: unknown): void;
  /**
   * Calls a method of this actor at a time of day, even if all processes have restarted by then. `at` is a `Date`, or milliseconds
   * since 1970. The scheduled call is saved with the state. If the method throws, it is called again after a growing delay. Returns an id for `cancel`.
   */
  schedule(at: { valueOf(): number }, method: string, ...args: readonly unknown[]): string;
  /** Cancels a scheduled call. False if there is none with this id. */
  cancel(id: string): boolean;
  /** Deletes the state and the scheduled calls when the method returns. The next call starts with a new state. */
  destroy(): void;
  /**
   * Returns another actor. Calls through it fail with `CALL_CYCLE` instead of a deadlock, and wait no longer than the
   * caller of this method. If this method runs again and makes the same calls, each of them takes effect once. They are not
   * undone if this method fails afterwards: for a transfer, use `send`.
   */
  actor<OtherState, M>(definition: Actor<OtherState, M>, id: string, options?: CallOptions): ActorClient<M>;
  /**
   * Returns an actor for one-way calls, as in `send(account, to).add(10)`. Such a call is saved with the state, so it is
   * not sent if this method throws. It then takes effect once, after the earlier ones of this actor to the same one. If
   * its method throws, it is called again after a growing delay, and later calls do not wait for that.
   */
  send<OtherState, M>(definition: Actor<OtherState, M>, id: string): OneWayClient<M>;
  /**
   * Returns a state machine, as `client.machine` does. Its calls wait until `signal` is aborted. A command is not undone if this
   * method fails, and is applied again if this method runs again: pass an id by which it recognizes a repetition.
   */
  readonly machine: GetMachine;
}

/** The methods of an actor for one-way calls. */
export type OneWayClient<M> = {
  readonly [K in keyof M]: M[K] extends (context: never, ...args: infer Args) => unknown
    ? (...args: Args) => void
    : never;
};

export type ActorMethods<State> = Readonly<Record<string, (context: ActorContext<State>, ...args: never[]) => unknown>>;

/** A type of actors, as returned by `defineActor`. */
export interface Actor<State, M> extends ActorOptions<State, M> {
  /** Carries only the type, and is never set. */
  readonly stateType?: State;
}

/** Any type of actors. */
export type AnyActor = Omit<
  Actor<never, Readonly<Record<string, unknown>>>,
  "state" | "upgrade" | "downgrade" | "stateType" | "interleave" | "private"
> & {
  readonly state: () => object;
  readonly upgrade?: (old: never, version: number) => object;
  readonly downgrade?: (state: never) => object;
  readonly interleave?: readonly string[];
  readonly private?: readonly string[];
};

export const ACTOR_OPTIONS: OptionTypes<AnyActor> = {
  name: "string",
  version: "number?",
  state: "function",
  upgrade: "function?",
  downgrade: "function?",
  methods: "object",
  interleave: "string[]?",
  private: "string[]?",
  args: "object?",
  idleAfterMs: "number?",
  maxRunMs: "number?",
  maxCloseMs: "number?",
  prefer: "string?",
};

/** A method that streams returns its items, and any other one a promise. `never` and `any` extend both types. */
type CallResult<Result> = [Result] extends [AsyncIterable<infer Item>]
  ? [Result] extends [null]
    ? Promise<Result>
    : AsyncIterable<Item>
  : Promise<Result>;

/** The methods of an actor as its callers see them. */
export type ActorClient<M> = {
  readonly [K in keyof M]: M[K] extends (context: never, ...args: infer Args) => infer Result
    ? (...args: Args) => CallResult<Awaited<Result>>
    : never;
} & {
  /** Calls a function for each message that the actor broadcasts, also after it has moved to another process. */
  readonly subscribe: <T = unknown>(
    onMessage: (message: T) => void,
    options?: SubscribeOptions,
  ) => Promise<Subscription>;
};
