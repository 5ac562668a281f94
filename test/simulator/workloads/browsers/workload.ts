/**
 * Pages that move between several web servers. The servers suffer the faults of clients and nodes. This workload adds
 * the faults of pages: broken connections, hidden tabs, and tokens that change, expire or are revoked.
 */

import { NO_BYTES } from "../../../../src/base/codec/bytes.ts";
import { DEFAULT_LIMITS } from "../../../../src/base/limits.ts";
import { actors } from "../../../../src/features/actors/machine/machine.ts";
import { Rejection } from "../../../../src/machine/typed/definition.ts";
import { createToken } from "../../cluster/secrets.ts";
import type { Worker } from "../../workload.ts";
import { BrowserAdversary, createCall } from "../adversary/browser-adversary.ts";
import { nameOf } from "../features/actor-journal.ts";
import { ActorLog } from "../features/actor-log.ts";
import {
  abortAfter,
  type CreateFeatureWorkload,
  type FeatureContext,
  type FeatureWorkload,
} from "../features/feature.ts";
import { BrowserCalls } from "./calls.ts";
import { BrowserKeys } from "./keys.ts";
import { ROOMS } from "./login.ts";
import { WebServers } from "./servers.ts";
import { BrowserSubscriptions } from "./subscriptions.ts";
import { Tab } from "./tab.ts";

const TABS = 3;
const SERVERS = 3;
const EXECUTOR_CHANCE = 0.5;
/** The share of runs that last for minutes, as the timers of pages need. */
const SLOW_TIMING_CHANCE = 0.8;
/** Each run picks the probability that a worker performs an operation before its next pause. */
const ACTIVE_SHARES = [0.4, 1];
const MAX_PAUSE_MS = 3_000;
/** The probability that an operation prefers a connected page, and a room that the page may use. */
const USABLE_CHANCE = 0.8;
const MAX_CALLS = 6;
const MAX_CALL_DISTANCE_MS = 80;
const SHORT_STREAM = { count: 6, wanted: 7, delayMs: 100 };
const MAX_LISTENERS = 4;
const MAX_LISTEN_MS = 120_000;
/** The longest duration of a fault. */
const MAX_FAULTS_MS = [1_000, 1_000, 3_000, 30_000];
const MAX_STUCK_LOGIN_MS = 20_000;
/** Together, these messages are more than a gateway buffers for one page. */
const BURST = { count: 6, bytes: 900_000 };
/** A hidden tab needs two ticks to notice a dead connection, and one for each attempt to connect. */
const MAX_RECOVERY_MS = 420_000;
/** The share of runs that end with a long outage, which takes many events. */
const OUTAGE_CHANCE = 0.15;
/** Most hidden tabs are shown at the end, because the minutes that the others need take many events. */
const SHOW_CHANCE = 0.7;
const LAST_ROUNDS = 5;
const LAST_FAULT_MS = 1_500;
const SHORT_LIFE_MS = 500;
const SHORT_OUTAGE_MS = 40_000;
const OUTAGE_CHECK_MS = 5_000;
const CHECK_INTERVAL_MS = 500;
/** The stream lasts longer than an executor waits for a silent reader. */
const LONG_STREAM = { count: 3, wanted: 4, delayMs: 8_000 };

/** The share of runs that end with a busy page, which takes many events. */
const BUSY_CHANCE = 0.3;
/** A busy page calls more often than once in a round trip, and its outage is longer than its usual timeout, with any clock. */
const BUSY = { everyMs: 150, delayMs: 200, timeoutMs: 4_000, minOutageMs: 8_000, maxOutageMs: 15_000, successes: 15 };
/** With slow clocks, a page waits up to 25 s before it connects again, and the actors of a lost lease need time to move. */
const MAX_BUSY_RECOVERY_MS = 60_000;

type Operation = (worker: Worker, tab: Tab, room: string) => unknown;

export const createBrowserWorkload: CreateFeatureWorkload = (context) => new BrowserWorkload(context);

