/**
 * The replicated state of virtual actors: which process runs them, and what they have saved.
 *
 * A hash of its id puts each actor into a slot of its type. Each slot belongs to one executor, which is a process that
 * runs actors. A slot has a fencing token, which grows with each new owner. Every save carries that token, so that a
 * former owner can't save. A slot gets a new owner only after the old owner has released it, or has lost its lease.
 *
 * `src/guides/how-it-works/actors.md` gives an overview.
 */

import type { Metric } from "../../../base/codec/prometheus.ts";
import type { ListedRevocation } from "../../../machine/machine.ts";
import type { WorkKind } from "../../../machine/quota.ts";
import { type CommandContext, defineChanges, defineMachine, Rejection } from "../../../machine/typed/definition.ts";
import { NO_NAME } from "../../../machine/typed/tables.ts";
import { full } from "../../shared/checks.ts";
import { ACTOR_ARGS } from "./arguments.ts";
import { type ActorChange, applyChange } from "./changes.ts";
import {
  addDueCall,
  countCrashes,
  resumeSetAside,
  returnDueCalls,
  takeBackCalls,
  takeDueCalls,
  updateActor,
} from "./due-actors.ts";
import type { CallKey } from "./failing-calls.ts";
import {
  type CallAttempt,
  type CallStatus,
  type EncodedOvertakenCall,
  forgetCalls,
  isCausedByUser,
  keepCall,
  limitResult,
  prepareGeneration,
  saveCall,
  saveOvertaken,
  statusOf,
} from "./saved-calls.ts";
import {
  findDiscarded,
  listFailing,
  listSetAside,
  makeDue,
  resumeFailing,
  setFailedAside,
  updateTimers,
} from "./scheduled-calls.ts";
import { addSentCalls, type Receipt, saveReceipts } from "./sent-calls.ts";
import { addType, deleteUnusedTypes, placeSlots, releaseKept, releaseSlot } from "./slots.ts";
import {
  type BrowserAccess,
  type DueCall,
  type DueNotice,
  type Executor,
  encodeSlots,
  findActor,
  findSlotOwner,
  isClosing,
  type JoinChange,
  type LastSave,
  type OwnedSlot,
  type SavedActor,
  type SentCall,
  type SlotChange,
  State,
  splitName,
  toSaved,
} from "./state.ts";
import { type LoadedPages, NO_ROWS, readChanges } from "./stored-rows.ts";
import { actorsVersion1 } from "./version-1.ts";
import { forgetOutdatedLater, raiseNeededVersion, rememberOutdated, willConvert } from "./versions.ts";

export interface ExecutorRequest extends Executor {
  /** The id of the executor. A process creates a new id for each of its leases. */
  readonly executor: string;
}

/** Everything that one or more calls of an actor have changed. It takes effect completely, or not at all. */
export interface SaveRequest extends Pick<LastSave, "saveId"> {
  /** The type and the id of the actor, such as `room/lobby`. */
  readonly name: string;
  /** The fencing token of the actor's slot. */
  readonly token: number;
  /** The actor's revision that the executor has most recently loaded or saved; 0 if there is none. */
  readonly revision: number;
  /** The changes of the state and the scheduled calls. Null deletes the actor, with its rows. */
  readonly actor: ActorChange | null;
  /** The changed rows, packed as in `pages.ts`. */
  readonly rows?: Uint8Array | undefined;
  /** The time of day at the executor. The delay of a new scheduled call is its `atMs` minus this time. */
  readonly timeMs: number;
  /** The ids by which the secrets of these calls can be revoked. The save is rejected if one of the ids is revoked. */
  readonly secretIds?: readonly string[] | undefined;
  /** The calls that have made the changes, with their encoded results. */
  readonly results: readonly (readonly [call: CallAttempt, result: Uint8Array])[];
  /**
   * Earlier calls of the same callers that have changed nothing. Saving their responses keeps them from running again,
   * and from taking effect out of order.
   */
  readonly overtaken?: readonly EncodedOvertakenCall[] | undefined;
  /** The one-way calls that the methods have sent, in order. */
  readonly sent?: readonly SentCall[] | undefined;
  /**
   * The positions in `sent` of the calls with which the actor continues its own work. They can't create the actor again
   * after it is destroyed.
   */
  readonly ownCalls?: readonly number[] | undefined;
  /** The one-way calls that the actor has run. */
  readonly receipts?: readonly Receipt[] | undefined;
  /** The scheduled and one-way calls to set aside, because the calls that they make to other actors crash processes. */
  readonly setAside?: readonly Pick<DueCall, "id" | "failures">[] | undefined;
  /** The users who have joined or left. Their joins do not belong to `actor`, and so outlive its deletion. */
  readonly joins?: readonly JoinChange[] | undefined;
  /** The positions in `joins` of the users who were there when the actor was destroyed. */
  readonly formerJoins?: readonly number[] | undefined;
}

