/**
 * The replicated state of virtual actors: which process runs them, and what they have saved.
 *
 * A hash of its id puts each actor into a slot of its type. Each slot belongs to one host, which is a process that runs
 * actors. A slot has a fencing token, which grows with each new owner. Every save carries that token, so that a former
 * owner can't save. A slot gets a new owner only after the old owner has released it, or has lost its lease.
 *
 * `src/guides/how-it-works/actors.md` gives an overview.
 */

import { type CommandContext, defineChanges, defineMachine, Rejection } from "../../../machine/typed/definition.ts";
import type { Metric } from "../../../platform/codec/prometheus.ts";
import { ACTORS } from "../../../transport/protocol/topics.ts";
import { full } from "../../shared/checks.ts";
import { ACTOR_ARGS, MAX_TYPES } from "./arguments.ts";
import { type ActorChange, applyChange, sizeOfActor } from "./changes.ts";
import {
  addDueCall,
  countCrashes,
  resumeSetAside,
  returnDueCalls,
  takeBackCalls,
  takeDueCalls,
  updateActor,
} from "./due-actors.ts";
import {
  type CallAttempt,
  type CallStatus,
  forgetOldCalls,
  GENERATION_MS,
  keepCall,
  newGeneration,
  type OvertakenCall,
  saveCall,
  saveDeletion,
  saveOvertaken,
  statusOf,
} from "./saved-calls.ts";
import { listSetAside, setFailedAside, updateTimers } from "./scheduled-calls.ts";
import { addSentCalls, type Receipt, saveReceipts } from "./sent-calls.ts";
import { placeSlots, releaseKept, releaseSlot } from "./slots.ts";
import {
  type DueCall,
  type DueNotice,
  encodeSlots,
  findActor,
  findOwner,
  type Host,
  type LastSave,
  newType,
  type OwnedSlot,
  type SavedActor,
  type SentCall,
  type SlotChange,
  type State,
  slotOf,
  splitName,
  toSaved,
} from "./state.ts";
import { forgetOutdatedLater, raiseNeededVersion, rememberOutdated, willConvert } from "./versions.ts";

export interface HostRequest extends Host {
  /** The id of the host. A process creates a new id for each of its leases. */
  readonly host: string;
}

/** Everything that one or more calls of an actor have changed. It takes effect completely, or not at all. */
export interface SaveRequest extends Pick<LastSave, "saveId"> {
  /** The type and the id of the actor, such as `room/lobby`. */
  readonly name: string;
  /** The fencing token of the actor's slot. */
  readonly token: number;
  /** The actor's revision that the host has most recently loaded or saved; 0 if there is none. */
  readonly revision: number;
  /** The changes of the state and the scheduled calls. Null deletes the actor. */
  readonly actor: ActorChange | null;
  /** The time of day at the host. The delay of a new scheduled call is its `atMs` minus this time. */
  readonly timeMs: number;
  /** The ids by which the secrets of these calls can be revoked. The save is rejected if one of the ids is revoked. */
  readonly secretIds?: readonly string[] | undefined;
  /** The calls that have made the changes, with their encoded results. */
  readonly results: readonly (readonly [call: CallAttempt, result: Uint8Array])[];
  /**
   * Earlier calls of the same callers that have changed nothing. Saving their answers keeps them from running again,
   * and from taking effect out of order.
   */
  readonly overtaken?: readonly OvertakenCall[] | undefined;
  /** The one-way calls that the methods have sent, in order. */
  readonly sent?: readonly SentCall[] | undefined;
  /** The one-way calls that the actor has run. */
  readonly receipts?: readonly Receipt[] | undefined;
  /** The scheduled and one-way calls to set aside, because the calls that they make to other actors crash processes. */
  readonly setAside?: readonly Pick<DueCall, "id" | "failures">[] | undefined;
}

interface CallRequest extends Pick<SaveRequest, "name"> {
  readonly call: CallAttempt;
}

const MAX_HOSTS = 1_000;
const MAX_PAGE_SIZE = 1_000;