class BrowserWorkload implements FeatureWorkload {
  readonly needsSecrets = true;
  readonly prefersSlowTiming: boolean;
  /** With small limits, snapshots would take most events of a run. */
  readonly limits = DEFAULT_LIMITS;
  readonly #context: FeatureContext;
  readonly #servers: WebServers;
  readonly #calls: BrowserCalls;
  readonly #keys: BrowserKeys;
  readonly #subscriptions: BrowserSubscriptions;
  readonly #activeShare: number;
  /** Each operation is listed as often as its weight says. */
  readonly #operations: readonly Operation[];
  readonly #tabs: Tab[] = [];
  /** The number of subscriptions and watches of each tab. */
  readonly #listeners = new Map<Tab, number>();
  #openedTabs = 0;
  #finishingSinceMs: number | null = null;

  constructor(context: FeatureContext) {
    const { prng } = context;
    const log = new ActorLog(context);
    this.#context = context;
    this.#servers = new WebServers(context);
    this.#calls = new BrowserCalls(context, log);
    this.#keys = new BrowserKeys(context);
    this.#subscriptions = new BrowserSubscriptions(context, this.#servers, log, this.#calls);
    this.prefersSlowTiming = prng.chance(SLOW_TIMING_CHANCE);
    this.#activeShare = prng.pick(ACTIVE_SHARES);
    const requests: [number, Operation][] = [
      [8, (_, tab, room) => this.#callSeveral(tab, room)],
      [2, (_, tab, room) => void this.#keys.read(tab, room)],
      [4, (_, tab, room) => void this.#listen(tab, room)],
      [5, (worker, _, room) => this.#keys.write(worker, room)],
      [6, (worker, _, room) => this.#subscriptions.publish(worker, room)],
      [1, () => this.#sendVolatile()],
    ];
    const faults: [number, Operation][] = [
      [4, (worker, tab, room) => void this.#breakDuringCalls(worker, tab, room, tab.prng.pick(MAX_FAULTS_MS))],
      [2, (_, tab) => void this.#changeToken(tab)],
      [1, (worker, tab, room) => this.#revoke(worker, tab, room)],
      [1, (_, tab) => this.#stopLogin(tab)],
      [1, (_, tab) => tab.toggle()],
      [1, (_, tab) => this.#closeTab(tab)],
      [1, (worker) => this.#stopServer(worker)],
      [1, (worker, _, room) => this.#publishBurst(worker, room)],
    ];
    // Each run has only some of the faults, because faults of one kind can hide the effects of others.
    const picked = [...requests, ...faults.filter(() => prng.chance(0.6))];
    this.#operations = picked.flatMap(([weight, operation]) => Array<Operation>(weight).fill(operation));
  }

  async work(worker: Worker): Promise<void> {
    const { prng } = worker;
    this.#startServer(worker, SERVERS);
    while (this.#tabs.length < TABS) this.#openTab();
    const connected = this.#tabs.filter(({ browser }) => browser.state === "connected");
    const tab = prng.pick(connected.length > 0 && prng.chance(USABLE_CHANCE) ? connected : this.#tabs);
    const { rooms } = tab.login.current;
    const room = prng.pick(rooms.length > 0 && prng.chance(USABLE_CHANCE) ? rooms : ROOMS);
    // An operation of a page belongs to the process of its tab, so the worker does not wait for it.
    if (prng.chance(this.#activeShare)) await prng.pick(this.#operations)(worker, tab, room);
    await worker.sleep(prng.between(0, MAX_PAUSE_MS));
  }

  clientsAtRisk(): readonly string[] {
    return this.#servers.running.map(({ worker }) => worker.name);
  }

  getExcusedMs(): number {
    const nowMs = this.#context.nowMs();
    return Math.min(nowMs - (this.#finishingSinceMs ?? nowMs), 3 * MAX_RECOVERY_MS);
  }

  async finish(worker: Worker): Promise<void> {
    this.#finishingSinceMs = this.#context.nowMs();
    // Replaces the servers that might know no address that is still in use.
    for (const server of this.#servers.running) if (server.client.leader === null) void this.#servers.stop(server);
    this.#startServer(worker, 1);
    await this.#injectLastFaults(worker);
    await Promise.all(this.#tabs.map((tab) => this.#checkServed(worker, tab)));
    if (this.prefersSlowTiming && worker.prng.chance(OUTAGE_CHANCE)) await this.#checkOutage(worker);
    if (worker.prng.chance(BUSY_CHANCE)) await this.#checkBusyBrowser(worker);
    for (const room of ROOMS) await this.#subscriptions.publish(worker, room);
    await this.#waitFor(worker, "pages-current", () => this.#keys.findOutdated());
    await this.#waitFor(worker, "topics-exact", () => this.#subscriptions.findMissed());
    for (const tab of this.#tabs) tab.process.kill(true);
    await Promise.all(this.#servers.running.map((server) => this.#servers.stop(server)));
  }

  check(): void {
    this.#subscriptions.check();
  }

  /** Starts a server in the process of a worker if there are too few, or if none runs actors. */
  #startServer(worker: Worker, count: number): void {
    const { running } = this.#servers;
    const lacksExecutor = !running.some(({ runsActors }) => runsActors);
    const hasServer = running.some((server) => server.worker.process === worker.process);
    if (!lacksExecutor && (hasServer || running.length >= count)) return;
    this.#servers.start(
      worker,
      lacksExecutor || worker.prng.chance(EXECUTOR_CHANCE) ? [this.#calls.define(worker)] : [],
    );
  }

  async #stopServer({ process, prng }: Worker): Promise<void> {
    const server = this.#servers.running.find(({ worker }) => worker.process === process);
    if (server !== undefined && prng.chance(0.5)) void this.#servers.stop(server);
  }

  #openTab(): Tab {
    const tab = new Tab(`page${++this.#openedTabs}`, this.#context, this.#servers, this.#context.prng.fork());
    tab.browser.on("state", (state) => state === "connected" && this.#context.count("browserConnections"));
    this.#tabs.push(tab);
    for (const room of ROOMS) void this.#listen(tab, room);
    return tab;
  }

  #closeTab(tab: Tab): void {
    if (tab.prng.chance(0.5)) void tab.browser.close();
    tab.process.kill(tab.prng.chance(0.5));
    this.#tabs.splice(this.#tabs.indexOf(tab), 1);
    this.#openTab();
  }

  #callSeveral(tab: Tab, room: string): void {
    for (let count = 1 + tab.prng.below(MAX_CALLS); count > 0; count--) void this.#calls.call(tab, room);
  }

  /** Subscribes to a room or watches it, for a while or for as long as the tab is open. */
  async #listen(tab: Tab, room: string): Promise<void> {
    const { prng } = tab;
    const count = (by: number): unknown => this.#listeners.set(tab, (this.#listeners.get(tab) ?? 0) + by);
    if (this.#listeners.get(tab) === MAX_LISTENERS) return;
    const ending = new AbortController();
    if (prng.chance(0.5)) void tab.sleep(prng.skewed(0, MAX_LISTEN_MS)).then(() => ending.abort());
    count(1);
    if (prng.chance(0.35)) await this.#keys.watch(tab, room, ending.signal);
    else await this.#subscriptions.subscribe(tab, room, prng.chance(0.4), ending.signal);
    count(-1);
  }

  async #publishBurst(worker: Worker, room: string): Promise<void> {
    if (!worker.prng.chance(0.3)) return;
    await Promise.all(
      Array.from({ length: BURST.count }, () => this.#subscriptions.publish(worker, room, BURST.bytes)),
    );
  }

  /**
   * Breaks the connection of a page while its calls are on their way. The old gateway often does not notice, and gets
   * or sends these calls only after the page has repeated them elsewhere.
   */
  async #breakDuringCalls({ nodes }: Worker, tab: Tab, room: string, maxMs: number): Promise<void> {
    const { network, schedule } = this.#context;
    const { name, prng } = tab;
    const host = tab.server?.worker.process.name;
    if (host === undefined) return;
    const cut = (from: readonly string[], to: readonly string[]): void =>
      schedule(prng.between(maxMs / 2, maxMs), network.partition(from, to, "one-way"));
    const cuts = [() => cut([name], [host]), () => cut([host], [name])];
    // A cut between nodes would be a fault of the cluster, which only the profile chooses.
    if (!nodes.includes(host)) cuts.push(() => (prng.chance(0.5) ? cut([host], nodes) : cut(nodes, [host])));
    // A stream that has begun continues at the next gateway.
    if (prng.chance(0.3)) void tab.attempt(room, () => this.#calls.stream(tab, room, {}, SHORT_STREAM));
    await tab.sleep(prng.between(0, SHORT_STREAM.delayMs * 3));
    if (!tab.hasFaults) return;
    if (prng.chance(0.9)) prng.pick(cuts)();
    for (let count = 1 + prng.below(MAX_CALLS); count > 0; count--) {
      void this.#calls.call(tab, room);
      this.#subscriptions.sendVolatile(tab, room);
      await tab.sleep(prng.between(0, MAX_CALL_DISTANCE_MS));
    }
    if (prng.chance(0.1)) void this.#changeToken(tab);
    const choice = prng.next();
    if (choice < 0.9) network.reset(name, host, choice < 0.15);
    else if (choice < 0.95) network.reset(host, name, false);
    if (prng.chance(0.3)) this.#callSeveral(tab, room);
  }

  /** Changes the rights of a user. The page renews its token, because it reads a key that only the new tokens allow. */
  async #changeToken({ login, browser }: Tab, lifeMs?: number): Promise<void> {
    const session = login.change(lifeMs);
    await browser.get(session.id).then(
      () => login.confirm(session),
      () => {},
    );
  }

  /** Revokes the tokens of a page while its calls wait. Then sends the page what it must no longer get. */
  async #revoke(worker: Worker, tab: Tab, room: string): Promise<void> {
    const sessions = tab.login.findSince(this.#context.nowMs());
    this.#stopLogin(tab);
    tab.login.change();
    this.#callSeveral(tab, room);
    for (const session of sessions) {
      await worker.client.cluster.revokeSecret(session.id);
      session.revokedMs = this.#context.nowMs();
    }
    this.#callSeveral(tab, room);
    if (tab.prng.chance(0.3)) void this.#keys.read(tab, room);
    await this.#sendToAll(worker);
  }

  #sendVolatile(): void {
    for (const tab of this.#tabs) for (const room of ROOMS) this.#subscriptions.sendVolatile(tab, room);
  }

  async #sendToAll(worker: Worker): Promise<void> {
    this.#sendVolatile();
    await Promise.all(
      ROOMS.flatMap((room) => [this.#subscriptions.publish(worker, room), this.#keys.write(worker, room)]),
    );
  }

  #stopLogin({ login, prng }: Tab): void {
    login.isStuck = true;
    this.#context.schedule(prng.skewed(0, MAX_STUCK_LOGIN_MS), () => {
      login.isStuck = false;
    });
  }

  /**
   * Injects the faults of pages once more, for a new page. While the cluster has faults too, few of them hit a page that
   * is connected.
   */
  async #injectLastFaults(worker: Worker): Promise<void> {
    const { prng } = worker;
    if (this.#servers.running.length < 2) this.#servers.start(worker, []);
    const tab = this.#openTab();
    const { login } = tab;
    const [room = ROOMS[0] ?? ""] = login.current.rooms;
    const waitUntilServed = (): Promise<void> => tab.attempt(room, () => this.#calls.getJournal(tab, room).read());
    const { signal } = new AbortController();
    for (const isOfActor of [false, true]) void this.#subscriptions.subscribe(tab, room, isOfActor, signal);
    void this.#keys.watch(tab, room, signal);
    for (let round = 0; round < LAST_ROUNDS; round++) {
      await waitUntilServed();
      await this.#breakDuringCalls(worker, tab, room, LAST_FAULT_MS);
      await Promise.all([
        this.#subscriptions.publish(worker, room),
        this.#keys.write(worker, room),
        tab.sleep(LAST_FAULT_MS),
      ]);
    }
    await waitUntilServed();
    // These watches start while the changes of their shared watch are on their way.
    for (let i = 0; i < LAST_ROUNDS; i++) {
      void this.#keys.watch(tab, room, abortAfter(worker, LAST_FAULT_MS));
      await Promise.all(Array.from({ length: MAX_CALLS }, () => this.#keys.write(worker, room)));
    }
    await this.#reuseCallIds(worker, tab, room);
    await this.#interruptGateway(worker, tab, room);
    if (prng.chance(0.5)) return this.#revoke(worker, tab, room);
    await this.#changeToken(tab, SHORT_LIFE_MS);
    login.isStuck = true;
    await worker.sleep(4 * SHORT_LIFE_MS);
    await this.#sendToAll(worker);
    await worker.sleep(CHECK_INTERVAL_MS);
  }

  /**
   * Lets another user send a method that interleaves and an ordinary method with the same ids, over two connections. The
   * calls of the page must keep their order afterwards. The forged arguments are not valid, so no method runs.
   */
  async #reuseCallIds(worker: Worker, tab: Tab, room: string): Promise<void> {
    const url = tab.server?.url;
    if (url === undefined) return;
    const token = createToken({ id: "forger", allow: { actors: [nameOf(room)] } });
    const role = { name: "a token of a forger", token, isValid: true, canCall: true };
    const [first, second] = [0, 1].map(() => new BrowserAdversary(worker, url, role, () => {}));
    await worker.sleep(CHECK_INTERVAL_MS);
    for (let id = 1; id <= LAST_ROUNDS; id++) {
      const call = { ...createCall(id, nameOf(room)), value: NO_BYTES };
      first?.send([{ ...call, method: "peek" }]);
      await worker.sleep(worker.prng.skewed(0, MAX_CALL_DISTANCE_MS));
      second?.send([{ ...call, method: "add" }]);
      await worker.sleep(CHECK_INTERVAL_MS);
      for (const forger of [first, second]) forger?.send([{ type: "end", id }]);
    }
    for (const forger of [first, second]) forger?.close();
    await Promise.all(Array.from({ length: MAX_CALLS }, () => this.#calls.call(tab, room)));
  }

  /** Lets a gateway miss a message, while its page stays connected. */
  async #interruptGateway(worker: Worker, { server }: Tab, room: string): Promise<void> {
    const host = server?.worker.process.name;
    if (host === undefined || [worker.name, ...worker.nodes].includes(host)) return;
    for (const node of worker.nodes) this.#context.network.reset(host, node, true);
    for (let i = 0; i < LAST_ROUNDS; i++) {
      await this.#subscriptions.publish(worker, room);
      await worker.sleep(CHECK_INTERVAL_MS);
    }
  }

  /** Checks that a page comes back by itself, and that its large calls and long streams then succeed. */
  async #checkServed(worker: Worker, tab: Tab): Promise<void> {
    const { browser, login, name } = tab;
    tab.hasFaults = false;
    if (tab.isHidden && tab.prng.chance(SHOW_CHANCE)) tab.toggle();
    const session = login.settle();
    let problem: string | null = "has not responded";
    const read = (): Promise<unknown> =>
      browser.get(session.id, { timeoutMs: MAX_RECOVERY_MS }).then(
        () => (problem = null),
        (error: unknown) => {
          problem = `fails with ${error}`;
          return tab.sleep(CHECK_INTERVAL_MS).then(read);
        },
      );
    void read();
    await this.#waitFor(worker, "pages-served", () => problem && `${name} is ${browser.state}, and a read ${problem}`);
    if (browser.state !== "connected") this.#context.report("pages-served", `${name} is ${browser.state} after a read`);
    login.confirm(session);
    const [room] = session.rooms;
    if (room === undefined) return;
    try {
      await this.#calls.add(tab, room, { timeoutMs: MAX_RECOVERY_MS }, true);
      if (tab.isHidden) await this.#calls.stream(tab, room, {}, LONG_STREAM);
    } catch (error) {
      this.#context.report("pages-served", `a call of ${name} fails after the faults have ended: ${error}`);
    }
  }

  /**
   * Loses the responses of some calls, and keeps their page offline until the executor has forgotten these responses,
   * or until the cluster has forgotten the calls too. No call may then take effect again, or after a later call.
   */
  async #checkOutage(worker: Worker): Promise<void> {
    const { network } = this.#context;
    const tab = worker.prng.pick(this.#tabs);
    const [room] = tab.login.current.rooms;
    const host = tab.server?.worker.process.name;
    if (room === undefined || host === undefined) return;
    const restore = network.cut(host, tab.name);
    tab.isOffline = true;
    const calls: Promise<void>[] = [];
    for (let i = 0; i < MAX_CALLS; i++) {
      calls.push(tab.attempt(room, () => this.#calls.add(tab, room, { timeoutMs: Number.POSITIVE_INFINITY }, false)));
      await tab.sleep(CHECK_INTERVAL_MS);
    }
    const endMs = this.#context.nowMs() + (worker.prng.chance(0.7) ? SHORT_OUTAGE_MS : MAX_RECOVERY_MS);
    const generations = new Set<number>();
    while (generations.size < 3 && this.#context.nowMs() < endMs) {
      await worker.sleep(OUTAGE_CHECK_MS);
      generations.add(await worker.client.machine(actors).generation());
    }
    restore();
    tab.isOffline = false;
    await Promise.all(calls);
  }

  /** Lets a page keep calling through an outage of its link or of the cluster. Soon all its new calls have to succeed. */
  async #checkBusyBrowser(worker: Worker): Promise<void> {
    const { network, schedule, nowMs, report } = this.#context;
    const { prng, nodes } = worker;
    const tab = prng.pick(this.#tabs);
    const [room] = tab.login.current.rooms;
    if (room === undefined || tab.isHidden) return;
    const findOutdated = await this.#subscriptions.countCalls(tab, room);
    const hosts = this.#servers.running.map((server) => server.worker.process.name);
    const slowdowns = hosts.flatMap((host) => [
      network.slowDown(tab.name, host, { delayMs: BUSY.delayMs }),
      network.slowDown(host, tab.name, { delayMs: BUSY.delayMs }),
    ]);
    const clients = hosts.filter((host) => !nodes.includes(host));
    const outageMs = prng.between(BUSY.minOutageMs, BUSY.maxOutageMs);
    const endMs = nowMs() + outageMs;
    schedule(outageMs, prng.chance(0.5) ? network.partition([tab.name], hosts) : network.partition(clients, nodes));
    if (prng.chance(0.5)) for (const host of hosts) network.reset(tab.name, host, true);
    const calls: Promise<void>[] = [];
    const getLimit = prng.pick([
      () => ({ timeoutMs: BUSY.timeoutMs }),
      () => ({ timeoutMs: BUSY.timeoutMs * prng.pick([1, 1, 1, 3]) }),
      () => ({ signal: abortAfter(worker, BUSY.timeoutMs) }),
    ]);
    let successes = 0;
    const call = async (): Promise<void> => {
      try {
        await this.#calls.add(tab, room, getLimit(), false, 0);
      } catch (error) {
        if (error instanceof Rejection) return;
        successes = 0;
        throw error;
      }
      successes++;
    };
    while ((nowMs() < endMs || successes < BUSY.successes) && nowMs() < endMs + MAX_BUSY_RECOVERY_MS) {
      calls.push(tab.attempt(room, call));
      await tab.sleep(BUSY.everyMs);
    }
    await Promise.all(calls);
    if (successes < BUSY.successes)
      report(
        "pages-served",
        `${tab.name} is ${tab.browser.state}, and its calls fail ${nowMs() - endMs} ms after an outage`,
      );
    await this.#waitFor(worker, "loads-exact", findOutdated);
    for (const undo of slowdowns) undo();
  }

  async #waitFor(
    worker: Worker,
    invariant: Parameters<FeatureContext["report"]>[0],
    findProblem: () => string | null,
  ): Promise<void> {
    const { nowMs, report } = this.#context;
    const endMs = nowMs() + MAX_RECOVERY_MS;
    for (let problem = findProblem(); problem !== null; problem = findProblem()) {
      if (nowMs() > endMs) return report(invariant, problem);
      await worker.sleep(CHECK_INTERVAL_MS);
    }
  }
}
