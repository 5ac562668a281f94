/** Runs the workload: starts the clients and their workers, and replaces clients that were killed. */

import { ConclaveError, hasCode } from "../../../src/base/errors.ts";
import type { SimulatedCluster } from "../cluster/cluster.ts";
import type { SimulatedClient } from "../cluster/external-clients.ts";
import type { ClusterSettings } from "../cluster/settings.ts";
import type { Undo } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";
import { type ClockRates, INACCURATE_CLOCKS } from "../engine/process.ts";
import type { Scheduler } from "../engine/scheduler.ts";
import { isUnavailable } from "../expected-errors.ts";
import type { IdlePeriods } from "../faults/idle-periods.ts";
import type { ReportViolation } from "../invariants.ts";
import type { Worker, WorkerGroup, Workload } from "../workload.ts";

export interface WorkersOptions {
  readonly scheduler: Scheduler;
  readonly cluster: SimulatedCluster;
  readonly prng: Prng;
  readonly workload: Workload;
  readonly report: ReportViolation;
  readonly settings: ClusterSettings;
  readonly idle: IdlePeriods;
}

/** A place for one client of a group. When its client ends, a new client takes the seat. */
interface Seat {
  readonly group: WorkerGroup;
  /** True if the seat is for the `node.client` of a node. The next node that starts fills an empty seat. */
  readonly isOnNode: boolean;
  client: SimulatedClient | null;
}

const CLIENTS = 3;
const WORKERS_PER_CLIENT = 2;
/** The longest time between two operations of a worker, except in idle periods. It is multiplied by `timeScale`. */
const MAX_IDLE_MS = 150;
const TIMEOUT_MS = 3_000;
/** Shorter than the time limit of a step of the recovery, so that a slow call fails with its own error first. */
const FINISH_TIMEOUT_MS = 20_000;
const LAST_CLIENT = "last";
/** The share of clients that run on nodes, in the runs that have such clients. */
const ON_NODE_SHARE = 0.8;
/** The share of clients whose clock ignores `maxClockLag`. */
const UNLIMITED_CLOCKS = 0.25;
/** The share of client faults that hit one of `Workload.clientsAtRisk`. */
const CLIENTS_AT_RISK = 0.8;

export class Workers {
  readonly #options: WorkersOptions;
  readonly #seats: readonly Seat[];
  /** The number of clients that each group has started on hosts of their own. */
  readonly #started = new Map<WorkerGroup, number>();
  /** The number of operations that each running client is performing. */
  readonly #pending = new Map<string, number>();
  #isStopped = false;

