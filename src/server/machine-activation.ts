/**
 * Activates named state machines. The leader proposes the newest version of each machine that all members can run. A member
 * that is disconnected counts with the versions that it had last, because it may come back with the same program. If a member was
 * never connected to this leader, no machine is upgraded: its host may still have the previous program, and a rolling upgrade can be
 * undone until the last member is upgraded. But new machines start. A pinned machine keeps its version, see `machine-pins.ts`.
 *
 * Activates protocol versions in the same way, but only while all members are connected.
 */

import type { SupportedMachine } from "../machine/index.ts";
import { messageOf } from "../platform/errors.ts";
import { getConfiguration } from "../raft/index.ts";
import { PROTOCOL_VERSIONS } from "../transport/link/index.ts";
import type { Peer } from "../transport/mailbox/index.ts";
import type { Applied } from "../transport/protocol/entry.ts";
import type { Activation } from "../transport/protocol/machine-entries.ts";
import type { NodeContext } from "./context.ts";
import type { Snapshots } from "./snapshots/snapshots.ts";

/** The versions of a machine that a program can run. */
type MachineVersions = Pick<SupportedMachine, "name" | "versions" | "downgrades">;
/** By name of the machine. */
type SupportedVersions = ReadonlyMap<string, MachineVersions>;

interface ActivationParts {
  readonly snapshots: Pick<Snapshots, "take">;
}

export class MachineActivation {
  readonly #context: NodeContext;
  readonly #parts: ActivationParts;
  readonly #connected = new WeakMap<Peer, SupportedVersions>();
  /** The versions of members that have lost their connection. */
  readonly #disconnected = new Map<string, SupportedVersions>();
  /** By machine, the version of the last proposal, if it is not applied yet or has failed. */
  readonly #proposed = new Map<string, number>();
  /** The versions, the members or the leader may have changed since the last check. */
  #hasChanged = true;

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
    // The peer has dropped the first message if it still had a link to the last process of this node.
    if (!this.#connected.has(peer)) this.#sendVersions(peer);
    this.#connected.set(peer, new Map(machines.map((one) => [one.name, one])));
    this.checkAgain();
  }

  handleLinkLost(peer: Peer): void {
    const { raft, peers } = this.#context;
    const { members } = getConfiguration(raft);
    for (const id of this.#disconnected.keys()) {
      if (!members.some((member) => member.id === id)) this.#disconnected.delete(id);
    }
    if (peers.isMember(peer) === true) {
      this.#disconnected.set(peer.hello.name, this.#connected.get(peer) ?? new Map());
    }
  }

  checkAgain(): void {
    this.#hasChanged = true;
  }

  handleApplied({ entry, hasEffect }: Extract<Applied, { type: "machine-switched" }>): void {
    if (hasEffect) this.#proposed.delete(entry.name);
    // Then a start needs neither the previous version, nor the `upgrade` as it is now.
    if (!hasEffect || (entry.type === "activate" && entry.version > 1)) this.#parts.snapshots.take().catch(() => {});
    this.checkAgain();
  }

  /** Forgets proposals that may be lost with their leader. */
  resetProposals(): void {
    this.#proposed.clear();
    this.checkAgain();
  }

  /** Whether the program of another member has the active version of every machine. Otherwise it is going to stop. */
  canRunActive(id: string): boolean {
    return this.#context.replica.supported.every(
      ({ name, active }) => active === null || this.versionsOf(id, name)?.versions.includes(active) === true,
    );
  }

  /** The activations that the leader should propose now. The protocol has the name "". */
  getDue(): Activation[] {
    const protocol = { name: "", version: this.#getCommonProtocolVersion() };
    const isProtocolDue = protocol.version > this.#context.replica.protocolVersion && this.#addProposal(protocol);
    return [...(isProtocolDue ? [protocol] : []), ...this.#getDueMachines()];
  }

  /** The highest protocol version of all members; 0 if one is not connected. */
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
    const others = getConfiguration(raft).members.flatMap(({ id }) => (id === raft.config.id ? [] : id));
    return replica.supported.flatMap(({ name, versions, active, isPinned }) => {
      const canRun = (id: string, version: number): boolean =>
        (active === null && !isKnown(id)) || this.versionsOf(id, name)?.versions.includes(version) === true;
      const version = versions.find((one) => others.every((id) => canRun(id, one))) ?? 0;
      if (isPinned || version <= (active ?? 0) || !this.#addProposal({ name, version })) return [];
      return this.#canActivate({ name, version }) ? [{ name, version }] : [];
    });
  }

  /** Returns false if the same entry is already proposed. */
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

  /** Tries an activation on this node, so that one that fails does not take the time of all nodes. */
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
  versionsOf(id: string, name: string): MachineVersions | undefined {
    const { raft, replica, peers } = this.#context;
    if (id === raft.config.id) return replica.supported.find((one) => one.name === name);
    const peer = peers.isLinked(id) ? peers.get(id) : null;
    return (peer === null ? this.#disconnected.get(id) : this.#connected.get(peer))?.get(name);
  }
}
