/** The first layer of the backend: its life cycle, and its ways to call the cluster. */

import type { ClientOf } from "../../client/machine-client.ts";
import type { Client } from "../../features/client.ts";
import { type QueueClientOptions, warnOfQueue } from "../../features/queue/context.ts";
import { isJobId } from "../../features/queue/machine/arguments.ts";
import type { JobRecordView } from "../../features/queue/machine/inspect.ts";
import type { queues } from "../../features/queue/machine/machine.ts";
import { translateRejections } from "../../features/shared/rejections.ts";
import { hasCode, messageOf } from "../../platform/errors.ts";
import { isRetryable, retryUntilAvailable } from "../../platform/retry.ts";
import { programTimeMs } from "../../platform/runtime/clock.ts";
import { claimDatabase, SHARES_JOBS } from "./databases.ts";
import { Identity, type Options } from "./identity.ts";
import { createRedisClient } from "./redis-client.ts";
import { toQueueName } from "./translate.ts";

export type Machine = ClientOf<typeof queues>;

/** `getJobs` asks for all its jobs at once. With 100,000 open queries, they and all other calls would time out. */
const MAX_OPEN_READS = 64;

/** A queue of the cluster, for the parts of the backend that are not among its layers. */
export class QueueLink {
  readonly queues: QueueClientOptions;
  /** The name of the queue in Conclave. */
  readonly queue: string;
  readonly #closed = new AbortController();
  /** Resolves when the most recent command of this object has ended. */
  #lastCommand: Promise<unknown> | undefined;
  /** The queries without an answer, by their number. Each waits for the one that is `MAX_OPEN_READS` before it. */
  readonly #openReads = new Map<number, Promise<unknown>>();
  #readCount = 0;
  readonly #deferred: (() => void)[] = [];

  constructor(queues: QueueClientOptions, queue: string) {
    this.queues = queues;
    this.queue = queue;
  }

  get closed(): AbortSignal {
    return this.#closed.signal;
  }

  /**
   * Ends a worker's batch. A microtask would be too early, because BullMQ takes several of them to start each job. All
   * functions run in one callback, so that the end of a job and the request for the next job share a log entry.
   */
  readonly defer = (run: () => void): void => {
    if (this.#deferred.push(run) > 1) return;
    this.queues.environment.clock.defer(() => {
      for (const one of this.#deferred.splice(0)) one();
    });
  };

  /** Sends a command at the end of the worker's batch, see `defer`. */
  sendInBatch<T>(command: () => Promise<T>): Promise<T> {
    return new Promise((resolve) => this.defer(() => resolve(command())));
  }

  /** Returns true if no other command was sent after this one. */
  isLast(command: Promise<unknown>): boolean {
    return command === this.#lastCommand;
  }

  /** Sends a command at once. Commands take effect in the order in which they are sent. */
  send<T>(command: (machine: Machine) => Promise<T>): Promise<T> {
    return this.#track(translateRejections(command(this.queues.machine())));
  }

  /**
   * Like `send`, for work that can take several commands. It starts after the earlier work for this queue, and later
   * work waits until it has ended, or has called `release`.
   */
  sendInTurn<T>(work: (machine: Machine, release: () => void) => Promise<T>): Promise<T> {
    const { callOrder, machine } = this.queues;
    return this.#track(
      translateRejections(callOrder.startSeveral(this.queue, {}, (release) => work(machine(), release))),
    );
  }

  /** Like `sendInTurn`, for one command. */
  sendOneInTurn<T>(command: (machine: Machine) => Promise<T>): Promise<T> {
    const { callOrder, machine } = this.queues;
    return this.#track(translateRejections(callOrder.start(this.queue, {}, () => command(machine()))));
  }

  /**
   * Sends a query. As on one connection to Redis, it sees the earlier commands, even if the program has not awaited
   * them.
   */
  async read<T>(query: (machine: Machine) => Promise<T>): Promise<T> {
    const number = this.#readCount++;
    const reading = Promise.all([
      this.#openReads.get(number - MAX_OPEN_READS),
      this.#lastCommand?.catch(() => {}),
    ]).then(() => translateRejections(query(this.queues.machine())));
    // If the cluster is unavailable, the waiting queries fail too, because their timeouts would add up.
    const ended = reading.catch((error: unknown) => (isRetryable(error) ? Promise.reject(error) : undefined));
    ended.catch(() => {});
    this.#openReads.set(number, ended);
    return reading.finally(() => this.#openReads.delete(number));
  }

  /** Repeats a call of a worker until the cluster answers, or the signal is aborted. It must be safe to repeat. */
  insist<T>(call: (machine: Machine) => Promise<T>, signal = this.closed): Promise<T> {
    const { environment, machine } = this.queues;
    return retryUntilAvailable(environment, () => translateRejections(call(machine())), signal);
  }

  /** Returns a job, even one that was removed a moment ago, and has no data any more. */
  async record(id: string, queue = this.queue): Promise<JobRecordView | null> {
    return isJobId(id) ? this.read((machine) => machine.record({ queue, id })) : null;
  }

  warn(kind: string, text: string): void {
    warnOfQueue(this.queues.environment, kind, this.queue, text);
  }

  /** Ends the calls that `insist` repeats. Resolves when the commands that were sent have ended. */
  async close(): Promise<void> {
    this.#closed.abort();
    await this.#lastCommand?.catch(() => {});
  }

  #track<T>(command: Promise<T>): Promise<T> {
    this.#lastCommand = command;
    return command;
  }
}

/** The value with which a worker or listener is present. */
interface Appearance {
  readonly name: string;
  readonly address: string;
  readonly sinceMs: number;
}

export abstract class Connection extends Identity {
  closing: Promise<void> | undefined;
  protected readonly conclave: Client;
  protected readonly isWorker: boolean;
  protected readonly link: QueueLink;
  /** The name of the queue in Conclave. */
  protected readonly queue: string;
  /** Resolves when other processes can list this worker or listener, or that has failed. */
  protected ready: Promise<unknown> = Promise.resolve();

