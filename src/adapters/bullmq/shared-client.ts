/** Opens a client for the first of BullMQ's objects, and closes it after the last, as if each had a connection. */

import type { Client } from "../../features/client.ts";
import { ConclaveError, invalidArgument, messageOf } from "../../platform/errors.ts";
import { isAborted, sleep } from "../../platform/runtime/async/abort.ts";
import { standardClock } from "../../platform/runtime/clock.ts";
import { warn } from "../../platform/runtime/process/warning.ts";

/** The least time between a failure and the next attempt, because a worker of BullMQ calls again at once. */
const RETRY_MS = 1_000;

interface Opened {
  readonly client: Client;
  close(): Promise<void>;
}

/** An open object of BullMQ. It is called when the client is there, before any call that has waited for the client. */
type User = (client: Client) => void;

export const closedError = (): ConclaveError =>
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
