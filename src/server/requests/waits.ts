/**
 * The waits of idle workers. A wait is a request that the leader answers when a job of its queue can start. It is not
 * replicated: it ends with its connection, and the client repeats it at the next leader.
 *
 * The answer is a *notification*. It reserves no job, and only tells the worker to send a command. A dead worker
 * therefore blocks nothing, and it is always safe to notify more workers. But each command is a log entry, so the leader
 * notifies only as many workers as it has jobs for.
 *
 * No job is overlooked, because `#notify` runs after everything that adds a job or a wait, or ends a notification, and
 * because every notification has a deadline.
 */

import type { IdleWorkers } from "../../machine/index.ts";
import type { ConclaveError } from "../../platform/errors.ts";
import { Alarm } from "../../platform/runtime/async/alarm.ts";
import type { Peer, Responder } from "../../transport/mailbox/index.ts";
import type { NodeResponse, WaitRequest } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
import type { Admission } from "./admission.ts";
import type { PendingItem } from "./pending-requests.ts";

/**
 * The time in which a notified worker should ask for its jobs, before other workers are notified. A late request is
 * still served, so a timeout that is too short only causes unneeded requests.
 */
export const MAX_RESPONSE_MS = 200;
/**
 * The number of workers that are notified in place of a late worker. With two, the number doubles in each round, so n
 * frozen clients delay a job by only log n timeouts.
 */
const REPLACEMENTS = 2;
/** The answer that lets a worker take as many jobs as it wants. */
const TAKE_ANY: NodeResponse = { type: "notified", share: null };

/** The connection of a client, or null for the node itself. */
type Client = Peer | null;

interface Wait extends Omit<WaitRequest, "queue"> {
  readonly queue: Queue;
  readonly client: Client;
  readonly responder: Responder<NodeResponse>;
  readonly item: PendingItem;
}

interface Notification {
  /** The number of jobs that the worker is expected to take. */
  readonly jobs: number;
  readonly deadlineMs: number;
  /** The end of the log when the deadline passed. The worker is late if its command is not among these entries. */
  lastIndex?: number;
}

/** A queue that has waits or notifications. */
interface Queue {
  readonly name: string;
  /** The waits without an answer. The first client is notified next, and then moves to the end. */
  readonly waiting: Map<Client, Set<Wait>>;
  /** The sum of `Notification.jobs`. No further worker is notified for these jobs. */
  expectedJobs: number;
  /** The number of workers that still have to be notified in place of late workers. */
  replacements: number;
}

export class Waits implements IdleWorkers {
  readonly #context: NodeContext;
  readonly #admission: Admission;
  readonly #queues = new Map<string, Queue>();
  /** The queues that `run` has to check. */
  readonly #due = new Set<Queue>();
  /** Two indexes of all waits, including the notified ones. */
  readonly #byConsumer = new Map<string, Wait>();
  readonly #byClient = new Map<Client, Set<Wait>>();
  /** The waits whose workers were notified, and have not asked for their jobs yet. The oldest comes first. */
  readonly #notified = new Map<Wait, Notification>();
  readonly #alarm: Alarm;

  constructor(context: NodeContext, admission: Admission) {
    this.#context = context;
    this.#admission = admission;
    this.#alarm = new Alarm(context.timers, context.requestAdvance);
    context.replicated.setIdleWorkers(this);
  }

