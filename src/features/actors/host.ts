/** Runs actors in this process: those in the slots that the log assigns to it. */

import type { ClientOf } from "../../client/machine-client.ts";
import { sleep } from "../../client/sleep.ts";
import type { Subscription } from "../../client/topics.ts";
import { ConclaveError, hasCode, messageOf } from "../../platform/errors.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { warnOnce } from "../../platform/runtime/warning.ts";
import { KeepAlive } from "../shared/keep-alive.ts";
import { isRetryable, RETRY_MS, retryUntilAvailable, translateRejections } from "../shared/retry.ts";
import { Attempts } from "./attempts.ts";
import { AwakeActor, type AwakeActorOptions } from "./awake-actor.ts";
import type { AnyActor } from "./definition.ts";
import { DueCalls } from "./due-calls.ts";
import type { actors } from "./machine.ts";
import {
  type ActorAnswer,
  type ActorCall,
  type AnswerMessage,
  broadcastTopic,
  type CallMessage,
  callTopic,
  GAP,
  idOf,
  isCallMessage,
  isStatusRequest,
  type Messenger,
  MOVED,
  REPEAT_MS,
  type StatusAnswer,
  sortByWork,
} from "./messages.ts";
import type { Placement } from "./placement.ts";
import { type OwnedSlot, slotOf, splitName } from "./state.ts";

export interface ActorHostOptions extends Pick<AwakeActorOptions, "getActor"> {
  readonly environment: ClientEnvironment;
  readonly definitions: readonly AnyActor[];
  readonly zone: string | null;
  readonly placement: Placement;
  readonly messenger: Messenger;
  machine(): ClientOf<typeof actors>;
}

interface RunningSlot extends OwnedSlot {
  /** The awake actors, by id. */
  readonly actors: Map<string, AwakeActor>;
  /** One for each call of its actors, until the answer is sent. */
  readonly replies: Set<Promise<unknown>>;
  /** Resolves when another process can get the slot; null until this one hands it over. */
  released: Promise<void> | null;
  /** All actors have stopped, and none starts again. */
  isDrained: boolean;
}

/** Short, so that the actors of a crashed process answer elsewhere within a second. */
const TTL_MS = 600;
/** A process that could not renew its lease in time is overloaded. Each time, it requests twice as much time, up to this limit. */
const TTL_MS_MAX = 12_800;
/** After this time without a loss, it requests the shortest time again. */
const STABLE_MS = 60_000;
/** The delay after which a rejected process asks again for actors to run. */
const REJECTED_MS = 1_000;
/** An actor that moves has this time to end its present call. Then its signal is aborted, and the call runs again elsewhere. */
const DRAIN_MS = 10_000;
/** The most actors in a status. */
const STATUS_MAX = 100;

/** Runs the actors of this process. Joins the hosts again whenever its lease has expired. */
export class ActorHost {
  readonly #options: ActorHostOptions;
  readonly #closing = new AbortController();
  #run: Promise<void>;
  #membership: Membership | null = null;

  constructor(options: ActorHostOptions) {
    this.#options = options;
    this.#run = this.#joinUntilClosed();
  }

  /** The id under which this process owns slots now; null while it owns none. */
  get id(): string | null {
    return this.#membership?.id ?? null;
  }

  /** Runs a method of an actor. Never rejects. */
  handle(call: ActorCall): Promise<ActorAnswer> {
    return this.#membership?.handle(call) ?? Promise.resolve(MOVED);
  }

  /** Ends the present calls, and hands the actors over to other processes. */
  async close(): Promise<void> {
    this.#closing.abort(new ConclaveError("CLOSED", "The client is closed."));
    await this.#membership?.leave();
    await this.#run;
  }

