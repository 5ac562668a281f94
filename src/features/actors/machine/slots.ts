/** Decides which host owns which slots. `machine.ts` explains both terms. */

import type { CommandContext } from "../../../machine/typed/definition.ts";
import { notifyOwners, regroupWaiting } from "./due-actors.ts";
import { type DueNotice, encodeSlots, isKeptSlot, type OwnedSlot, type SlotChange, type State } from "./state.ts";
import { selectByVersion } from "./versions.ts";

/** The maximum number of slots of a type that move at a time, unless their owner closes or has ended. */
const MAX_MOVES = 16;

type Context = CommandContext<SlotChange | DueNotice>;

/** Releases a slot, unless it has another owner by now. */
export function releaseSlot(state: State, host: string, released: OwnedSlot, context: Context): void {
  const { type, slot, token, kept = [] } = released;
  const present = state.types.get(type);
  if (present === undefined) return;
  if (isKeptSlot(slot)) {
    if (present.kept.get(slot)?.owner !== host || present.kept.get(slot)?.token !== token) return;
    present.kept.delete(slot);
    context.emit(encodeSlots(present, [slot]), `${type}/`);
  } else if (present.owners.get(slot) === host && present.tokens.get(slot) === token) {
    present.owners.set(slot, null);
    const added = kept.filter((own) => own.startsWith(`${slot}-`) && !present.kept.has(own));
    if (added.length === 0) return;
    for (const own of added) present.kept.set(own, { owner: host, token });
    // Emitted before the slot's next owner, so that no caller sends a call for a kept actor to that owner.
    context.emit(encodeSlots(present, added), `${type}/`);
  }
  regroupWaiting(state, `${type}/${slot}`);
}

/** Releases all actors that a host has in `TypeState.kept`. */
export function releaseKept(state: State, host: string, context: Context): void {
  for (const [type, { kept }] of state.types) {
    for (const [slot, { owner, token }] of [...kept]) {
      if (owner === host) releaseSlot(state, host, { type, slot, token }, context);
    }
  }
}

/** Gives slots without an owner to hosts, and asks hosts with too many slots to release some. */
export function placeSlots(state: State, context: Context, isAfterCrash = false): void {
  const closing = new Set([...state.hosts].filter(([, { types }]) => types.length === 0).map(([host]) => host));
  for (const [name, type] of state.types) {
    const { owners, tokens, moving } = type;
    const changed = new Set<number>();
    /** The number of slots that each host has, or will have when all moves are complete. */
    const loads = new Map(findHosts(state, name).map((host) => [host, 0]));
    const free: number[] = [];
    for (const [slot, owner] of owners) {
      if (owner === null || !state.hosts.has(owner)) free.push(slot);
      else if (loads.has(owner) && !moving.has(slot)) loads.set(owner, (loads.get(owner) ?? 0) + 1);
    }
    for (const slot of free) {
      moving.delete(slot);
      const owner = addToLeast(loads);
      if (owner === null && owners.get(slot) === null) continue;
      owners.set(slot, owner);
      tokens.set(slot, context.fencingToken());
      changed.add(slot);
    }
    for (const _ of moving) addToLeast(loads);
    for (const [slot, owner] of owners) {
      if (loads.size === 0) break;
      if (owner === null || moving.has(slot) || (moving.size >= MAX_MOVES && !closing.has(owner))) continue;
      const load = loads.get(owner);
      if (load !== undefined && load - Math.min(...loads.values()) <= 1) continue;
      if (load !== undefined) loads.set(owner, load - 1);
      addToLeast(loads);
      moving.add(slot);
      changed.add(slot);
    }
    if (changed.size === 0) continue;
    context.emit({ ...encodeSlots(type, changed), ...(isAfterCrash && { isAfterCrash }) }, `${name}/`);
  }
  notifyOwners(state, context);
}

/**
 * Returns the hosts that may run actors of a type. If two hosts have the same load, the earlier host in this list gets
 * the next slot.
 */
function findHosts(state: State, type: string): readonly string[] {
  const found = [...state.hosts].flatMap(([host, { types, zone }]) =>
    types.filter(({ name }) => name === type).map((hosted) => ({ ...hosted, host, zone })),
  );
  const able = selectByVersion(state, type, found);
  const preferred = able.filter(({ host, zone, prefer }) => prefer !== null && (prefer === zone || prefer === host));
  return (preferred.length > 0 ? preferred : able).map(({ host }) => host);
}

/** Adds one slot to the load of the host with the fewest slots, and returns that host; null if there is no host. */
function addToLeast(loads: Map<string, number>): string | null {
  let least: string | null = null;
  for (const [host, load] of loads) if (least === null || load < (loads.get(least) ?? 0)) least = host;
  if (least !== null) loads.set(least, (loads.get(least) ?? 0) + 1);
  return least;
}
