/** The service registry. Each instance of a service is a key of a lease, and disappears when its process fails. */

/// <reference lib="esnext.disposable" preserve="true" />

import { closableIterator } from "../../client/closable-iterator.ts";
import { invalidArgument } from "../../client/errors.ts";
import { CALL_OPTIONS, type CallOptions, type ReadOptions } from "../../client/options.ts";
import { sleep } from "../../client/sleep.ts";
import { Rejection } from "../../machine/typed/definition.ts";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import { checkOptions, type OptionTypes } from "../../platform/options.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import type { Leases, RawLease } from "../lease/client.ts";
import type { LeasedEntry } from "../lease/machine.ts";
import { isRetryable, RENEWALS_PER_TTL, RETRY_MS } from "../shared/retry.ts";

/** Options of `register`. */
export interface RegisterOptions {
  /** The id of the instance. A later registration with the same id replaces this one. Default: a random id. */
  readonly id?: string;
  /** The address of the instance, in any format that its clients understand. */
  readonly address: string;
  /** More information about the instance, as plain data. */
  readonly meta?: unknown;
  /** If this process fails, the instance is removed after this time. From 10 ms to 24 hours; default 5,000 ms. */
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
  /** Larger than that of every earlier registration. */
  readonly token: number;
}

/**
 * A registration of this process. If the cluster removes it because it could not be renewed, it is registered again as soon as
 * possible.
 */