interface JoinsRequest extends Pick<SaveRequest, "name"> {
  readonly skip: number;
  /** If true, the other users are left out. */
  readonly isFormer?: boolean | undefined;
}

interface CallRequest extends Pick<SaveRequest, "name"> {
  readonly call: CallAttempt;
}

interface LoadedSave {
  readonly actor: SavedActor | null;
  readonly revision: number;
  readonly joinCount: number;
  /** The number of those joins that are of former users, if there are any. */
  readonly formerCount?: number;
}

interface PagesRequest extends Pick<SaveRequest, "name"> {
  readonly start: string;
  readonly maxBytes: number;
}

const MAX_EXECUTORS = 1_000;
const MAX_PAGE_SIZE = 1_000;

/** The state machine of `client.actor`. */
export const actors = defineMachine({
  name: "actors",
  state: () => new State(),
  key: "name",
  timerCommands: ["callDue", "resumeCalls", "forgetCalls", "deleteRows", "leave", "forgetExecutor"],
  changes: defineChanges<SlotChange | DueNotice>({ maxCount: 65_536 }),
  args: ACTOR_ARGS,
  earlier: { 1: actorsVersion1 },
  kinds: {
    join: (state: State) => (state.growthOf([state.slots]).bytes > 0 ? "accepted" : "bookkeeping"),
    save: kindOfSave,
    keepCall: kindOfCall,
    closeCall: kindOfCall,
    callDue: "accepted",
    release: "bookkeeping",
    leave: "bookkeeping",
    forgetExecutor: "bookkeeping",
    forgetCalls: "bookkeeping",
    deleteRows: "bookkeeping",
    takeCalls: "bookkeeping",
    returnCalls: "bookkeeping",
    resumeCalls: "bookkeeping",
    resumeSetAside: "bookkeeping",
  },
  commands: {
    /**
     * Adds an executor until the lease that was sent with this command ends, or changes the executor's types. The
     * executor gets its share of the slots. Returns the types for which this executor will save states that earlier
     * versions can't read.
     */
    join(state, { executor, types, zone, process }: ExecutorRequest, context): readonly string[] {
      for (const supported of types) addType(state, supported);
      if (types.length === 0) rememberOutdated(state, executor);
      state.executors.put(NO_NAME, { id: executor, types, zone, process });
      if (state.executors.countOf(NO_NAME) > MAX_EXECUTORS)
        throw full("processes that run actors", { processes: MAX_EXECUTORS });
      context.attach(executor, "leave", { executor });
      placeSlots(state, context);
      return types.filter((supported) => willConvert(state, supported)).map(({ name }) => name);
    },

    /**
     * Takes slots from an executor, and gives them to the executors with the fewest slots. The executor has either
     * stopped each actor in these slots, or lists it as `kept`.
     */
    release(
      state,
      { executor, slots }: Pick<ExecutorRequest, "executor"> & { readonly slots: readonly OwnedSlot[] },
      context,
    ): void {
      for (const slot of slots) releaseSlot(state, executor, slot, context);
      takeBackCalls(state, executor);
      placeSlots(state, context);
    },

    /** Removes an executor whose lease has ended. Other executors get its slots at once. */
    leave(state, { executor }: Pick<ExecutorRequest, "executor">, context): void {
      const isClosed = isClosing(state, executor);
      if (!isClosed) countCrashes(state, executor, context);
      rememberOutdated(state, executor);
      forgetOutdatedLater(state, executor, isClosed, context);
      state.executors.delete(NO_NAME, executor);
      releaseKept(state, executor, context);
      takeBackCalls(state, executor);
      placeSlots(state, context, !isClosed);
      deleteUnusedTypes(state);
    },

    /**
     * Stops waiting for an executor with an older version of a type to restart, so that executors with newer versions
     * can take over.
     */
    forgetExecutor(state, { executor }: Pick<ExecutorRequest, "executor">, context): void {
      state.outdatedExecutors.delete(NO_NAME, executor);
      placeSlots(state, context);
    },

    /** Deletes the results of old calls. */
    forgetCalls(state, _: undefined, context): void {
      forgetCalls(state, context);
    },

    /** Deletes a batch of the rows of destroyed actors. */
    deleteRows(state, _: undefined, context): void {
      if (!state.rows.deleteAbandoned()) deleteRowsLater(context);
    },

    /**
     * Saves an actor, and returns its new revision. Rejects with `LOST` if the slot has another owner, with `REPEATED`
     * and the conversation of a call that was already saved or closed, and with `REVOKED` if the secret of a call is
     * revoked.
     */
    save(state, request: SaveRequest, context): number {
      const { name, token, revision, saveId, results, sent, receipts } = request;
      const [type, id] = splitName(name);
      state.chargeTo(type);
      const owned = findSlotOwner(state, name);
      if (owned.owner === null || owned.token !== token) {
        throw new Rejection("LOST", undefined, `Another process runs "${name}".`);
      }
      prepareGeneration(state, context);
      const before = state.actors.get(type, id);
      // If no earlier save is known, any revision is accepted, because a destroyed actor can stay awake for longer than
      // its deletion is remembered.
      const last = before ?? state.deleted.get(type, id);
      // The executor has sent the same save again.
      if (last?.revision === revision + 1 && last.saveId === saveId) return last.revision;
      if (last !== undefined && last.revision !== revision) {
        throw new Rejection("LOST", undefined, `"${name}" has revision ${last.revision}, not ${revision}.`);
      }
      if (request.secretIds?.some((secretId) => context.revocations?.has(secretId))) {
        throw new Rejection("REVOKED", undefined, `The secret of a call of "${name}" is revoked.`);
      }
      const actor = request.actor && applyChange(name, before, request.actor);
      for (const [call, response] of request.overtaken ?? []) saveOvertaken(state, name, { call, response });
      for (const [call, result] of results) {
        const { type: status } = statusOf(state, name, call);
        if (status !== "new") throw new Rejection("REPEATED", call.conversation, `A call of "${name}" is ${status}.`);
        saveCall(state, name, call, limitResult(state, call, result, context.quotaBytes));
      }
      const discarded = findDiscarded(state, name, [...(receipts ?? []), ...(before?.timers ?? [])], context);
      if (receipts !== undefined) saveReceipts(state, name, receipts, context);
      const { rowsId, addedRows } = saveRows(state, request, context);
      if (sent !== undefined) addSentCalls(state, name, sent, new Set(request.ownCalls), context);
      if (request.joins !== undefined) saveJoins(state, name, request.joins, new Set(request.formerJoins));
      updateTimers(state, request, before?.timers ?? [], actor?.timers ?? [], context);
      const save = { revision: revision + 1, saveId };
      if (actor === null) {
        state.actors.delete(type, id);
        state.deleted.put(type, id, save);
      } else state.actors.put(type, { id, ...toSaved(actor, save), rowCount: actor.rowCount + addedRows, rowsId });
      for (const call of request.setAside ?? []) setFailedAside(state, { ...call, name }, context);
      for (const call of discarded) makeDue(state, call, true, context);
      if (actor !== null && raiseNeededVersion(state, type, actor)) placeSlots(state, context);
      return save.revision;
    },

    /** Makes a call due. Its timer runs this command when the time has come. */
    callDue(state, call: Pick<DueCall, "name" | "id" | "failures">, context): void {
      chargeToType(state, call.name);
      addDueCall(state, call, context);
    },

    /**
     * Gives an executor due calls to run. When more calls are due, a change after `revision` is emitted on the
     * executor's `dueTopic`.
     */
    takeCalls(
      state,
      { executor, maxActors }: Pick<ExecutorRequest, "executor"> & { readonly maxActors: number },
      context,
    ) {
      return {
        ...takeDueCalls(state, executor, maxActors),
        revision: context.revision,
        setAsideCount: state.setAside.countOf(NO_NAME),
      };
    },

    /** Takes back the calls of an actor, because the executor could not run some of them. */
    returnCalls(state, request: Parameters<typeof returnDueCalls>[1], context): void {
      returnDueCalls(state, request, context);
    },

    /** Runs when the delay of `returnCalls` has passed, and lets the executor take the returned calls again. */
    resumeCalls(state, { name }: Pick<DueCall, "name">, context): void {
      updateActor(state, name, context);
    },

    /** Retries or discards a call that is set aside, or that keeps failing. Returns false if no such call has this id. */
    resumeSetAside(state, { id, isDiscarded }: Pick<DueCall, "id" | "isDiscarded">, context): boolean {
      return resumeSetAside(state, id, isDiscarded, context) || resumeFailing(state, id, isDiscarded, context);
    },

    /**
     * Records that a long call is still open, so that the cluster remembers for some more minutes whether it has taken
     * effect.
     */
    keepCall(state, { name, call }: CallRequest, context): void {
      chargeToType(state, name);
      prepareGeneration(state, context);
      keepCall(state, name, call);
    },

    /**
     * Returns the status of a call whose method has changed nothing. If the status is `new`, also closes the call, so
     * that neither this attempt nor an earlier attempt can be saved later.
     */
    closeCall(state, { name, call }: CallRequest, context): CallStatus {
      chargeToType(state, name);
      prepareGeneration(state, context);
      const status = statusOf(state, name, call);
      if (status.type === "new") saveCall(state, name, call, null);
      return status;
    },
  },
  queries: {
    /**
     * Returns the owners of the slots of a type, such as `room/`. The list is empty if no process has run the type. To
     * follow later changes, subscribe after `revision`. `hasExecutor` is true if a process runs the type, even if that
     * process owns no slots yet.
     */
    placement(
      state,
      { name }: Pick<SaveRequest, "name">,
      { revision },
    ): SlotChange & { readonly revision: number; readonly hasExecutor: boolean } {
      const [type] = splitName(name);
      const hasExecutor = [...state.executors.valuesOf(NO_NAME)].some(({ types }) =>
        types.some((one) => one.name === type),
      );
      return { ...encodeSlots([...state.slots.valuesOf(type), ...state.kept.valuesOf(type)]), revision, hasExecutor };
    },

    /** Returns the most recent save of an actor. If it has saved nothing, `actor` is null. */
    load(state, { name }: Pick<SaveRequest, "name">): LoadedSave {
      const record = findActor(state, name);
      const last = record ?? state.deleted.get(...splitName(name));
      const actor = record === undefined ? null : toSaved(record, record);
      const formerCount = listJoins(state, name, true).toArray().length;
      const counts = { joinCount: state.joins.countOf(name), ...(formerCount > 0 && { formerCount }) };
      return { actor, revision: last?.revision ?? 0, ...counts };
    },

    /** Returns a page of the users whose joins an actor has saved. */
    joins: (state, { name, skip, isFormer = false }: JoinsRequest): readonly string[] =>
      listJoins(state, name, isFormer).drop(skip).take(MAX_PAGE_SIZE).toArray(),

    /** Returns a page of the actors that have saved joins, have the type of `name`, and are sorted after `name`. */
    actorsWithJoins(state, { name }: Pick<SaveRequest, "name">): readonly string[] {
      const names: string[] = [];
      for (const other of state.actorsWithJoins.keys(`${name}\0`)) {
        if (names.length === MAX_PAGE_SIZE || splitName(other)[0] !== splitName(name)[0]) break;
        names.push(other);
      }
      return names;
    },

    /**
     * Returns the rows of an actor, from the page that has the key `start`. `saveId` says to which save they belong, and
     * is null if the actor has saved nothing.
     */
    pages(state, { name, start, maxBytes }: PagesRequest): LoadedPages & { readonly saveId: number | null } {
      const actor = state.actors.get(...splitName(name));
      return { ...state.rows.load(actor?.rowsId ?? NO_ROWS, start, maxBytes), saveId: actor?.saveId ?? null };
    },

    /** Returns the `sinceMs` for new calls. */
    generation: (state): number => state.generations.youngMs,

    /**
     * Returns the status of an attempt of a call. The executor decides by it whether to run the method. `user` is set for
     * the call of a page.
     */
    status(state, { name, call, user }: CallRequest & { readonly user?: string | undefined }, { quota }): CallStatus {
      const status = statusOf(state, name, call);
      const mustWait =
        status.type === "new" && user !== undefined && !state.causedMemory.hasCapacity(user, quota.quotaBytes);
      return mustWait ? { type: "over-limit" } : status;
    },

    /** Returns the users who have to wait, because the calls that they have caused take too much memory. */
    overLimit: (state, { users }: { readonly users: readonly string[] }, { quota }): readonly string[] =>
      users.filter((user) => !state.causedMemory.hasCapacity(user, quota.quotaBytes)),

    /** Returns a page of the revocations that log entries after `afterIndex` have added or extended, oldest first. */
    revocations(_state, { afterIndex }: { readonly afterIndex: number }, context) {
      const revocations: ListedRevocation[] = [];
      for (const revocation of context.revocations?.after(afterIndex) ?? []) {
        if (revocations.length === MAX_PAGE_SIZE) return { revocations, more: true };
        revocations.push(revocation);
      }
      return { revocations, more: false };
    },

    /** Returns a page of the calls that are set aside. */
    setAside: (state, { skip }: { readonly skip: number }) => listSetAside(state, skip),

    /** Returns a page of the calls that keep failing. */
    failing: (state, { after }: { readonly after: CallKey | null }) => listFailing(state, after ?? undefined),

    /** Returns the number of one-way calls that have not taken effect, by the type of the sender. */
    sentCounts: (state) => countSent(state),

    /**
     * Returns a page of the saved actors in one slot whose names begin with `name`, such as `room/`. The ids are
     * sorted, and the page begins after the id `after`.
     */
    list(
      state,
      { name, slot, after }: Pick<SaveRequest, "name"> & { readonly slot: number; readonly after?: string | undefined },
    ): { readonly ids: readonly string[]; readonly more: boolean } {
      const ids: string[] = [];
      const [type, prefix] = splitName(name);
      for (const id of state.idsBySlot.get(`${type}/${slot}`)?.keys(after ?? prefix) ?? []) {
        if (!id.startsWith(prefix)) break;
        if (ids.length === MAX_PAGE_SIZE) return { ids, more: true };
        if (id !== after) ids.push(id);
      }
      return { ids, more: false };
    },

    executors: (state) =>
      [...state.executors.valuesOf(NO_NAME)].map(
        ({ id, ...described }): ExecutorRequest => ({ ...described, executor: id }),
      ),

    /** Returns each type that an executor runs, with all that any of its definitions allows pages. */
    pageAccess(state): readonly (readonly [type: string, access: BrowserAccess])[] {
      const all = new Map<string, BrowserAccess>();
      for (const { name, pages } of [...state.executors.valuesOf(NO_NAME)].flatMap(({ types }) => types)) {
        const both = [all.get(name), pages];
        const forViewers = [...new Set(both.flatMap((one) => one?.forViewers ?? []))];
        all.set(name, { forViewers, volatile: both.some((one) => one?.volatile) });
      }
      return [...all];
    },

    /** Returns the number of saved actors of each type. */
    counts: (state) => countActors(state),
  },
  metrics: (state): readonly Metric[] => [
    {
      name: "conclave_actor_processes",
      type: "gauge",
      help: "Processes that run virtual actors.",
      samples: [{ value: state.executors.countOf(NO_NAME) }],
    },
    {
      name: "conclave_actors",
      type: "gauge",
      help: "Virtual actors that have saved their state, awake or not.",
      samples: countActors(state).map(({ type, count }) => ({ labels: { type }, value: count })),
    },
    {
      name: "conclave_actor_sent_calls",
      type: "gauge",
      help: "One-way calls of actors that have not taken effect, by the type of the sender.",
      samples: countSent(state).map(({ type, count }) => ({ labels: { type }, value: count })),
    },
    {
      name: "conclave_actor_calls_failing",
      type: "gauge",
      help: "Scheduled and one-way calls that keep failing, and are still repeated.",
      samples: [{ value: state.failing.size }],
    },
    {
      name: "conclave_actor_calls_set_aside",
      type: "gauge",
      help: "Scheduled and one-way calls that no longer run, because they crashed their processes.",
      samples: [{ value: state.setAside.countOf(NO_NAME) }],
    },
  ],
});