/** The state machine of `client.actor`. */
export const actors = defineMachine({
  name: ACTORS,
  version: 1,
  state: (): State => ({
    hosts: new Map(),
    outdatedHosts: new Map(),
    types: new Map(),
    young: newGeneration(0),
    old: newGeneration(0),
    timerCalls: new Map(),
    sentCalls: new Map(),
    due: new Map(),
    ready: new Map(),
    suspects: new Set(),
    taken: new Map(),
    setAside: new Map(),
  }),
  key: "name",
  shareOf({ types, young, old, sentCalls }, actor) {
    const [name] = splitName(actor);
    const maps = [types, young.calls, young.deleted, old.calls, old.deleted, sentCalls];
    return { name, parts: maps.map((map) => map.get(name)) };
  },
  timerCommands: ["callDue", "resumeCalls", "forgetCalls", "leave", "forgetHost"],
  changes: defineChanges<SlotChange | DueNotice>({ maxCount: 65_536 }),
  sharesLeaves: true,
  args: ACTOR_ARGS,
  commands: {
    /**
     * Adds a host until the lease that was sent with this command ends, or changes the host's types. The host gets its
     * share of the slots. Returns the types for which this host will save states that earlier versions can't read.
     */
    join(state, { host, types, zone, process }: HostRequest, context): readonly string[] {
      context.useReserve();
      if (!state.hosts.has(host) && state.hosts.size >= MAX_HOSTS) throw full("hosts of actors", { hosts: MAX_HOSTS });
      for (const { name, version } of types) {
        const type = state.types.get(name) ?? newType();
        type.newestVersion = Math.max(type.newestVersion, version);
        if (state.types.has(name)) continue;
        if (state.types.size >= MAX_TYPES) throw full("types of actors", { types: MAX_TYPES });
        state.types.set(name, type);
      }
      if (types.length === 0) rememberOutdated(state, host);
      state.hosts.set(host, { types, zone, process });
      if (!state.taken.has(host)) state.taken.set(host, new Map());
      context.attach(host, "leave", { host });
      placeSlots(state, context);
      return types.filter((hosted) => willConvert(state, hosted)).map(({ name }) => name);
    },

    /**
     * Takes slots from a host, and gives them to the hosts with the fewest slots. The host has either stopped each
     * actor in these slots, or lists it as `kept`.
     */
    release(
      state,
      { host, slots }: Pick<HostRequest, "host"> & { readonly slots: readonly OwnedSlot[] },
      context,
    ): void {
      context.useReserve();
      for (const slot of slots) releaseSlot(state, host, slot, context);
      takeBackCalls(state, host);
      placeSlots(state, context);
    },

    /** Removes a host whose lease has ended. Other hosts get its slots at once. */
    leave(state, { host }: Pick<HostRequest, "host">, context): void {
      const isClosed = state.hosts.get(host)?.types.length === 0;
      if (!isClosed) countCrashes(state, host, context);
      rememberOutdated(state, host);
      forgetOutdatedLater(state, host, isClosed, context);
      state.hosts.delete(host);
      releaseKept(state, host, context);
      takeBackCalls(state, host);
      placeSlots(state, context, !isClosed);
      for (const type of [...state.types.keys()]) deleteIfUnused(state, type);
    },

    /**
     * Stops waiting for a host with an older version of a type to restart, so that hosts with newer versions can take
     * over.
     */
    forgetHost(state, { host }: Pick<HostRequest, "host">, context): void {
      state.outdatedHosts.delete(host);
      placeSlots(state, context);
    },

    /**
     * Deletes the results of old calls. Saves do that too, but a timer is needed because a save that the quota rejects
     * changes nothing.
     */
    forgetCalls(state, _: undefined, context): void {
      forgetOldCalls(state, context.elapsedMs);
      const hasCalls = [state.young, state.old].some(
        ({ calls, deleted, kept }) => calls.size + deleted.size + kept.size > 0,
      );
      if (hasCalls) forgetCallsLater(context);
    },

    /**
     * Saves an actor, and returns its new revision. Rejects with `LOST` if the slot has another owner, with `REPEATED`
     * and the lane of a call that was already saved or closed, and with `REVOKED` if the secret of a call is revoked.
     */
    save(state, request: SaveRequest, context): number {
      const { name, token, revision, saveId, results, sent, receipts } = request;
      const [type, id] = splitName(name);
      const present = state.types.get(type);
      const slot = present?.slots.get(slotOf(id));
      const owned = findOwner(state, name);
      if (present === undefined || slot === undefined || owned.owner === null || owned.token !== token) {
        throw new Rejection("LOST", undefined, `Another process runs "${name}".`);
      }
      makeRoomForCalls(state, context);
      const before = slot.actors.get(id);
      // If no earlier save is known, any revision is accepted, because a destroyed actor can stay awake for longer than
      // its deletion is remembered.
      const last = before ?? findDeleted(state, name);
      // The host has sent the same save again.
      if (last?.revision === revision + 1 && last.saveId === saveId) return last.revision;
      if (last !== undefined && last.revision !== revision) {
        throw new Rejection("LOST", undefined, `"${name}" has revision ${last.revision}, not ${revision}.`);
      }
      if (request.secretIds?.some((secretId) => context.revokedSecrets?.has(secretId))) {
        throw new Rejection("REVOKED", undefined, `The secret of a call of "${name}" is revoked.`);
      }
      const actor = request.actor && applyChange(name, before, request.actor);
      for (const call of request.overtaken ?? []) saveOvertaken(state, name, call);
      for (const [call, result] of results) {
        const { type: status } = statusOf(state, name, call);
        if (status !== "new") throw new Rejection("REPEATED", call.lane, `A call of "${name}" is ${status}.`);
        saveCall(state, name, call, result);
      }
      if (receipts !== undefined) saveReceipts(state, name, receipts, context);
      if (sent !== undefined) addSentCalls(state, name, sent, context);
      else if (actor === null || (before !== undefined && sizeOfActor(actor) <= sizeOfActor(before)))
        context.useReserve(); // The actor has not grown, so its results may use the reserve.
      updateTimers(state, request, before?.timers ?? [], actor?.timers ?? [], context);
      const save = { revision: revision + 1, saveId };
      if (actor === null) {
        slot.actors.delete(id);
        saveDeletion(state, name, save);
      } else slot.actors.set(id, toSaved(actor, save));
      for (const call of request.setAside ?? []) setFailedAside(state, { ...call, name }, context);
      if (actor !== null && raiseNeededVersion(present, actor)) placeSlots(state, context);
      return save.revision;
    },

    /** Makes a call due. Its timer runs this command when the time has come. */
    callDue: (state, call: Pick<DueCall, "name" | "id" | "failures">, context) => addDueCall(state, call, context),

    /**
     * Gives a host due calls to run. When more calls are due, a change after `revision` is emitted on the host's
     * `dueTopic`.
     */
    takeCalls(state, { host, maxActors }: Pick<HostRequest, "host"> & { readonly maxActors: number }, context) {
      context.useReserve();
      return {
        ...takeDueCalls(state, host, maxActors),
        revision: context.revision,
        setAsideCount: state.setAside.size,
      };
    },

    /** Takes back the calls of an actor, because the host could not run some of them. */
    returnCalls(state, request: Parameters<typeof returnDueCalls>[1], context): void {
      context.useReserve();
      returnDueCalls(state, request, context);
    },

    /** Runs when the delay of `returnCalls` has passed, and lets the host take the returned calls again. */
    resumeCalls: (state, { name }: Pick<DueCall, "name">, context) => updateActor(state, name, context),

    /** Retries or discards a call that is set aside. Returns false if no such call has this id. */
    resumeSetAside(state, { id, isDiscarded }: Pick<DueCall, "id" | "isDiscarded">, context): boolean {
      context.useReserve();
      return resumeSetAside(state, id, isDiscarded, context);
    },

    /**
     * Records that a long call is still open, so that the cluster remembers for some more minutes whether it has taken
     * effect.
     */
    keepCall(state, { name, call }: CallRequest, context): void {
      context.useReserve();
      makeRoomForCalls(state, context);
      keepCall(state, name, call);
    },

    /**
     * Returns the status of a call whose method has changed nothing. If the status is `new`, also closes the call, so
     * that neither this attempt nor an earlier attempt can be saved later.
     */
    closeCall(state, { name, call }: CallRequest, context): CallStatus {
      context.useReserve();
      makeRoomForCalls(state, context);
      const status = statusOf(state, name, call);
      if (status.type === "new") saveCall(state, name, call, null);
      return status;
    },
  },
  queries: {
    /**
     * Returns the owners of the slots of a type, such as `room/`. The list is empty if no process has run the type. To
     * follow later changes, subscribe after `revision`.
     */
    placement(state, { name }: Pick<SaveRequest, "name">, { revision }): SlotChange & { readonly revision: number } {
      const type = state.types.get(splitName(name)[0]);
      return { ...(type === undefined ? { hosts: [], slots: [] } : encodeSlots(type)), revision };
    },

    /** Returns the most recent save of an actor. If it has saved nothing, `actor` is null. */
    load(state, { name }: Pick<SaveRequest, "name">): { readonly actor: SavedActor | null; readonly revision: number } {
      const actor = findActor(state, name) ?? null;
      return { actor, revision: (actor ?? findDeleted(state, name))?.revision ?? 0 };
    },

    /**
     * Returns the `sinceMs` for new calls. The argument only lets the cluster check that the caller may use some actor.
     */
    generation: (state, _: Pick<SaveRequest, "name">): number => state.young.sinceMs,

    /** Returns the status of an attempt of a call. The host decides by it whether to run the method. */
    status: (state, { name, call }: CallRequest): CallStatus => statusOf(state, name, call),

    /** Returns a page of the ids of the revoked secrets, oldest first. */
    revokedSecrets(_state, { skip }: { readonly skip: number }, { revokedSecrets = new Set() }) {
      const ids = skip < revokedSecrets.size ? [...revokedSecrets].slice(skip, skip + MAX_PAGE_SIZE) : [];
      return { ids, more: skip + ids.length < revokedSecrets.size };
    },

    /** Returns a page of the calls that are set aside. */
    setAside: (state, { skip }: { readonly skip: number }) => listSetAside(state, skip),

    /** Returns the number of one-way calls that have not taken effect, by the type of the sender. */
    sentCounts: (state) => countSent(state.sentCalls),

    /**
     * Returns a page of the saved actors in one slot whose names begin with `name`, such as `room/`. Leaves out the
     * first `skip` actors.
     */
    list(
      state,
      { name, slot, skip }: Pick<SaveRequest, "name"> & { readonly slot: number; readonly skip: number },
    ): { readonly ids: readonly string[]; readonly more: boolean } {
      const ids: string[] = [];
      const [type, prefix] = splitName(name);
      let position = 0;
      for (const id of state.types.get(type)?.slots.get(slot)?.actors.keys() ?? []) {
        if (!id.startsWith(prefix)) continue;
        if (ids.length === MAX_PAGE_SIZE) return { ids, more: true };
        if (position++ >= skip) ids.push(id);
      }
      return { ids, more: false };
    },

    hosts: (state) => [...state.hosts].map(([host, described]): HostRequest => ({ ...described, host })),

    /** Returns the number of saved actors of each type. */
    counts: (state) => countActors(state.types),
  },
  metrics: ({ hosts, types, sentCalls, setAside }): readonly Metric[] => [
    {
      name: "conclave_actor_hosts",
      type: "gauge",
      help: "Processes that run virtual actors.",
      samples: [{ value: hosts.size }],
    },
    {
      name: "conclave_actors",
      type: "gauge",
      help: "Virtual actors that have saved their state, awake or not.",
      samples: countActors(types).map(({ type, count }) => ({ labels: { type }, value: count })),
    },
    {
      name: "conclave_actor_sent_calls",
      type: "gauge",
      help: "One-way calls of actors that have not taken effect, by the type of the sender.",
      samples: countSent(sentCalls).map(({ type, count }) => ({ labels: { type }, value: count })),
    },
    {
      name: "conclave_actor_calls_set_aside",
      type: "gauge",
      help: "Scheduled and one-way calls that no longer run, because they have crashed or failed too often.",
      samples: [{ value: setAside.size }],
    },
  ],
});

