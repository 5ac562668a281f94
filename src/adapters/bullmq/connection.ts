/** The first layer of the backend: its life cycle, and its ways to call the cluster. */

import { programTimeMs } from "../../base/async/clock.ts";
import { isRetryable, retryUntilAvailable } from "../../base/async/retry.ts";
import { hasCode, messageOf } from "../../base/errors.ts";
import { OWN_REQUEST, shortIf } from "../../client/call.ts";
import type { ClientOf } from "../../client/machine-client.ts";
import type { Client } from "../../features/client.ts";
import {
  JOBS,
  OpenCalls,
  type Release,
  STARTS_AND_JOBS,
  type Subject,
} from "../../features/queue/caller/call-order.ts";
import { type QueueClientOptions, warnOfQueue } from "../../features/queue/context.ts";
import { isJobId } from "../../features/queue/machine/arguments.ts";
import type { JobRecordView } from "../../features/queue/machine/bullmq/commands.ts";
import type { queues } from "../../features/queue/machine/machine.ts";
import { waitForPayloads } from "../../features/queue/unavailable.ts";
import { translateRejections } from "../../features/shared/rejections.ts";
import { BackendBase, type Options } from "./base.ts";
import { claimDatabase } from "./databases.ts";
import { createRedisClient } from "./redis-client.ts";
import { toQueueName } from "./translate.ts";

export type QueuesClient = ClientOf<typeof queues>;

/** A subject of `call-order.ts`, or the subjects of all job schedulers. */
export type ReadSubject = Subject | "schedules";
const ALL_SUBJECTS: readonly ReadSubject[] = [...STARTS_AND_JOBS, "schedules"];

/** Returns the subjects of the calls that can have added or changed a job. */
export const subjectsOfJob = (id: string): readonly ReadSubject[] =>
  id.startsWith("repeat:") ? ALL_SUBJECTS : STARTS_AND_JOBS;

/** For each client, the active jobs of its open workers. */
const workers = new WeakMap<QueueClientOptions, Map<QueueLink, ReadonlyMap<string, unknown>>>();

const MAX_OPEN = 64;

/** Bounds the calls that wait for the cluster at once. With 100,000 open calls, they and all others would time out. */
export class CallWindow {
  /** The calls in flight, keyed by number. Each waits for the call that is `MAX_OPEN` before it. */
  readonly #open = new Map<number, Promise<unknown>>();
  #count = 0;

