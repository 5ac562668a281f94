/**
 * Decides which hosts may run a type of actors while they have different versions of it. A host gets no actors that it
 * can't read while another host can, and none that an older host could not read afterwards.
 */

import type { CommandContext } from "../../machine/typed/definition.ts";
import type { HostedType, SavedActor, State, TypeState } from "./state.ts";

/** An older host that has ended still counts for this time: it may only restart, or have been paused. */
const CLOSED_MS = 5_000;
const LOST_MS = 10_000;

/** Returns the oldest version that can read the saves of a host. */
const readerOf = ({ version, hasDowngrade }: HostedType): number => (hasDowngrade === true ? version - 1 : version);

/** Returns the hosts whose versions fit, newest first. */
export function selectByVersion<Hosted extends HostedType>(
  state: State,
  name: string,
  hosts: readonly Hosted[],
): Hosted[] {
  const newest = Math.max(...hosts.map(({ version }) => version));
  // Without a host that reads all actors, the others still run those that they can.
  const needed = Math.min(state.types.get(name)?.neededVersion ?? 0, newest);
  const oldest = findOldest(state, name, needed);
  const fitting = hosts.filter((host) => host.version >= needed && readerOf(host) <= oldest);
  return fitting.sort((a, b) => b.version - a.version);
}

/** Whether a host will save actors that an earlier version, which has run them, can't read. */
export function willConvert(state: State, hosted: HostedType): boolean {
  const needed = state.types.get(hosted.name)?.neededVersion ?? 0;
  return readerOf(hosted) > (needed === 0 ? findOldest(state, hosted.name, 0) : needed);
}

/** Returns the oldest version, from `needed` on, that a host has or had a moment ago. */
function findOldest({ hosts, outdatedHosts }: State, type: string, needed: number): number {
  const all = [...[...hosts.values()].map(({ types }) => types), ...outdatedHosts.values()].flat();
  return Math.min(
    ...all.filter(({ name, version }) => name === type && version >= needed).map(({ version }) => version),
  );
}

/** Notes the versions that can read a save. Returns true if fewer can read all actors now. */
export function raiseNeededVersion(type: TypeState, { version, previous }: Pick<SavedActor, "version" | "previous">) {
  const needed = previous === undefined ? version : version - 1;
  if (needed <= type.neededVersion) return false;
  type.neededVersion = needed;
  return true;
}

/** Keeps the versions of a host that closes or ends, if there are newer ones. */
export function rememberOutdated({ hosts, types, outdatedHosts }: State, host: string): void {
  const outdated = hosts
    .get(host)
    ?.types.filter(({ name, version }) => version < (types.get(name)?.newestVersion ?? 0));
  if (outdated !== undefined && outdated.length > 0)
    outdatedHosts.set(
      host,
      outdated.map((type) => ({ ...type })),
    );
}

export function forgetOutdatedLater(
  state: State,
  host: string,
  isClosed: boolean,
  context: CommandContext<never>,
): void {
  if (!state.outdatedHosts.has(host)) return;
  context.setTimer(`forget host ${host}`, isClosed ? CLOSED_MS : LOST_MS, "forgetHost", { host }, { monotonic: true });
}