/** A user's call can end when new work is already rejected, but the last free memory stays with the program. */
function kindOfCall(_: State, { call }: CallRequest): WorkKind {
  return isCausedByUser(call) ? "follow-up" : "accepted";
}

/** A save is new work if a user has caused it, or if it adds more than the results of its calls. */
function kindOfSave(state: State, { results, sent, rows, formerJoins }: SaveRequest): WorkKind {
  if (sent !== undefined || results.some(([call]) => isCausedByUser(call))) return "new";
  // A deletion never counts as growth, although it can give a page a longer first key.
  const isDeletion = rows !== undefined && readChanges(rows).every(([, value]) => value.length === 0);
  const rowBytes = isDeletion ? Math.min(0, state.rows.growthIn(state)) : state.rows.growthIn(state);
  // `destroy` has to work in a full cluster, although it saves the joins of its users.
  const tables = formerJoins === undefined ? [state.actors, state.joins] : [state.actors];
  return state.growthOf(tables).bytes + rowBytes > 0 ? "new" : "accepted";
}

/** Makes the running command count towards the share of the quota that the type of an actor has. */
const chargeToType = (state: State, name: string): void => state.chargeTo(splitName(name)[0]);

const countActors = ({ types, actors }: State): readonly { readonly type: string; readonly count: number }[] =>
  [...types.valuesOf(NO_NAME)].map(({ id }) => ({ type: id, count: actors.countOf(id) }));

