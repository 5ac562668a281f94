/** The service registry. Each instance of a service is a key with a lease, and disappears when its process fails. */

/// <reference lib="esnext.disposable" preserve="true" />

import { OWN_REQUEST } from "../../client/call.ts";
import { closableIterator } from "../../client/closable-iterator.ts";
import { CALL_OPTIONS, type CallOptions, type Lease, type ReadOptions } from "../../client/options.ts";
import { nameCallers } from "../../platform/caller.ts";
import { encodeProgramValue } from "../../platform/codec/program-values.ts";
import { decodeUntrusted } from "../../platform/codec/value-codec.ts";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import { Backoff, isRetryable } from "../../platform/retry.ts";
import type { SpaceClientOptions } from "../key-value/client.ts";
import type { KeyValueEntry } from "../key-value/responses.ts";
import { prefixOf } from "../key-value/spaces.ts";
import { SEPARATOR } from "../shared/checks.ts";
import { readPrefix, watchPrefix } from "../shared/watch-state.ts";

/** Options of `register`. */
export interface RegisterOptions {
  /** The id of the instance. A later registration with the same id replaces this one. Default: a random id. */
  readonly id?: string;
  /** The address of the instance, in any format that its clients understand. */
  readonly address: string;
  /** More information about the instance, as a plain value. See the guide "Values". */
  readonly meta?: unknown;
  /**
   * If this process fails, the instance is removed after this time. From 10 ms to 24 hours. Default: the `ttlMs` of the
   * client, normally 10,000 ms.
   */
  readonly ttlMs?: number;
  /** Cancels the call, with `ABORTED`. */
  readonly signal?: AbortSignal;
}

const REGISTER_OPTIONS: OptionTypes<RegisterOptions> = {
  id: "string?",
  address: "string",
  meta: "unknown?",
  ttlMs: "number?",
  signal: "AbortSignal?",
};

/** A registered instance of a service. */
export interface Instance {
  readonly id: string;
  readonly address: string;
  readonly meta: unknown;
  /** A number that is larger than the token of every earlier registration. */
  readonly fencingToken: number;
}

/**
 * A registration of this process. If the cluster removes it because it was not renewed in time, the client registers it
 * again as soon as possible.
 */