  constructor(options: WorkersOptions) {
    this.#options = options;
    const { workload, settings, prng } = options;
    const main: WorkerGroup = {
      name: "client",
      clients: CLIENTS,
      workersPerClient: WORKERS_PER_CLIENT,
      work: (worker) => workload.work(worker),
    };
    this.#seats = [main, ...(workload.groups ?? [])].flatMap((group) =>
      Array.from({ length: group.clients }, (_, i) => {
        // One client always has its own host, because faults of clients need such a client.
        const isOnNode = settings.hasWorkersOnNodes && (group !== main || i > 0) && prng.chance(ON_NODE_SHARE);
        return { group, isOnNode, client: null };
      }),
    );
  }

  start(): void {
    for (const seat of this.#seats) if (!seat.isOnNode) this.#startClient(seat);
  }

  /** Starts workers on the client of a node, for each group that has an empty seat for such a client. */
  nodeStarted(client: SimulatedClient): void {
    const free = this.#seats.filter((seat) => seat.isOnNode && seat.client === null);
    for (const seat of new Map(free.map((one) => [one.group, one])).values()) this.#startWorkers(seat, client);
  }

  nodeStopped(client: SimulatedClient): void {
    this.#pending.delete(client.name);
    for (const seat of this.#seats) if (seat.client === client) seat.client = null;
  }

  /** Lets the workers complete their current operations. */
  stop(): void {
    this.#isStopped = true;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  /** The clients that are performing operations. */
  get busyClients(): string[] {
    return [...this.#pending].flatMap(([name, count]) => (count > 0 ? [name] : []));
  }

  /** As `Workload.getExcusedMs`. */
  get excusedMs(): number {
    return this.#options.workload.getExcusedMs?.() ?? 0;
  }

  /** Starts one more client for `Workload.finish`. */
  finish(): void {
    const { cluster, workload, report } = this.#options;
    if (workload.finish === undefined) return;
    const client = cluster.clients.start(LAST_CLIENT, this.#nodeUrls, { timeoutMs: FINISH_TIMEOUT_MS });
    this.#pending.set(LAST_CLIENT, 1);
    workload.finish(this.#createWorker(client)).then(
      () => this.#pending.delete(LAST_CLIENT),
      (error) => {
        if (error instanceof ConclaveError) report("calls-answered", `a call failed after recovery: ${String(error)}`);
        else report("workload", String(error));
      },
    );
  }

  /** Kills a random client, and starts a new client in its place. Returns the name of the killed client. */
  replaceClient(prng: Prng): string | null {
    const names = [...this.#options.cluster.clients.clients.keys()];
    if (names.length === 0) return null;
    const name = prng.pick(names);
    this.switchOff(name)();
    return name;
  }

  /** Kills a client. The returned function starts another one in its place. */
  switchOff(name: string): Undo {
    this.#options.cluster.clients.kill(name);
    this.#pending.delete(name);
    const seat = this.#seats.find(({ client }) => client?.name === name);
    return () => {
      if (seat !== undefined) this.#startClient(seat);
    };
  }

  /**
   * Does what an operator has to do after changes of the members. Restarts the clients that know no address that is
   * still in use. Stops the removed nodes that can't learn of their removal.
   */
  replaceLostClients(): void {
    const { cluster, settings } = this.#options;
    const { nodes } = cluster.endState;
    for (const id of cluster.ids) if (!nodes.includes(id)) cluster.retire(id);
    if (settings.directories.length > 0) return;
    const urls = nodes.map((id) => cluster.getUrl(id));
    for (const { name, nodes: known, entrance } of [...cluster.clients.clients.values()]) {
      if (entrance === undefined && !known.some((url) => urls.includes(url))) this.switchOff(name)();
    }
  }

  /** Returns a random client with a host of its own, preferably one of `clientsAtRisk`; null if all are down. */
  pickClient(prng: Prng): string | null {
    const { cluster, workload } = this.#options;
    const { clients } = cluster.clients;
    if (clients.size === 0) return null;
    const atRisk = (workload.clientsAtRisk?.() ?? []).filter((name) => clients.has(name));
    return prng.pick(atRisk.length > 0 && prng.chance(CLIENTS_AT_RISK) ? atRisk : [...clients.keys()]);
  }

  get #nodeUrls(): string[] {
    const { cluster } = this.#options;
    return cluster.ids.map((id) => cluster.getUrl(id));
  }

  #startClient(seat: Seat): void {
    const { group } = seat;
    const number = (this.#started.get(group) ?? 0) + 1;
    this.#started.set(group, number);
    const options = { timeoutMs: TIMEOUT_MS, clockRates: this.#clockRatesOf(group) };
    this.#startWorkers(seat, this.#options.cluster.clients.start(`${group.name}${number}`, this.#nodeUrls, options));
  }

  #startWorkers(seat: Seat, client: SimulatedClient): void {
    seat.client = client;
    this.#pending.set(client.name, 0);
    for (let i = 0; i < seat.group.workersPerClient; i++) this.#run(seat.group, this.#createWorker(client));
  }

  #clockRatesOf({ maxClockLag }: WorkerGroup): ClockRates {
    if (maxClockLag === undefined || this.#options.prng.chance(UNLIMITED_CLOCKS)) return INACCURATE_CLOCKS;
    const max = this.#options.settings.clockRates.max;
    return { min: (1 - maxClockLag) * max, max };
  }

  #createWorker({ name, client, process, entrance }: SimulatedClient): Worker {
    const { cluster, prng } = this.#options;
    const { clock } = process.environment;
    return {
      client,
      name,
      prng: prng.fork(),
      nodes: cluster.ids,
      sleep: (ms) => new Promise((resolve) => void clock.setTimer(ms, resolve)),
      process,
      entrance,
    };
  }

  /** Performs one operation after the other, until the client has ended or the workers are stopped. */
  #run(group: WorkerGroup, worker: Worker): void {
    const { scheduler, report, idle, settings } = this.#options;
    const schedule = (delayMs: number): void =>
      idle.afterPeriod(() => scheduler.schedule(delayMs * settings.timeScale, "workload", worker.process, next));
    const next = (): void => {
      if (this.#isStopped || !this.#pending.has(worker.name)) return;
      this.#addPending(worker.name, 1);
      const done = (): void => {
        this.#addPending(worker.name, -1);
        schedule(worker.prng.skewed(0, MAX_IDLE_MS));
      };
      group.work(worker).then(done, (error) => {
        const isClosed = !this.#pending.has(worker.name) && hasCode(error, "CLOSED");
        if (isUnavailable(error) || isClosed) done();
        else report("workload", String(error));
      });
    };
    schedule(worker.prng.between(0, MAX_IDLE_MS));
  }

  #addPending(client: string, count: number): void {
    const pending = this.#pending.get(client);
    if (pending !== undefined) this.#pending.set(client, pending + count);
  }
}
