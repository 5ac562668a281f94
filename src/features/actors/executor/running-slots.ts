/**
 * The slots that this process owns, with their awake actors, and the handover of slots to other processes. `machine.ts`
 * explains slots and executors.
 *
 * A moving slot does not wait for calls that run for long. The executor releases the slot, but keeps each actor that is
 * still in a call. A kept actor gets a special slot of its own, which the executor releases when the call has ended.
 */

import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { waitAtMost, yieldToIo } from "../../../base/async/wait.ts";
import { SeededMap } from "../../../base/collections/seeded-map.ts";
import type { LeaseHandle } from "../../../client/lease.ts";
import type { AnyActor } from "../definition.ts";
import { isKeptSlot, keptSlotOf, MAX_KEPT, type OwnedSlot, splitName } from "../machine/state.ts";
import { type ActorAccess, KEEP_ALIVE_MS } from "../messages.ts";
import type { Placement } from "../placement.ts";
import type { AwakeActor } from "./awake-actor.ts";

export interface RunningSlotsOptions extends ActorAccess {
  readonly executor: string;
  readonly definitions: readonly AnyActor[];
  readonly placement: Placement;
  readonly lease: LeaseHandle;
}

export interface RunningSlot extends OwnedSlot {
  /** The awake actors, by id. */
  readonly actors: SeededMap<AwakeActor>;
  /** A promise for each call whose response has not been sent yet, with the id of the call's actor. */
  readonly replies: Map<Promise<unknown>, string>;
  /** In a `moving` slot, no further actor is loaded. A `drained` slot has no actors left. */
  phase: "open" | "moving" | "drained";
}

/** A slot that moves waits this long for the calls of its actors. */
const SHORT_CALL_MS = 100;
/** A closing process stops this many actors in one turn of the event loop, which takes about 10 ms. */
const STOPS_PER_TURN = 2_000;

export class RunningSlots {
  readonly #options: RunningSlotsOptions;
  /** By `type/slot`. */
  readonly #slots = new Map<string, RunningSlot>();
  #isLeaving = false;

  constructor(options: RunningSlotsOptions) {
    this.#options = options;
  }