  /** @throws ConclaveError `NOT_LEADER`, `BUSY` */
  add({ queue: name, consumer, count }: WaitRequest, client: Client, responder: Responder<NodeResponse>): void {
    const { polls } = this.#admission;
    this.#admission.checkLeadership();
    this.#admission.checkRead();
    const available = this.#context.replicated.countJobs(name);
    try {
      polls.check(client);
    } catch (error) {
      // A worker that has no room to wait tries again after a pause, and has to get its jobs that way.
      if (available === 0) throw error;
      responder.ok(TAKE_ANY);
      return;
    }
    // A client that has reconnected repeats its wait. The two requests can arrive in any order, so both need an answer.
    const earlier = this.#byConsumer.get(consumer);
    if (earlier !== undefined) this.#remove(earlier)?.ok(TAKE_ANY);
    if (client !== null) this.#context.actor.watch(client);
    const queue = this.#queues.get(name) ?? { name, waiting: new Map(), expectedJobs: 0, replacements: 0 };
    const wait: Wait = {
      queue,
      consumer,
      count,
      client,
      responder,
      item: polls.add(client, name.length + consumer.length),
    };
    this.#queues.set(name, queue);
    this.#byConsumer.set(consumer, wait);
    addTo(this.#byClient, wait);
    addTo(queue.waiting, wait);
    if (available > 0) this.#due.add(queue);
  }

  /** Ends the wait or the notification of a worker that no longer wants a job. */
  cancel(consumer: string, client: Client): void {
    const wait = this.#byConsumer.get(consumer);
    if (wait?.client === client) this.#remove(wait);
  }

  handleLinkLost(client: Peer): void {
    for (const wait of this.#byClient.get(client) ?? []) this.#remove(wait);
  }

  rejectAll(error: ConclaveError): void {
    for (const wait of this.#byConsumer.values()) this.#remove(wait)?.fail(error);
  }

  /** Called when a snapshot has replaced the state. */
  handleRestore(): void {
    for (const queue of this.#queues.values()) this.#due.add(queue);
  }

  handleChange(name: string): void {
    const queue = this.#queues.get(name);
    if (queue !== undefined) this.#due.add(queue);
  }

  handleTake(consumer: string): void {
    const wait = this.#byConsumer.get(consumer);
    if (wait !== undefined && this.#notified.has(wait)) this.#remove(wait);
  }

  *queues(): Iterable<string> {
    for (const { name, waiting } of this.#queues.values()) if (waiting.size > 0) yield name;
  }

  countClients(name: string): number {
    return this.#queues.get(name)?.waiting.size ?? 0;
  }

  /** Sends the notifications that are due. Called in every turn, after the entries were applied. */
  run(): void {
    if (this.#due.size + this.#notified.size === 0) return;
    this.#replaceLateWorkers();
    for (const queue of this.#due) {
      if (queue.waiting.size > 0) this.#notify(queue);
      else if (queue.expectedJobs === 0) this.#queues.delete(queue.name);
      queue.replacements = 0;
    }
    this.#due.clear();
    if (this.#notified.size === 0) this.#alarm.cancel();
  }

  #replaceLateWorkers(): void {
    const { clock, raft, replicated } = this.#context;
    for (const [wait, notification] of this.#notified) {
      if (clock.nowMs() < notification.deadlineMs) {
        this.#alarm.setFor(notification.deadlineMs);
        return;
      }
      // A slow disk must not make workers late, because their replacements would add further entries.
      notification.lastIndex ??= raft.log.lastIndex;
      if (replicated.appliedIndex < notification.lastIndex) continue;
      this.#remove(wait);
      wait.queue.replacements += REPLACEMENTS;
      // The client's other waits would delay further jobs. If it is only slow, its workers soon wait again.
      for (const other of wait.queue.waiting.get(wait.client) ?? []) this.#remove(other)?.ok(TAKE_ANY);
    }
  }

  /** Notifies one worker for each job that no worker is expected to take. A burst is split into equal shares. */
  #notify(queue: Queue): void {
    const available = this.#context.replicated.countJobs(queue.name);
    if (available === 0) return;
    const waits = takeTurns(queue, Math.max(available - queue.expectedJobs, queue.replacements));
    const deadlineMs = this.#context.clock.nowMs() + MAX_RESPONSE_MS;
    // Begins with the workers that want the fewest jobs, so that the other workers share the rest.
    for (const [i, wait] of waits.sort((a, b) => a.count - b.count).entries()) {
      const share = Math.max(1, Math.ceil((available - queue.expectedJobs) / (waits.length - i)));
      const jobs = Math.min(share, wait.count);
      queue.expectedJobs += jobs;
      this.#notified.set(wait, { jobs, deadlineMs });
      this.#alarm.setFor(deadlineMs);
      wait.responder.ok(waits.length === 1 ? TAKE_ANY : { type: "notified", share });
    }
  }

  /** Forgets a wait and its notification. Returns its `answer`, or null if it was answered already. */
  #remove(wait: Wait): Responder<NodeResponse> | null {
    const { queue } = wait;
    this.#admission.polls.complete(wait.item);
    this.#byConsumer.delete(wait.consumer);
    deleteFrom(this.#byClient, wait);
    deleteFrom(queue.waiting, wait);
    queue.expectedJobs -= this.#notified.get(wait)?.jobs ?? 0;
    this.#due.add(queue);
    return this.#notified.delete(wait) ? null : wait.responder;
  }
}

/** Takes up to `count` waits out of `Queue.waiting`, one from each client in turn. */
function takeTurns({ waiting }: Queue, count: number): Wait[] {
  const taken: Wait[] = [];
  for (const [client, waits] of waiting) {
    const [oldest] = waits;
    if (oldest === undefined || taken.length >= count) break;
    taken.push(oldest);
    deleteFrom(waiting, oldest);
    if (waiting.delete(client)) waiting.set(client, waits);
  }
  return taken;
}

function addTo(byClient: Map<Client, Set<Wait>>, wait: Wait): void {
  byClient.set(wait.client, (byClient.get(wait.client) ?? new Set<Wait>()).add(wait));
}

function deleteFrom(byClient: Map<Client, Set<Wait>>, wait: Wait): void {
  const waits = byClient.get(wait.client);
  if (waits?.delete(wait) && waits.size === 0) byClient.delete(wait.client);
}
