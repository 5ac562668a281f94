/**
 * Decides which version of each named state machine the cluster runs. The leader proposes, or activates, the newest
 * version that all members can run.
 *
 * A disconnected member counts with the versions that it reported most recently, because it may come back with the same
 * program. If a member was never connected to this leader, no machine is upgraded, because that member may still have
 * the previous program. So a rolling upgrade can be undone until the last member is upgraded. A new machine starts even
 * then.
 *
 * Protocol versions are activated in the same way, but only while all members are connected.
 *
 * An operator can pin a machine at a version, remove it, or unpin it. A pin is the only way back to an older version.
 * An older program can't apply the log before the pin, so each node replaces that log by a snapshot when it applies the
 * pin. The older program starts from this snapshot, and a new member receives it.
 */

import type { SupportedMachine } from "../machine/index.ts";
import { busy, invalidArgument, messageOf } from "../platform/errors.ts";
import { sleep } from "../platform/runtime/abort.ts";
import { getConfiguration } from "../raft/index.ts";
import { PROTOCOL_VERSIONS } from "../transport/link/index.ts";
import type { Answer, Peer } from "../transport/mailbox/index.ts";
import { type Activation, NO_VERSION, type Pin } from "../transport/protocol/machine-entries.ts";
import type { NodeAnswer } from "../transport/protocol/node.ts";
import type { Applied } from "../transport/protocol/outcome.ts";
import type { NodeContext } from "./context.ts";
import type { Proposals } from "./requests/proposals.ts";
import type { Snapshots } from "./snapshots/snapshots.ts";

/**
 * How long a member may take for its snapshot after a pin, in addition to twice the time that the leader has needed.
 */
const SNAPSHOT_WAIT_MS = 10_000;
const POLL_MS = 50;

/** The versions of a machine that a program can run. */
type MachineVersions = Pick<SupportedMachine, "name" | "versions" | "downgrades">;
/** The versions that one program can run, by the name of the machine. */
type SupportedVersions = ReadonlyMap<string, MachineVersions>;

interface ActivationParts {
  readonly proposals: Pick<Proposals, "propose">;
  readonly snapshots: Pick<Snapshots, "take" | "replaceLog">;
}

export class MachineActivation {
  readonly #context: NodeContext;
  readonly #parts: ActivationParts;
  readonly #connected = new WeakMap<Peer, SupportedVersions>();
  /** The versions of members that have lost their connection. */
  readonly #disconnected = new Map<string, SupportedVersions>();
  /** The version that was last proposed for each machine. It stays here until the proposal has taken effect. */
  readonly #proposed = new Map<string, number>();
  /** Whether the versions, the members or the leader might have changed since `#getDueMachines` last ran. */
  #hasChanged = true;
  /** The log index of the most recent pin, and whether this node has written the snapshot that follows it. */
  #lastPin = { index: 0, isSaved: Promise.resolve(true) };

  constructor(context: NodeContext, parts: ActivationParts) {
    this.#context = context;
    this.#parts = parts;
  }

  handleLinkUp(peer: Peer): void {
    this.#sendVersions(peer);
    this.checkAgain();
  }

