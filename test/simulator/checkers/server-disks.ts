/**
 * The disks of all servers. A server is identified by its disk: a node that comes back without it is a different
 * server, and nothing that it stores or sends counts for the earlier one (thesis, 4.1).
 */

import type { Member } from "../../../src/raft/index.ts";
import type { DurableLog } from "./durable-log.ts";
import { findVoter, isQuorum } from "./quorums.ts";

interface ServerDisk {
  readonly id: string;
  readonly incarnation: string;
  readonly disk: DurableLog;
}

export class ServerDisks {
  /** By incarnation. */
  readonly #servers = new Map<string, ServerDisk>();
  readonly #admitted = new Set<DurableLog>();
  /** The disks that were destroyed. Their entries still count for a leader that has received the acknowledgements. */
  readonly #lost = new Set<DurableLog>();

  add(server: ServerDisk): void {
    this.#servers.set(server.incarnation, server);
  }

  admit(disk: DurableLog): void {
    this.#admitted.add(disk);
  }

  revokeAdmission(disk: DurableLog): void {
    this.#admitted.delete(disk);
  }

  isAdmitted(disk: DurableLog): boolean {
    return this.#admitted.has(disk);
  }

  lose(disk: DurableLog): void {
    this.#lost.add(disk);
  }

  /**
   * Returns the disks that a member might have. If its incarnation is unknown, returns the admitted disks with its id.
   * If none is admitted, returns all disks with its id.
   */
  disksOf({ id, incarnation }: Member): DurableLog[] {
    if (incarnation !== null) {
      const server = this.#servers.get(incarnation);
      return server === undefined ? [] : [server.disk];
    }
    const disks = [...this.#servers.values()].filter((server) => server.id === id).map(({ disk }) => disk);
    const admitted = disks.filter((disk) => this.#admitted.has(disk));
    return admitted.length > 0 ? admitted : disks;
  }

  /** Returns the disk whose vote counts as the member's vote, or null if the member must not vote yet. */
  votingDiskOf(member: Member): DurableLog | null {
    const [disk] = this.disksOf(member);
    return disk !== undefined && (member.incarnation !== null || this.#admitted.has(disk)) ? disk : null;
  }

  /** Returns true if the disk of a member contains an entry, or a snapshot that covers it. */
  contains(member: Member, index: number, term: number): boolean {
    return this.disksOf(member).some((disk) => disk.contains(index, term));
  }

  /** Returns a server that could win an election without containing an entry, or null if no server could. */
  findElectableWithout(index: number, term: number): string | null {
    const present = [...this.#servers.values()].filter(({ disk }) => !this.#lost.has(disk));
    const electable = present.find(({ id, disk }) => !disk.contains(index, term) && this.#couldWin(id, disk));
    return electable?.id ?? null;
  }

  #couldWin(id: string, candidate: DurableLog): boolean {
    const { configuration } = candidate;
    const self = findVoter(configuration, id);
    if (self === undefined || this.votingDiskOf(self) !== candidate) return false;
    return isQuorum(configuration, (member) => {
      const voter = this.votingDiskOf(member);
      return voter !== null && !this.#lost.has(voter) && isUpToDate(candidate, voter);
    });
  }
}

/** Returns true if the voter could grant its vote to the candidate (paper, 5.4.1). */
function isUpToDate(candidate: DurableLog, voter: DurableLog): boolean {
  if (candidate.lastTerm !== voter.lastTerm) return candidate.lastTerm > voter.lastTerm;
  return candidate.lastIndex >= voter.lastIndex;
}
