/**
 * Determines which nodes have to run after the recovery, and in which state. Also determines which hosts are allowed to
 * lose their data before the recovery.
 */

import { type Configuration, findMember, getConfiguration, type Member } from "../../../src/raft/index.ts";
import { digestOf } from "../checkers/observed-machine.ts";
import { isQuorum } from "../checkers/quorums.ts";
import type { RaftChecker } from "../checkers/raft-checker.ts";
import { type Host, measureFiles, readIdentity } from "./host.ts";

/** A log exceeds its limit until the next segment can be deleted, and its last frame can be large. */
const LOG_BYTES_TOLERANCE = 8_192;
/**
 * A node keeps its newest snapshot, a snapshot that it is receiving, and the snapshots that it offered to followers.
 */
const MAX_SNAPSHOTS = 5;

export class ExpectedEndState {
  readonly #hosts: ReadonlyMap<string, Host>;
  readonly #raftChecker: RaftChecker;
  readonly #maxLogBytes: number;

  constructor(hosts: ReadonlyMap<string, Host>, raftChecker: RaftChecker, maxLogBytes: number) {
    this.#hosts = hosts;
    this.#raftChecker = raftChecker;
    this.#maxLogBytes = maxLogBytes;
  }

  /** The nodes that have to run. A removed node is left out if it knows of its removal, or can never learn of it. */
  get nodes(): string[] {
    return [...this.#hosts.keys()].filter((id) => !this.isRemoved(id) && !this.#cannotLearnOfRemoval(id));
  }

  /** Returns true if the node was removed from the cluster, and knows it. */
  isRemoved(id: string): boolean {
    return this.#getHost(id).dataState === "removed";
  }

  /** Returns a description of two nodes whose state machines differ, or null. */
  findDifferingStates(): string | null {
    const states = this.nodes.flatMap((id) => {
      const { machine } = this.#getHost(id);
      return machine === null ? [] : [{ id, state: digestOf(machine) }];
    });
    const [first, ...others] = states;
    const other = others.find(({ state }) => state !== first?.state);
    return other === undefined ? null : `the states of ${first?.id} and ${other.id} differ after the same entries`;
  }

  /** Returns a description of a node that uses too much disk space, or null. */
  findExcessiveDiskUse(): string | null {
    for (const id of this.nodes) {
      const { disk, durableLog } = this.#getHost(id);
      const { logBytes, snapshotBytes } = measureFiles(disk);
      // The log is allowed to grow to twice the size of the snapshot before the next one is taken.
      const maxLogBytes = Math.max(this.#maxLogBytes, 2 * Math.max(0, ...snapshotBytes)) + LOG_BYTES_TOLERANCE;
      const count = snapshotBytes.length;
      if (logBytes > maxLogBytes && !durableLog.hasSegmentsPastEnd) {
        return `${id} keeps ${logBytes} bytes of log, more than ${maxLogBytes}`;
      }
      if (count > MAX_SNAPSHOTS) return `${id} keeps ${count} snapshots, more than ${MAX_SNAPSHOTS}`;
    }
    return null;
  }

  /** Returns true if every other founding member that still has its disk has durably registered this node. */
  isRegisteredByAll(id: string): boolean {
    const { disk, raft } = this.#getHost(id);
    const incarnation = readIdentity(disk, id)?.incarnation;
    // Another founding member is ignored if `id` knows of that member's removal, or if the two have different cluster
    // ids after a bootstrap.
    const counts = (other: Host): boolean =>
      other.id !== id &&
      other.isFoundingMember &&
      !other.hasLostDisk &&
      other.dataState !== "corrupt" &&
      readIdentity(other.disk, other.id)?.clusterId === readIdentity(disk, id)?.clusterId &&
      raft !== null &&
      findMember(getConfiguration(raft), other.id) !== undefined;
    return [...this.#hosts.values()]
      .filter(counts)
      .every((other) =>
        readIdentity(other.disk, other.id)?.members.some((member) => member[0] === id && member[1] === incarnation),
      );
  }

  /**
   * Returns true if the cluster can continue without the host `id`, whichever configuration is in force in the end.
   * With null, only the hosts that have already lost their data are left out.
   */
  canContinueWithout(id: string | null): boolean {
    const remaining = [...this.#hosts.values()].filter(
      (host) => host.id !== id && !["corrupt", "diverged", "lost"].includes(this.#updateDataState(host)),
    );
    const reliable = remaining.filter(({ dataState }) => dataState !== "latent-corruption");
    const { disks, configuration } = this.#raftChecker;
    // A node that is not admitted yet needs every founding member with its original disk.
    const canAdmit = [...this.#hosts.values()].every(
      (host) => !host.isFoundingMember || (!host.hasLostRegisteredDisk && reliable.includes(host)),
    );
    const isPresent = (member: Member): boolean => {
      if (member.incarnation !== null) {
        return reliable.some(({ durableLog }) => disks.disksOf(member).includes(durableLog));
      }
      return reliable.some((host) => host.id === member.id && (canAdmit || disks.isAdmitted(host.durableLog)));
    };
    const configurations: Configuration[] = configuration === null ? [] : [configuration];
    for (const { durableLog, raft } of remaining) {
      configurations.push(durableLog.configuration);
      if (raft !== null) configurations.push(getConfiguration(raft));
    }
    return configurations.every((each) => each.members.length === 0 || isQuorum(each, isPresent));
  }

  /** Returns true if the node's disk still has every vote and entry that the node has acknowledged. */
  isDataIntact(id: string): boolean {
    return this.#updateDataState(this.#getHost(id)) === "intact";
  }

  /** Returns true if the node was removed, but too few of the members that it knows are left to tell it so. */
  #cannotLearnOfRemoval(id: string): boolean {
    const { raft } = this.#getHost(id);
    const { configuration } = this.#raftChecker;
    if (raft === null || configuration === null || findMember(configuration, id) !== undefined) return false;
    const known = getConfiguration(raft);
    const canTell = (member: Member): boolean => {
      const { url, incarnation } = findMember(configuration, member.id) ?? {};
      const isSame = member.incarnation === null || member.incarnation === incarnation;
      return member.id === id || (url === member.url && isSame);
    };
    return known.members.length > 0 && !isQuorum(known, canTell);
  }

  /** A host that has lost its disk is intact again once its new incarnation is a voter. */
  #updateDataState(host: Host): Host["dataState"] {
    const { configuration } = this.#raftChecker;
    if (host.dataState !== "lost" || host.raft === null || configuration === null) return host.dataState;
    const member = findMember(configuration, host.id);
    if (member?.role === "voter" && member.incarnation === host.raft.config.incarnation) host.dataState = "intact";
    return host.dataState;
  }

  #getHost(id: string): Host {
    const host = this.#hosts.get(id);
    if (host === undefined) throw new RangeError(`there is no host ${id}`);
    return host;
  }
}
