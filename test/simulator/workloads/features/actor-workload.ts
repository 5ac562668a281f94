/**
 * Clients that run virtual actors (executors), and clients that call these actors: one call after the other, or many at
 * once.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import { unknownOutcome } from "../../../../src/client/errors.ts";
import { Actors } from "../../../../src/features/actors/client.ts";
import type { ActorClient } from "../../../../src/features/actors/definition.ts";
import { actors } from "../../../../src/features/actors/machine/machine.ts";
import { DEFAULT_ACTOR_TIMEOUT_MS, type Messenger } from "../../../../src/features/actors/messages.ts";
import { Rejection } from "../../../../src/machine/typed/definition.ts";
import { isUnavailable } from "../../expected-errors.ts";
import type { Worker } from "../../workload.ts";
import { HAZARD_NAMES, type HazardExecutor, Hazards, withShortDelays } from "./actor-hazards.ts";
import {
  createJournal,
  DESTROYED_ID,
  HANG_MS,
  type Journal,
  KEPT_IDS,
  LAST_ID,
  NAMES,
  nameOf,
} from "./actor-journal.ts";
import { ActorLog } from "./actor-log.ts";
import { OrderChecker } from "./actor-order.ts";
import { readStream } from "./actor-stream.ts";
import { WALLET_NAMES, Wallets } from "./actor-wallets.ts";
import { type CreateFeatureWorkload, type FeatureContext, type FeatureWorkload, runInBackground } from "./feature.ts";
import { GrantChecker } from "./grant-checker.ts";
import { connectBrowser, hasSecrets } from "./tokens.ts";

const MAX_DURATION_MS = 200;
const SLOW_SHARE = 0.05;
const CANCEL_SHARE = 0.05;
const ITEM_DELAYS_MS = [0, 5, 20];
const TIMEOUTS_MS = [150, 600, 3_000, 3_000];
/** Each run picks one value from this list, and one from each of the next four lists. */
const REFUSED_SHARES = [0.05, 0.1, 0.5];
const ACTOR_COUNTS = [2, 3, KEPT_IDS.length];
const EXECUTOR_COUNTS = [2, 2, 3, 5];
/** Few faults last long enough to end a lease with the default time to live. */
const TTLS_MS = [600, 600, 1_200, 5_000];
/** The share of messages that are late without a fault, as if they had waited at a former leader. */
const LATE_SHARES = [0, 0, 0.03, 0.2];
/** The largest number of calls in one operation. */
const MAX_CALLS = 12;
/**
 * The share of operations after which an executor or a caller leaves. Callers leave often, because the next calls of a
 * caller supersede its late attempts, which then test nothing.
 */
const EXECUTOR_LEAVE_SHARE = 0.03;
const CALLER_LEAVE_SHARE = 0.3;
/** The share of runs in which some processes have a second version of the actor type. */
const VERSIONS_CHANCE = 0.2;
/** The share of the runs with two versions in which version 2 has a `downgrade`. */
const DOWNGRADE_CHANCE = 0.5;
const MAX_LATE_MS = 2_500;
/**
 * The share of late messages that are so late that the cluster has forgotten their calls, if the run lasts that long.
 */
const VERY_LATE_SHARE = 0.1;
const MAX_VERY_LATE_MS = 600_000;
/** Some of the late calls seem to be lost, so that their callers repeat them before they arrive. */
const REPEATED_CALL_SHARE = 0.5;
const MAX_REPEATED_LATE_MS = 1_000;
/** Some of the late broadcasts never arrive, as if their leader had failed. */
const LOST_BROADCAST_SHARE = 0.5;
/** The share of runs that list the actors at their end, which takes a query for each slot. */
const LIST_CHANCE = 0.1;
/** A client follows each of the first `MAX_FOLLOWED` actors with this probability. */
const FOLLOW_CHANCE = 0.3;
const MAX_FOLLOWED = 3;
/** In runs with secrets, the share of callers that are pages. There are few subjects, so some callers have the same. */
const BROWSER_SHARE = 0.6;
/** The share of runs with `Wallets`. Also the share of the operations in such a run that use them. */
const WALLETS_SHARE = 0.4;
/** The share of runs with `Hazards`. Also the share of the operations in such a run that use them. */
const HAZARDS_SHARE = 0.25;
const ALL_NAMES = [...NAMES, ...WALLET_NAMES, ...HAZARD_NAMES];
const SUBJECTS = ["ann", "bob"];

