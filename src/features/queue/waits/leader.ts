/**
 * The waits of idle workers. A wait is a request to which the leader responds when a job of its queue can start. It is not
 * replicated: it ends with its connection, and the client repeats it at the next leader.
 *
 * The response is a *notification*. It reserves no job, and only tells the worker to send a command. A dead worker
 * therefore blocks nothing, and it is always safe to notify more workers. But each command is a log entry, so the leader
 * notifies only as many workers as it has jobs for.
 *
 * No job is overlooked, because `#notify` runs after everything that adds a job or a wait, or ends a notification, and
 * because every notification has a deadline.
 */

import { Alarm } from "../../../base/async/alarm.ts";
import type { Metric } from "../../../base/codec/prometheus.ts";
import { ConclaveError } from "../../../base/errors.ts";
import type { RawMachine } from "../../../machine/index.ts";
import type { Quota } from "../../../machine/quota.ts";
import { MachineQuota } from "../../../machine/typed/machine-quota.ts";
import type { SoftState, SoftStateHost, StartSoftState } from "../../../server/soft-state.ts";
import type { Behaviour, MailboxContext, Peer, Responder } from "../../../transport/actor-system/index.ts";
import { admitJobs } from "../machine/admission.ts";
import { queues } from "../machine/machine.ts";
import type { State } from "../machine/state.ts";
import { Durations } from "./durations.ts";
import { type IdleWorkers, WAITS_ACTOR, type WorkerReports } from "./idle-workers.ts";
import { type JobShare, type JobWaitRequest, type WaitMessage, waitsProtocol } from "./protocol.ts";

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
/** The response that lets a worker take as many jobs as it wants. */
const TAKE_ANY: JobShare = null;

/** The connection of a client, or null for the node itself. */
type Client = Peer | null;

interface Wait extends Omit<JobWaitRequest, "queue"> {
  readonly queue: Queue;
  readonly client: Client;
  readonly responder: Responder<JobShare>;
  readonly item: ReturnType<SoftStateHost["openRequests"]["add"]>;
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
  /** The waits without a response. The first client is notified next, and then moves to the end. */
  readonly waiting: Map<Client, Set<Wait>>;
  /** The sum of `Notification.jobs`. No further worker is notified for these jobs. */
  expectedJobs: number;
  /** The number of workers that still have to be notified in place of late workers. */
  replacements: number;
}

export const startWaits: StartSoftState = (host) =>
  host.spawn(WAITS_ACTOR, waitsProtocol, (actor) => new Waits(actor, host));

class Waits implements SoftState, WorkerReports, IdleWorkers {
  readonly #actor: MailboxContext;
  readonly #host: SoftStateHost;
  readonly #queues = new Map<string, Queue>();
  /** The queues that `run` has to check. */
  readonly #due = new Set<Queue>();
  /** The queues that a worker has found held back. Any entry can free capacity, so `run` checks them after each. */
  readonly #heldBack = new Set<string>();
  #checkedIndex = 0;
  /** Two indexes of all waits, including the notified ones. */
  readonly #byConsumer = new Map<string, Wait>();
  readonly #byClient = new Map<Client, Set<Wait>>();
  /** The waits whose workers were notified, and have not asked for their jobs yet. The oldest comes first. */
  readonly #notified = new Map<Wait, Notification>();
  readonly #alarm: Alarm;
  readonly #durations: Durations;

  constructor(actor: MailboxContext, host: SoftStateHost) {
    this.#actor = actor;
    this.#host = host;
    this.#alarm = new Alarm(host.timers, host.requestRun);
    this.#durations = new Durations(host);
  }

  readonly behaviour: Behaviour<WaitMessage, JobShare> = (batch) => {
    for (const delivery of batch) {
      if (delivery.type === "link" && !delivery.up) this.#handleLinkLost(delivery.peer);
      if (delivery.type !== "message") continue;
      const { message, sender, responder } = delivery;
      try {
        if (message.type === "end-wait") {
          this.#cancel(message.consumer, sender.peer);
          responder?.ok(null);
        } else if (responder !== null) this.#add(message, sender.peer, responder);
      } catch (error) {
        if (!(error instanceof ConclaveError)) throw error;
        responder?.fail(error);
      }
    }
    if (this.#due.size > 0) this.#host.requestRun();
  };

  /** @throws ConclaveError as `SoftStateHost.checkLeadership` */
  #add({ queue: name, consumer, count }: JobWaitRequest, client: Client, responder: Responder<JobShare>): void {
    const { openRequests } = this.#host;
    this.#host.checkLeadership();
    const { count: available, hold } = this.#admit(name);
    try {
      openRequests.check(client);
    } catch (error) {
      // A worker whose wait is rejected tries again after a pause, and has to get its jobs that way.
      if (available === 0) throw error;
      responder.ok(TAKE_ANY);
      return;
    }
    // A client that has reconnected repeats its wait. The two requests can arrive in any order, so both need a response.
    const earlier = this.#byConsumer.get(consumer);
    if (earlier !== undefined) this.#remove(earlier)?.ok(TAKE_ANY);
    if (client !== null) this.#actor.watch(client);
    const queue = this.#queues.get(name) ?? { name, waiting: new Map(), expectedJobs: 0, replacements: 0 };
    const wait: Wait = {
      queue,
      consumer,
      count,
      client,
      responder,
      item: openRequests.add(client, name.length + consumer.length),
    };
    this.#queues.set(name, queue);
    this.#byConsumer.set(consumer, wait);
    addTo(this.#byClient, wait);
    addTo(queue.waiting, wait);
    if (available > 0 || hold !== null) this.#due.add(queue);
  }

  /** Ends the wait or the notification of a worker that no longer wants a job. */
  #cancel(consumer: string, client: Client): void {
    const wait = this.#byConsumer.get(consumer);
    if (wait?.client === client) this.#remove(wait);
  }

