/**
 * Decides which hosts, the processes that run actors, may run a type of actors while they have different versions of
 * it. There are two rules. A host that can't read all saved states gets no actors, if another host can read them. And a
 * host gets no actors while an older host exists that could not read its saves.
 */

import type { CommandContext } from "../../../machine/typed/definition.ts";
import { NO_NAME } from "../../../machine/typed/tables.ts";
import type { HostedType, SavedActor, State } from "./state.ts";

/**
 * An older host that has closed, or has lost its lease, still counts as existing for `CLOSED_MS` or `LOST_MS`, because
 * it might only be restarting or paused.
 */
const CLOSED_MS = 5_000;
const LOST_MS = 10_000;

/** Returns the oldest version that can read the saves of a host. */
const readerOf = ({ version, hasDowngrade }: HostedType): number => (hasDowngrade === true ? version - 1 : version);

/** Returns the hosts that the two rules above allow, the newest version first. */
export function selectByVersion<Hosted extends HostedType>(
  state: State,
  name: string,
  hosts: readonly Hosted[],
): Hosted[] {
  const newest = Math.max(...hosts.map(({ version }) => version));
  // If no host can read all saved states, the newest hosts still run the actors that they can read.
  const needed = Math.min(state.types.get(NO_NAME, name)?.neededVersion ?? 0, newest);
  const oldest = findOldest(state, name, needed);
  const fitting = hosts.filter((host) => host.version >= needed && readerOf(host) <= oldest);
  return fitting.sort((a, b) => b.version - a.version);
}

/** Whether a host will save states that an earlier version, which has run these actors, can't read. */
export function willConvert(state: State, hosted: HostedType): boolean {
  const needed = state.types.get(NO_NAME, hosted.name)?.neededVersion ?? 0;
  return readerOf(hosted) > (needed === 0 ? findOldest(state, hosted.name, 0) : needed);
}

/** Returns the oldest version, from `needed` on, that a host has or had a moment ago. */
function findOldest({ hosts, outdatedHosts }: State, type: string, needed: number): number {
  const all = [...hosts.valuesOf(NO_NAME), ...outdatedHosts.valuesOf(NO_NAME)].flatMap(({ types }) => types);
  return Math.min(
    ...all.filter(({ name, version }) => name === type && version >= needed).map(({ version }) => version),
  );
}

/**
 * Raises `neededVersion` after a save. Returns true if it has risen, so that some hosts might no longer be able to read
 * all actors.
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

/** Remembers the types of a closing or ended host for which a newer version exists. */
export function rememberOutdated({ hosts, types, outdatedHosts }: State, host: string): void {
  const outdated = hosts
    .get(NO_NAME, host)
    ?.types.filter(({ name, version }) => version < (types.get(NO_NAME, name)?.newestVersion ?? 0));
  if (outdated !== undefined && outdated.length > 0) outdatedHosts.put(NO_NAME, { id: host, types: outdated });
}

export function forgetOutdatedLater(
  state: State,
  host: string,
  isClosed: boolean,
  context: CommandContext<never>,
): void {
  if (state.outdatedHosts.get(NO_NAME, host) === undefined) return;
  context.setTimer(`forget host ${host}`, isClosed ? CLOSED_MS : LOST_MS, "forgetHost", { host }, { monotonic: true });
}