type JournalClient = ActorClient<Journal>;

/**
 * A page, or an `Actors` instance of a client. That instance is separate from the one in `Client`, so that an executor
 * can leave while its client continues.
 */
interface Member {
  readonly worker: Worker;
  readonly journal: Journal;
  readonly actors: Pick<Actors, "get" | "leave" | "close">;
  readonly isExecutor: boolean;
  readonly executor: HazardExecutor;
}

/** A subscriber that follows an actor as long as its client runs, and reads the state after each gap. */
interface Follower {
  readonly worker: Worker;
  readonly id: string;
  readonly heard: ReadonlySet<string>;
  /** The number of calls in the longest state that the follower has read. */
  length: number;
}

export const createActorWorkload: CreateFeatureWorkload = (context) => new ActorWorkload(context);

class ActorWorkload implements FeatureWorkload {
  readonly #context: FeatureContext;
  readonly #log: ActorLog;
  readonly #grants: GrantChecker;
  readonly #wallets: Wallets | null;
  readonly #order: OrderChecker;
  readonly #hazards: Hazards | null;
  readonly #hasVersions: boolean;
  readonly #hasDowngrade: boolean;
  readonly #refusedShare: number;
  readonly #lateShare: number;
  readonly #executorCount: number;
  readonly #ttlMs: number;
  readonly #ids: readonly string[];
  /** For each owner of each actor, the signal of the method that `GrantChecker` observes. */
  readonly #observedSignals = new Map<string, AbortSignal>();
  readonly #members = new Map<Worker["client"], Member>();
  readonly #followers: Follower[] = [];
  #created = 0;
  /** How often a method has started for each call. */
  readonly #runs = new Map<string, number>();
  /** Calls that must never take effect. */
  readonly #failed = new Set<string>();
  /** Calls that were not saved when their token was revoked. */
  readonly #revoked = new Set<string>();
  /** Calls that one actor makes to another actor. */
  readonly #forwarded = new Set<string>();
  /** Scheduled calls, which have to take effect before the run ends. */
  readonly #scheduled = new Set<string>();
  /**
   * The time that `findUnreleased` has taken to close executors, and the time at which the current closing has started.
   */
  #closedMs = 0;
  #closingSinceMs: number | null = null;

  constructor(context: FeatureContext) {
    this.#context = context;
    this.#log = new ActorLog(context);
    this.#grants = new GrantChecker(context, this.#log);
    this.#wallets = context.prng.chance(WALLETS_SHARE) ? new Wallets(context) : null;
    this.#order = new OrderChecker(context);
    this.#log.onAdd = (name, call) => {
      this.#order.tookEffect(name, call);
      if (this.#revoked.has(call)) context.report("access-limited", `the call ${call} is saved after its revocation`);
    };
    this.#hasVersions = context.prng.chance(VERSIONS_CHANCE);
    this.#hasDowngrade = context.prng.chance(DOWNGRADE_CHANCE);
    this.#hazards = context.prng.chance(HAZARDS_SHARE) ? new Hazards(context) : null;
    this.#refusedShare = context.prng.pick(REFUSED_SHARES);
    this.#lateShare = context.prng.pick(LATE_SHARES);
    this.#executorCount = context.prng.pick(EXECUTOR_COUNTS);
    this.#ttlMs = context.prng.pick(TTLS_MS);
    this.#ids = KEPT_IDS.slice(0, context.prng.pick(ACTOR_COUNTS));
  }

