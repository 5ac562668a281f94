/**
 * Lets the leader activate what every node must have the code for: a new cluster version, and the option `machine`.
 *
 * A version is activated once all processes that can run a node have supported it for `activationDelayMs`. Until then,
 * a deployment can be rolled back. The start of that time is in the log, so that it outlasts leaders, and so that
 * processes which run only for seconds get the new version too.
 *
 * A new cluster has nothing to roll back. Its leader proposes the activation as soon as it is elected, so that the
 * entry precedes all commands. It does not wait for absent members either.
 */

import { EntryKind, getConfiguration, logIndex } from "../raft/index.ts";
import type { Hello } from "../transport/link/index.ts";
import { type EntryData, isTick } from "../transport/protocol/entry.ts";
import type { NodeContext } from "./context.ts";
import type { Proposals } from "./requests/proposals.ts";

/** The feature in the hello of a node that has the option `machine`. */
export const HAS_CUSTOM_MACHINE = "machine";

/** The hello of each other member; undefined while that member is not connected. */
type Hellos = readonly (Hello | undefined)[];

export class Activation {
  readonly #context: NodeContext;
  readonly #proposals: Pick<Proposals, "propose">;
  #pendingCount = 0;

  constructor(context: NodeContext, proposals: Pick<Proposals, "propose">) {
    this.#context = context;
    this.#proposals = proposals;
  }

  /** The active version. Null while this node might not have applied the entry that activates a higher one. */
  get version(): number | null {
    const { raft, replicated } = this.#context;
    const { active } = replicated.version;
    const isSettled = raft.role.name === "leader" && replicated.appliedIndex >= raft.role.noopIndex;
    return active === replicated.highestVersion || (isSettled && this.#pendingCount === 0) ? active : null;
  }

  /** Proposes the entries that are due. Called at each maintenance of a leader. */
  run(): void {
    const { raft, replicated, peers } = this.#context;
    const isReplayed = raft.role.name === "leader" && replicated.appliedIndex + 1 >= raft.role.noopIndex;
    const isNew = this.#isNewCluster;
    if (!(isReplayed || isNew) || this.#pendingCount > 0) return;
    const hellos = getConfiguration(raft)
      .members.filter(({ id }) => id !== raft.config.id)
      .map(({ id }) => (peers.isLinked(id) ? peers.get(id)?.hello : undefined));
    if (isNew) this.#proposeFirstVersion(hellos);
    else this.#proposeVersion(hellos);
    this.#proposeCustomMachine(hellos, isNew);
  }

  #proposeFirstVersion(hellos: Hellos): void {
    const { replicated, getVersionOfProcesses } = this.#context;
    const { active } = replicated.version;
    const ofMembers = hellos.flatMap((hello) => hello?.versions.highest ?? []);
    const version = Math.min(replicated.highestVersion, getVersionOfProcesses() ?? active, ...ofMembers);
    if (version > active) this.#propose({ type: "activate-version", version });
  }

  #proposeVersion(hellos: Hellos): void {
    const { clock, limits, replicated, getVersionOfProcesses } = this.#context;
    const { active, supported, supportedSinceMs } = replicated.version;
    if (Math.max(replicated.highestVersion, supported) <= active) return;
    const versions = [
      replicated.highestVersion,
      getVersionOfProcesses(),
      ...hellos.map((one) => one?.versions.highest),
    ];
    // An absent process does not restart the delay, but prevents the activation. It might return with the old release.
    const version = Math.max(active, Math.min(...versions.map((one) => one ?? supported)));
    const waitedMs = clock.timeMs() - supportedSinceMs;
    const hasWaited = version === supported && waitedMs >= limits.activationDelayMs;
    if (version > active && hasWaited && !versions.includes(undefined)) {
      this.#propose({ type: "activate-version", version });
    } else if (version !== supported || waitedMs < 0) this.#propose({ type: "support-version", version });
  }

  #proposeCustomMachine(hellos: Hellos, isNewCluster: boolean): void {
    if (this.#context.replicated.customMachine !== "inactive") return;
    const hasMachine = (hello?: Hello): boolean => hello?.features.includes(HAS_CUSTOM_MACHINE) ?? isNewCluster;
    if (hellos.every(hasMachine)) this.#propose({ type: "activate-machine" });
  }

  /** Also looks at the entries that are not applied yet, because an old cluster has a new state until it replays them. */
  get #isNewCluster(): boolean {
    const { raft, replicated } = this.#context;
    const entries = replicated.isNew ? raft.log.slice(logIndex(replicated.appliedIndex + 1), Infinity) : null;
    return entries?.every(({ kind, data }) => kind !== EntryKind.command || isTick(data)) ?? false;
  }

  #propose(data: EntryData): void {
    const end = (): void => void this.#pendingCount--;
    this.#pendingCount++;
    this.#proposals.propose(data, { ok: end, fail: end });
  }
}
