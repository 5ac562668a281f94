/** The client of a browser. It talks only to the server of its web page, which acts for it. */

/// <reference lib="esnext.disposable" preserve="true" />

import { isWellFormed, utf8Length } from "../base/codec/bytes.ts";
import { decodeValue } from "../base/codec/value-codec.ts";
import { ConclaveError, invalidArgument } from "../base/errors.ts";
import { callListener } from "../client/call-listener.ts";
import type { CallOptions, ListOptions, SignalOptions } from "../client/options.ts";
import { createActorProxy } from "../features/actors/by-name.ts";
import type { AnyActor, CalledMethods, MessageOf, Subscribe } from "../features/actors/definition.ts";
import { checkWatchedKey } from "../features/key-value/prefixes.ts";
import type { Change, KeyValueEntry, KeyValuePage } from "../features/key-value/responses.ts";
import { decodeItem, type Value } from "../features/key-value/values.ts";
import { checkWholePage, MAX_WHOLE_LIST } from "../features/shared/whole-list.ts";
import type { Subscription } from "../features/topics/client/listeners.ts";
import { type FromBrowser, MAX_VOLATILE_BYTES, TAB_ID_LENGTH } from "../gateway/protocol.ts";
import { BrowserCalls, encodeArguments } from "./call.ts";
import type { BrowserEnvironment, ConnectionOptions, ConnectionState } from "./connection.ts";
import { type GatewayRequestOptions, GatewayRequests } from "./requests.ts";
import { type BrowserSubscribeOptions, subscribe, type VolatileOptions } from "./subscription.ts";
import { watch } from "./watch.ts";

/**
 * The result of a browser's `actor`, as in `BrowserActor<typeof room>`: the methods that have a schema in `args` and
 * are not private, and two functions.
 */
export type BrowserActor<A extends AnyActor = AnyActor> = PublicMethods<A> & {
  /** Calls a function for each message that the actor broadcasts. With `load`, it first loads the current data. */
  readonly subscribe: Subscribe<
    MessageOf<A>,
    BrowserSubscribeOptions & VolatileOptions & (LoadOptions<PublicMethods<A>> | NoLoad)
  >;
  /**
   * Sends a message, such as the position of a cursor, to `onVolatile` of the other browsers that subscribe to the
   * actor. The actor's definition needs `volatile: true`, and the token has to allow calls. Otherwise the console shows
   * an error. The message is dropped while a browser is offline or behind, under load, and beyond 60 a second for each
   * user.
   *
   * @throws ConclaveError `INVALID_ARGUMENT`; `TOO_LARGE` above 4 KiB
   */
  readonly sendVolatile: (message: unknown) => void;
};

type PublicMethods<A extends AnyActor, Private = NonNullable<A["private"]>[number]> = CalledMethods<
  A["methods"],
  (string extends Private ? never : Private) | Exclude<keyof A["methods"], keyof NonNullable<A["args"]>>
>;

/** The options with which a subscription loads data, for each method that can do that. */
type LoadOptions<Methods> = {
  [Name in keyof Methods]: Methods[Name] extends () => Promise<infer Data>
    ? Load<Name, unknown extends Methods[Name] ? Methods[Name] : Data>
    : never;
}[keyof Methods];

interface Load<Name, Data> {
  /**
   * The name of a method that returns the current data. It is called without arguments when the subscription is active,
   * and again after each gap. `subscribe` resolves after the first result, and by default waits for it indefinitely.
   */
  readonly load: Name;
  /** Gets each result of `load`. `onMessage` then gets exactly the broadcasts that came after that result. */
  readonly onLoad: (data: Data) => void;
}

interface NoLoad {
  readonly load?: undefined;
  readonly onLoad?: undefined;
}

/** Options of `list` in a browser. */
export interface BrowserListOptions extends Omit<ListOptions, "consistency" | "node"> {}

const READ_TIMEOUT_MS = 10_000;
const CALL_TIMEOUT_MS = 30_000;
const CALL_OPTIONS = ["timeoutMs", "signal"];
const SUBSCRIBE_OPTIONS = [...CALL_OPTIONS, "onGap", "onError"];

/**
 * A browser's connection to its server, as returned by `connect` of `conclave/browser`.
 *
 * A request fails with `FORBIDDEN` if neither the token nor a new token allows it. While the browser is not connected,
 * requests wait until their timeout. They fail at once with `SECRET_REQUIRED`, `WRONG_SECRET` or `SECRET_EXPIRED` if the
 * browser gets no valid token.
 */
export class BrowserClient {
  readonly #requests: GatewayRequests;
  readonly #calls: BrowserCalls;
  readonly #environment: BrowserEnvironment;
  readonly #timeoutMs: number | undefined;
  readonly #listeners = new Set<(state: ConnectionState) => void>();
  #tabId: string | undefined;
  readonly #stopListening: (() => void) | undefined;

