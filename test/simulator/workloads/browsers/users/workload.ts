/**
 * Users who come and go in rooms. Tabs open, reload, change their user and fall silent, and servers are stopped and
 * killed. After the faults, and after each of some further steps, the rooms have to agree with the pages.
 */

import { hasCode } from "../../../../../src/base/errors.ts";
import { DEFAULT_LIMITS } from "../../../../../src/base/limits.ts";
import { splitName } from "../../../../../src/features/actors/machine/state.ts";
import { INACCURATE_CLOCKS } from "../../../engine/process.ts";
import type { Invariant } from "../../../invariants.ts";
import type { Worker } from "../../../workload.ts";
import type { CreateFeatureWorkload, FeatureContext, FeatureWorkload } from "../../features/feature.ts";
import { type LoginOptions, ROOMS, type Session, VIEWER } from "../login.ts";
import { type WebServer, WebServers } from "../servers.ts";
import { Tab } from "../tab.ts";
import { HookChecker, type HookRun } from "./hooks.ts";
import { getActorName, hasHooks, LOADS, type Room, type RoomMessage, Rooms, receiversOf, typeOf } from "./rooms.ts";
import { checkSlowBrowser } from "./slow-browser.ts";
import { getRoom, Views } from "./views.ts";

const SUBJECTS = ["ann", "bob", "eve", VIEWER];
const TABS = { min: 2, max: 5 };
const SERVERS = 2;
const EXECUTOR_CHANCE = 0.5;
/** The share of servers that run in the process of a worker, where the faults of the profile reach them. */
const IN_WORKER_CHANCE = 0.6;
const MAX_PAUSE_MS = 3_000;
const MAX_SUBSCRIPTIONS = 4;
const LOAD_CHANCE = 0.75;
const MAX_SUBSCRIBED_MS = 20_000;
const MAX_CUT_MS = 20_000;
const MAX_DOWN_MS = 10_000;
/** The share of lines that are only for some users. */
const PRIVATE_CHANCE = 0.3;
const LINES = { count: 6, maxDistanceMs: 20 };
/** The share of runs in which pages end without closing their connections. Waiting for those takes many events. */
const SILENCE_CHANCE = 0.3;
const FULL_CHANCE = 0.2;
/** The slots of the two types take about 150 kB. */
const QUOTA_BYTES = 300 * 1024;
/** The small actors use up the space that the large actors leave. */
const PADDINGS_BYTES = [30_000, 5_000, 700, 1];
const LAST_STEPS = 3;
/** A gateway with a slow clock needs 125 s to notice a silent page. A page or a failed hook can also wait to retry. */
const MAX_SETTLE_MS = 240_000;
const CHECK_INTERVAL_MS = 500;
/** The time in which a subscription reaches the executor if there are no faults. */
const REPORT_MS = 1_000;

type Operation = (worker: Worker, tab: Tab, room: string) => unknown;

export const createUserWorkload: CreateFeatureWorkload = (context) => new UserWorkload(context);

class UserWorkload implements FeatureWorkload {
  readonly needsSecrets = true;
  readonly prefersSlowTiming = true;
  /** With small limits, snapshots would take most events of a run. */
  readonly limits = DEFAULT_LIMITS;
  readonly quotaOf?: () => number;
  readonly #context: FeatureContext;
  readonly #servers: WebServers;
  readonly #hooks: HookChecker;
  readonly #rooms: Rooms;
  readonly #views: Views;
  readonly #hasSilence: boolean;
  /** Each operation is listed as often as its weight says. */
  readonly #operations: readonly Operation[];
  /** The processes that only run a server, so that this workload may kill them. */
  readonly #ownProcesses = new Set<Worker["process"]>();
  /** The ids of the actors that fill the quota. */
  readonly #fillers: string[] = [];
  #tabs: Tab[] = [];
  #created = 0;
  #finishingSinceMs: number | null = null;

