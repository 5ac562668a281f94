/**
 * Pages that move between several web servers. The servers suffer the faults of clients and nodes. This workload adds
 * the faults of pages: broken connections, hidden tabs, and tokens that change, expire or are revoked.
 */

import { actors } from "../../../../src/features/actors/machine/machine.ts";
import { DEFAULT_LIMITS } from "../../../../src/platform/limits.ts";
import type { Worker } from "../../workload.ts";
import { ActorLog } from "../features/actor-log.ts";
import type { CreateFeatureWorkload, FeatureContext, FeatureWorkload } from "../features/feature.ts";
import { PageCalls } from "./calls.ts";
import { PageKeys } from "./keys.ts";
import { ROOMS } from "./login.ts";
import { WebServers } from "./servers.ts";
import { PageSubscriptions } from "./subscriptions.ts";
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
const MAX_LISTENERS = 4;
const MAX_LISTEN_MS = 120_000;
/** The longest duration of a fault. */
const MAX_FAULTS_MS = [1_000, 1_000, 3_000, 30_000];
const MAX_STUCK_LOGIN_MS = 20_000;
/** Together, these messages are more than a gateway buffers for one page. */
const BURST = { count: 6, bytes: 900_000 };
/** A hidden tab needs two ticks to notice a dead connection, and one for each attempt to connect. */
const MAX_RECOVERY_MS = 420_000;
/** The share of runs that end with an outage of minutes, which takes many events. */
const OUTAGE_CHANCE = 0.05;
/** Most hidden tabs are shown at the end, because the minutes that the others need take many events. */
const SHOW_CHANCE = 0.7;
const OUTAGE_CHECK_MS = 5_000;
const CHECK_INTERVAL_MS = 500;
/** The stream lasts longer than an executor waits for a silent reader. */
const LONG_STREAM = { count: 3, wanted: 4, delayMs: 8_000 };

type Operation = (worker: Worker, tab: Tab, room: string) => unknown;

export const createPageWorkload: CreateFeatureWorkload = (context) => new PageWorkload(context);

