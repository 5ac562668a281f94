/**
 * Lets the leader activate what every node must have the code for: a new cluster version, and the option `machine`.
 *
 * A version is activated once all processes that can run a node have supported it for `activationDelayMs`. Until then,
 * a deployment can be rolled back. The start of that time is in the log, so that it outlasts leaders, and so that
 * processes which run only for seconds get the new version too. A new cluster has nothing to roll back, and skips it.
 */

import { getConfiguration } from "../raft/index.ts";
import type { Hello } from "../transport/link/index.ts";
import type { EntryData } from "../transport/protocol/entry.ts";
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

  /** Proposes the entries that are due. Called at each maintenance of a leader. */
  run(): void {
    const { raft, replicated, peers } = this.#context;
    const isReplayed = raft.role.name === "leader" && replicated.appliedIndex + 1 >= raft.role.noopIndex;
    if (!isReplayed || this.#pendingCount > 0) return;
    const hellos = getConfiguration(raft)
      .members.filter(({ id }) => id !== raft.config.id)
      .map(({ id }) => (peers.isLinked(id) ? peers.get(id)?.hello : undefined));
    this.#proposeVersion(hellos);
    this.#proposeCustomMachine(hellos);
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
    const hasWaited = this.#isNewCluster || (version === supported && waitedMs >= limits.activationDelayMs);
    if (version > active && hasWaited && !versions.includes(undefined)) {
      this.#propose({ type: "activate-version", version });
    } else if (version !== supported || waitedMs < 0) this.#propose({ type: "support-version", version });
  }

  #proposeCustomMachine(hellos: Hellos): void {
    if (this.#context.replicated.customMachine !== "inactive") return;
    const hasMachine = (hello?: Hello): boolean => hello?.features.includes(HAS_CUSTOM_MACHINE) ?? this.#isNewCluster;
    if (hellos.every(hasMachine)) this.#propose({ type: "activate-machine" });
  }

  get #isNewCluster(): boolean {
    return this.#context.replicated.time.term === 0;
  }

  #propose(data: EntryData): void {
    const end = (): void => void this.#pendingCount--;
    this.#pendingCount++;
    this.#proposals.propose(data, { ok: end, fail: end });
  }
}
