/**
 * Checks the properties of Raft (paper, Figure 3) after every event, from outside: on the state of each server, and on
 * what is durable on its disk.
 */

import {
  type Configuration,
  type ConfigurationEntry,
  decodeConfiguration,
  type Entry,
  EntryKind,
  findMember,
  getConfiguration,
  logIndex,
  MAX_STALLED_LEADER_TIMEOUTS,
  type Raft,
  type RaftEvent,
} from "../../../src/raft/index.ts";
import type { Count } from "../coverage.ts";
import type { ReportViolation } from "../invariants.ts";
import type { DurableLog, DurableState } from "./durable-log.ts";
import type { DurableSnapshot } from "./durable-snapshots.ts";
import { MembershipChecker } from "./membership-checker.ts";
import { isQuorum } from "./quorums.ts";
import { ServerDisks } from "./server-disks.ts";
import { areBytesEqual, StateChecker } from "./state-checker.ts";
import type { Timeline } from "./timeline.ts";

/** A running server, with its state after its most recent event. */
interface Server {
  readonly raft: Raft;
  readonly disk: DurableLog;
  term: number;
  votedFor: string | null;
  wasLeader: boolean;
  commitIndex: number;
  configuration: Configuration;
  /** The time at which the server started to use `configuration`, by its own clock. */
  configuredMs: number;
  baseIndex: number;
  /** The term of each entry from index 1 on, including those that a snapshot covers. */
  readonly terms: number[];
  /** The configurations in its log. */
  configurations: ConfigurationEntry[];
  /** The number of checks of its log. */
  checks: number;
}

interface KnownEntry {
  readonly previousTerm: number;
  readonly data: Uint8Array;
  /** Null for other kinds of entries. */
  readonly configuration: Configuration | null;
}

/** A log whose last entry is unchanged is compared entry by entry only at every 64th check. */
const CHECKS_PER_FULL_COMPARISON = 64;

export interface RaftCheckerOptions {
  readonly report: ReportViolation;
  readonly count: Count;
  /**
   * Returns true if all other founding members have durably registered a node, which means that they have stored its
   * incarnation.
   */
  isRegisteredByAll(id: string): boolean;
  /** Called for each new entry, with the leader that has appended it. */
  onEntry?(leader: string, entry: Entry, raft: Raft): void;
  readonly timeline?: Pick<Timeline, "nodeStarted" | "entryReceived">;
}

export class RaftChecker {
  readonly states: StateChecker;
  readonly disks = new ServerDisks();
  readonly #options: RaftCheckerOptions;
  readonly #memberships: MembershipChecker;
  readonly #servers = new Map<string, Server>();
  /** The leader of each term. */
  readonly #leaders = new Map<number, string>();
  /** The candidate of each term, or "several" if the term has had more than one candidate. */
  readonly #candidates = new Map<number, string>();
  /** The candidate that each disk has voted for, by term. */
  readonly #votes = new Map<number, Map<DurableLog, string>>();
  /** Every entry of any log, by `index/term`. */
  readonly #entries = new Map<string, KnownEntry>();
  /** The term of each committed entry from index 1 on. */
  readonly #committedTerms: number[] = [];
  /** For each index, the node that first saved a snapshot there, and the digest of that snapshot. */
  readonly #snapshots = new Map<number, { readonly id: string; readonly digest: number }>();

  constructor(options: RaftCheckerOptions) {
    const { report, count } = options;
    this.#options = options;
    this.states = new StateChecker(report);
    this.#memberships = new MembershipChecker(report, count);
  }

  /** The newest committed configuration; null until a founding member has started. */
  get configuration(): Configuration | null {
    return this.#memberships.newestCommitted?.configuration ?? null;
  }

  /** The highest index that any server has committed. */
  get committedIndex(): number {
    return this.#committedTerms.length;
  }