  async start(worker: Worker): Promise<void> {
    for (const id of this.#ids.slice(0, MAX_FOLLOWED)) {
      if (worker.prng.chance(FOLLOW_CHANCE)) runInBackground(this.#context, worker, this.#follow(worker, id));
    }
  }

  async work(worker: Worker): Promise<void> {
    const { client, prng } = worker;
    const executors = [...this.#members.values()].filter((one) => one.isExecutor && one.worker.process.isAlive);
    const lacksExecutor = executors.length < this.#executorCount;
    const member = this.#members.get(client) ?? this.#join(worker, lacksExecutor);
    if (member.isExecutor || !lacksExecutor) {
      await this.#operate(worker, member);
      if (!prng.chance(member.isExecutor ? EXECUTOR_LEAVE_SHARE : CALLER_LEAVE_SHARE)) return;
    }
    if (this.#members.get(client) === member) this.#members.delete(client);
    await leave(member);
  }

  clientsAtRisk(): readonly string[] {
    return this.#grants.holders;
  }

  /**
   * Closing the executors can be slow, because an executor waits for its methods. A method that calls an actor which
   * has no executor left runs until its timeout.
   */
  getExcusedMs(): number {
    const nowMs = this.#context.nowMs();
    return Math.min(this.#closedMs + (nowMs - (this.#closingSinceMs ?? nowMs)), DEFAULT_ACTOR_TIMEOUT_MS);
  }

  async findUnreleased(worker: Worker): Promise<string | null> {
    // Faults might have crashed three executors of a harmless call, which is then set aside. Retry it, as an operator
    // would.
    for await (const { id, actor } of worker.client.actors.listSetAside()) {
      if (NAMES.includes(actor)) await worker.client.actors.retry(id);
      else if (HAZARD_NAMES.includes(actor)) await worker.client.actors.remove(id);
    }
    const pending = [...this.#scheduled].find((call) => this.#log.findCall(call) === null);
    let missing = pending === undefined ? this.#findMissed() : `the scheduled call ${pending} has not run`;
    missing ??= (await this.#wallets?.findUnfinished(worker)) ?? null;
    if (missing !== null) {
      if (!this.#members.has(worker.client)) this.#join(worker, true, this.#hasVersions ? 2 : 1);
      return missing;
    }
    this.#closingSinceMs = this.#context.nowMs();
    for (const member of this.#members.values()) if (member.worker.process.isAlive) await leave(member);
    this.#closedMs = this.getExcusedMs();
    this.#closingSinceMs = null;
    const executors = await worker.client.machine(actors).executors();
    return executors.length === 0 ? null : `${executors.length} processes still run actors`;
  }

  async finish(worker: Worker): Promise<void> {
    this.#wallets?.finish();
    const wrong = [...this.#failed].find((call) => this.#log.findCall(call) !== null);
    if (wrong !== undefined) this.#report(`the call ${wrong} has failed, and has taken effect`);
    if (!worker.prng.chance(LIST_CHANCE)) return;
    const listed = new Set<string>();
    for await (const id of worker.client.actors.list(this.#createJournal(worker, 1))) listed.add(nameOf(id));
    const missing = NAMES.find((name) => this.#log.getLength(name) > 0 && !listed.has(name));
    if (missing !== undefined) this.#report(`${missing} has saved its state, and is not listed`);
  }

  async #operate(worker: Worker, member: Member): Promise<void> {
    if (this.#wallets !== null && worker.prng.chance(WALLETS_SHARE))
      return this.#wallets.operate(worker, member.actors);
    if (this.#hazards !== null && worker.prng.chance(HAZARDS_SHARE))
      return this.#hazards.operate(worker, member.actors);
    const choice = worker.prng.next();
    const count = 1 + worker.prng.below(MAX_CALLS);
    if (choice < 0.03) await this.#checkStatus(worker);
    else if (choice < 0.06) await this.#hang(worker, member);
    else if (choice < 0.12) await this.#subscribe(worker, member);
    else if (choice < 0.16 && hasSecrets(worker)) await this.#revoke(worker, member, count);
    else if (choice < 0.3) await this.#addInOrder(worker, member, count);
    else if (choice < 0.5) await Promise.all(Array.from({ length: count }, () => this.#call(worker, member)));
    else
      for (let i = 0, hasResponse = true; i < count && hasResponse; i++) hasResponse = await this.#call(worker, member);
  }

  #join(worker: Worker, isExecutor: boolean, version = this.#hasVersions ? 1 + worker.prng.below(2) : 1): Member {
    const { client, prng, process } = worker;
    const isBrowser = !isExecutor && hasSecrets(worker) && prng.chance(BROWSER_SHARE);
    const journal = this.#createJournal(worker, version);
    const executor: HazardExecutor = { lease: null, isClosing: false };
    const types = [journal, this.#wallets?.define(worker), this.#hazards?.define(worker, executor)];
    const started = isBrowser
      ? openBrowser(worker)
      : new Actors({
          environment: process.environment,
          messenger: createLateMessenger(worker, this.#lateShare),
          definitions: isExecutor ? types.filter((type) => type !== undefined) : [],
          zone: null,
          leases: { create: (...args) => (executor.lease = client.leases.create(...args)) },
          ttlMs: this.#ttlMs,
          machine: () => withShortDelays(client.machine(actors)),
        });
    const member = { worker, journal, actors: started, isExecutor, executor };
    this.#members.set(worker.client, member);
    return member;
  }

  #createJournal(worker: Worker, version: number): Journal {
    return createJournal({
      version,
      hasDowngrade: this.#hasDowngrade && version > 1,
      onRun: ({ id, fencingToken: token, signal }, call) => {
        const grant = { name: nameOf(id), token, signal };
        const owner = `${worker.name} ${id} ${token}`;
        if (this.#observedSignals.get(owner)?.aborted !== false) {
          this.#observedSignals.set(owner, signal);
          this.#grants.granted(worker, grant);
          this.#grants.write(worker, grant);
        }
        this.#runs.set(call, (this.#runs.get(call) ?? 0) + 1);
        // A saved call is allowed to run again on a former owner, which can't know of the save. It is also allowed to
        // run again in an actor that a former owner calls.
        const mayBeSaved = !this.#log.isHolder(grant.name, token) || this.#forwarded.has(call);
        if (!mayBeSaved && this.#log.findCall(call) !== null) this.#report(`the call ${call} is saved, and runs again`);
      },
      getSavedLength: (id) => this.#log.getLength(nameOf(id)),
      shouldRefuse: () => worker.prng.chance(this.#refusedShare),
      sleep: worker.sleep,
    });
  }

  /** Sends several calls to one actor without waiting between them. */
  async #addInOrder(worker: Worker, member: Member, count: number): Promise<void> {
    const id = worker.prng.pick(this.#ids);
    await Promise.all(Array.from({ length: count }, () => this.#call(worker, member, id)));
  }

  /**
   * Makes a random call. Returns false if the call gets no response.
   *
   * @param addTo if given, the call is an `add` on the actor with this id
   */
  async #call(worker: Worker, member: Member, addTo?: string): Promise<boolean> {
    const { client, prng } = worker;
    const cancelling = prng.chance(CANCEL_SHARE) ? new AbortController() : null;
    if (cancelling !== null) void worker.sleep(prng.skewed(0, MAX_DURATION_MS)).then(() => cancelling.abort());
    const options = { timeoutMs: prng.pick(TIMEOUTS_MS), ...(cancelling && { signal: cancelling.signal }) };
    const isOwn = addTo !== undefined || prng.chance(0.8);
    const get = (id: string): JournalClient =>
      isOwn ? member.actors.get(member.journal, id, options) : client.actor(member.journal, id, options);
    const call = `${++this.#created}`;
    this.#context.count("actorCalls");
    try {
      if (addTo === undefined) await this.#callMethod(worker, get, call, isOwn ? member : client);
      else {
        this.#order.made(member, call);
        this.#log.checkEntry(call, await get(addTo).add(call, 0));
      }
      this.#context.count("actorResponses");
      return true;
    } catch (error) {
      // A failed call must have no effect, unless `forward` has run before: the nested call of that earlier run might
      // take effect. With `MACHINE_MISSING`, the failed attempt might not have run the method, so every run counts as
      // earlier.
      const earlierRuns = (this.#runs.get(`forward ${call}`) ?? 0) - (hasCode(error, "MACHINE_MISSING") ? 0 : 1);
      if (!hasCode(error, "UNKNOWN_OUTCOME") && earlierRuns <= 0) this.#failed.add(call);
      if (error instanceof Rejection && error.code === "REFUSED") {
        this.#context.count("actorResponses");
        return true;
      }
      if (isUnavailable(error) || hasCode(error, "CLOSED", "ABORTED")) return false;
      // `MACHINE_MISSING` is expected if all executors of version 2 have left, and version 1 can't read the actor.
      if (!this.#hasVersions || !hasCode(error, "MACHINE_MISSING")) throw error;
      if (this.#hasDowngrade) this.#report(`version 2 has a downgrade, but ${error.message}`);
      return false;
    }
  }

  async #callMethod({ prng }: Worker, get: (id: string) => JournalClient, call: string, caller: object): Promise<void> {
    const id = prng.pick(this.#ids);
    const callerId = prng.pick(this.#ids.filter((other) => other !== LAST_ID));
    const durationMs = prng.chance(SLOW_SHARE) ? prng.between(0, MAX_DURATION_MS) : 0;
    const choice = prng.next();
    if (choice < 0.63) this.#order.made(caller, call);
    if (choice < 0.05) await this.#readStream(prng, get(id), call);
    else if (choice < 0.5) this.#log.checkEntry(call, await get(id).add(call, durationMs));
    else if (choice < 0.6) this.#log.checkEntry(call, await get(DESTROYED_ID).add(call, durationMs));
    else if (choice < 0.63) this.#log.checkEntry(call, await get(DESTROYED_ID).end(call));
    else if (choice < 0.75) {
      this.#forwarded.add(call);
      this.#log.checkEntry(call, await get(callerId).forward(call));
    } else if (choice < 0.81) {
      const isCancelled = prng.chance(0.2);
      if (isCancelled) this.#failed.add(call);
      await get(id).schedule("addScheduled", call, isCancelled);
      if (!isCancelled) this.#scheduled.add(call);
    } else if (choice < 0.85) {
      this.#forwarded.add(call);
      await get(callerId).schedule("forwardScheduled", call, false);
    } else if (choice < 0.97) await this.#read(get(id), nameOf(id), prng.chance(0.3));
    else await this.#callWrongly(get(id), call, prng.below(3));
  }

  /** Sometimes stops reading early. */
  #readStream(prng: Worker["prng"], journal: JournalClient, first: string): Promise<void> {
    const count = 1 + prng.below(MAX_CALLS);
    const plan = { count, wanted: 1 + prng.below(2 * count), delayMs: prng.pick(ITEM_DELAYS_MS) };
    return readStream(this.#log, journal, first, plan);
  }

  /** Checks that a method never takes effect if its caller or an operator has aborted it. */
  async #hang({ prng, client, sleep }: Worker, member: Member): Promise<void> {
    const [id, call] = [prng.pick(this.#ids), `${++this.#created}`];
    const options = { timeoutMs: HANG_MS / 5 };
    this.#failed.add(call);
    const hanging = member.actors.get(member.journal, id, options).hang(call);
    const aborting = sleep(prng.between(0, HANG_MS / 2)).then(() => client.actors.abort(member.journal, id, options));
    await Promise.allSettled([hanging, aborting]);
  }

  /**
   * Revokes a token while its calls wait. The calls that are still unsaved must never be saved. The member calls the
   * same actor, so that a rejected save also contains the calls of another user.
   */
  async #revoke(worker: Worker, member: Member, count: number): Promise<void> {
    const { prng, client } = worker;
    const id = `revoked caller ${++this.#created}`;
    const user = connectBrowser(worker, { id, subject: prng.pick(SUBJECTS), allow: { actors: NAMES } });
    const actorId = prng.pick(this.#ids);
    const callAsMember = async (): Promise<void> => {
      for (let i = 0; i < count; i++) if (!(await this.#call(worker, member, actorId))) return;
    };
    const callAndRevoke = async (): Promise<void> => {
      const actor = user.actor<Journal>(member.journal.name, actorId, { timeoutMs: Math.max(...TIMEOUTS_MS) });
      const calls = Array.from({ length: count }, () => `${++this.#created}`);
      await Promise.race(calls.map((call) => actor.add(call, prng.pick(ITEM_DELAYS_MS)).catch(() => {})));
      await client.cluster.revokeSecret(id);
      for (const call of calls) if (this.#log.findCall(call) === null) this.#revoked.add(call);
    };
    const results = await Promise.allSettled([callAsMember(), callAndRevoke()]);
    await user.close();
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }

  /** Checks that a read sees only saved calls. Unless the read interleaves, it must see all calls saved before it. */
  async #read(journal: JournalClient, name: string, interleaves: boolean): Promise<void> {
    const minLength = interleaves ? 0 : this.#log.getLength(name);
    this.#log.checkRead(name, await (interleaves ? journal.peek() : journal.read()), minLength);
  }

  async #callWrongly(journal: JournalClient, call: string, kind: number): Promise<void> {
    this.#failed.add(call);
    try {
      await (kind === 0 ? journal.loop(call) : kind === 1 ? journal.flood(call) : journal.cheat());
      this.#report(`the call ${call} should fail, and returns`);
    } catch (error) {
      if (!hasCode(error, "CALL_CYCLE", "TOO_LARGE", "INVALID_ARGUMENT")) throw error;
    }
  }

  async #subscribe(worker: Worker, member: Member): Promise<void> {
    const id = worker.prng.pick(this.#ids);
    const subscription = await worker.client.actor(member.journal, id).subscribe(this.#createListener(id, new Set()));
    await this.#call(worker, member);
    await worker.sleep(worker.prng.between(0, MAX_DURATION_MS));
    await subscription.close();
  }

  /** Returns a listener that checks that a subscriber gets only saved calls, and each call at most once. */
  #createListener(id: string, heard: Set<string>): (call: string) => void {
    return (call) => {
      if (heard.has(call)) this.#report(`a subscriber of ${id} gets the call ${call} twice`);
      if (this.#log.findCall(call) === null) this.#report(`a subscriber of ${id} gets the unsaved call ${call}`);
      heard.add(call);
    };
  }

  async #follow(worker: Worker, id: string): Promise<void> {
    const journal = worker.client.actor(this.#createJournal(worker, 1), id);
    const heard = new Set<string>();
    const follower = { worker, id, heard, length: 0 };
    const read = async (): Promise<void> => {
      for (;;) {
        try {
          const { dropped, calls } = await journal.read();
          follower.length = Math.max(follower.length, dropped + calls.length);
          return;
        } catch (error) {
          if (!isUnavailable(error) && !hasCode(error, "MACHINE_MISSING")) throw error;
          await worker.sleep(MAX_DURATION_MS);
        }
      }
    };
    const onGap = (): void => runInBackground(this.#context, worker, read());
    await journal.subscribe(this.#createListener(id, heard), { onGap, timeoutMs: Number.POSITIVE_INFINITY });
    this.#followers.push(follower);
    await read();
  }

  /** Describes a saved call that a follower has neither received nor read. */
  #findMissed(): string | null {
    for (const { worker, id, heard, length } of this.#followers) {
      const missed = this.#log.getCalls(nameOf(id)).find((call, i) => i >= length && !heard.has(call));
      if (missed === undefined || !worker.process.isAlive) continue;
      return `${worker.name} misses the call ${missed} of ${nameOf(id)}, and has reported no gap`;
    }
    return null;
  }

  async #checkStatus({ client }: Worker): Promise<void> {
    for (const { id, awake, busiest } of await client.actors.status()) {
      const isPossible = busiest.length === (awake ?? 0) && busiest.every(({ name }) => ALL_NAMES.includes(name));
      if (!isPossible) this.#report(`the process ${id} reports ${awake} actors: ${JSON.stringify(busiest)}`);
    }
  }

  #report(detail: string): void {
    this.#context.report("actors-exact", detail);
  }
}

function openBrowser(worker: Worker): Member["actors"] {
  const browser = connectBrowser(worker, {
    id: "callers",
    subject: worker.prng.pick(SUBJECTS),
    allow: { actors: ALL_NAMES },
  });
  return {
    get: (type, id, options) => browser.actor(typeof type === "string" ? type : type.name, id, options) as never,
    leave: () => browser.close(),
    close: () => {},
  };
}

async function leave(member: Member): Promise<void> {
  member.executor.isClosing = true;
  await member.actors.leave();
  member.actors.close();
}

/** Returns a messenger that delays some messages, so that later ones overtake them, and loses some broadcasts. */
function createLateMessenger({ client, prng, sleep }: Worker, lateShare: number): Messenger {
  return {
    listen: (channel, onMessage, options) => client.messenger.listen(channel, onMessage, options),
    presence: (topic, options) => client.messenger.presence(topic, options),
    send: async (route, message) => {
      if (prng.chance(lateShare)) {
        if (route.type === "broadcast" && prng.chance(LOST_BROADCAST_SHARE)) throw unknownOutcome("it is lost", null);
        if (route.type === "call" && prng.chance(REPEATED_CALL_SHARE)) {
          sleep(prng.between(0, MAX_REPEATED_LATE_MS))
            .then(() => client.messenger.send(route, message))
            .catch(() => {});
          throw unknownOutcome("it is late", null);
        }
        // Broadcasts are never very late, because followers have to receive each broadcast before the run ends.
        const isVeryLate = route.type !== "broadcast" && prng.chance(VERY_LATE_SHARE);
        await sleep(prng.between(0, isVeryLate ? MAX_VERY_LATE_MS : MAX_LATE_MS));
      }
      return client.messenger.send(route, message);
    },
  };
}
