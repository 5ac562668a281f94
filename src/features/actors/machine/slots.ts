/** Decides which executor owns which slots. `machine.ts` explains both terms. */

import type { CommandContext } from "../../../machine/typed/definition.ts";
import { NO_NAME } from "../../../machine/typed/tables.ts";
import { full } from "../../shared/checks.ts";
import { MAX_TYPES } from "./arguments.ts";
import { notifyOwners, regroupWaiting } from "./due-actors.ts";
import {
  type DueNotice,
  encodeSlots,
  isClosing,
  isKeptSlot,
  type OwnedSlot,
  SLOTS,
  type SlotChange,
  type SlotOwner,
  type State,
  type SupportedType,
} from "./state.ts";
import { selectByVersion } from "./versions.ts";

/** The maximum number of slots of a type that move at a time, unless their owner closes or has ended. */
const MAX_MOVES = 16;

type Context = CommandContext<SlotChange | DueNotice>;

/** Records that an executor runs a type. A new type gets its slots, without owners. */
export function addType({ types, slots }: State, { name, version }: SupportedType): void {
  const type = types.get(NO_NAME, name) ?? { id: name, neededVersion: 0, newestVersion: 0 };
  types.put(NO_NAME, { ...type, newestVersion: Math.max(type.newestVersion, version) });
  if (types.countOf(NO_NAME) > MAX_TYPES) throw full("types of actors", { types: MAX_TYPES });
  for (let slot = slots.countOf(name); slot < SLOTS; slot++) {
    slots.put(name, { id: `${slot}`, slot, owner: null, token: 0, isMoving: false });
  }
}

/**
 * Deletes the types that no executor runs, and that have no saved actors. A closing executor lists no types, but still
 * runs actors until it releases its slots.
 */
export function deleteUnusedTypes({ executors, types, slots, kept, actors }: State): void {
  const supported = new Set(
    [...executors.valuesOf(NO_NAME)].flatMap((executor) => executor.types.map(({ name }) => name)),
  );
  for (const { id: type } of types.valuesOf(NO_NAME)) {
    if (supported.has(type) || kept.countOf(type) > 0 || actors.countOf(type) > 0) continue;
    if ([...slots.valuesOf(type)].some(({ owner }) => owner !== null)) continue;
    for (const { id } of slots.valuesOf(type)) slots.delete(type, id);
    types.delete(NO_NAME, type);
  }
}

/** Releases a slot, unless it has another owner by now. */
export function releaseSlot(state: State, executor: string, released: OwnedSlot, context: Context): void {
  const { type, slot, token, kept = [] } = released;
  const current = (isKeptSlot(slot) ? state.kept : state.slots).get(type, `${slot}`);
  if (current?.owner !== executor || current.token !== token) return;
  if (isKeptSlot(slot)) {
    state.kept.delete(type, slot);
    context.emit(encodeSlots([{ ...current, owner: null, token: 0 }]), `${type}/`);
  } else {
    state.slots.put(type, { ...current, owner: null });
    const added = kept
      .filter((id) => id.startsWith(`${slot}-`) && state.kept.get(type, id) === undefined)
      .map((id) => ({ id, slot: id, owner: executor, token, isMoving: true }));
    if (added.length === 0) return;
    for (const record of added) state.kept.put(type, record);
    // Emitted before the slot's next owner, so that no caller sends a call for a kept actor to that owner.
    context.emit(encodeSlots(added), `${type}/`);
  }
  regroupWaiting(state, `${type}/${slot}`);
}

/** Releases all actors that an executor has in `State.kept`. */
export function releaseKept(state: State, executor: string, context: Context): void {
  for (const type of state.kept.names()) {
    for (const { slot, token } of state.kept.valuesOf(type))
      releaseSlot(state, executor, { type, slot, token }, context);
  }
}

/** Gives slots without an owner to executors, and asks executors with too many slots to release some. */
export function placeSlots(state: State, context: Context, isAfterCrash = false): void {
  for (const { id: type } of state.types.valuesOf(NO_NAME)) {
    const changed = placeSlotsOf(state, type, context);
    if (changed.size === 0) continue;
    context.emit({ ...encodeSlots(changed.values()), ...(isAfterCrash && { isAfterCrash }) }, `${type}/`);
  }
  notifyOwners(state, context);
}

/** Places the slots of one type. Returns the slots that it has changed, by id. */
function placeSlotsOf(state: State, type: string, context: Context): ReadonlyMap<string, SlotOwner> {
  const changed = new Map<string, SlotOwner>();
  const put = (record: SlotOwner & { readonly id: string }): void => {
    state.slots.put(type, record);
    changed.set(record.id, record);
  };
  /** The number of slots that each executor has, or will have when all moves are complete. */
  const loads = new Map(findExecutors(state, type).map((executor) => [executor, 0]));
  const free = [];
  let moves = 0;
  for (const record of state.slots.valuesOf(type)) {
    const { owner, isMoving } = record;
    if (owner === null || state.executors.get(NO_NAME, owner) === undefined) free.push(record);
    else if (isMoving) moves++;
    else if (loads.has(owner)) loads.set(owner, (loads.get(owner) ?? 0) + 1);
  }
  for (const record of free) {
    const owner = addToLeast(loads);
    if (owner !== null || record.owner !== null)
      put({ ...record, owner, token: context.fencingToken(), isMoving: false });
    else if (record.isMoving) state.slots.put(type, { ...record, isMoving: false });
  }
  if (loads.size === 0) return changed;
  for (let i = 0; i < moves; i++) addToLeast(loads);
  for (const record of state.slots.valuesOf(type)) {
    const { owner, isMoving } = record;
    if (owner === null || isMoving || (moves >= MAX_MOVES && !isClosing(state, owner))) continue;
    const load = loads.get(owner);
    if (load !== undefined && load - Math.min(...loads.values()) <= 1) continue;
    if (load !== undefined) loads.set(owner, load - 1);
    addToLeast(loads);
    put({ ...record, isMoving: true });
    moves++;
  }
  return changed;
}

/**
 * Returns the executors that may run actors of a type. If two executors have the same load, the earlier executor in
 * this list gets the next slot.
 */
function findExecutors(state: State, type: string): readonly string[] {
  const found = [...state.executors.valuesOf(NO_NAME)].flatMap(({ id: executor, types, zone }) =>
    types.filter(({ name }) => name === type).map((supported) => ({ ...supported, executor, zone })),
  );
  const able = selectByVersion(state, type, found);
  const preferred = able.filter(
    ({ executor, zone, prefer }) => prefer !== null && (prefer === zone || prefer === executor),
  );
  return (preferred.length > 0 ? preferred : able).map(({ executor }) => executor);
}

/**
 * Adds one slot to the load of the executor with the fewest slots, and returns that executor; null if there is no
 * executor.
 */
function addToLeast(loads: Map<string, number>): string | null {
  let least: string | null = null;
  for (const [executor, load] of loads) if (least === null || load < (loads.get(least) ?? 0)) least = executor;
  if (least !== null) loads.set(least, (loads.get(least) ?? 0) + 1);
  return least;
}