  serverStarted(id: string, raft: Raft, disk: DurableLog): void {
    const { report } = this.#options;
    const { log, term, votedFor, commitIndex, snapshot } = raft;
    this.#options.timeline?.nodeStarted(raft);
    this.#checkRecovery(id, raft, disk);
    if (this.disks.isAdmitted(disk) && !raft.isAdmitted) {
      // A node that has never voted is allowed to lose its admission: it can give up its first start to join a
      // bootstrapped cluster.
      if (term === 0) this.disks.revokeAdmission(disk);
      else report("admission-durable", `${id} has to be admitted again`);
    }
    this.disks.add({ id, incarnation: raft.config.incarnation, disk });
    const server: Server = {
      raft,
      disk,
      term,
      votedFor,
      wasLeader: false,
      commitIndex,
      configuration: getConfiguration(raft),
      configuredMs: raft.nowMs,
      baseIndex: log.base.index,
      terms: this.#committedTerms.slice(0, log.base.index),
      configurations: [],
      checks: 0,
    };
    this.#servers.set(id, server);
    this.#checkBase(id, server);
    this.#checkNewEntries(id, server);
    this.states.started(id, snapshot.index);
  }

  serverStopped(id: string): void {
    this.#servers.delete(id);
    this.states.stopped(id);
  }

  snapshotSaved(id: string, snapshot: DurableSnapshot): void {
    const { report } = this.#options;
    const { index, term, digest } = snapshot;
    const committedTerm = this.#committedTerms[index - 1];
    if (committedTerm !== term) {
      const terms = `of term ${term}, but the committed one is of term ${committedTerm}`;
      report("snapshot-exact", `${id} has a snapshot of entry ${index} ${terms}`);
    }
    this.#memberships.checkSnapshot(id, snapshot);
    if (this.states.wasAnyDiverged) return;
    const expected = this.#snapshots.get(index);
    if (expected === undefined) this.#snapshots.set(index, { id, digest });
    else if (expected.digest !== digest) {
      report("snapshot-exact", `the snapshots of ${id} and ${expected.id} at entry ${index} differ`);
    }
  }

  /** Checks the state of a server after one of its events. */
  check(id: string): void {
    const server = this.#servers.get(id);
    if (server === undefined) return;
    const { raft, disk } = server;
    if (raft.isAdmitted && !this.disks.isAdmitted(disk)) {
      this.disks.admit(disk);
      if (!this.#options.isRegisteredByAll(id)) {
        this.#options.report("admission-complete", `${id} was admitted before every founding member registered it`);
      }
    }
    if (server.configuration !== getConfiguration(raft)) server.configuredMs = raft.nowMs;
    if (raft.role.name === "leader" && raft.snapshot.index === 0) {
      this.#memberships.found(raft.snapshot.configuration, true);
    }
    this.#checkTermAndVote(id, server);
    this.#checkLog(id, server);
    if (raft.commitIndex !== server.commitIndex) this.#checkCommitIndex(id, server);
    if (raft.role.name === "leader") this.#checkLeader(id, server, raft.role);
    else if (raft.role.name === "candidate") this.#checkCandidate(id, raft, raft.role.votes);
    server.term = raft.term;
    server.votedFor = raft.votedFor;
    server.wasLeader = raft.role.name === "leader";
    server.commitIndex = raft.commitIndex;
    server.configuration = getConfiguration(raft);
  }

  checkEvent(id: string, event: RaftEvent): void {
    if (event.type !== "leader-elected") return;
    this.#options.count("elections");
    for (const voter of event.votes) this.#checkVote(id, event.term, voter);
  }

  /** Called when a node has applied the next command of an entry. */
  commandApplied(id: string, index: number, command: Uint8Array, result: Uint8Array): void {
    const server = this.#servers.get(id);
    if (server !== undefined) this.states.applied(id, index, server.raft.commitIndex, command, result);
  }