  run<T>(call: () => Promise<T>): Promise<T> {
    const number = this.#count++;
    const running = Promise.resolve(this.#open.get(number - MAX_OPEN)).then(call);
    // If the cluster is unavailable, the waiting calls fail too, because their timeouts would add up.
    const ended = running.catch((error: unknown) => (isRetryable(error) ? Promise.reject(error) : undefined));
    ended.catch(() => {});
    this.#open.set(number, ended);
    return running.finally(() => this.#open.delete(number));
  }
}

/** A queue of the cluster, for the parts of the backend that are not among its layers. */
export class QueueLink {
  readonly queues: QueueClientOptions;
  /** The name of the queue in Conclave. */
  readonly queue: string;
  readonly #closed = new AbortController();
  /** `close` waits for the open calls, so it shortens their timeout. */
  readonly #callOptions = shortIf(() => this.closed.aborted);
  #lastCommand: Promise<unknown> | undefined;
  /** The commands of this object, by their subjects. */
  readonly #commands = new OpenCalls();
  /** `getJobs` asks for all its jobs at once. They have a window of their own, so that other queries do not wait. */
  readonly #recordWindow = new CallWindow();
  readonly #queryWindow = new CallWindow();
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

  addWorker(jobs: ReadonlyMap<string, unknown>): void {
    workers.set(this.queues, (workers.get(this.queues) ?? new Map()).set(this, jobs));
  }

  /** Returns true if a worker of this client runs a job of a queue. */
  runsJobOf(queue: string): boolean {
    for (const [link, jobs] of workers.get(this.queues) ?? []) if (jobs.size > 0 && link.queue === queue) return true;
    return false;
  }

  /** Returns true if no other command was sent after this one. */
  isLast(command: Promise<unknown>): boolean {
    return command === this.#lastCommand;
  }

  /** Sends a command at once. Commands take effect in the order in which they are sent. */
  send<T>(command: (machine: QueuesClient) => Promise<T>): Promise<T> {
    return this.#track(JOBS, command(this.#machine));
  }

  /**
   * Like `send`, for work that can take several commands. It starts after the earlier work with one of its subjects, and
   * such later work waits until it has ended, or has called `release`.
   */
  sendInTurn<T>(work: (machine: QueuesClient, release: Release) => Promise<T>, subjects = STARTS_AND_JOBS): Promise<T> {
    const send = (release: Release): Promise<T> => work(this.#machine, release);
    return this.#track(subjects, this.queues.callOrder.startSeveral(this.queue, {}, send, subjects));
  }

  /** Like `sendInTurn`, for one command. */
  sendOneInTurn<T>(command: (machine: QueuesClient) => Promise<T>, subjects = STARTS_AND_JOBS): Promise<T> {
    const send = (): Promise<T> => command(this.#machine);
    return this.#track(subjects, this.queues.callOrder.start(this.queue, {}, send, subjects));
  }

  /** Resolves when the earlier commands of this object with one of these subjects have ended. */
  whenEnded(subjects: readonly ReadSubject[]): Promise<unknown> | undefined {
    return this.#commands.whenEnded(subjects);
  }

  /**
   * Sends a query. As on one connection to Redis, it sees the earlier commands with one of its subjects, even if the
   * program has not awaited them.
   */
  async read<T>(
    query: (machine: QueuesClient) => Promise<T>,
    subjects = ALL_SUBJECTS,
    window = this.#queryWindow,
  ): Promise<T> {
    await this.whenEnded(subjects);
    return waitForPayloads(this.queues.environment, () => window.run(() => translateRejections(query(this.#machine))));
  }

  /** Retries a worker's call until the cluster responds, or the signal is aborted. The call must be idempotent. */
  insist<T>(call: (machine: QueuesClient) => Promise<T>, signal = this.closed): Promise<T> {
    const { environment, machine } = this.queues;
    return retryUntilAvailable(environment, () => translateRejections(call(machine(OWN_REQUEST))), signal);
  }

  /** Returns a job, even one that was removed a moment ago, and has no data any more. */
  async record(id: string, queue = this.queue): Promise<JobRecordView | null> {
    if (!isJobId(id)) return null;
    return this.read((machine) => machine.record({ queue, id }), subjectsOfJob(id), this.#recordWindow);
  }

  warn(kind: string, text: string): void {
    warnOfQueue(this.queues.environment, kind, this.queue, text);
  }

  /** Ends the calls that `insist` repeats. Resolves when the commands that were sent have ended. */
  async close(): Promise<void> {
    this.#closed.abort();
    workers.get(this.queues)?.delete(this);
    await this.whenEnded(ALL_SUBJECTS);
  }

  get #machine(): QueuesClient {
    return this.queues.machine(this.#callOptions);
  }

  #track<T>(subjects: readonly Subject[], sending: Promise<T>): Promise<T> {
    const command = translateRejections(sending);
    const isOfSchedule = subjects.some((subject) => subject.startsWith("schedule "));
    this.#lastCommand = command;
    const { work } = this.queues;
    if (work.closing.aborted) {
      // A listener of the worker's last jobs might add further jobs.
      const endWork = work.add(`commands of the queue "${this.queue}"`);
      command.then(endWork, endWork);
    }
    return this.#commands.track(isOfSchedule ? [...subjects, "schedules"] : subjects, command);
  }
}

/** The presence value of a worker or listener. */
interface Appearance {
  readonly name: string;
  readonly address: string;
  readonly sinceMs: number;
}

export abstract class BackendConnection extends BackendBase {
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
    this.link = new QueueLink(client["queueContext"], this.queue);
    if (name !== "") claimDatabase(client["queueContext"], this.queue, options.connection);
  }

  /** BullMQ's backend for Redis has its connection here. */
  get client(): Promise<object> {
    return Promise.resolve(createRedisClient(this.conclave, async () => (await this.getClientList()).join("\n")));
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
        .presence(this.#topic, { ...OWN_REQUEST, value, signal: closed })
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