export interface Registration {
  readonly service: string;
  readonly id: string;
  readonly address: string;
  /** Larger than that of every earlier registration. Changes when the instance is registered again. */
  readonly token: number;
  /** False as soon as the cluster may have removed the instance. */
  readonly isListed: boolean;
  /** Aborted when the registration has ended: after `unregister`, or when another process has registered the id. */
  readonly signal: AbortSignal;
  /** Replaces `meta`. @throws ConclaveError `LOST` */
  update(meta: unknown, options?: CallOptions): Promise<void>;
  unregister(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

const DEFAULT_TTL_MS = 5_000;

/** The prefix of the keys of a service. */
function prefixOf(service: string): string {
  if (typeof service === "string" && service.isWellFormed()) return `service:${encodeURIComponent(service)}/`;
  throw invalidArgument("The name of a service must be a string without lone surrogates.");
}

type InstanceOptions = Pick<Instance, "id" | "address" | "meta"> & { readonly ttlMs: number };

/** A registration that is renewed, and made again after it was lost. */
class ActiveRegistration implements Registration {
  readonly service: string;
  readonly id: string;
  readonly address: string;
  readonly #environment: ClientEnvironment;
  readonly #leases: Leases;
  readonly #ttlMs: number;
  /** Identifies this process in all of its leases. */
  readonly #author: string;
  readonly #controller = new AbortController();
  #meta: unknown;
  #lease: RawLease | null = null;
  /** The lease with which the instance was put. The answer to a put may arrive after its lease was replaced. */
  #putWith: RawLease | null = null;

  constructor(
    { environment, leases }: RegistryOptions,
    service: string,
    { id, address, meta, ttlMs }: InstanceOptions,
  ) {
    this.service = service;
    this.id = id;
    this.address = address;
    this.#environment = environment;
    this.#leases = leases;
    this.#meta = meta;
    this.#ttlMs = ttlMs;
    this.#author = environment.random.id();
  }

  async start(options: CallOptions): Promise<void> {
    await this.#acquireLease(options);
    await this.#put(false, options);
    void this.#registerAgainWhenLost();
  }

  get token(): number {
    return this.#lease?.token ?? 0;
  }

  get isListed(): boolean {
    return this.#lease?.isHeld === true && this.#putWith === this.#lease;
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  async update(meta: unknown, options: CallOptions = {}): Promise<void> {
    checkOptions("registration.update", options, CALL_OPTIONS);
    if (this.signal.aborted) throw new ConclaveError("LOST", `"${this.id}" is no longer registered.`);
    const before = this.#meta;
    this.#meta = meta;
    try {
      await this.#put(true, options);
    } catch (error) {
      if (hasCode(error, "LOST") && !this.signal.aborted) return; // The next registration includes the new value.
      if (!isRetryable(error)) this.#meta = before;
      throw isTaken(error) ? this.#replaced() : error;
    }
  }

  async unregister(): Promise<void> {
    this.#controller.abort(new ConclaveError("RELEASED", `"${this.id}" was unregistered.`));
    await this.#lease?.release();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.unregister();
  }

  async #acquireLease({ signal = this.signal }: CallOptions): Promise<void> {
    this.#lease = await this.#leases.rawLease({ ttlMs: this.#ttlMs, signal }, (keys) => {
      // The key is gone: another process may have registered the id. Putting it again finds out.
      if (this.isListed && keys === 0) this.update(this.#meta).catch(() => {});
    });
  }

  /** @param ifUnclaimed fails if another process has registered the id: this one may have been paused while that took over */
  async #put(ifUnclaimed: boolean, options: CallOptions): Promise<void> {
    const value = { address: this.address, meta: this.#meta };
    const key = prefixOf(this.service) + this.id;
    const lease = this.#lease;
    await lease?.put(key, value, options, { author: this.#author, ifUnclaimed });
    if (lease === this.#lease) this.#putWith = lease;
  }

  async #registerAgainWhenLost(): Promise<void> {
    while (this.#lease !== null && !this.signal.aborted) {
      const { signal } = this.#lease;
      await aborted(signal);
      // Released, as when the client is closed.
      if (!hasCode(signal.reason, "LOST")) this.#controller.abort(signal.reason);
      else await this.#registerAgain();
    }
  }

  async #registerAgain(): Promise<void> {
    while (!this.signal.aborted) {
      try {
        await this.#acquireLease({});
        if (this.signal.aborted) await this.#lease?.release();
        else await this.#put(true, {});
        return;
      } catch (error) {
        await this.#lease?.release();
        if (isTaken(error)) this.#replaced();
        else if (hasCode(error, "CLOSED")) this.#controller.abort(error);
        else await this.#sleep(hasCode(error, "BUSY") ? this.#ttlMs / RENEWALS_PER_TTL : RETRY_MS);
      }
    }
  }

  /** Resolves early when the registration ends. */
  async #sleep(ms: number): Promise<void> {
    await sleep(this.#environment, ms, this.signal).catch(() => {});
  }

  #replaced(): ConclaveError {
    const error = new ConclaveError("LOST", `Another process has registered "${this.id}".`);
    this.#controller.abort(error);
    void this.#lease?.release();
    return error;
  }
}

export interface RegistryOptions {
  readonly environment: ClientEnvironment;
  readonly leases: Leases;
}

export async function register(
  registry: RegistryOptions,
  service: string,
  options: RegisterOptions,
): Promise<Registration> {
  checkOptions("register", options, REGISTER_OPTIONS);
  const { id = registry.environment.random.id(), address, meta = null, ttlMs = DEFAULT_TTL_MS, signal } = options;
  prefixOf(service);
  if (id === "") throw invalidArgument("The id of an instance must not be empty.");
  const registration = new ActiveRegistration(registry, service, { id, address, meta, ttlMs });
  try {
    await registration.start(signal === undefined ? {} : { signal });
    return registration;
  } catch (error) {
    await registration.unregister();
    throw error;
  }
}

export async function instances(leases: Leases, service: string, options: ReadOptions): Promise<readonly Instance[]> {
  const prefix = prefixOf(service);
  const entries = await leases.listRaw(prefix, options);
  return entries.map((entry) => instanceOf(entry, prefix));
}

export function watchInstances(
  leases: Leases,
  service: string,
  signal: AbortSignal | undefined,
): AsyncIterableIterator<readonly Instance[]> {
  const prefix = prefixOf(service);
  return closableIterator(signal, async function* (ended) {
    let byKey = new Map<string, Instance>();
    for await (const update of leases.watchRaw(prefix, ended)) {
      if (update.type === "current")
        byKey = new Map(update.entries.map((entry) => [entry.key, instanceOf(entry, prefix)]));
      else if (update.change.type === "put") byKey.set(update.change.key, instanceOf(update.change, prefix));
      else byKey.delete(update.change.key);
      yield [...byKey.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
    }
  });
}

const isTaken = (error: unknown): error is Rejection => error instanceof Rejection && error.code === "TAKEN";

function instanceOf({ key, value, token }: LeasedEntry, prefix: string): Instance {
  const { address, meta } = value as Pick<Instance, "address" | "meta">;
  return { id: key.slice(prefix.length), address, meta, token };
}

/** Resolves when the signal is aborted. */
const aborted = (signal: AbortSignal): Promise<void> =>
  new Promise((resolve) => {
    if (signal.aborted) resolve();
    else signal.addEventListener("abort", () => resolve(), { once: true });
  });
