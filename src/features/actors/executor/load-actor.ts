/** Loads a saved actor into its executor. The rows take several queries, which all have to read the same save. */

import { OWN_REQUEST } from "../../../client/call.ts";
import { retryUntilAvailable } from "../../../platform/retry.ts";
import type { AnyActor } from "../definition.ts";
import { MAX_LOADED_BYTES } from "../machine/pages.ts";
import type { SavedActor } from "../machine/state.ts";
import type { ActorAccess } from "../messages.ts";
import { RowSet } from "./row-set.ts";
import { readState } from "./saved-state.ts";

export interface LoadOptions extends ActorAccess {
  readonly definition: AnyActor;
  /** The type and the id, as in `room/lobby`. */
  readonly name: string;
  /** Aborted before another process can run the actor. */
  readonly lease: AbortSignal;
}

export interface LoadedActor {
  /** Null if the actor has saved nothing. */
  readonly actor: SavedActor | null;
  /** Its encoded state for the version of this process. */
  readonly state: Uint8Array | null;
  readonly revision: number;
  readonly rows: RowSet;
  /** The users whose joins are saved. */
  readonly joins: readonly string[];
}

/**
 * Starts again if the actor is saved during the load. That is rare, because only an earlier `AwakeActor` of this
 * process can still have a valid save in flight.
 */
export async function loadActor(options: LoadOptions): Promise<LoadedActor> {
  const { environment, name, machine, lease: signal } = options;
  const load = () => machine().load({ name }, { ...OWN_REQUEST, signal });
  for (;;) {
    const { actor, revision, joinCount } = await retryUntilAvailable(environment, load, signal);
    // Comes first, so that an actor that this process can't read does not load its rows again for each call.
    const state = actor && readState(options.definition, name, actor);
    const rows = actor === null || actor.rowCount === 0 ? RowSet.EMPTY : await loadRows(options, actor);
    if (rows !== null) return { actor, state, revision, rows, joins: await loadJoins(options, joinCount) };
  }
}

async function loadJoins({ environment, name, machine, lease: signal }: LoadOptions, count: number): Promise<string[]> {
  const users: string[] = [];
  const load = () => machine().joins({ name, skip: users.length }, { ...OWN_REQUEST, signal });
  while (users.length < count) {
    const page = await retryUntilAvailable(environment, load, signal);
    if (page.length === 0) break;
    users.push(...page);
  }
  return users;
}

/** Returns null if the cluster no longer has this save of the actor. */
async function loadRows(options: LoadOptions, { saveId, rowCount }: SavedActor): Promise<RowSet | null> {
  const { environment, name, machine, lease: signal } = options;
  const loadFrom = (start: string) =>
    retryUntilAvailable(
      environment,
      () => machine().pages({ name, start, maxBytes: MAX_LOADED_BYTES }, { ...OWN_REQUEST, signal }),
      signal,
    );
  const pages: Uint8Array[] = [];
  for (let start: string | null = ""; start !== null; ) {
    const part = await loadFrom(start);
    if (part.saveId !== saveId) return null;
    for (const page of part.pages) pages.push(page);
    start = part.next;
  }
  return RowSet.of(pages, rowCount);
}
