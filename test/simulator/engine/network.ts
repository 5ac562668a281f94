/**
 * The network between the simulated hosts. Each direction between two hosts has its own latency, and can be slowed down
 * or cut; connections can break on one side or on both. A connection delivers its messages complete, once and in order,
 * as TCP does. Duplicates arise as in reality: after a connection has broken, clients and leaders repeat messages over
 * a new one.
 */

import type {
  AcceptedSocket,
  Listener,
  ListenOptions,
  Network,
  Socket,
  SocketHandlers,
} from "../../../src/base/environment.ts";
import { ConclaveError } from "../../../src/base/errors.ts";
import {
  type BrokenProxy,
  Connection,
  FULL_SPEED,
  type LinkSpeed,
  type ListeningProcess,
  type NetworkProcess,
  type Route,
  type Routing,
} from "./connection.ts";
import type { Prng } from "./prng.ts";
import type { Scheduler } from "./scheduler.ts";

/** Ends a fault. Calling it again has no effect. */
export type Undo = () => void;

export type Direction = "both-ways" | "one-way";

export class SimulatedNetwork implements Routing {
  readonly #scheduler: Scheduler;
  readonly #prng: Prng;
  /** By host and port. */
  readonly #listeners = new Map<string, ListeningProcess>();
  readonly #routes = new Map<string, Route>();
  readonly #connections = new Set<Connection>();
  readonly #hostsDown = new Set<string>();

  constructor(scheduler: Scheduler, prng: Prng) {
    this.#scheduler = scheduler;
    this.#prng = prng;
  }

  /** The network as a process sees it. */
  of(process: NetworkProcess): Network {
    return {
      connect: (url, _options, handlers) => this.#connect(process, new URL(url).host, handlers),
      listen: (options, accept) => this.#listen(process, options, accept),
    };
  }

  /** Interrupts one direction. Messages wait until it is restored, as with TCP. */
  cut(from: string, to: string): Undo {
    const route = this.route(from, to);
    const cut = {};
    route.cuts.add(cut);
    return () => {
      if (!route.cuts.delete(cut)) return;
      route.restoredMs = this.#scheduler.nowMs;
      for (const connection of this.#connections) connection.scheduleDelivery();
    };
  }

  /** Interrupts the routes from some hosts to others, and by default the routes back. */
  partition(side: readonly string[], others: readonly string[], direction: Direction = "both-ways"): Undo {
    const cuts = side.flatMap((a) => others.map((b) => this.cut(a, b)));
    if (direction === "both-ways") cuts.push(...side.flatMap((a) => others.map((b) => this.cut(b, a))));
    return () => {
      for (const undo of cuts) undo();
    };
  }

  /**
   * Breaks the connections between two hosts, and sends new connections from `from` to `to` through a proxy that ends
   * them early.
   */
  addBrokenProxy(from: string, to: string, proxy: BrokenProxy): Undo {
    const { proxies } = this.route(from, to);
    proxies.add(proxy);
    this.reset(from, to, true);
    return () => void proxies.delete(proxy);
  }

  /** Twice the longest delay by which a fault slows down a route. */
  get maxRoundTripMs(): number {
    let delayMs = 0;
    for (const { slowdowns } of this.#routes.values()) {
      for (const speed of slowdowns) delayMs = Math.max(delayMs, speed.delayMs + speed.jitterMs);
    }
    return 2 * delayMs;
  }

  slowDown(from: string, to: string, speed: Partial<LinkSpeed>): Undo {
    const route = this.route(from, to);
    const slowdown = { ...FULL_SPEED, ...speed };
    route.slowdowns.add(slowdown);
    return () => {
      if (route.slowdowns.delete(slowdown)) for (const connection of this.#connections) connection.speedUp(route);
    };
  }

  /** Ends all cuts, slowdowns and broken proxies. */
  heal(): void {
    for (const route of this.#routes.values()) {
      if (route.cuts.size > 0) route.restoredMs = this.#scheduler.nowMs;
      route.cuts.clear();
      route.proxies.clear();
      route.slowdowns.clear();
      for (const connection of this.#connections) connection.speedUp(route);
    }
    for (const connection of this.#connections) connection.scheduleDelivery();
  }

  /**
   * Breaks the connections between two hosts. With `isNoticedByBoth` false they stay half open: the end at `b` still
   * receives what is on its way, and notices the loss only when it sends something.
   */
  reset(a: string, b: string, isNoticedByBoth: boolean): void {
    for (const connection of this.#connections) connection.reset(a, b, isNoticedByBoth);
  }

  /** Returns true if a message from one host arrived at the other more than `ms` ago and was not read. */
  hasUnreadFor(from: string, to: string, ms: number): boolean {
    return [...this.#connections].some((connection) => connection.hasUnreadFor(from, to, ms));
  }

  /** Until `hostUp`, the host does not respond: its peers do not learn that their connections are gone. */
  hostDown(host: string): void {
    this.#hostsDown.add(host);
  }

  hostUp(host: string): void {
    this.#hostsDown.delete(host);
  }

  isHostDown(host: string): boolean {
    return this.#hostsDown.has(host);
  }

  /**
   * Returns true if a connection to the host is still being opened. An attempt that started while the host was down
   * gets no response, and lasts until its timeout.
   */
  hasAttemptTo(host: string): boolean {
    return [...this.#connections].some((connection) => connection.isConnectingTo(host));
  }

  isCut(from: string, to: string): boolean {
    return this.route(from, to).cuts.size > 0;
  }

  arrivalMs({ latencyMs, slowdowns }: Route, sentMs: number): number {
    let { delayMs, jitterMs } = FULL_SPEED;
    for (const speed of slowdowns) {
      delayMs = Math.max(delayMs, speed.delayMs);
      jitterMs = Math.max(jitterMs, speed.jitterMs);
    }
    return sentMs + latencyMs + delayMs + this.#prng.skewed(0, jitterMs);
  }

  route(from: string, to: string): Route {
    const key = `${from}>${to}`;
    const known = this.#routes.get(key);
    if (known !== undefined) return known;
    const latencyMs = this.#prng.between(0.05, 0.5);
    const route: Route = { latencyMs, slowdowns: new Set(), cuts: new Set(), proxies: new Set(), restoredMs: 0 };
    this.#routes.set(key, route);
    return route;
  }

  async #listen(
    process: NetworkProcess,
    { port }: ListenOptions,
    accept: (socket: AcceptedSocket) => void,
  ): Promise<Listener> {
    const address = `${process.name}:${port}`;
    // A pending promise can call this after the process has exited. A dead process must not occupy the port.
    if (!process.isAlive) return new Promise(() => {});
    if (this.#listeners.has(address)) throw new ConclaveError("ADDRESS_IN_USE", `${address} is in use`);
    const listener = { process, accept };
    this.#listeners.set(address, listener);
    const stop = (): void => {
      if (this.#listeners.get(address) === listener) this.#listeners.delete(address);
    };
    process.onExit(stop);
    return { port, close: async () => stop() };
  }

  #connect(process: NetworkProcess, address: string, handlers: SocketHandlers): Socket {
    const host = address.split(":")[0] ?? "";
    const onClosed = (): void => void this.#connections.delete(connection);
    const connection = new Connection(this.#scheduler, this, process, host, handlers, onClosed);
    this.#connections.add(connection);
    connection.open(() => {
      const listener = this.#listeners.get(address);
      return listener?.process.isAlive === true ? listener : null;
    });
    return connection.socket;
  }
}