  #handleLinkLost(client: Peer): void {
    for (const wait of this.#byClient.get(client) ?? []) this.#remove(wait);
  }

  handleStepDown(error: ConclaveError): void {
    this.#heldBack.clear();
    for (const wait of this.#byConsumer.values()) this.#remove(wait)?.fail(error);
  }

  handleRestore(): void {
    for (const queue of this.#queues.values()) this.#due.add(queue);
  }

  handleChange(name: string): void {
    const queue = this.#queues.get(name);
    if (queue !== undefined) this.#due.add(queue);
  }

  handleTake(consumer: string, heldBack: string | null): void {
    if (heldBack !== null && this.#host.getTerm() !== null) this.#heldBack.add(heldBack);
    const wait = this.#byConsumer.get(consumer);
    if (wait !== undefined && this.#notified.has(wait)) this.#remove(wait);
  }

  handleDurations(name: string, durationsMs: readonly number[]): void {
    this.#durations.observe(name, durationsMs);
  }

  metrics(): readonly Metric[] {
    return [this.#durations.toMetric()];
  }

  *queues(): Iterable<string> {
    for (const { name, waiting } of this.#queues.values()) if (waiting.size > 0) yield name;
  }

  countClients(name: string): number {
    return this.#queues.get(name)?.waiting.size ?? 0;
  }

  /** Sends the notifications that are due. */
  run(): void {
    if (this.#heldBack.size > 0 && this.#checkedIndex < this.#host.replicated.appliedIndex) this.#checkHeldBack();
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

  #checkHeldBack(): void {
    this.#checkedIndex = this.#host.replicated.appliedIndex;
    for (const name of this.#heldBack) {
      const { count, hold } = this.#admit(name);
      if (count > 0) this.handleChange(name);
      else if (hold === null) this.#heldBack.delete(name);
    }
  }

  #replaceLateWorkers(): void {
    const { clock, replicated } = this.#host;
    for (const [wait, notification] of this.#notified) {
      if (clock.nowMs() < notification.deadlineMs) {
        this.#alarm.setFor(notification.deadlineMs);
        return;
      }
      // A slow disk must not make workers late, because their replacements would add further entries.
      notification.lastIndex ??= this.#host.getLastIndex();
      if (replicated.appliedIndex < notification.lastIndex) continue;
      this.#remove(wait);
      wait.queue.replacements += REPLACEMENTS;
      // The client's other waits would delay further jobs. If it is only slow, its workers soon wait again.
      for (const other of wait.queue.waiting.get(wait.client) ?? []) this.#remove(other)?.ok(TAKE_ANY);
    }
  }

  /** Notifies one worker for each job that no worker is expected to take. A burst is split into equal shares. */
  #notify(queue: Queue): void {
    const { count, hold } = this.#admit(queue.name);
    // Until a worker has found the queue held back, one worker has to ask, so that its process warns.
    const available = Math.max(count, Number(hold !== null && !this.#heldBack.has(queue.name)));
    if (available === 0) return;
    const waits = takeTurns(queue, Math.max(available - queue.expectedJobs, queue.replacements));
    const deadlineMs = this.#host.clock.nowMs() + MAX_RESPONSE_MS;
    // Begins with the workers that want the fewest jobs, so that the other workers share the rest.
    for (const [i, wait] of waits.sort((a, b) => a.count - b.count).entries()) {
      const share = Math.max(1, Math.ceil((available - queue.expectedJobs) / (waits.length - i)));
      const jobs = Math.min(share, wait.count);
      queue.expectedJobs += jobs;
      this.#notified.set(wait, { jobs, deadlineMs });
      this.#alarm.setFor(deadlineMs);
      wait.responder.ok(waits.length === 1 ? TAKE_ANY : share);
    }
  }

  #admit(name: string) {
    const { replicated } = this.#host;
    return predictTake(replicated, replicated.quota, name, replicated.time.elapsedMs);
  }

  /** Forgets a wait and its notification. Returns its responder, or null if the worker was notified already. */
  #remove(wait: Wait): Responder<JobShare> | null {
    const { queue } = wait;
    this.#host.openRequests.complete(wait.item);
    this.#byConsumer.delete(wait.consumer);
    deleteFrom(this.#byClient, wait);
    deleteFrom(queue.waiting, wait);
    queue.expectedJobs -= this.#notified.get(wait)?.jobs ?? 0;
    this.#due.add(queue);
    return this.#notified.delete(wait) ? null : wait.responder;
  }
}

/** Returns how many jobs of a queue a command could take now, and why the queue is held back. */
export function predictTake(machine: Pick<RawMachine, "getTables">, quota: Quota, name: string, elapsedMs: number) {
  const queue = (machine.getTables?.(queues.name) as State | undefined)?.queues.get(name);
  return queue
    ? admitJobs(queue, new MachineQuota(queues.name, queue.state, quota), elapsedMs)
    : { count: 0, hold: null };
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