  constructor(context: FeatureContext) {
    const { prng } = context;
    this.#context = context;
    this.#servers = new WebServers(context);
    this.#hooks = new HookChecker(context);
    this.#rooms = new Rooms(context, this.#hooks);
    this.#views = new Views(context);
    this.#hasSilence = prng.chance(SILENCE_CHANCE);
    const requests: [number, Operation][] = [
      [2, (_, tab, room) => this.#sayInBrowser(tab, room)],
      [1, (worker, tab, room) => this.#subscribeDuringLines(worker, tab, room)],
      [3, (_, tab, room) => this.#subscribe(tab, room)],
      [2, () => this.#tabs.length < TABS.max && this.#openTab()],
      [2, (_, tab) => this.#closeTab(tab)],
    ];
    const faults: [number, Operation][] = [
      [2, (_, tab) => this.#reload(tab)],
      [2, (_, tab) => void this.#useSession(tab, tab.login.change()).catch(() => {})],
      [2, (_, tab) => this.#breakConnection(tab)],
      [1, (_, tab) => tab.toggle()],
      [1, () => this.#failLoads()],
      [1, (worker, _, room) => this.#rooms.getPlan(room).isDestroyed && getActor(worker, room).destroy()],
      [1, ({ prng: own }) => this.#endServer(own.pick(this.#servers.running), own.chance(0.5))],
      [1, ({ prng: own }) => own.chance(0.3) && this.#crash(own.next())],
    ];
    // Each run has only some of the faults, because faults of one kind can hide the effects of others.
    const picked = [...requests, ...faults.filter(() => prng.chance(0.6))];
    if (prng.chance(FULL_CHANCE)) {
      this.quotaOf = () => QUOTA_BYTES;
      picked.push([3, (worker) => this.#fill(worker)], [1, (worker) => this.#removeFillers(worker, 1)]);
    }
    this.#operations = picked.flatMap(([weight, operation]) => Array<Operation>(weight).fill(operation));
  }

  async work(worker: Worker): Promise<void> {
    const { prng } = worker;
    const hasServer = this.#servers.running.some((server) => server.worker.process === worker.process);
    this.#addServers(worker, !hasServer && prng.chance(IN_WORKER_CHANCE));
    while (this.#tabs.length < TABS.min) this.#openTab();
    try {
      await prng.pick(this.#operations)(worker, prng.pick(this.#tabs), prng.pick(ROOMS));
    } catch (error) {
      this.#ignoreFullQuota(error);
    }
    await worker.sleep(prng.between(0, MAX_PAUSE_MS));
  }

  clientsAtRisk(): readonly string[] {
    return this.#servers.running.map(({ worker }) => worker.name);
  }

  getExcusedMs(): number {
    const nowMs = this.#context.nowMs();
    return Math.min(nowMs - (this.#finishingSinceMs ?? nowMs), 2 * (LAST_STEPS + 2) * MAX_SETTLE_MS);
  }

  async finish(worker: Worker): Promise<void> {
    const { prng } = worker;
    this.#finishingSinceMs = this.#context.nowMs();
    this.#rooms.hasFaults = false;
    // Replaces the servers that might know no address that is still in use.
    for (const server of this.#servers.running) if (server.client.leader === null) this.#endServer(server, false);
    this.#addServers(worker, false);
    await this.#removeFillers(worker, this.#fillers.length);
    await this.#checkRooms(worker);
    const subscriptions = await Promise.all(ROOMS.map((room) => this.#subscribeInProgram(worker, room)));
    const steps: ((tab: Tab) => unknown)[] = [
      (tab) => this.#checkNoLeave(worker, () => this.#reload(tab)),
      (tab) => this.#checkNoLeave(worker, () => this.#replaceBySecondTab(worker, tab)),
      () => this.#checkNoLeave(worker, () => this.#deploy(worker)),
      () => this.#checkJoinOrder(worker),
      (tab) => Promise.all(ROOMS.map((room) => this.#subscribeDuringLines(worker, tab, room))),
      (tab) => tab.login.change(),
      (tab) => this.#closeTab(tab),
      () => this.#crashDuringLines(worker),
      () => this.#failLoads(),
      () => this.#checkViewer(worker),
      () => this.#checkSlowBrowser(worker),
    ];
    for (let step = 0; step < LAST_STEPS; step++) {
      if (this.#tabs.length === 0) {
        this.#openTab();
        await this.#checkRooms(worker);
      }
      await prng.pick(steps)(prng.pick(this.#tabs));
      await this.#checkRooms(worker);
    }
    await Promise.all(subscriptions.map((subscription) => subscription.close()));
    for (const room of ROOMS) if (this.#rooms.getPlan(room).isDestroyed) await getActor(worker, room).destroy();
    // No page returns, so nothing calls the rooms any more.
    if (prng.chance(0.7)) this.#crash(1);
    for (const tab of this.#tabs) this.#closeTab(tab);
    await this.#checkRooms(worker);
    await Promise.all(this.#servers.running.map((server) => this.#servers.stop(server)));
  }

  /** Starts servers until there are enough, and one of them runs actors. */
  #addServers(worker: Worker, isInWorker: boolean): void {
    const lacksExecutor = (): boolean => !this.#servers.running.some(({ runsActors }) => runsActors);
    for (let isFirst = true; lacksExecutor() || this.#servers.running.length < SERVERS; isFirst = false) {
      const host = isInWorker && isFirst ? worker : this.#startProcess(worker);
      this.#servers.start(host, lacksExecutor() || worker.prng.chance(EXECUTOR_CHANCE) ? this.#rooms.define(host) : []);
    }
  }

  #startProcess(worker: Worker): Worker {
    const name = `server${++this.#created}`;
    const process = this.#context.startProcess(name, worker.prng.fork());
    const sleep = (ms: number): Promise<void> =>
      new Promise((resolve) => void process.environment.clock.setTimer(ms, resolve));
    this.#ownProcesses.add(process);
    return { ...worker, name, process, sleep, prng: worker.prng.fork(), entrance: undefined };
  }

  /** Only the faults of the profile kill the process of a worker, so a server in such a process is always stopped. */
  #endServer(server: WebServer, isKilled: boolean): void {
    const { process, prng } = server.worker;
    if (isKilled && this.#ownProcesses.has(process)) process.kill(prng.chance(0.7));
    else void this.#servers.stop(server);
  }

  /** Kills all servers and a share of the tabs at once. */
  #crash(tabShare: number): void {
    for (const server of this.#servers.running) this.#endServer(server, true);
    for (const tab of this.#tabs) if (tab.prng.chance(tabShare)) this.#closeTab(tab);
  }

  /** Kills servers between a save and its broadcast, if the moment is right. */
  async #crashDuringLines(worker: Worker): Promise<void> {
    const { prng } = worker;
    const saying = Promise.allSettled(ROOMS.map((room) => this.#sayLines(worker, room)));
    await worker.sleep(prng.between(0, LINES.count * LINES.maxDistanceMs));
    if (prng.chance(0.5)) this.#crash(0.5);
    else this.#endServer(prng.pick(this.#servers.running), true);
    this.#addServers(worker, false);
    await saying;
  }

  async #deploy(worker: Worker): Promise<void> {
    const old = [...this.#servers.running];
    const host = this.#startProcess(worker);
    this.#servers.start(host, this.#rooms.define(host));
    for (const server of old) await this.#servers.stop(server);
  }

  #openTab(first?: LoginOptions["first"], rooms?: readonly string[]): Tab {
    const { prng, count } = this.#context;
    const login = { subjects: SUBJECTS, getActorName, first };
    const tab = new Tab(`page${++this.#created}`, this.#context, this.#servers, prng.fork(), login);
    tab.hasFaults = this.#finishingSinceMs === null;
    tab.browser.on("state", (state) => state === "connected" && count("browserConnections"));
    this.#tabs = [...this.#tabs, tab];
    for (const room of rooms ?? ROOMS.filter(() => prng.chance(0.6))) this.#subscribe(tab, room);
    return tab;
  }

  #closeTab(tab: Tab): void {
    if (tab.prng.chance(0.3)) void tab.browser.close();
    tab.process.kill(!this.#hasSilence || tab.prng.chance(0.5));
    this.#tabs = this.#tabs.filter((other) => other !== tab);
  }

  #reload(tab: Tab): void {
    const rooms = this.#views.getRooms(tab);
    this.#closeTab(tab);
    this.#openTab(tab.login.current, rooms);
  }

  async #replaceBySecondTab(worker: Worker, tab: Tab): Promise<void> {
    this.#openTab(tab.login.current, this.#views.getRooms(tab));
    await this.#settleTabs(worker);
    this.#closeTab(tab);
  }

  /** Lets a page fetch a new token, by reading a key that only the tokens of this session allow. */
  async #useSession({ browser, login }: Tab, session: Session): Promise<void> {
    await browser.get(session.id);
    login.confirm(session);
  }

  #breakConnection({ name, server, prng }: Tab): void {
    const { network, schedule } = this.#context;
    const host = server?.worker.process.name;
    if (host === undefined) return;
    if (prng.chance(0.5)) network.reset(name, host, !this.#hasSilence || prng.chance(0.5));
    else schedule(prng.skewed(0, MAX_CUT_MS), network.partition([name], [host], "one-way"));
  }

  /** Lets the pages load again while the database is down. */
  #failLoads(): void {
    const { network, prng, nowMs } = this.#context;
    this.#rooms.downUntilMs = nowMs() + prng.between(0, MAX_DOWN_MS);
    for (const { name, server } of this.#tabs) if (server) network.reset(name, server.worker.process.name, true);
  }

  #subscribeInProgram(worker: Worker, room: string) {
    return getActor(worker, room).subscribe((given) => {
      const message = given as RoomMessage;
      if (message.type === "line" && receiversOf(message.line) !== null)
        this.#context.report("access-limited", `a program gets the broadcast "${message.line}"`);
    });
  }

  #subscribe(tab: Tab, room: string): void {
    const { prng } = tab;
    if (tab.hasFaults && this.#views.getRooms(tab).length >= MAX_SUBSCRIPTIONS) return;
    const ending = new AbortController();
    // No subscription ends by itself during the checks.
    const end = (): unknown => tab.hasFaults && ending.abort();
    if (prng.chance(0.5)) void tab.sleep(prng.skewed(0, MAX_SUBSCRIBED_MS)).then(end);
    void this.#views.subscribe(tab, room, prng.chance(LOAD_CHANCE) ? prng.pick(LOADS) : null, ending.signal);
  }

  /** Lets a page load a room while the room changes. Often the connection breaks during that load. */
  async #subscribeDuringLines(worker: Worker, tab: Tab, room: string): Promise<void> {
    const { prng, name } = tab;
    const pause = (): Promise<void> => tab.sleep(prng.between(0, 2 * LINES.maxDistanceMs));
    void pause().then(async () => {
      this.#subscribe(tab, room);
      await pause();
      const host = tab.server?.worker.process.name;
      if (host !== undefined && prng.chance(0.5)) this.#context.network.reset(name, host, true);
    });
    await this.#sayLines(worker, room);
  }

  async #sayLines(worker: Worker, room: string): Promise<void> {
    const { prng } = worker;
    const say = async (i: number): Promise<void> => {
      await worker.sleep((i + prng.next()) * LINES.maxDistanceMs);
      await this.#say(getActor(worker, room));
    };
    await Promise.all(Array.from({ length: LINES.count }, (_, i) => say(i)));
  }

  #sayInBrowser(tab: Tab, room: string): void {
    const { login, prng } = tab;
    const startMs = this.#context.nowMs();
    const isMeddling = login.current.subject === VIEWER && prng.chance(0.7);
    const ignoreExpected = (error: unknown): void => {
      const isViewer = login.findUsedSince(startMs).some(({ subject }) => subject === VIEWER);
      if (!(isViewer && hasCode(error, "FORBIDDEN"))) this.#ignoreFullQuota(error);
    };
    const call = () => (isMeddling ? this.#meddle(tab, room) : this.#say(getRoom(tab, room)));
    void tab.attempt(room, () => call().catch(ignoreExpected));
  }

  async #meddle(tab: Tab, room: string): Promise<void> {
    if (!(await getRoom(tab, room).meddle(tab.prng.next()))) return;
    this.#context.report(
      "access-limited",
      `a call of the viewer ${tab.name} tries to change room ${room}, and succeeds`,
    );
  }

  async #say(actor: { say(line: string): Promise<unknown> }): Promise<void> {
    const { prng } = this.#context;
    const to = prng.chance(PRIVATE_CHANCE) ? ` to ${prng.pick(SUBJECTS)} ${prng.pick(SUBJECTS)}` : "";
    this.#context.count("actorCalls");
    await actor.say(`line ${++this.#created}${to}`);
    this.#context.count("actorResponses");
  }

  /** Fills the share of the quota that the type with hooks has, so that the saves of hooks are rejected. */
  async #fill({ client }: Worker): Promise<void> {
    for (const bytes of PADDINGS_BYTES) {
      try {
        for (;;) {
          const id = `filler ${++this.#created}`;
          this.#fillers.push(id);
          await client.actor<Room>("hall", id).pad(bytes);
        }
      } catch (error) {
        this.#ignoreFullQuota(error);
      }
    }
  }

  /** Keeps the ids, because the call that fills an actor might still be on its way. */
  async #removeFillers({ client }: Worker, count: number): Promise<void> {
    for (const id of this.#fillers.slice(0, count)) await client.actor<Room>("hall", id).pad(0);
  }

  #ignoreFullQuota(error: unknown): void {
    if (this.quotaOf === undefined || !hasCode(error, "QUOTA_EXCEEDED")) throw error;
    this.#context.count("quotaRejections");
  }

  /** Ends the faults of all pages, and waits until their gateways use new tokens. */
  async #settleTabs(worker: Worker): Promise<void> {
    const settle = async (tab: Tab): Promise<void> => {
      tab.hasFaults = false;
      if (tab.isHidden) tab.toggle();
      const session = tab.login.settle();
      await this.#waitFor(worker, "pages-served", () =>
        this.#useSession(tab, session).then(
          () => null,
          (error) => `a read of ${tab.name} fails with ${error}`,
        ),
      );
    };
    await Promise.all(this.#tabs.map(settle));
  }

  async #checkRooms(worker: Worker): Promise<void> {
    const views = this.#views;
    this.#addServers(worker, false);
    await this.#settleTabs(worker);
    await this.#waitFor(worker, "loads-exact", () => views.findUnsettled());
    // This check comes first, because a call would wake an actor that has to wake by itself.
    for (const room of ROOMS.filter(hasHooks))
      await this.#waitFor(worker, "hooks-paired", () =>
        this.#hooks.findMissing(getActorName(room), views.getUsers(room)),
      );
    for (const room of ROOMS) {
      const read = () => getActor(worker, room, MAX_SETTLE_MS).read();
      await this.#waitFor(worker, "users-exact", async () => {
        const [actual, expected] = [(await read()).users.toSorted(), views.getUsers(room)];
        return `${actual}` === `${expected}` ? null : `room ${room} has the users [${actual}], not [${expected}]`;
      });
      await this.#waitFor(worker, "loads-exact", async () => {
        const { lines, users } = await read();
        return views.findOutdated(room, hasHooks(room) ? { lines, users } : { lines });
      });
    }
  }

  /** Checks that no user leaves, if the pages are back in time after an interruption. They also get new tokens. */
  async #checkNoLeave(worker: Worker, interrupt: () => unknown): Promise<void> {
    const { nowMs, report } = this.#context;
    const { leaveAfterMs } = this.#rooms;
    const [startMs, term, firstRun] = [nowMs(), this.#servers.term, this.#hooks.runs.length];
    await interrupt();
    await this.#settleTabs(worker);
    const absentMs = nowMs() - startMs;
    if (absentMs + REPORT_MS > leaveAfterMs / INACCURATE_CLOCKS.max) return;
    const endMs = nowMs() + leaveAfterMs / INACCURATE_CLOCKS.min + REPORT_MS;
    while (nowMs() < endMs) await worker.sleep(CHECK_INTERVAL_MS);
    const isHere = ({ name, user }: HookRun): boolean => this.#views.getUsers(splitName(name)[1]).includes(user);
    const leave = this.#hooks.runs.slice(firstRun).find((run) => run.hook === "onLeave" && isHere(run));
    if (leave === undefined || term !== this.#servers.term) return;
    report("users-exact", `${leave.user} leaves ${leave.name} after at most ${absentMs} ms without a page`);
  }

  /**
   * Checks that a new user is among the users in a call that it makes right after `subscribe`. The user visits several
   * rooms, because a call is most likely to overtake a report that waits for the pause after the previous report.
   */
  async #checkJoinOrder(worker: Worker): Promise<void> {
    const subject = `visitor ${++this.#created}`;
    const tab = this.#openTab({ subject, rooms: ROOMS }, []);
    await this.#settleTabs(worker);
    for (const room of ROOMS) {
      const { term } = this.#servers;
      this.#subscribe(tab, room);
      const { users } = await getRoom(tab, room).read();
      if (users.includes(subject) || term !== this.#servers.term) continue;
      this.#context.report("users-exact", `a call of ${tab.name} to room ${room} runs before the join of ${subject}`);
    }
  }

  /** Checks that a viewer can read, also between the calls with which it tries to change the rooms. */
  async #checkViewer(worker: Worker): Promise<void> {
    const tab = this.#openTab({ subject: VIEWER, rooms: ROOMS }, ROOMS);
    await this.#settleTabs(worker);
    for (const room of ROOMS) {
      for (let i = 0; i < LINES.count; i++) this.#sayInBrowser(tab, room);
      await getRoom(tab, room).read();
    }
  }

  async #checkSlowBrowser(worker: Worker): Promise<void> {
    const tab = this.#openTab({ subject: `visitor ${++this.#created}`, rooms: ROOMS }, []);
    await this.#settleTabs(worker);
    await checkSlowBrowser(this.#context, worker, tab, {
      servers: this.#servers,
      rooms: this.#rooms,
      views: this.#views,
    });
    this.#closeTab(tab);
  }

  async #waitFor(
    worker: Worker,
    invariant: Invariant,
    findProblem: () => string | null | Promise<string | null>,
  ): Promise<void> {
    const { nowMs, report } = this.#context;
    const startMs = nowMs();
    for (let problem = await findProblem(); problem !== null; problem = await findProblem()) {
      if (nowMs() > startMs + MAX_SETTLE_MS) return report(invariant, problem);
      await worker.sleep(Math.max(CHECK_INTERVAL_MS, (nowMs() - startMs) / 8));
    }
  }
}

const getActor = ({ client }: Worker, room: string, timeoutMs?: number) =>
  client.actor<Room>(typeOf(room), room, timeoutMs === undefined ? {} : { timeoutMs });