  constructor(client: Client, name: string, options: Options, isWorker: boolean) {
    super(name, options);
    this.isWorker = isWorker;
    this.conclave = client;
    this.queue = toQueueName(this.qualifiedName);
    this.link = new QueueLink(client.queueContext, this.queue);
    if (name !== "" && !claimDatabase(client.queueContext, this.queue, options.connection)) {
      this.link.warn("shares-jobs", SHARES_JOBS);
    }
  }

  /** BullMQ's backend for Redis has its connection here. */
  get client(): Promise<object> {
    return Promise.resolve(createRedisClient(this.conclave));
  }

  async waitUntilReady(): Promise<void> {
    await this.ready;
  }

  close(force = false): Promise<void> {
    this.closing ??= (async () => {
      await this.disconnect();
      const ended = this.link.close();
      if (!force) await ended;
      this.emit("close");
    })();
    return this.closing;
  }

  abstract disconnect(): Promise<void>;

  /**
   * Lists this worker or listener for `getWorkers` and `getQueueEvents`, until it closes or its process dies. Resolves
   * after the first attempt, so that a failure delays no job.
   */
  protected async appear(name: string): Promise<void> {
    const { closed, queues } = this.link;
    // A space would end the field in the list of clients, so the address has no-break spaces.
    const address = (queues.environment.processName ?? "unknown").replaceAll(" ", "\u00a0");
    const value: Appearance = { name, address, sinceMs: programTimeMs() };
    const warn = (error: unknown): void => {
      if (closed.aborted) return;
      this.link.warn("not-listed", `getWorkers and getQueueEvents miss this process. ${messageOf(error)}`);
    };
    // A full topic gets no further attempt, because each attempt loads all 1,000 members.
    const enter = () =>
      this.conclave
        .presence(this.#topic, { value, signal: closed })
        .catch((error: unknown) => (hasCode(error, "BUSY") ? warn(error) : Promise.reject(error)));
    await enter().catch(() => void this.link.insist(enter).catch(warn));
  }

  /** Returns the workers and listeners of the queue, in the format of Redis's `CLIENT LIST`. */
  async getClientList(): Promise<string[]> {
    const presence = await this.conclave.presence(this.#topic);
    const lines = presence.members.map(({ id, value }) => {
      const { name, address, sinceMs = 0 }: Partial<Appearance> = value ?? {};
      const age = Math.max(0, Math.floor((programTimeMs() - sinceMs) / 1_000));
      return `id=${id} addr=${address} age=${age} name=${name}`;
    });
    await presence.close();
    return [lines.join("\n")];
  }

  get #topic(): string {
    return `bullmq/${this.queue}`;
  }
}