  /**
   * @internal Use `connect`.
   * @param listen calls its argument when the network might have changed, until its result is called
   */
  constructor(
    options: Omit<ConnectionOptions, "onState"> & { readonly timeoutMs?: number | undefined },
    listen?: (onChange: () => void) => () => void,
  ) {
    const onState = (state: ConnectionState): void => {
      for (const listener of [...this.#listeners]) callListener(listener, state);
    };
    this.#requests = new GatewayRequests({ ...options, onState });
    this.#calls = new BrowserCalls(this.#requests, () => options.environment.random.id());
    this.#environment = options.environment;
    this.#timeoutMs = options.timeoutMs;
    this.#stopListening = listen?.(() => this.#requests.connection.hurry());
  }

  /** @internal With a tag, Vue does not wrap this object in a proxy, through which private fields can't be read. */
  get [Symbol.toStringTag](): string {
    return "BrowserClient";
  }

  /** The state of the connection. In every state but `connected`, the client keeps trying until it is closed. */
  get state(): ConnectionState {
    return this.#requests.connection.state;
  }

  /** The reason why the state is `offline` or `unauthorized`; otherwise null. */
  get error(): ConclaveError | null {
    return this.#requests.connection.error;
  }

  /** Calls a listener with the current `state`, and after each change. Returns a function that removes the listener. */
  on(event: "state", listener: (state: ConnectionState) => void): () => void {
    if (event !== "state") throw invalidArgument(`A page's client has only the event "state", and not "${event}".`);
    const own = (state: ConnectionState): void => listener(state);
    this.#listeners.add(own);
    callListener(own, this.state);
    return () => void this.#listeners.delete(own);
  }

  /** Reads a key. Returns null if it does not exist. The default timeout is 10 seconds. */
  async get<T = unknown>(key: string, options: CallOptions = {}): Promise<KeyValueEntry<NoInfer<T>> | null> {
    checkArguments("get", [key], options, CALL_OPTIONS);
    return decodeItem(await this.#read("get", key, options, (id) => ({ type: "get", id, key })));
  }

  /** Lists the keys with a prefix, in order, as `Client.list` does. The default timeout is 10 seconds. */
  async list<T = unknown>(prefix: string, options: BrowserListOptions = {}): Promise<KeyValuePage<NoInfer<T>>> {
    const { after = "", limit = MAX_WHOLE_LIST } = options ?? {};
    checkArguments("list", [prefix, after], options, [...CALL_OPTIONS, "limit", "after"]);
    const toMessage = (id: number) => ({ type: "list", id, prefix, after, limit }) as const;
    const page: KeyValuePage<Value> = await this.#read("list", prefix + after, options, toMessage);
    checkWholePage(page, options.limit);
    return { ...page, entries: page.entries.map(decodeItem<KeyValueEntry<T>>) };
  }

  /**
   * Yields a `put` for each existing key with a prefix, and then each change. After a gap, such as a lost connection,
   * it yields the puts and deletes that lead to the current values. Changes that belong together have `more: true`,
   * except for the last one.
   *
   * @throws ConclaveError `TOO_LARGE` if the prefix has more than 10,000 keys or 2 MiB; `FORBIDDEN`, `BUSY`, `ABORTED`,
   * `CLOSED`
   */
  watchPrefix<T = unknown>(prefix: string, options: SignalOptions = {}): AsyncIterableIterator<Change<NoInfer<T>>> {
    const check = (): void => checkArguments("watchPrefix", [prefix], options, ["signal"]);
    return watch<T>(this.#requests, { prefix, isExact: false }, options?.signal, check);
  }

  /**
   * Like `watchPrefix`, for one key. The token has to allow only that key.
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the key is empty or ends in "/"; otherwise like `watchPrefix`
   */
  watch<T = unknown>(key: string, options: SignalOptions = {}): AsyncIterableIterator<Change<NoInfer<T>>> {
    return watch<T>(this.#requests, { prefix: key, isExact: true }, options?.signal, () => {
      checkArguments("watch", [key], options, ["signal"]);
      checkWatchedKey(key);
    });
  }

  /**
   * Calls a function for each message that the server publishes to a topic. When this resolves, the subscription is
   * active. If messages might have been lost, `onGap` is called.
   *
   * @throws ConclaveError `FORBIDDEN`, `TIMEOUT`, `ABORTED`; `BUSY` if there are too many subscriptions
   */
  subscribe<T = unknown>(
    topic: string,
    onMessage: (message: T) => void,
    options: BrowserSubscribeOptions = {},
  ): Promise<Subscription> {
    return this.#subscribe(topic, false, onMessage, options);
  }

  /**
   * Returns an object whose methods call the actor with this type and id. Each call takes effect once, and in the order
   * of this browser's calls to the actor, even if the browser connects to another server in between. A browser
   * can call only the methods that have a schema in the `args` of the definition.
   *
   * In TypeScript, write `client.actor<typeof room>("room", id)`, and import `room` with `import type`, so that the
   * browser does not load the server's code. Without the type argument, any method is allowed.
   *
   * @param type the `name` in the actor's definition
   * @param options apply to each call; the default timeout is 30 seconds
   * @throws ConclaveError `INVALID_ARGUMENT`. Calls also throw the `Rejection` of a method, `ACTOR_FAILED`, `FORBIDDEN`,
   * `TIMEOUT` and `UNKNOWN_OUTCOME`
   */
  actor<A extends AnyActor = AnyActor>(type: A["name"], id: string, options: CallOptions = {}): BrowserActor<A> {
    if (typeof type !== "string") {
      throw invalidArgument('In a page, actor needs the name of the type, as in client.actor("room", id).');
    }
    checkArguments("actor", [type, id], options, CALL_OPTIONS);
    const name = `${type}/${id}`;
    const settings = this.#optionsOf(options, CALL_TIMEOUT_MS);
    return createActorProxy(
      {
        subscribe: (onMessage: (message: unknown) => void, given = {}) => this.#subscribe(name, true, onMessage, given),
        sendVolatile: (message: unknown) => this.#sendVolatile(name, message),
      },
      (method, args) => this.#calls.call({ name, method, isLoad: false }, args, settings),
    ) as BrowserActor<A>;
  }

  /** Closes the connection. Open requests fail with `CLOSED`, and calls that were sent with `UNKNOWN_OUTCOME`. */
  async close(): Promise<void> {
    this.#stopListening?.();
    this.#requests.close();
  }

  /** Closes the client at the end of a block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #sendVolatile(name: string, message: unknown): void {
    const value = encodeArguments("sendVolatile", message);
    if (value.length > MAX_VOLATILE_BYTES) {
      throw new ConclaveError(
        "TOO_LARGE",
        `A volatile message can have 4 KiB, but this one has ${value.length} bytes.`,
      );
    }
    this.#tabId ??= this.#environment.random.id().slice(0, TAB_ID_LENGTH);
    this.#requests.connection.sendVolatile({ type: "volatile", name, tabId: this.#tabId, value });
  }

  #optionsOf({ timeoutMs = this.#timeoutMs, signal }: CallOptions, defaultMs: number): GatewayRequestOptions {
    return { timeoutMs: timeoutMs ?? defaultMs, hasDefaultTimeout: timeoutMs === undefined, signal };
  }

  #read<T>(title: string, text: string, options: CallOptions, toMessage: (id: number) => FromBrowser): Promise<T> {
    return new Promise((resolve, onError) => {
      const onResult = (value: Uint8Array): void => resolve(decodeValue(value) as T);
      this.#requests.open(
        { title, isCall: false, bytes: utf8Length(text), toMessage: ({ id }) => toMessage(id), onResult, onError },
        this.#optionsOf(options, READ_TIMEOUT_MS),
      );
    });
  }

  async #subscribe<T>(
    name: string,
    isActor: boolean,
    onMessage: (message: T) => void,
    options: BrowserSubscribeOptions & VolatileOptions & Partial<Load<string, unknown>>,
  ): Promise<Subscription> {
    checkArguments("subscribe", [name], options, [
      ...SUBSCRIBE_OPTIONS,
      ...(isActor ? ["load", "onLoad", "onVolatile"] : []),
    ]);
    const { load: method, onLoad, timeoutMs, signal } = options;
    const isOwnTab = (tab: string): boolean => tab.slice(-TAB_ID_LENGTH) === this.#tabId;
    const source = { requests: this.#requests, name, isActor, isOwnTab };
    if (method === undefined && onLoad === undefined) {
      return subscribe(source, onMessage, { ...options, ...this.#optionsOf(options, READ_TIMEOUT_MS) });
    }
    if (typeof method !== "string" || typeof onLoad !== "function") {
      throw invalidArgument('To load data, subscribe needs both options, as in { load: "read", onLoad: show }.');
    }
    const load = (signal: AbortSignal, hasDefaultTimeout: boolean) => {
      const settings = { ...this.#optionsOf({ ...options, signal }, CALL_TIMEOUT_MS), hasDefaultTimeout };
      return this.#calls.call({ name, method, isLoad: true }, [], settings);
    };
    const waiting = {
      timeoutMs: timeoutMs ?? Number.POSITIVE_INFINITY,
      hasDefaultTimeout: timeoutMs === undefined,
      signal,
    };
    return subscribe({ ...source, loading: { environment: this.#environment, load, onLoad } }, onMessage, {
      ...options,
      ...waiting,
    });
  }
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function checkArguments(
  title: string,
  strings: readonly unknown[],
  options: object,
  known: readonly string[],
): void {
  const wrong = strings.findIndex((one) => typeof one !== "string");
  if (wrong >= 0) throw invalidArgument(`${title} needs a string, but got a value of type ${typeof strings[wrong]}.`);
  if (!(strings as string[]).every(isWellFormed)) throw invalidArgument(`${title} got a string with a lone surrogate.`);
  if (typeof options !== "object" || options === null)
    throw invalidArgument(`The options of ${title} must be an object.`);
  const [name] = Object.entries(options).find(([one, value]) => value !== undefined && !known.includes(one)) ?? [];
  if (name === undefined) return;
  throw invalidArgument(`In a page, ${title} has no option "${name}". Its options are: ${known.join(", ")}.`);
}
