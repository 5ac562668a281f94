/** Checks what nodes report and decide against the state of the whole cluster, which no single node knows. */

import { type Entry, EntryKind } from "../../../src/raft/index.ts";
import type { NodeEvent, Timing } from "../../../src/server/index.ts";
import { decodeEntryData } from "../../../src/transport/protocol/entry.ts";
import type { Host } from "../cluster/host.ts";
import type { SimulatedNetwork } from "../engine/network.ts";
import { INACCURATE_CLOCKS } from "../engine/process.ts";
import type { ReportViolation } from "../invariants.ts";
import type { RaftChecker } from "./raft-checker.ts";

/** Every node detects a pause of this many heartbeat intervals, even with the slowest clock. */
const DETECTED_PAUSE_HEARTBEATS = 2 / INACCURATE_CLOCKS.min;

export interface EventCheckerOptions {
  readonly hosts: ReadonlyMap<string, Host>;
  readonly network: SimulatedNetwork;
  readonly raftChecker: RaftChecker;
  readonly report: ReportViolation;
  readonly timing: Timing;
  /** Returns the leader of the newest term. */
  getLeader(): string | null;
}

export class EventChecker {
  readonly #options: EventCheckerOptions;

  constructor(options: EventCheckerOptions) {
    this.#options = options;
  }

  check(id: string, event: NodeEvent): void {
    this.#checkDivergence(id, event);
    if (event.type === "leader-elected") this.#checkLeases(id, event.term);
    if (event.type === "pre-vote-started" && event.reason === "election-timeout") this.#checkUnreadMessages(id);
  }

  /** Checks an entry that a leader has appended: every connected node has to support a version that it activates. */
  checkActivation(leader: string, entry: Entry): void {
    const data = entry.kind === EntryKind.command ? decodeEntryData(entry.data) : null;
    if (data?.type !== "activate-version") return;
    const { hosts, report } = this.#options;
    const isLinked = (from: string, to: string): boolean => hosts.get(from)?.node?.status().links[to] === true;
    for (const [id, { machine }] of hosts) {
      if ((machine?.highestVersion ?? data.version) >= data.version) continue;
      // Both sides must report the connection. If only the leader does, the connection leads to a crashed process,
      // which might have run another version of the program.
      if (!isLinked(leader, id) || !isLinked(id, leader)) continue;
      report("activation-supported", `${leader} activates version ${data.version}, which ${id} does not support`);
    }
  }

  #checkDivergence(id: string, event: NodeEvent): void {
    const { raftChecker, report } = this.#options;
    const { states, configuration } = raftChecker;
    if (event.type === "diverged") {
      const memberCount = configuration?.members.length ?? 0;
      if (!states.isDiverged(id) && !states.canMajorityBeWrong(memberCount)) {
        const others = event.others.join(" and ");
        report(
          "divergence-detection",
          `${id} reports another state than ${others} at entry ${event.index}, but has not diverged`,
        );
      }
    }
    if (event.type === "states-differ" && !states.wasAnyDiverged) {
      report("divergence-detection", `${id} reports that states differ at entry ${event.index}, but all are equal`);
    }
    if (event.type === "comparison-failed") {
      report("divergence-detection", `${id} cannot compare states: ${event.reason}`);
    }
  }

  /** Checks that no former leader still has a lease by its own clock. With a lease it could serve stale reads. */
  #checkLeases(id: string, term: number): void {
    for (const { id: other, raft, process } of this.#options.hosts.values()) {
      if (raft === null || process === null || raft.role.name !== "leader" || raft.term >= term) continue;
      const { leaseUntilMs, hasForfeitedLease, noopIndex } = raft.role;
      const hasLease = process.environment.clock.nowMs() < leaseUntilMs && !hasForfeitedLease;
      if (!hasLease || raft.commitIndex < noopIndex) continue;
      const text = `${id} is elected in term ${term} while ${other} has a lease in term ${raft.term}`;
      this.#options.report("lease-exclusive", text);
    }
  }

  /**
   * Checks a node that starts an election. After a pause that was long enough to be detected, the node must first read
   * the messages that its leader has sent during the pause.
   */
  #checkUnreadMessages(id: string): void {
    const { hosts, network, report, timing, getLeader } = this.#options;
    const leaderId = getLeader();
    if (leaderId === null) return;
    const [own, leader] = [hosts.get(id)?.raft ?? null, hosts.get(leaderId)?.raft ?? null];
    if (own === null || leader === null || own.term > leader.term) return;
    if (!network.hasUnreadFor(leaderId, id, DETECTED_PAUSE_HEARTBEATS * timing.heartbeatMs)) return;
    const messages = `messages of ${leaderId}, the leader of term ${leader.term}`;
    report("messages-before-election", `${id} starts an election with unread ${messages}`);
  }
}