  async #joinUntilClosed(): Promise<void> {
    const { signal } = this.#closing;
    const { clock } = this.#options.environment;
    let ttlMs = TTL_MS;
    while (!signal.aborted) {
      const membership = new Membership(this.#options, ttlMs);
      const startMs = clock.nowMs();
      try {
        await membership.join(signal);
        this.#membership = membership;
        if (signal.aborted) await membership.leave();
        // After a crash, other processes wait until its lease has ended: a stable process joins again with a short one.
        if (ttlMs > TTL_MS) void membership.leaveAfter(STABLE_MS);
        await membership.ended;
        const isStable = clock.nowMs() - startMs >= STABLE_MS;
        ttlMs = Math.min(Math.max(isStable ? TTL_MS : 2 * ttlMs, 2 * membership.silenceMs), TTL_MS_MAX);
      } catch (error) {
        if (hasCode(error, "CLOSED") || signal.aborted) break;
        // Rejected: for example, the key does not allow it, or there are too many hosts.
        warnOnce(`This process can't run actors: ${messageOf(error)}`);
        await sleep(this.#options.environment, REJECTED_MS, signal).catch(() => {});
      } finally {
        await membership.stop();
        this.#membership = null;
      }
    }
  }
}

/** The time from joining the hosts until the lease ends. */
class Membership {
  readonly id: string;
  readonly #options: ActorHostOptions;
  readonly #ttlMs: number;
  readonly #definitions: ReadonlyMap<string, AnyActor>;
  readonly #slots = new Map<string, RunningSlot>();
  readonly #attempts: Attempts;
  readonly #dueCalls: DueCalls;
  /** The topics whose subscribers will soon get `GAP`. */
  readonly #gaps = new Set<string>();
  readonly #subscriptions: Subscription[] = [];
  #lease: KeepAlive | null = null;
  #removeListener: () => void = () => {};
  #isLeaving = false;

  constructor(options: ActorHostOptions, ttlMs: number) {
    this.#options = options;
    this.#ttlMs = ttlMs;
    this.id = options.environment.random.id();
    const { environment, machine } = options;
    this.#attempts = new Attempts({ clock: environment.clock, machine, run: (call) => this.#run(call) });
    const wake = (name: string): AwakeActor | null => {
      const slot = this.#findSlot(name);
      return slot && this.#wake(name, slot);
    };
    this.#dueCalls = new DueCalls({ environment, host: this.id, machine, wake });
    this.#definitions = new Map(options.definitions.map((definition) => [definition.name, definition]));
  }

  /** Resolves when other processes can run its actors. */
  get ended(): Promise<void> {
    const signal = this.#lease?.signal;
    return new Promise((resolve) => {
      if (signal === undefined || signal.aborted) resolve();
      else signal.addEventListener("abort", () => resolve(), { once: true });
    });
  }

  /** The time since the last renewal of its lease: more than a time to live if the process was blocked. */
  get silenceMs(): number {
    return this.#ttlMs - (this.#lease?.remainingMs ?? this.#ttlMs);
  }

  #statusOf(type: string): StatusAnswer {
    const slots = [...this.#slots.values()].filter((slot) => slot.type === type);
    const all = slots.flatMap(({ actors }) => [...actors.values()].map(({ status }) => status));
    return { host: this.id, type, awake: all.length, busiest: sortByWork(all).slice(0, STATUS_MAX) };
  }