  #checkRecovery(id: string, raft: Raft, disk: DurableLog): void {
    const { log, term, votedFor, snapshot, pendingReset } = raft;
    const length = log.lastIndex - snapshot.index;
    const terms = Array.from({ length }, (_, i) => log.termAt(logIndex(snapshot.index + i + 1)) ?? 0);
    const isLogContinuous = pendingReset === null;
    const state: DurableState = { snapshotIndex: snapshot.index, isLogContinuous, terms, term, votedFor };
    if (snapshot.index === 0) this.#memberships.found(snapshot.configuration, false);
    const founding = snapshot.index === 0 ? null : this.#memberships.getCommittedAt(0);
    if (disk.recovered(state, founding ?? snapshot.configuration)) {
      this.#checkCoveredEntries(id, raft, disk);
      return;
    }
    const possible = disk.possibleStates.map((one) => JSON.stringify(one)).join(" or ");
    this.#options.report("recovery-exact", `${id} recovered ${JSON.stringify(state)}, its disk contained ${possible}`);
  }

  /** Checks the recovered entries up to the snapshot, which the server might send to a member that has missed them. */
  #checkCoveredEntries(id: string, { log, snapshot, pendingReset }: Raft, disk: DurableLog): void {
    const { report } = this.#options;
    if (pendingReset === null && log.base.index > disk.firstIndex) {
      report(
        "recovery-exact",
        `${id} recovered the log after entry ${log.base.index}, but has entry ${disk.firstIndex}`,
      );
    }
    for (let index = log.base.index + 1; index <= snapshot.index; index++) {
      if (log.termAt(logIndex(index)) === this.#committedTerms[index - 1]) continue;
      report("recovery-exact", `${id} recovered another entry ${index} than the committed one`);
    }
  }

  #checkTermAndVote(id: string, { raft, term, votedFor }: Server): void {
    const { report } = this.#options;
    if (raft.term < term) report("one-vote-per-term", `${id} goes back from term ${term} to ${raft.term}`);
    if (raft.term === term && votedFor !== null && raft.votedFor !== votedFor) {
      report("one-vote-per-term", `${id} changes its vote from ${votedFor} to ${raft.votedFor} in term ${term}`);
    }
  }

  #checkLog(id: string, server: Server): void {
    const { report, count } = this.#options;
    const { raft, terms } = server;
    const { log } = raft;
    if (log.base.index !== server.baseIndex) this.#checkBase(id, server);
    const seemsUnchanged = log.lastIndex === terms.length && log.lastTerm === (terms.at(-1) ?? 0);
    if (seemsUnchanged && ++server.checks % CHECKS_PER_FULL_COMPARISON !== 0) {
      if (getConfiguration(raft) !== server.configuration) {
        this.#memberships.checkCurrent(id, raft, server.configurations);
      }
      return;
    }
    let unchanged = Math.min(log.lastIndex, terms.length);
    while (unchanged > log.base.index && log.termAt(logIndex(unchanged)) !== terms[unchanged - 1]) unchanged--;
    if (unchanged < terms.length) {
      const removed = unchanged + 1;
      count("logTruncations");
      if (unchanged < server.commitIndex) report("committed-forever", `${id} removes the committed entry ${removed}`);
      if (server.wasLeader && raft.role.name === "leader" && raft.term === server.term) {
        report("leader-append-only", `${id} leads term ${raft.term} and removes entry ${removed} of its own log`);
      }
    }
    terms.length = unchanged;
    server.configurations = server.configurations.filter(({ index }) => index <= unchanged);
    this.#checkNewEntries(id, server);
  }

  /** Checks that the log starts after a committed entry, because a snapshot covers the entries up to its base. */
  #checkBase(id: string, server: Server): void {
    const { base } = server.raft.log;
    const expected = this.#committedTerms[base.index - 1] ?? 0;
    if (base.term !== expected) {
      const found = `the log of ${id} starts after entry ${base.index} of term ${base.term}`;
      this.#options.report("log-matching", `${found}, but the committed one is of term ${expected}`);
    }
    server.baseIndex = base.index;
    const { terms } = server;
    for (let index = 1; index <= base.index; index++) {
      const term = this.#committedTerms[index - 1] ?? 0;
      // Installing a snapshot replaces a conflicting entry, and discards all that follow it.
      if (terms.length >= index && terms[index - 1] !== term) terms.length = index - 1;
      if (terms.length < index) terms.push(term);
    }
    server.configurations = server.configurations.filter(({ index }) => index <= terms.length);
  }

  /** Checks the entries that a log has received after the previous check. */
  #checkNewEntries(id: string, server: Server): void {
    const { raft, terms } = server;
    const { log } = raft;
    for (let index = terms.length + 1; index <= log.lastIndex; index++) {
      const term = log.termAt(logIndex(index)) ?? 0;
      terms.push(term);
      this.#checkEntry(id, raft, index);
      const configuration = this.#entries.get(`${index}/${term}`)?.configuration ?? null;
      if (configuration === null) continue;
      server.configurations.push({ index: logIndex(index), configuration });
      this.#memberships.checkAppended(id, raft, server.configurations, this.#committedTerms.length);
    }
    this.#memberships.checkCurrent(id, raft, server.configurations);
  }

  #checkEntry(id: string, raft: Raft, index: number): void {
    const { log } = raft;
    const [entry] = log.slice(logIndex(index), 0, logIndex(index)) ?? [];
    if (entry === undefined) return; // No longer in memory. It was checked when it was appended.
    this.#options.timeline?.entryReceived(raft, entry);
    const previousTerm = log.termAt(logIndex(index - 1)) ?? 0;
    const key = `${index}/${entry.term}`;
    const known = this.#entries.get(key);
    if (known === undefined) {
      const configuration = entry.kind === EntryKind.configuration ? decodeConfiguration(entry.data) : null;
      this.#entries.set(key, { previousTerm, data: entry.data, configuration });
      this.#options.onEntry?.(id, entry, raft);
    } else if (known.previousTerm !== previousTerm || !areBytesEqual(known.data, entry.data)) {
      const text = `entry ${index} of term ${entry.term}, or the entry before it,`;
      this.#options.report("log-matching", `${text} differs between ${id} and another server`);
    }
  }

  #checkLeader(id: string, server: Server, role: Raft["role"] & { readonly name: "leader" }): void {
    const { raft, disk } = server;
    const isNewLeader = !server.wasLeader || server.term !== raft.term;
    if (isNewLeader) this.#checkElected(id, raft);
    this.#memberships.checkLeader(id, raft, isNewLeader);
    this.#checkContact(id, server, role);
    this.#checkReplicated(id, id, raft, [disk], raft.durableIndex);
    for (const [follower, { matchIndex }] of role.followers) {
      const member = findMember(getConfiguration(raft), follower);
      if (member !== undefined) this.#checkReplicated(id, follower, raft, this.disks.disksOf(member), matchIndex);
    }
  }

  #checkElected(id: string, raft: Raft): void {
    const { report } = this.#options;
    const { term } = raft;
    const other = this.#leaders.get(term);
    if (other !== undefined && other !== id) report("election-safety", `both ${other} and ${id} lead term ${term}`);
    this.#leaders.set(term, id);
    const lastCommitted = this.#committedTerms.length;
    const newestTerm = this.#committedTerms.at(-1) ?? 0;
    // The election of a leader can end after a leader of a newer term has committed entries. The older leader need not
    // have these entries.
    if (newestTerm < term && this.#termAt(raft, lastCommitted) !== newestTerm) {
      report("leader-completeness", `${id} leads term ${term} without the committed entry ${lastCommitted}`);
    }
  }

  /**
   * Checks that a leader has recently heard from a majority. After a change of the members, the leader gets time to
   * reach the new members.
   */
  #checkContact(id: string, { raft, configuredMs }: Server, role: Raft["role"] & { readonly name: "leader" }): void {
    const timeoutMs = raft.config.electionTimeoutMinMs;
    const hasStalled = raft.nowMs - role.stalledMs < timeoutMs;
    const sinceMs = raft.nowMs - (1 + (hasStalled ? MAX_STALLED_LEADER_TIMEOUTS : 1)) * timeoutMs;
    if (configuredMs >= sinceMs) return;
    const hasContact = (member: string): boolean =>
      member === id || (role.followers.get(member)?.lastContactMs ?? -Infinity) >= sinceMs;
    if (isQuorum(getConfiguration(raft), (member) => hasContact(member.id))) return;
    const contacts = [...role.followers].map(
      ([follower, { lastContactMs }]) => `${follower} ${(raft.nowMs - lastContactMs).toFixed(0)} ms ago`,
    );
    this.#options.report("check-quorum", `${id} still leads; it last heard from ${contacts.join(", ")}`);
  }

  /** Checks that the server `id` has durably stored the log up to `index`, as the leader believes. */
  #checkReplicated(leader: string, id: string, raft: Raft, disks: readonly DurableLog[], index: number): void {
    if (index === 0) return;
    const term = this.#termAt(raft, index);
    // A newer leader might have replaced the entry after the server acknowledged it.
    if (disks.some((disk) => disk.term > raft.term || (term !== null && disk.contains(index, term)))) return;
    this.#options.report("acknowledged-durable", `${leader} counts entry ${index} at ${id}, where it is not durable`);
  }

  /** Returns the term of an entry in the log of a server, or in its snapshot. */
  #termAt({ log }: Raft, index: number): number | null {
    if (index < log.base.index) return this.#committedTerms[index - 1] ?? 0;
    return log.termAt(logIndex(index));
  }

  #checkCandidate(id: string, { term }: Raft, votes: ReadonlyMap<string, boolean>): void {
    const other = this.#candidates.get(term);
    if (other === undefined) this.#candidates.set(term, id);
    else if (other !== id && other !== "several") {
      this.#candidates.set(term, "several");
      this.#options.count("contestedElections");
    }
    for (const [voter, isGranted] of votes) if (isGranted) this.#checkVote(id, term, voter);
  }

  /** Checks a vote that a candidate has counted. */
  #checkVote(candidate: string, term: number, voter: string): void {
    const { report } = this.#options;
    const raft = this.#servers.get(candidate)?.raft;
    const member = raft === undefined ? undefined : findMember(getConfiguration(raft), voter);
    if (member === undefined) return;
    const disk = this.disks.votingDiskOf(member);
    if (disk === null) {
      report("admission-complete", `${candidate} counts the vote of ${voter}, which was not admitted yet`);
      return;
    }
    const votes = this.#votes.get(term) ?? new Map<DurableLog, string>();
    this.#votes.set(term, votes);
    const previous = votes.get(disk);
    if (previous === candidate) return;
    if (previous !== undefined) {
      report("one-vote-per-term", `${voter} votes for ${previous} and for ${candidate} in term ${term}`);
    }
    votes.set(disk, candidate);
    if (disk.term < term || (disk.term === term && disk.votedFor !== candidate)) {
      report("vote-durable", `${candidate} counts the vote of ${voter} in term ${term}, which is not durable`);
    }
  }

  #checkCommitIndex(id: string, server: Server): void {
    const { report } = this.#options;
    const { raft, commitIndex: previous, wasLeader } = server;
    const { log, commitIndex, term } = raft;
    const hasCounted = wasLeader && raft.role.name === "leader" && term === server.term;
    const committedTerm = log.termAt(commitIndex);
    if (hasCounted && committedTerm !== term) {
      report("current-term-commit", `${id} commits entry ${commitIndex} of term ${committedTerm} in term ${term}`);
    }
    if (commitIndex < previous || commitIndex > log.lastIndex) {
      const change = `from ${previous} to ${commitIndex}, and its last entry is ${log.lastIndex}`;
      report("commit-monotonic", `${id} changes its commit index ${change}`);
      return;
    }
    for (let index = previous + 1; index <= commitIndex; index++) this.#checkCommitted(id, server, index);
  }

  #checkCommitted(id: string, server: Server, index: number): void {
    const { report } = this.#options;
    const { raft } = server;
    const known = this.#committedTerms[index - 1];
    const term = raft.log.termAt(logIndex(index));
    if (term === null) {
      if (known === undefined) report("committed-forever", `${id} has a snapshot of the uncommitted entry ${index}`);
      return;
    }
    if (known !== undefined) {
      if (known !== term) {
        report("committed-forever", `${id} commits entry ${index} of term ${term}; term ${known} was committed before`);
      }
      return;
    }
    const newestTerm = this.#committedTerms.at(-1) ?? 0;
    if (raft.role.name === "leader" && raft.term < newestTerm) {
      report("no-stale-commit", `${id} commits entry ${index} in term ${raft.term}, after a commit in ${newestTerm}`);
    }
    this.#committedTerms[index - 1] = term;
    const configuration = this.#entries.get(`${index}/${term}`)?.configuration ?? null;
    if (configuration !== null) this.#memberships.commit({ index: logIndex(index), configuration });
    // The configuration before this event or the one after it might have been in force, because a leader can commit a
    // configuration and append the next one in the same event.
    const configurations = [server.configuration, getConfiguration(raft)];
    if (!configurations.some((one) => isQuorum(one, (member) => this.disks.contains(member, index, term)))) {
      report("committed-durable", `${id} commits entry ${index}, which is not durable on a majority`);
    }
    if (index !== raft.commitIndex) return;
    // Only the last of the entries that are committed together is checked, because the leader counts replicas only for
    // that entry.
    const electable = this.disks.findElectableWithout(index, term);
    if (electable !== null) {
      report("commit-survives-elections", `${id} commits entry ${index}, and ${electable} could be elected without it`);
    }
  }
}
