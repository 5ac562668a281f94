/**
 * Decides which executors, the processes that run actors, may run a type of actors while they have different versions
 * of it. There are two rules. An executor that can't read all saved states gets no actors, if another executor can read
 * them. And an executor gets no actors while an older executor exists that could not read its saves.
 */

import type { CommandContext } from "../../../machine/typed/definition.ts";
import { NO_NAME } from "../../../machine/typed/tables.ts";
import type { SavedActor, State, SupportedType } from "./state.ts";

/**
 * An older executor that has closed, or has lost its lease, still counts as existing for `CLOSED_MS` or `LOST_MS`,
 * because it might only be restarting or paused.
 */
const CLOSED_MS = 5_000;
const LOST_MS = 10_000;

/** Returns the oldest version that can read the saves of an executor. */
const readerOf = ({ version, hasDowngrade }: SupportedType): number => (hasDowngrade === true ? version - 1 : version);

/** Returns the executors that the two rules above allow, the newest version first. */
export function selectByVersion<Supported extends SupportedType>(
  state: State,
  name: string,
  executors: readonly Supported[],
): Supported[] {
  const newest = Math.max(...executors.map(({ version }) => version));
  // If no executor can read all saved states, the newest executors still run the actors that they can read.
  const needed = Math.min(state.types.get(NO_NAME, name)?.neededVersion ?? 0, newest);
  const oldest = findOldest(state, name, needed);
  const fitting = executors.filter((executor) => executor.version >= needed && readerOf(executor) <= oldest);
  return fitting.sort((a, b) => b.version - a.version);
}

/** Whether an executor will save states that an earlier version, which has run these actors, can't read. */
export function willConvert(state: State, supported: SupportedType): boolean {
  const needed = state.types.get(NO_NAME, supported.name)?.neededVersion ?? 0;
  return readerOf(supported) > (needed === 0 ? findOldest(state, supported.name, 0) : needed);
}

/** Returns the oldest version, from `needed` on, that an executor has or had a moment ago. */
function findOldest({ executors, outdatedExecutors }: State, type: string, needed: number): number {
  const all = [...executors.valuesOf(NO_NAME), ...outdatedExecutors.valuesOf(NO_NAME)].flatMap(({ types }) => types);
  return Math.min(
    ...all.filter(({ name, version }) => name === type && version >= needed).map(({ version }) => version),
  );
}

/**
 * Raises `neededVersion` after a save. Returns true if it has risen, so that some executors might no longer be able to
 * read all actors.
 */
export function raiseNeededVersion(
  { types }: State,
  name: string,
  { version, previous }: Pick<SavedActor, "version" | "previous">,
): boolean {
  const type = types.get(NO_NAME, name);
  const needed = previous === undefined ? version : version - 1;
  if (type === undefined || needed <= type.neededVersion) return false;
  types.put(NO_NAME, { ...type, neededVersion: needed });
  return true;
}

/** Remembers the types of a closing or ended executor for which a newer version exists. */
export function rememberOutdated({ executors, types, outdatedExecutors }: State, executor: string): void {
  const outdated = executors
    .get(NO_NAME, executor)
    ?.types.filter(({ name, version }) => version < (types.get(NO_NAME, name)?.newestVersion ?? 0));
  if (outdated !== undefined && outdated.length > 0) outdatedExecutors.put(NO_NAME, { id: executor, types: outdated });
}

export function forgetOutdatedLater(
  state: State,
  executor: string,
  isClosed: boolean,
  context: CommandContext<never>,
): void {
  if (state.outdatedExecutors.get(NO_NAME, executor) === undefined) return;
  context.setTimer(
    `forget executor ${executor}`,
    isClosed ? CLOSED_MS : LOST_MS,
    "forgetExecutor",
    { executor },
    { monotonic: true },
  );
}