export interface Registration {
  readonly service: string;
  readonly id: string;
  readonly address: string;
  /** A number that is larger than the token of every earlier registration. It grows when the client registers again. */
  readonly fencingToken: number;
  /** False as soon as the cluster might have removed the instance. */
  readonly isListed: boolean;
  /**
   * Aborted when the registration has ended: after `unregister`, when the client is closed, or when another process has
   * registered the id.
   */
  readonly signal: AbortSignal;
  /** Replaces `meta`. @throws ConclaveError `LOST` */
  update(meta: unknown, options?: CallOptions): Promise<void>;
  unregister(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** The value of the key of an instance. */
interface Listing extends Pick<Instance, "address" | "meta"> {
  /** A random id of the registration. It stays the same when the registration gets a new lease and token. */
  readonly author: string;
  /** The fencing token, which `update` carries over. Null means that the token is the key's current revision. */
  readonly token: number | null;
}

type ListedInstance = Instance & Pick<Listing, "author">;

/** A registration that watches its key, and puts it again when it is gone. */
class ActiveRegistration implements Registration {
  readonly service: string;
  readonly id: string;
  readonly address: string;
  readonly #client: SpaceClientOptions;
  readonly #key: string;
  readonly #ttlMs: number | undefined;
  readonly #author: string;
  readonly #controller = new AbortController();
  #meta: unknown;
  /** The lease with which the instance's key was most recently written. */
  #lease: Lease | null = null;
  #token = 0;

  static {
    nameCallers(ActiveRegistration.prototype);
  }

  constructor(client: SpaceClientOptions, service: string, options: RegisterOptions) {
    const { random } = client.environment;
    const { id = random.id(), address, meta = null, ttlMs } = options;
    this.service = service;
    this.id = id;
    this.address = address;
    this.#client = client;
    this.#key = prefixOf(service) + prefixOf(id);
    this.#meta = meta;
    this.#ttlMs = ttlMs;
    this.#author = random.id();
  }

  /** Lists the instance for the first time. This overwrites any instance with the same id. */
  async start(signal: AbortSignal | undefined): Promise<void> {
    const { leases, store } = this.#client;
    const value = this.#encode(this.#meta, null);
    const { lease, result } = await leases.acquire({ ttlMs: this.#ttlMs, signal, wait: false }, (lease, signal) =>
      store.put(this.#key, value, { lease, signal }),
    );
    this.#lease = lease;
    this.#token = result.revision;
    void this.#keepListed();
  }

  get fencingToken(): number {
    return this.#token;
  }

  get isListed(): boolean {
    return this.#lease?.isHeld === true;
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  async update(meta: unknown, options: CallOptions = {}): Promise<void> {
    checkOptions("registration.update", options, CALL_OPTIONS);
    if (this.signal.aborted) throw new ConclaveError("LOST", `The instance "${this.id}" is no longer registered.`);
    this.#encode(meta, null);
    const before = this.#meta;
    this.#meta = meta;
    try {
      // If the lease is lost, nothing is written now. `#keepListed` writes the new value when it registers again.
      if (this.#lease?.isHeld === true) await this.#write(this.#lease, options);
    } catch (error) {
      if (hasCode(error, "LOST") && !this.signal.aborted) return;
      if (!isRetryable(error)) this.#meta = before;
      throw error;
    }
  }

  unregister(): Promise<void> {
    return this.#end(new ConclaveError("RELEASED", `"${this.id}" was unregistered.`));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.unregister();
  }

  async #end(reason: unknown): Promise<void> {
    this.#controller.abort(reason);
    await this.#lease?.release();
  }

  async #keepListed(): Promise<void> {
    const { environment, leases } = this.#client;
    const backoff = new Backoff(environment);
    while (!this.signal.aborted) {
      try {
        if (this.#lease?.isHeld === true) await this.#waitForRemoval(this.#lease);
        const options = { ttlMs: this.#ttlMs, signal: this.signal, wait: true };
        await leases.acquire(options, (lease, signal) => this.#write(lease, { ...OWN_REQUEST, signal }));
      } catch (error) {
        if (hasCode(error, "CLOSED")) await this.#end(error);
        // Keeps trying after any error. For example, the quota might have free capacity later.
        else await backoff.wait(error, this.signal);
      }
    }
    await this.#lease?.release(); // A new lease might have been acquired while the registration was ending.
  }

  /** Resolves when the lease has ended. Releases it if the key is gone, or belongs to another registration. */
  async #waitForRemoval(lease: Lease): Promise<void> {
    try {
      for await (const [instance] of watchListed(this.#client, this.#key, lease.signal)) {
        this.#checkNotReplaced(instance);
        if (instance?.author !== this.#author) return void lease.release();
      }
    } catch (error) {
      if (lease.isHeld) throw error;
    }
  }

  /** Puts the instance with its newest `meta`, unless another process has registered the id in the meantime. */
  async #write(lease: Lease, options: CallOptions): Promise<void> {
    const { store } = this.#client;
    for (;;) {
      const entry = await store.get(this.#key, options);
      const current = entry === null ? undefined : decodeInstance(entry);
      this.#checkNotReplaced(current);
      const token = lease === this.#lease && current?.author === this.#author ? current.fencingToken : null;
      const meta = this.#meta;
      const expected = { revision: entry?.revision ?? 0 };
      const result = await store.cas(this.#key, expected, this.#encode(meta, token), { ...options, lease });
      // Writes again if `meta` has changed during the write. An `update` without a lease has already resolved, and
      // relies on this loop to store its value.
      if (!result.swapped || !Object.is(meta, this.#meta)) continue;
      // A late response must not overwrite a newer lease.
      if (lease.isHeld) [this.#lease, this.#token] = [lease, token ?? result.revision];
      return;
    }
  }

  /** Ends this registration if a later registration has taken its id. @throws ConclaveError `LOST` in that case */
  #checkNotReplaced(instance: ListedInstance | undefined): void {
    if (instance === undefined || instance.author === this.#author || instance.fencingToken < this.#token) return;
    const error = new ConclaveError("LOST", `Another process has registered "${this.id}".`);
    void this.#end(error);
    throw error;
  }

  /** @throws ConclaveError `INVALID_ARGUMENT` */
  #encode(meta: unknown, token: number | null): Uint8Array {
    return encodeProgramValue("instance", {
      address: this.address,
      meta,
      author: this.#author,
      token,
    } satisfies Listing);
  }
}

export async function register(
  client: SpaceClientOptions,
  service: string,
  options: RegisterOptions,
): Promise<Registration> {
  checkOptions("register", options, REGISTER_OPTIONS);
  const registration = new ActiveRegistration(client, service, options);
  await registration.start(options.signal);
  return registration;
}

export async function instances(
  { store }: SpaceClientOptions,
  service: string,
  options: ReadOptions,
): Promise<readonly Instance[]> {
  const entries = await readPrefix(store, prefixOf(service), options);
  return entries.flatMap((entry) => decodeInstance(entry) ?? []).map(withoutAuthor);
}

export function watchInstances(
  client: SpaceClientOptions,
  service: string,
  signal: AbortSignal | undefined,
): AsyncIterableIterator<readonly Instance[]> {
  const prefix = prefixOf(service);
  return closableIterator(signal, async function* (ended) {
    for await (const listed of watchListed(client, prefix, ended)) yield listed.map(withoutAuthor);
  });
}

/** Yields the instances whose keys have a prefix, in order: first as they are, and then after every change. */
async function* watchListed(
  { environment, store }: SpaceClientOptions,
  prefix: string,
  signal: AbortSignal,
): AsyncGenerator<readonly ListedInstance[], void, undefined> {
  let byKey = new Map<string, ListedInstance | undefined>();
  for await (const update of watchPrefix(environment, store, prefix, signal)) {
    if (update.type === "current") byKey = new Map(update.entries.map((entry) => [entry.key, decodeInstance(entry)]));
    else if (update.change.type === "put") byKey.set(update.change.key, decodeInstance(update.change));
    else byKey.delete(update.change.key);
    yield [...byKey.values()].filter((one) => one !== undefined).sort((a, b) => (a.id < b.id ? -1 : 1));
  }
}

const withoutAuthor = ({ author: _, ...instance }: ListedInstance): Instance => instance;

/** Decodes an instance. Returns undefined for an invalid value, so that one bad key can't break all readers. */
export function decodeInstance({ key, value, revision }: KeyValueEntry): ListedInstance | undefined {
  try {
    const { address, meta, author, token } = decodeUntrusted(value as Uint8Array) as Listing;
    if (typeof address !== "string" || !(token === null || token < revision)) return undefined;
    return { id: key.split(SEPARATOR)[1] ?? "", address, meta, fencingToken: Number(token ?? revision), author };
  } catch {
    return undefined;
  }
}
