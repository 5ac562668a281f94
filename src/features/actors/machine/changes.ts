/**
 * The content of a save, which is only what has changed since the previous save. The previous save is called the base.
 * The process that runs the actor describes the change, and the state machine rebuilds the whole actor from the change
 * and the base.
 */

import { containsTemporal } from "../../../base/codec/temporal.ts";
import { Rejection } from "../../../machine/typed/definition.ts";
import { applyPatch, createPatch } from "./patch.ts";
import { type ActorContent, type ActorTimer, MAX_STATE_BYTES, type SavedActor } from "./state.ts";

export interface ActorChange extends Omit<ActorContent, "timers" | "rowCount"> {
  /**
   * The `saveId` of the base. If it is set, `state` and `previous` are patches to the same fields of the base, and the
   * rows of the base stay. Otherwise the change replaces the whole actor, with all its rows.
   */
  readonly baseId?: number | undefined;
  /** The scheduled calls. A number stands for the unchanged timer at that position in the base. */
  readonly timers: readonly (ActorTimer | number)[];
}

/** An actor up to this size is saved without a patch, unless it has scheduled calls or rows. */
const SMALL_BYTES = 128;
const EMPTY = new Uint8Array();

/** Returns a size by which two saves of an actor can be compared. It leaves out the rows. */
const sizeOfActor = ({ state, previous, timers }: ActorContent): number =>
  timers.reduce((sum, { args }) => sum + 1 + args.byteLength, 1 + state.byteLength + (previous?.byteLength ?? 0));

/** @param base the actor as the cluster stores it; null if the actor is not stored, or was destroyed since */
export function describeChange(base: SavedActor | null, actor: ActorContent): ActorChange {
  const { version, state, previous, timers } = actor;
  if (base === null || (base.rowCount === 0 && timers.length === 0 && sizeOfActor(actor) <= SMALL_BYTES)) {
    return { version, state, ...(previous !== undefined && { previous }), timers };
  }
  return {
    version,
    baseId: base.saveId,
    state: toPatch(base.state, state),
    ...(previous !== undefined && { previous: toPatch(base.previous ?? EMPTY, previous) }),
    timers: timers.map((timer) => (base.timers.includes(timer) ? base.timers.indexOf(timer) : timer)),
  };
}

/** The first value of Temporal is sent whole, or the client could not hold it back in cluster version 1. */
const toPatch = (base: Uint8Array, target: Uint8Array): Uint8Array =>
  createPatch(containsTemporal(target) && !containsTemporal(base) ? EMPTY : base, target);

/**
 * Returns the whole actor after a change, but before the changes of its rows. It checks the base by `saveId`,
 * because a revision can be used again after a deletion or a restore.
 *
 * @throws Rejection `LOST` if the change has another base; `INVALID_ARGUMENT`
 */
export function applyChange(name: string, base: SavedActor | undefined, change: ActorChange): ActorContent {
  const { version, baseId, state, previous } = change;
  if (baseId !== undefined && baseId !== base?.saveId) {
    throw new Rejection("LOST", undefined, `"${name}" has another state than the one that was changed.`);
  }
  const invalid = (): never => {
    throw new Rejection("INVALID_ARGUMENT", undefined, `The change of "${name}" does not fit its state.`);
  };
  const restore = (bytes: Uint8Array, before: Uint8Array = EMPTY): Uint8Array => {
    try {
      return applyPatch(before, bytes, MAX_STATE_BYTES);
    } catch {
      return invalid();
    }
  };
  const findTimer = (i: number): ActorTimer => (baseId === undefined ? null : base?.timers[i]) ?? invalid();
  const timers = change.timers.map((timer) => (typeof timer === "number" ? findTimer(timer) : timer));
  if (baseId === undefined) return { version, state, previous, timers, rowCount: 0 };
  return {
    version,
    state: restore(state, base?.state),
    previous: previous && restore(previous, base?.previous),
    timers,
    rowCount: base?.rowCount ?? 0,
  };
}