class PageWorkload implements FeatureWorkload {
  readonly needsSecrets = true;
  readonly prefersSlowTiming: boolean;
  /** With small limits, snapshots would take most events of a run. */
  readonly limits = DEFAULT_LIMITS;
  readonly #context: FeatureContext;
  readonly #servers: WebServers;
  readonly #calls: PageCalls;
  readonly #keys: PageKeys;
  readonly #subscriptions: PageSubscriptions;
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
    this.#calls = new PageCalls(context, log);
    this.#keys = new PageKeys(context);
    this.#subscriptions = new PageSubscriptions(context, this.#servers, log, this.#calls);
    this.prefersSlowTiming = prng.chance(SLOW_TIMING_CHANCE);
    this.#activeShare = prng.pick(ACTIVE_SHARES);
    const requests: [number, Operation][] = [
      [8, (_, tab, room) => this.#callSeveral(tab, room)],
      [2, (_, tab, room) => void this.#keys.read(tab, room)],
      [4, (_, tab, room) => void this.#listen(tab, room)],
      [5, (worker, _, room) => this.#keys.write(worker, room)],
      [6, (worker, _, room) => this.#subscriptions.publish(worker, room)],
    ];
    const faults: [number, Operation][] = [
      [4, (worker, tab, room) => void this.#breakDuringCalls(worker, tab, room)],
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
    const connected = this.#tabs.filter(({ page }) => page.state === "connected");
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
    this.#calls.stopRefusing();
    // Replaces the servers that might know no address that is still in use.
    for (const server of this.#servers.running) if (server.client.leader === null) void this.#servers.stop(server);
    this.#startServer(worker, 1);
    await Promise.all(this.#tabs.map((tab) => this.#checkServed(worker, tab)));
    if (this.prefersSlowTiming && worker.prng.chance(OUTAGE_CHANCE)) await this.#checkOutage(worker);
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

  #openTab(): void {
    const tab = new Tab(`page${++this.#openedTabs}`, this.#context, this.#servers, this.#context.prng.fork());
    tab.page.on("state", (state) => state === "connected" && this.#context.count("pageConnections"));
    this.#tabs.push(tab);
    for (const room of ROOMS) void this.#listen(tab, room);
  }

  #closeTab(tab: Tab): void {
    if (tab.prng.chance(0.5)) void tab.page.close();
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
  async #breakDuringCalls({ nodes }: Worker, tab: Tab, room: string): Promise<void> {
    const { network, schedule } = this.#context;
    const { name, prng } = tab;
    const host = tab.server?.worker.process.name;
    if (host === undefined) return;
    const cut = (from: readonly string[], to: readonly string[]): void =>
      schedule(prng.between(0, prng.pick(MAX_FAULTS_MS)), network.partition(from, to, "one-way"));
    // A cut between nodes would be a fault of the cluster, which only the profile chooses.
    const others = nodes.includes(host) ? [] : nodes;
    const faults = [
      () => cut([name], [host]),
      () => cut([host], [name]),
      () => cut([host], others),
      () => cut(others, [host]),
      () => {},
    ];
    prng.pick(faults)();
    this.#callSeveral(tab, room);
    await tab.sleep(prng.skewed(0, 1_000));
    if (!tab.hasFaults) return;
    const choice = prng.next();
    if (choice < 0.8) network.reset(name, host, choice < 0.2);
    else if (choice < 0.9) network.reset(host, name, false);
    this.#callSeveral(tab, room);
  }

  /** Changes the rights of a user. The page renews its token, because it reads a key that only the new tokens allow. */
  async #changeToken({ login, page }: Tab): Promise<void> {
    const session = login.change();
    await page.get(session.id).then(
      () => login.confirm(session),
      () => {},
    );
  }

  /** Revokes the tokens of a page while its calls wait. Then sends the page what it must no longer get. */
  async #revoke(worker: Worker, tab: Tab, room: string): Promise<void> {
    const session = tab.login.current;
    this.#stopLogin(tab);
    tab.login.change();
    this.#callSeveral(tab, room);
    await worker.client.cluster.revokeSecret(session.id);
    session.revokedMs = this.#context.nowMs();
    this.#callSeveral(tab, room);
    void this.#keys.read(tab, room);
    await Promise.all(
      ROOMS.flatMap((one) => [this.#subscriptions.publish(worker, one), this.#keys.write(worker, one)]),
    );
  }

  #stopLogin({ login, prng }: Tab): void {
    login.isStuck = true;
    this.#context.schedule(prng.skewed(0, MAX_STUCK_LOGIN_MS), () => {
      login.isStuck = false;
    });
  }

  /** Checks that a page comes back by itself, and that its large calls and long streams then succeed. */
  async #checkServed(worker: Worker, tab: Tab): Promise<void> {
    const { page, login, name } = tab;
    tab.hasFaults = false;
    if (tab.isHidden && tab.prng.chance(SHOW_CHANCE)) tab.toggle();
    const session = login.settle();
    let problem: string | null = "has not answered";
    const read = (): Promise<unknown> =>
      page.get(session.id, { timeoutMs: MAX_RECOVERY_MS }).then(
        () => (problem = null),
        (error: unknown) => {
          problem = `fails with ${error}`;
          return tab.sleep(CHECK_INTERVAL_MS).then(read);
        },
      );
    void read();
    await this.#waitFor(worker, "pages-served", () => problem && `${name} is ${page.state}, and a read ${problem}`);
    if (page.state !== "connected") this.#context.report("pages-served", `${name} is ${page.state} after a read`);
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

  /** Keeps a page offline until the cluster has forgotten a call whose answer is lost. The call must not run again. */
  async #checkOutage(worker: Worker): Promise<void> {
    const { network } = this.#context;
    const tab = worker.prng.pick(this.#tabs);
    const [room] = tab.login.current.rooms;
    const host = tab.server?.worker.process.name;
    if (room === undefined || host === undefined) return;
    const restore = network.cut(host, tab.name);
    tab.isOffline = true;
    const calling = tab.attempt(room, () => this.#calls.add(tab, room, { timeoutMs: Number.POSITIVE_INFINITY }, false));
    const generations = new Set<number>();
    for (let i = 0; generations.size < 3 && i < MAX_RECOVERY_MS / OUTAGE_CHECK_MS; i++) {
      await worker.sleep(OUTAGE_CHECK_MS);
      generations.add(await worker.client.machine(actors).generation());
    }
    restore();
    tab.isOffline = false;
    await calling;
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
