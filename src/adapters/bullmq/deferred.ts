/**
 * The backend of an object that can be older than its client, because BullMQ's constructors are synchronous and `join`
 * is not. Calls wait in their order until the client is there, and then go to a `QueueBackend`.
 */

import { withCaller } from "../../base/api/async-stacks.ts";
import { isAborted } from "../../base/async/abort.ts";
import { standardClock } from "../../base/async/clock.ts";
import { sleep } from "../../base/async/wait.ts";
import { ConclaveError, invalidArgument, messageOf } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import type { Client } from "../../features/client.ts";
import { QueueBackend } from "./backend.ts";
import { BackendBase, type Options } from "./base.ts";
import { claimDatabase } from "./databases.ts";
import { toQueueName } from "./translate.ts";

/** A "flow-queue" is a result of `forQueue`. BullMQ never closes it, so it does not keep the client open. */
type Role = "producer" | "worker" | "listener" | "flow-queue";

export class DeferredBackend extends BackendBase {
  closing: Promise<void> | undefined;
  readonly #shared: SharedClient;
  readonly #role: Role;
  #backend: QueueBackend | undefined;
  /** The argument of a `setName` that came before the client. */
  #listenerName: string | undefined;
  #openCalls = 0;
  #onIdle: (() => void) | undefined;

  // Forwards each method of `QueueBackend` that this class lacks. Those that BullMQ calls are all asynchronous.
  static {
    for (let layer = QueueBackend.prototype; layer !== BackendBase.prototype; layer = Object.getPrototypeOf(layer)) {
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
    if (name !== "") claimDatabase(shared, toQueueName(this.qualifiedName), options.connection);
    if (role !== "flow-queue") shared.add(this.#onClient);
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
    await this.#shared.remove(this.#onClient);
    this.emit("close");
  }

  readonly #onClient = (client: Client): void => {
    try {
      this.#attach(client);
    } catch {
      // Another backend of this client has claimed the queue for another database. Each call gets that error.
    }
  };

  #attach(client: Client): QueueBackend {
    if (this.#backend !== undefined) return this.#backend;
    this.#backend = new QueueBackend(client, this.name, this.options, this.#role === "worker");
    this.#backend.on("error", (error) => this.emit("error", error));
    if (this.#listenerName !== undefined) void this.#backend.setName(this.#listenerName);
    return this.#backend;
  }

  async #call<T>(call: (backend: QueueBackend) => Promise<T>): Promise<T> {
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

/** The least time between a failure and the next attempt, because a worker of BullMQ calls again at once. */
const RETRY_MS = 1_000;

interface Opened {
  readonly client: Client;
  close(): Promise<void>;
}

/** An open object of BullMQ. It is called when the client is there, before any call that has waited for the client. */
type User = (client: Client) => void;

const closedError = (): ConclaveError =>
  new ConclaveError("CLOSED", "This object of BullMQ is closed. Create a new one.");

/** @throws ConclaveError `INVALID_ARGUMENT`, `NOT_SUPPORTED`, `CLOSED` */
export function checkClient(client: Client): void {
  if (typeof client?.lock !== "function") {
    throw invalidArgument("createBackend needs a client, or a function that returns a node, such as `() => join()`.");
  }
  if (client["queueContext"] === undefined) {
    const remedy = "Use `join`, or `connect` to Conclave's nodes.";
    throw new ConclaveError("NOT_SUPPORTED", `A client of etcd has no queues. ${remedy}`);
  }
  if (isAborted(client["queueContext"].environment.closed)) {
    const remedy = "Pass an open client, or a function that calls `join` each time, because its result gets closed.";
    throw new ConclaveError("CLOSED", `The client for createBackend is closed. ${remedy}`);
  }
}

/** Opens a client for the first of BullMQ's objects, and closes it after the last, as if each had a connection. */
export class SharedClient {
  readonly #start: () => Promise<Opened | Client>;
  readonly #users = new Set<User>();
  #opened: Opened | undefined;
  /** The attempt that runs or has succeeded. */
  #opening: Promise<Client> | undefined;
  /** The next node waits for this, because it needs the port and the data directory of the previous node. */
  #closing: Promise<void> | undefined;
  #retryAtMs = 0;

  constructor(start: () => Promise<Opened | Client>) {
    this.#start = start;
  }

  add(user: User): void {
    this.#users.add(user);
    if (this.#opened === undefined) void this.open();
    else user(this.#opened.client);
  }

  /** Returns the client. Starts a new attempt if the previous attempt has failed. */
  open(): Promise<Client> {
    if (this.#users.size === 0) return Promise.reject(closedError());
    if (this.#opening !== undefined) return this.#opening;
    this.#opening = this.#attempt().then((opened) => {
      this.#opened = opened;
      for (const user of this.#users) user(opened.client);
      return opened.client;
    });
    this.#opening.catch((error: unknown) => {
      this.#opening = undefined;
      this.#retryAtMs = standardClock.nowMs() + RETRY_MS;
      warn(
        "backend-failed",
        `The backend for BullMQ can't start, and tries again at the next call. ${messageOf(error)}`,
      );
    });
    return this.#opening;
  }

  /** Resolves when no attempt runs. */
  async settle(): Promise<void> {
    await this.#opening?.catch(() => {});
  }

  /** Closes the client if this was its last user. */
  async remove(user: User): Promise<void> {
    this.#users.delete(user);
    await this.settle();
    const opened = this.#opened;
    if (this.#users.size > 0 || opened === undefined) return;
    this.#opened = undefined;
    this.#opening = undefined;
    this.#closing = Promise.resolve().then(opened.close);
    await this.#closing;
  }

  async #attempt(): Promise<Opened> {
    await this.#closing?.catch(() => {});
    const delayMs = this.#retryAtMs - standardClock.nowMs();
    if (delayMs > 0) await sleep(standardClock, delayMs);
    const result = await this.#start();
    const client = (result as Opened | undefined)?.client ?? (result as Client);
    const close = async (): Promise<void> => result?.close?.();
    try {
      checkClient(client);
    } catch (error) {
      await close();
      throw error;
    }
    return { client, close };
  }
}
