/** Tracks which process owns which actors, by watching the changes of the state machine. */

import { isRetryable, RetryBackoff } from "../../base/async/retry.ts";
import { type ConclaveError, hasCode } from "../../base/errors.ts";
import { watchState } from "../shared/watch-state.ts";
import {
  decodeSlots,
  isKeptSlot,
  keptSlotOf,
  SLOTS,
  type SlotId,
  type SlotOwner,
  slotOf,
  splitName,
} from "./machine/state.ts";
import type { ActorAccess } from "./messages.ts";

export interface PlacementOptions extends ActorAccess {
  readonly signal: AbortSignal;
  /** Called each time the client's secret is rejected permanently. */
  onForbidden(type: string, error: ConclaveError): void;
}

/** Watches the owners of each type of actors from the first use on. */
export class Placement {
  readonly #options: PlacementOptions;
  /** The owners of the slots, by type. */
  readonly #types = new Map<string, Map<SlotId, SlotOwner>>();
  /** Why the owners of a type cannot be watched, by type. */
  readonly #errors = new Map<string, unknown>();
  readonly #listeners = new Set<(isAfterCrash: boolean) => void>();

  constructor(options: PlacementOptions) {
    this.#options = options;
  }

  /** Calls a listener after every change. Returns a function that removes it. */
  onChange(listener: (isAfterCrash: boolean) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Returns the owner of an actor's slot; null if no process runs this type of actors, or none is known yet. */
  find(name: string): SlotOwner | null {
    const [type, id] = splitName(name);
    const slots = this.slotsOf(type);
    return (slots.size > SLOTS ? slots.get(keptSlotOf(id)) : undefined) ?? slots.get(slotOf(id)) ?? null;
  }

  /** Returns a `find` for one actor. It hashes the id only once, because thousands of them can run after each change. */
  createFinder(name: string): () => SlotOwner | null {
    const [type, id] = splitName(name);
    const slots = this.slotsOf(type);
    const slot = slotOf(id);
    let kept: string | undefined;
    return () => {
      if (slots.size > SLOTS) kept ??= keptSlotOf(id);
      return slots.get(kept ?? slot) ?? slots.get(slot) ?? null;
    };
  }

  /** Returns the owners of the slots of a type. */
  slotsOf(type: string): ReadonlyMap<SlotId, SlotOwner> {
    const known = this.#types.get(type);
    if (known !== undefined) return known;
    const slots = new Map<SlotId, SlotOwner>();
    this.#types.set(type, slots);
    this.#errors.set(type, null);
    void this.#watch(type, slots);
    return slots;
  }

  /**
   * Returns the error that explains why the owners of a type are unknown or possibly outdated. Returns null before the
   * cluster's first response, and undefined while the watch works.
   */
  errorOf(type: string): unknown {
    return this.#errors.get(type);
  }

  async #watch(type: string, slots: Map<SlotId, SlotOwner>): Promise<void> {
    const { environment, signal } = this.#options;
    const backoff = new RetryBackoff(environment);
    while (!signal.aborted) {
      try {
        for await (const update of this.#updates(type)) {
          if (update.type === "current") for (const slot of slots.keys()) if (isKeptSlot(slot)) slots.delete(slot);
          for (const change of update.type === "current" ? update.entries : [update.change]) {
            for (const slot of decodeSlots(change)) {
              if (isKeptSlot(slot.slot) && slot.owner === null) slots.delete(slot.slot);
              else slots.set(slot.slot, slot);
            }
          }
          this.#errors.delete(type);
          const isAfterCrash = update.type !== "current" && "isAfterCrash" in update.change;
          for (const listener of [...this.#listeners]) listener(isAfterCrash);
        }
      } catch (error) {
        this.#errors.set(type, error);
        const isRejected = hasCode(error, "FORBIDDEN", "SECRET_REQUIRED", "WRONG_SECRET", "SECRET_EXPIRED");
        if (isRejected && !isRetryable(error)) this.#options.onForbidden(type, error);
        await backoff.wait(error, signal);
      }
    }
  }

  #updates(type: string) {
    const { environment, machine, signal } = this.#options;
    const name = `${type}/`;
    return watchState({
      environment,
      signal,
      page: async () => {
        try {
          const { revision, ...slots } = await machine().placement({ name }, { signal });
          return { entries: [{ key: name, ...slots }], more: false, revision };
        } catch (error) {
          this.#errors.set(type, error); // `watchState` retries most errors without reporting them.
          throw error;
        }
      },
      changes: async function* (fromRevision) {
        for await (const { revision, change } of machine().changes({ topic: name, fromRevision, signal })) {
          if ("slots" in change) yield { revision, change: { key: name, ...change } };
        }
      },
    });
  }
}
