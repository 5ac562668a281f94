/**
 * The backend of an object that can be older than its client, because BullMQ's constructors are synchronous and `join`
 * is not. Calls wait in their order until the client is there, and then go to a `Backend`.
 */

import type { Client } from "../../features/client.ts";
import { withCaller } from "../../platform/caller.ts";
import { Backend } from "./backend.ts";
import { BackendBase, type Options } from "./base.ts";
import { closedError, type SharedClient } from "./shared-client.ts";

/** A "flow-queue" is a result of `forQueue`. BullMQ never closes it, so it does not keep the client open. */
type Role = "producer" | "worker" | "listener" | "flow-queue";

export class DeferredBackend extends BackendBase {
  closing: Promise<void> | undefined;
  readonly #shared: SharedClient;
  readonly #role: Role;
  #backend: Backend | undefined;
  /** The argument of a `setName` that came before the client. */
  #listenerName: string | undefined;
  #openCalls = 0;
  #onIdle: (() => void) | undefined;

  // Forwards each method of `Backend` that this class lacks. Those that BullMQ calls are all asynchronous.
  static {
    for (let layer = Backend.prototype; layer !== BackendBase.prototype; layer = Object.getPrototypeOf(layer)) {
      for (const name of Object.getOwnPropertyNames(layer)) {
        if (name in DeferredBackend.prototype) continue;
        Reflect.set(DeferredBackend.prototype, name, function (this: DeferredBackend, ...args: unknown[]) {
          return this.#call((backend) => Reflect.get(backend, name).apply(backend, args));
        });
      }
    }
  }

  constructor(shared: SharedClient, name: string, options: Options, role: Role) {
    super(name, options);
    this.#shared = shared;
    this.#role = role;
    if (role !== "flow-queue") shared.add(this.#attach);
  }

  get client(): Promise<object> {
    const client = this.#call((backend) => backend.client);
    client.catch(() => {}); // Libraries also read the property only to see whether it exists.
    return client;
  }

  forQueue(name: string, prefix?: string): object {
    return (
      this.#backend?.forQueue(name, prefix) ??
      new DeferredBackend(this.#shared, name, this.optionsWith(prefix), "flow-queue")
    );
  }

  /** Does not wait for the client, because an error here would end `QueueEvents` permanently. */
  async setName(name: string): Promise<void> {
    this.#listenerName = name;
    await this.#backend?.setName(name);
  }

  /** Starts no attempt to get the client, so that a worker can close without an error after a failed `join`. */
  async disconnectBlocking(): Promise<void> {
    if (this.#backend === undefined) await this.#shared.settle();
    await this.#backend?.disconnectBlocking();
  }

  /** As with Redis, an object no longer keeps the process alive after `disconnect`. */
  disconnect(): Promise<void> {
    return this.close(true);
  }

  close(force = false): Promise<void> {
    this.closing ??= this.#close(force);
    return this.closing;
  }

  async #close(force: boolean): Promise<void> {
    await this.#shared.settle();
    await this.#backend?.close(force);
    // Redis completes the calls that came before `close`, even if the program has not awaited them.
    if (!force && this.#role === "producer" && this.#openCalls > 0) {
      await new Promise<void>((resolve) => (this.#onIdle = resolve));
    }
    await this.#shared.remove(this.#attach);
    this.emit("close");
  }

  readonly #attach = (client: Client): Backend => {
    if (this.#backend !== undefined) return this.#backend;
    this.#backend = new Backend(client, this.name, this.options, this.#role === "worker");
    this.#backend.on("error", (error) => this.emit("error", error));
    if (this.#listenerName !== undefined) void this.#backend.setName(this.#listenerName);
    return this.#backend;
  };

  async #call<T>(call: (backend: Backend) => Promise<T>): Promise<T> {
    if (this.#backend === undefined && this.closing !== undefined) throw closedError();
    this.#openCalls++;
    try {
      return await call(this.#backend ?? this.#attach(await this.#shared.open()));
    } catch (error) {
      throw this.#backend === undefined ? withCaller(error) : error;
    } finally {
      if (--this.#openCalls === 0) this.#onIdle?.();
    }
  }
}