  /** Handles the versions that another node can run. */
  handleVersions(peer: Peer, machines: readonly MachineVersions[]): void {
    // Answers a peer's first report with this node's versions. The peer may have dropped the earlier message, if it
    // still had a link to the previous process of this node.
    if (!this.#connected.has(peer)) this.#sendVersions(peer);
    this.#connected.set(peer, new Map(machines.map((one) => [one.name, one])));
    this.checkAgain();
  }

  handleLinkLost(peer: Peer): void {
    for (const id of this.#disconnected.keys()) if (!this.#memberIds.includes(id)) this.#disconnected.delete(id);
    if (this.#context.peers.isMember(peer) === true) {
      this.#disconnected.set(peer.hello.name, this.#connected.get(peer) ?? new Map());
    }
  }

  checkAgain(): void {
    this.#hasChanged = true;
  }

  /**
   * Pins, removes or unpins a machine, at an operator's request to the leader.
   * @throws ConclaveError `INVALID_ARGUMENT`, `MACHINE_FAILED`, `BUSY`
   */
  pin({ name, version }: Omit<Pin, "from">, peer: Peer | null, answer: Answer<NodeAnswer>): void {
    const { raft, replica } = this.#context;
    if (raft.role.name === "leader" && replica.appliedIndex < raft.role.noopIndex) {
      throw busy("The leader has not applied its log yet.", POLL_MS);
    }
    const pin = { name, version, from: replica.supported.find((one) => one.name === name)?.active ?? NO_VERSION };
    this.#checkDowngrades(pin);
    replica.checkPin(pin);
    new Promise((ok, fail) => this.#parts.proposals.propose({ type: "pin", ...pin }, { ok, fail }, peer))
      .then(() => (version === null ? [] : this.#findUnprepared()))
      .then((unprepared) => answer.ok({ type: "pinned", unprepared }), answer.fail);
  }

  /** Called on every node after it has applied an activation or a pin, at `index`. */
  handleApplied({ entry, hasEffect }: Extract<Applied, { type: "machine-switched" }>, index: number): void {
    const { type, name, version } = entry;
    const { snapshots } = this.#parts;
    this.checkAgain();
    if (hasEffect) this.#proposed.delete(name);
    // Takes a snapshot, so that a restart needs neither the previous version, nor the present code of `upgrade`.
    if (!hasEffect || (type === "activate" && version > 1)) snapshots.take().catch(() => {});
    if (type !== "pin" || !hasEffect) return;
    this.#context.onEvent({ type: "machine-pinned", name, version });
    if (version !== null) this.#lastPin = { index, isSaved: snapshots.replaceLog(index) };
  }

  /** Forgets the proposed activations, because they might have been lost in a change of the leader. */
  resetProposals(): void {
    this.#proposed.clear();
    this.checkAgain();
  }

  /**
   * Whether the program of another member has the active version of every machine. A member that lacks an active
   * version will stop.
   */
  canRunActive(id: string): boolean {
    return this.#context.replica.supported.every(
      ({ name, active }) => active === null || this.#versionsOf(id, name)?.versions.includes(active) === true,
    );
  }

  /** The activations that the leader should propose now. The protocol has the name "". */
  getDue(): Activation[] {
    const protocol = { name: "", version: this.#getCommonProtocolVersion() };
    const isProtocolDue = protocol.version > this.#context.replica.protocolVersion && this.#addProposal(protocol);
    return [...(isProtocolDue ? [protocol] : []), ...this.#getDueMachines()];
  }

  /** Returns the highest protocol version that all members support; 0 if a member is not connected. */
  #getCommonProtocolVersion(): number {
    const { raft, peers } = this.#context;
    const others = getConfiguration(raft).members.filter(({ id }) => id !== raft.config.id);
    const versions = others.map(({ id }) => (peers.isLinked(id) ? (peers.get(id)?.hello.versions.highest ?? 0) : 0));
    return Math.min(PROTOCOL_VERSIONS.highest, ...versions);
  }

  #getDueMachines(): Activation[] {
    if (!this.#hasChanged) return [];
    this.#hasChanged = false;
    const { raft, replica, peers } = this.#context;
    const isKnown = (id: string): boolean => peers.isLinked(id) || this.#disconnected.has(id);
    const others = this.#memberIds.filter((id) => id !== raft.config.id);
    return replica.supported.flatMap(({ name, versions, active, isPinned }) => {
      const canRun = (id: string, version: number): boolean =>
        (active === null && !isKnown(id)) || this.#versionsOf(id, name)?.versions.includes(version) === true;
      const version = versions.find((one) => others.every((id) => canRun(id, one))) ?? 0;
      if (isPinned || version <= (active ?? 0) || !this.#addProposal({ name, version })) return [];
      return this.#canActivate({ name, version }) ? [{ name, version }] : [];
    });
  }

  /** Notes that a version is being proposed. Returns false if it is already proposed. */
  #addProposal({ name, version }: Activation): boolean {
    const isNew = this.#proposed.get(name) !== version;
    this.#proposed.set(name, version);
    return isNew;
  }

  #sendVersions(peer: Peer): void {
    const { replica, peers } = this.#context;
    const machines = replica.supported.map(({ name, versions, downgrades = [] }) => ({
      name,
      versions: [...versions],
      downgrades: [...downgrades],
    }));
    if (machines.length > 0) peers.send(peer, { type: "machines", machines });
  }

  /** Tries an activation on this node first, so that an activation that fails does not take the time of all nodes. */
  #canActivate(activation: Activation): boolean {
    const { replica, onEvent } = this.#context;
    try {
      replica.checkActivation(activation);
      return true;
    } catch (error) {
      const { name, version } = activation;
      onEvent({ type: "activation-failed", name, version, reason: messageOf(error) });
      return false;
    }
  }

  /** Returns undefined if the program of the member lacks the machine, or has not sent its versions yet. */
  #versionsOf(id: string, name: string): MachineVersions | undefined {
    const { raft, replica, peers } = this.#context;
    if (id === raft.config.id) return replica.supported.find((one) => one.name === name);
    const peer = peers.isLinked(id) ? peers.get(id) : null;
    return (peer === null ? this.#disconnected.get(id) : this.#connected.get(peer))?.get(name);
  }

  /**
   * Throws unless all connected members have the `downgrade` functions that a pin needs. A `downgrade` can be added
   * without a new version, so some members may lack it. They would stop when they apply the pin.
   */
  #checkDowngrades({ name, version, from }: Pin): void {
    if (version === null || version === NO_VERSION) return;
    const { peers } = this.#context;
    const lacking = this.#memberIds.filter((id) => {
      const { versions = [], downgrades = [] } = this.#versionsOf(id, name) ?? {};
      const steps = versions.filter((one) => one > version && one <= from);
      return peers.isPresent(id) && versions.includes(from) && !steps.every((one) => downgrades.includes(one));
    });
    if (lacking.length === 0) return;
    throw invalidArgument(
      `Machine "${name}" can't go back from version ${from} to ${version}, because the program of ${lacking.join(", ")} ` +
        `has no "downgrade" for that. Deploy version ${from} with a "downgrade" first. Nothing was changed.`,
    );
  }