const countActors = (types: State["types"]): readonly { readonly type: string; readonly count: number }[] =>
  [...types].map(([type, { slots }]) => ({
    type,
    count: [...slots.values()].reduce((sum, slot) => sum + slot.actors.size, 0),
  }));

const countSent = (sentCalls: State["sentCalls"]): ReturnType<typeof countActors> =>
  [...sentCalls].map(([type, calls]) => ({ type, count: calls.size }));

const forgetCallsLater = (context: CommandContext<never>): void =>
  context.setTimer("forget calls", GENERATION_MS / 2, "forgetCalls");

/**
 * Deletes the results of old calls. The first call of a generation also starts the timer that deletes them if no later
 * call does.
 */
function makeRoomForCalls(state: State, context: CommandContext<never>): void {
  forgetOldCalls(state, context.elapsedMs);
  if (state.young.calls.size + state.young.kept.size === 0) forgetCallsLater(context);
}

/**
 * Deletes a type that no host runs, and that has no saved actors. A closing host lists no types, but still runs actors
 * until it releases its slots.
 */
function deleteIfUnused({ types, hosts }: State, type: string): void {
  if ([...hosts.values()].some((host) => host.types.some(({ name }) => name === type))) return;
  const { slots, owners, kept } = types.get(type) ?? newType();
  const isRun = kept.size > 0 || [...owners.values()].some((owner) => owner !== null);
  if (!isRun && [...slots.values()].every(({ actors }) => actors.size === 0)) types.delete(type);
}

/** Returns the final save of an actor that was deleted recently. */
function findDeleted({ young, old }: State, name: string): LastSave | undefined {
  const [type, id] = splitName(name);
  return young.deleted.get(type)?.get(id) ?? old.deleted.get(type)?.get(id);
}