  get actors(): AwakeActor[] {
    return [...this.#slots.values()].flatMap(({ actors }) => [...actors.values()]);
  }

  /** Returns the slot of an actor; undefined if the slot belongs to another process. */
  find(name: string): RunningSlot | undefined {
    const [type, id] = splitName(name);
    // A caller can name any type, and `placement.find` would start to watch each of these types forever.
    if (!this.#options.definitions.some((definition) => definition.name === type)) return undefined;
    const current = this.#options.placement.find(name);
    // This process already keeps an actor before the state machine has recorded that.
    const kept = current?.isMoving === true ? this.#slots.get(`${type}/${keptSlotOf(id)}`) : undefined;
    return kept ?? this.#slots.get(`${type}/${current?.slot}`);
  }

  /** Returns the slot of an actor if this process may run the actor. @param chain see `CallMessage.chain` */
  findOpen(name: string, chain: readonly string[] = []): RunningSlot | null {
    const slot = this.find(name);
    if (slot === undefined || !this.#options.lease.isHeld) return null;
    if ((slot.phase === "open" && !this.#isLeaving) || slot.actors.has(splitName(name)[1])) return slot;
    // This process is closing, but still owns the slot. It accepts the call if one of the methods that still run here
    // waits for it.
    return slot.phase === "open" && chain.length > 0 && this.actors.some((one) => one.isAwaiting(chain)) ? slot : null;
  }

  /** Forgets an actor that has stopped. */
  remove(name: string, { type, actors }: RunningSlot): void {
    const [, id] = splitName(name);
    if (!actors.delete(id)) this.#slots.get(`${type}/${keptSlotOf(id)}`)?.actors.delete(id);
  }

  /**
   * Delays the release of an actor's slot until a reply is sent. A caller repeats its call when the actor gets a new
   * owner, and a method whose response was not saved would then run again.
   */
  keepUntil<T>(name: string, reply: Promise<T>): Promise<T> {
    const replies = this.find(name)?.replies;
    if (replies === undefined) return reply;
    replies.set(reply, splitName(name)[1]);
    void reply.then(() => replies.delete(reply));
    return reply;
  }

  /**
   * Takes the slots that the state machine has assigned to this process, and releases those that other processes should
   * get.
   */
  update(): void {
    const { definitions, placement, executor } = this.#options;
    const idle: RunningSlot[] = [];
    for (const { name: type } of definitions) {
      for (const { slot: number, owner, token, isMoving } of placement.slotsOf(type).values()) {
        if (owner !== executor || isKeptSlot(number)) continue;
        let slot = this.#slots.get(`${type}/${number}`);
        if (slot === undefined || token > slot.token) slot = this.#add({ type, slot: number, token }, "open");
        if (!isMoving || token !== slot.token || slot.phase !== "open") continue;
        slot.phase = slot.actors.size + slot.replies.size === 0 ? "drained" : "moving";
        if (slot.phase === "drained") idle.push(slot);
        else void this.#move(slot);
      }
    }
    if (idle.length > 0) void this.#release(idle);
  }

  /** Resolves when the running calls have ended, including the calls that they make. Does not wait for the cluster. */
  async leave(): Promise<void> {
    this.#isLeaving = true;
    for (let actors = this.actors; actors.length > 0; actors = this.actors) {
      // A `Pacer` would have to queue a task for each actor in one turn, which itself takes too long for 100,000 actors.
      const drained: Promise<unknown>[] = [];
      for (let start = 0; start < actors.length; start += STOPS_PER_TURN) {
        if (start > 0) await yieldToIo(this.#options.environment.clock);
        drained.push(Promise.all(actors.slice(start, start + STOPS_PER_TURN).map((actor) => actor.drain(true))));
      }
      await Promise.all(drained);
    }
    await this.#waitForReplies([...this.#slots.values()]);
  }

  /** Stops all actors, without waiting for their calls. */
  stop(): void {
    for (const actor of this.actors) actor.stop();
  }

  #add(owned: OwnedSlot, phase: RunningSlot["phase"]): RunningSlot {
    const slot = { ...owned, actors: new SeededMap<AwakeActor>(), replies: new Map(), phase };
    this.#slots.set(`${slot.type}/${slot.slot}`, slot);
    return slot;
  }

  async #move(slot: RunningSlot): Promise<void> {
    const drained = drain(slot);
    // Thousands of actors can save their joins at once, and each kept actor would cost a log entry and a new placement.
    do await waitAtMost(this.#options.environment.clock, SHORT_CALL_MS, drained);
    while (slot.actors.size > MAX_KEPT || [...slot.actors.values()].some(({ isSavingJoins }) => isSavingJoins));
    const kept = this.#keepActors(slot);
    await this.#waitForReplies([slot]);
    await this.#release([{ ...slot, kept: [...kept.keys()] }]);
    for (const one of kept.values()) void this.#moveKept(one);
  }

  async #moveKept(slot: RunningSlot): Promise<void> {
    await drain(slot);
    slot.phase = "drained";
    await this.#waitForReplies([slot]);
    this.#slots.delete(`${slot.type}/${slot.slot}`);
    await this.#release([slot]);
  }

  /** Moves each remaining actor of a slot into a slot of its own, and returns the new slots. */
  #keepActors(slot: RunningSlot): Map<string, RunningSlot> {
    const { type, token, actors, replies } = slot;
    const kept = new Map<string, RunningSlot>();
    for (const [id, actor] of actors) {
      const own = this.#add({ type, slot: keptSlotOf(id), token }, "moving");
      kept.set(keptSlotOf(id), own);
      own.actors.set(id, actor);
    }
    for (const [reply, id] of replies) if (kept.get(keptSlotOf(id))?.replies.set(reply, id)) replies.delete(reply);
    actors.clear();
    slot.phase = "drained";
    return kept;
  }

  #waitForReplies(slots: readonly RunningSlot[]): Promise<void> {
    const replies = slots.flatMap((slot) => [...slot.replies.keys()]);
    return waitAtMost(this.#options.environment.clock, KEEP_ALIVE_MS, Promise.all(replies));
  }

  async #release(drained: readonly OwnedSlot[]): Promise<void> {
    const { environment, machine, executor, lease } = this.#options;
    const { signal } = lease;
    const slots = drained.map(({ type, slot, token, kept }) => ({ type, slot, token, ...(kept && { kept }) }));
    // If the command fails, ends the lease instead, which releases all slots.
    await retryUntilAvailable(environment, () => machine().release({ executor, slots }, { signal }), signal).catch(
      () => void lease.release(),
    );
  }
}

const drain = ({ actors }: RunningSlot): Promise<unknown> =>
  Promise.all([...actors.values()].map((actor) => actor.drain(false)));