  /**
   * Waits until the members have written their snapshots after the most recent pin. Returns the members that have not.
   */
  async #findUnprepared(): Promise<string[]> {
    const { clock, raft } = this.#context;
    const { index, isSaved } = this.#lastPin;
    const startMs = clock.nowMs();
    await isSaved;
    const endMs = startMs + 2 * (clock.nowMs() - startMs) + SNAPSHOT_WAIT_MS;
    const ids = this.#memberIds;
    const hasSnapshot = await Promise.all(
      ids.map((id) => (id === raft.config.id ? isSaved : this.#waitForSnapshot(id, index, endMs))),
    );
    return ids.filter((_, i) => !hasSnapshot[i]);
  }

  async #waitForSnapshot(id: string, index: number, endMs: number): Promise<boolean> {
    const { clock, peers } = this.#context;
    for (; peers.isLinked(id) && clock.nowMs() < endMs; await sleep(clock, POLL_MS)) {
      const answer = await peers.ask(id, { type: "status" }).catch(() => null);
      if (answer?.type !== "status" || answer.status.failure !== null) break;
      if (answer.status.snapshotIndex >= index) return true;
    }
    return false;
  }

  get #memberIds(): string[] {
    return getConfiguration(this.#context.raft).members.map(({ id }) => id);
  }
}