  async join(signal: AbortSignal): Promise<void> {
    const { environment, definitions, zone, messenger, machine, placement } = this.#options;
    const host = this.id;
    const subscribe = async ({ name }: AnyActor): Promise<void> => {
      const subscription = await retryUntilAvailable(environment, () =>
        messenger.subscribe(callTopic(name, host), (message) => void this.#receive(message, name), { signal }),
      );
      this.#subscriptions.push(subscription);
    };
    const subscribed = await Promise.allSettled(definitions.map(subscribe));
    for (const result of subscribed) if (result.status === "rejected") throw result.reason;
    const types = definitions.map(({ name, version = 1, prefer = null }) => ({ name, version, prefer }));
    let requestedMs = 0;
    await retryUntilAvailable(environment, () => {
      requestedMs = environment.clock.nowMs();
      return translateRejections(machine().join({ host, types, zone, ttlMs: this.#ttlMs }, { signal }));
    });
    this.#lease = new KeepAlive({
      environment,
      what: "The right of this process to run actors",
      ttlMs: this.#ttlMs,
      requestedMs,
      renew: (options) => machine().renew({ host }, options),
      release: (options) => machine().leave({ host }, options),
    });
    this.#removeListener = placement.onChange(() => this.#updateSlots());
    this.#updateSlots();
  }

  /** Hands the actors over to other processes, each after its present call. */
  async leave(): Promise<void> {
    const lease = this.#lease;
    if (lease === null) return;
    this.#isLeaving = true;
    const { environment, zone, machine } = this.#options;
    // A process without types gets no slots.
    const request = { host: this.id, types: [], zone, ttlMs: this.#ttlMs };
    await retryUntilAvailable(environment, () => machine().join(request, { signal: lease.signal })).catch(() => {});
    await this.#release([...this.#slots.values()]);
    await lease.release();
  }

  /** Leaves after a delay, unless the lease ends before. */
  async leaveAfter(delayMs: number): Promise<void> {
    if (this.#lease === null) return;
    const waited = sleep(this.#options.environment, delayMs, this.#lease.signal);
    await waited.then(() => this.leave()).catch(() => {});
  }

  /** Stops all actors, without waiting for their calls. */
  async stop(): Promise<void> {
    this.#removeListener();
    this.#attempts.stop();
    this.#dueCalls.stop();
    for (const { actors } of this.#slots.values()) for (const actor of [...actors.values()]) actor.stop();
    await Promise.allSettled(this.#subscriptions.map((subscription) => subscription.close()));
  }

  handle(call: ActorCall): Promise<ActorAnswer> {
    return this.#keepSlotUntil(this.#attempts.handle(call), call);
  }

  /**
   * A caller repeats its call when the slot has a new owner, so an answer that is not saved has to be sent before that.
   */
  #keepSlotUntil<T>(reply: Promise<T>, { name, method }: ActorCall): Promise<T> {
    const [type, id] = splitName(name);
    const replies = this.#slots.get(`${type}/${slotOf(id)}`)?.replies;
    if (replies === undefined || this.#definitions.get(type)?.interleave?.includes(method) === true) return reply;
    replies.add(reply);
    void reply.then(() => replies.delete(reply));
    return reply;
  }

  async #run(call: ActorCall): Promise<ActorAnswer> {
    const slot = this.#findSlot(call.name, call.chain);
    if (slot === null || slot.token !== call.token) return MOVED;
    return this.#wake(call.name, slot).handle(call);
  }

  /** @param type the type of the topic to which the message was published */
  async #receive(message: unknown, type: string): Promise<void> {
    if (isStatusRequest(message, type)) {
      await this.#options.messenger.publish(message.replyTo, this.#statusOf(type)).catch(() => {});
      return;
    }
    if (isCallMessage(message, type)) await this.#keepSlotUntil(this.#answer(message), message);
  }

  async #answer(message: CallMessage): Promise<void> {
    const { attempt, replyTo } = message;
    const answer = await this.#attempts.handle(message);
    const reply = (content: ActorAnswer): Promise<number> =>
      this.#options.messenger.publish(replyTo, {
        call: idOf(message),
        attempt,
        answer: content,
      } satisfies AnswerMessage);
    try {
      await reply(answer);
    } catch (error) {
      // Without an answer, the caller repeats the call.
      if (!hasCode(error, "TOO_LARGE")) return;
      // Any other error would tell the caller that the call has changed nothing.
      const code = answer.type === "done" && answer.isSaved ? "UNKNOWN_OUTCOME" : error.code;
      const failure = { isRejection: false, code, message: messageOf(error), details: {} };
      await reply({ type: "failed", error: failure }).catch(() => {});
    }
  }

  /** Returns the slot of an actor if this process may run it. @param chain the calls that wait for it */
  #findSlot(name: string, chain: readonly string[] = []): RunningSlot | null {
    const [type, id] = splitName(name);
    const slot = this.#slots.get(`${type}/${slotOf(id)}`);
    if (slot === undefined || slot.isDrained || this.#lease?.isHeld !== true) return null;
    return slot.released === null || this.#isAwaited(chain) ? slot : null;
  }

  /** Whether a slot can only be handed over after a call, because one of its actors waits for it. */
  #isAwaited(chain: readonly string[]): boolean {
    if (chain.length === 0) return false;
    const draining = [...this.#slots.values()].filter(({ released, isDrained }) => released !== null && !isDrained);
    return draining.some(({ actors }) => [...actors.values()].some((actor) => actor.isAwaiting(chain)));
  }

  /** Returns an actor, and loads it first if it sleeps. */
  #wake(name: string, { actors, token }: RunningSlot): AwakeActor {
    const [type, id] = splitName(name);
    const present = actors.get(id);
    if (present !== undefined) return present;
    const { environment, machine, getActor } = this.#options;
    const definition = this.#definitions.get(type);
    const lease = this.#lease?.signal;
    if (definition === undefined || lease === undefined) throw new TypeError(`this process can't run "${name}"`);
    const actor = new AwakeActor({
      environment,
      definition,
      name,
      id,
      token,
      lease,
      machine,
      broadcast: (message) => void this.#broadcast(broadcastTopic(type, id), message),
      getActor,
      onStopped: () => actors.delete(id),
    });
    actors.set(id, actor);
    return actor;
  }

  /** Publishes a message of an actor. If it may be lost, subscribers get `GAP` as soon as the cluster answers. */
  async #broadcast(topic: string, message: Uint8Array | typeof GAP): Promise<void> {
    const { environment, messenger } = this.#options;
    try {
      await messenger.publish(topic, message);
    } catch (error) {
      if (!isRetryable(error) || this.#gaps.has(topic)) return;
      this.#gaps.add(topic);
      environment.clock.setTimer(RETRY_MS, () => {
        this.#gaps.delete(topic);
        void this.#broadcast(topic, GAP);
      });
    }
  }

  /** Takes the slots that the log has assigned to this process, and releases those that other processes should get. */
  #updateSlots(): void {
    let hasNew = false;
    const moving: RunningSlot[] = [];
    const { definitions, placement } = this.#options;
    const present = definitions.flatMap(({ name: type }) =>
      [...placement.slotsOf(type).values()].map((slot) => ({ ...slot, type })),
    );
    for (const { type, slot: number, owner, token, isMoving } of present) {
      if (owner !== this.id) continue;
      const key = `${type}/${number}`;
      let slot = this.#slots.get(key);
      if (slot === undefined || token > slot.token) {
        slot = { type, slot: number, token, actors: new Map(), replies: new Set(), released: null, isDrained: false };
        this.#slots.set(key, slot);
        hasNew = true;
      }
      if (token === slot.token && (isMoving || this.#isLeaving)) moving.push(slot);
    }
    void this.#release(moving);
    if (hasNew) this.#dueCalls.watch();
  }

  /** Gives slots to other processes: at once, or after the present calls of their actors. */
  #release(slots: readonly RunningSlot[]): Promise<unknown> {
    const kept = slots.filter(({ released }) => released === null);
    const idle = kept.filter(({ actors, replies }) => actors.size + replies.size === 0);
    for (const slot of idle) slot.isDrained = true;
    const released = idle.length > 0 ? this.#sendRelease(idle) : null;
    for (const slot of kept) {
      slot.released = slot.isDrained ? released : this.#drain(slot).then(() => this.#sendRelease([slot]));
    }
    return Promise.all(slots.map((slot) => slot.released));
  }

  async #sendRelease(drained: readonly RunningSlot[]): Promise<void> {
    const { environment, machine } = this.#options;
    const signal = this.#lease?.signal;
    const slots = drained.map(({ type, slot, token }) => ({ type, slot, token }));
    await retryUntilAvailable(environment, () =>
      machine().release({ host: this.id, slots }, signal && { signal }),
    ).catch(() => {}); // The lease has expired, which releases them as well.
  }

  async #drain(slot: RunningSlot): Promise<void> {
    await this.#endCalls(slot.actors);
    slot.isDrained = true;
    for (const actor of [...slot.actors.values()]) actor.stop();
    const ended = new AbortController();
    await Promise.race([Promise.all(slot.replies), sleep(this.#options.environment, REPEAT_MS, ended.signal)]);
    ended.abort();
  }

  /** Waits for the present calls of actors, and for the calls that these make. */
  async #endCalls(actors: ReadonlyMap<string, AwakeActor>): Promise<void> {
    const ended = new AbortController();
    const timeout = sleep(this.#options.environment, DRAIN_MS, ended.signal).then(
      () => "timeout",
      () => "ended",
    );
    while (actors.size > 0) {
      const calls = Promise.all([...actors.values()].map((actor) => actor.drain()));
      if ((await Promise.race([calls, timeout])) === "timeout") return;
    }
    ended.abort();
  }
}