const countSent = ({ sentCalls }: State): ReturnType<typeof countActors> =>
  [...sentCalls.names()].map((type) => ({ type, count: sentCalls.countOf(type) }));

/**
 * Changes the rows of an actor. A save without a base first gives up the rows that the actor had. Returns the `rowsId`
 * after the save, and by how much the number of rows has grown.
 */
function saveRows(state: State, { name, actor, rows }: SaveRequest, context: CommandContext<never>) {
  const [type, id] = splitName(name);
  let rowsId = state.actors.get(type, id)?.rowsId ?? NO_ROWS;
  if (actor?.baseId === undefined) {
    if (!state.rows.abandon(type, rowsId)) deleteRowsLater(context);
    rowsId = NO_ROWS;
  }
  const changes = actor === null || rows === undefined ? [] : readChanges(rows);
  if (changes.length > 0 && rowsId === NO_ROWS) rowsId = context.fencingToken();
  return { rowsId, addedRows: state.rows.change(type, rowsId, changes) };
}

function saveJoins({ joins }: State, name: string, changes: readonly JoinChange[], former: ReadonlySet<number>): void {
  for (const [i, [id, isJoin]] of changes.entries()) {
    if (isJoin) joins.put(name, former.has(i) ? { id, isFormer: true } : { id });
    else joins.delete(name, id);
  }
}

const listJoins = ({ joins }: State, name: string, isOnlyFormer: boolean): IteratorObject<string> =>
  joins
    .valuesOf(name)
    .filter(({ isFormer }) => isFormer || !isOnlyFormer)
    .map(({ id }) => id);

const deleteRowsLater = (context: CommandContext<never>): void => context.setTimer("delete rows", 0, "deleteRows");
