/** Checks the invariants of a test cluster after each step (paper, Figure 3; thesis, chapters 4 and 6). */

import * as assert from "uvu/assert";
import {
  type Configuration,
  type ConfigurationEntry,
  type Effects,
  EMPTY_CONFIGURATION,
  type Entry,
  getConfigurationAt,
  logIndex,
  type NodeId,
  type RaftInput,
} from "../../src/raft/index.ts";
import { type Cluster, incarnationOf } from "./cluster.ts";
import { haveQuorum, quorumsOverlap } from "./majorities.ts";
import { textOf } from "./messages.ts";
import { getDurableConfiguration, type Server } from "./server.ts";

interface PendingRead {
  readonly server: NodeId;
  /** The highest commit index of all servers when the read arrived. */
  readonly commitIndex: number;
}

export class Checker {
  /** The committed entries: the term of each, and the term in which it was committed. */
  readonly committed: { readonly term: number; readonly committedIn: number }[] = [];
  /** The committed configurations, oldest first. */
  readonly configurations: ConfigurationEntry[];
  /** The incarnation of the leader of each term. */
  readonly leaders = new Map<number, string>();
  readsServed = 0;
  readsServedByFollowers = 0;
  readonly #cluster: Cluster;
  /** For whom each server has voted in each term. */
  readonly #votes = new Map<string, NodeId>();
  /** The entry that was applied first at each index. */
  readonly #applied: string[] = [];
  readonly #checkedCounts = new WeakMap<readonly Entry[], number>();
  readonly #reads = new Map<number, PendingRead>();
  /** The index of each server's last configuration after its last step. */
  readonly #lastConfigurationIndex = new Map<string, number>();
  /** Consecutive configurations whose quorums are known to overlap. */
  readonly #checkedPairs = new Set<string>();
  /** The same by identity, which is faster: the configuration before each one. Configurations are immutable. */
  readonly #checkedAfter = new WeakMap<Configuration, Configuration>();
  /** All servers that have ever run, by incarnation. */
  readonly #servers = new Map<string, Server>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    const [first] = cluster.servers;
    if (first === undefined) throw new Error("the cluster has no servers");
    this.configurations = [{ index: logIndex(0), configuration: getDurableConfiguration(first) }];
  }

  addRead({ id }: Server, ticket: number): void {
    this.#reads.set(ticket, { server: id, commitIndex: this.committed.length });
  }

  /** Called when a server crashes: its pending reads get no result. */
  forgetReadsOf(id: NodeId): void {
    for (const [ticket, { server }] of this.#reads) if (server === id) this.#reads.delete(ticket);
  }

  /** The tickets of reads without a result. */
  get pendingReads(): number[] {
    return [...this.#reads.keys()];
  }

  /** Checks one step of one server. See `StepListener`. */
  checkStep(server: Server, _inputs: readonly RaftInput[], effects: Effects): void {
    const { raft, config, role } = server;
    this.#servers.set(config.incarnation, server);
    if (role === "leader") {
      const other = this.leaders.get(raft.term) ?? config.incarnation;
      assert.is(
        config.incarnation,
        other,
        `Election Safety: ${other} and ${config.incarnation} lead term ${raft.term}`,
      );
      this.leaders.set(raft.term, config.incarnation);
    }
    assert.ok(raft.term >= raft.log.lastTerm, `${server.id} has an entry of a later term than its own`);
    this.#checkQuorums(server);
    this.#checkCommitted(server, effects.commitIndex);
    this.#lastConfigurationIndex.set(config.incarnation, raft.configurations.at(-1)?.index ?? 0);
  }

  /** Quorums of consecutive configurations overlap (thesis, 4.1 and 4.3). */
  #checkQuorums({ raft }: Server): void {
    raft.configurations.forEach(({ configuration }, i) => {
      const before = raft.configurations[i - 1]?.configuration;
      if (before === undefined || before.members.length === 0) return;
      if (this.#checkedAfter.get(configuration) === before) return;
      this.#checkedAfter.set(configuration, before);
      const pair = JSON.stringify([before, configuration]);
      if (this.#checkedPairs.has(pair)) return;
      this.#checkedPairs.add(pair);
      assert.ok(quorumsOverlap(before, configuration), `quorums do not overlap: ${pair}`);
    });
  }

  #checkCommitted(server: Server, commitIndex: number): void {
    const { raft, config } = server;
    if (commitIndex <= this.committed.length) return;
    // A step may commit entries under one configuration and then append the next one.
    const since = Math.min(
      this.#lastConfigurationIndex.get(config.incarnation) ?? Infinity,
      raft.configurations.at(-1)?.index ?? 0,
    );
    const current = raft.configurations.filter(({ index }) => index >= since);
    for (let index = this.committed.length + 1; index <= commitIndex; index++) {
      const term = raft.log.termAt(logIndex(index)) ?? -1;
      const isDurable = current.some(({ configuration }) =>
        haveQuorum(configuration, (id) => this.#hasEntry(configuration, id, index, term)),
      );
      assert.ok(isDurable, `${server.id} commits entry ${index}, which no quorum has on disk`);
      this.committed.push({ term, committedIn: raft.term });
      this.configurations.push(...raft.configurations.filter((configured) => configured.index === index));
    }
  }

  /** Returns whether the member's disk has the entry, even if the server has lost this disk since. */
  #hasEntry({ members }: Configuration, id: NodeId, index: number, term: number): boolean {
    const member = members.find((one) => one.id === id);
    const server = member === undefined ? undefined : this.#servers.get(member.incarnation ?? incarnationOf(id, 1));
    if (server === undefined) return false;
    const { base, entries } = server.durable;
    return index <= base.index || entries[index - base.index - 1]?.term === term;
  }

  /** Checks the whole cluster. Called after each step of a test. */
  check(): void {
    for (const server of this.#cluster.servers) this.#checkSnapshots(server);
    for (const server of this.#cluster.running) {
      this.#checkVotes(server);
      this.#checkLeader(server);
      this.#checkApplied(server);
      this.#checkMembers(server);
      this.#checkReads(server);
    }
    this.#checkLogs();
  }

  /** A server votes for at most one candidate in a term, also after a crash (paper, 5.2). */
  #checkVotes({ config, outgoing }: Server): void {
    for (const { to, message } of outgoing) {
      if (message.type !== "request-vote-response" || message.isPreVote || message.rejection !== null) continue;
      const key = `${config.incarnation} in term ${message.term}`;
      const other = this.#votes.get(key) ?? to;
      assert.is(to, other, `${key} votes for ${other} and for ${to}`);
      this.#votes.set(key, to);
    }
  }

  #checkLeader({ id, role, raft }: Server): void {
    if (role !== "leader") return;
    const { log, term } = raft;
    this.committed.forEach((entry, i) => {
      const index = logIndex(i + 1);
      const isComplete = entry.committedIn > term || index < log.base.index || log.termAt(index) === entry.term;
      assert.ok(isComplete, `Leader Completeness: ${id} leads term ${term} without the committed entry ${index}`);
    });
  }

  #checkApplied({ id, applied }: Server): void {
    const checked = this.#checkedCounts.get(applied) ?? 0;
    for (const entry of applied.slice(checked)) {
      const identity = `entry ${entry.index} of term ${entry.term}, "${textOf(entry)}"`;
      this.#applied[entry.index] ??= identity;
      assert.is(identity, this.#applied[entry.index], `State Machine Safety: ${id} applies another entry`);
    }
    this.#checkedCounts.set(applied, applied.length);
  }

  #configurationAt(index: number): Configuration | undefined {
    return this.configurations.findLast((one) => one.index <= index)?.configuration;
  }

  /** A snapshot ends at a committed entry, and has the configuration at that entry (paper, section 7; thesis, 5.1). */
  #checkSnapshots({ id, disk }: Server): void {
    for (const { index, term, configuration } of disk.snapshots) {
      if (index === 0) continue;
      assert.is(term, this.committed[index - 1]?.term, `${id} has a snapshot of entry ${index}`);
      this.#checkConfiguration(id, index, configuration);
    }
  }

  #checkMembers({ id, raft }: Server): void {
    const { commitIndex, snapshot } = raft;
    if (commitIndex >= snapshot.index) this.#checkConfiguration(id, commitIndex, getConfigurationAt(raft, commitIndex));
  }

  #checkConfiguration(id: NodeId, index: number, configuration: Configuration): void {
    // A server that joins has no configuration until it receives the first one.
    if (configuration.members.length === 0) return;
    assert.equal(
      configuration,
      this.#configurationAt(index) ?? EMPTY_CONFIGURATION,
      `the configuration of ${id} at entry ${index}`,
    );
  }

  #checkReads({ id, reads, role }: Server): void {
    for (const outcome of reads.splice(0)) {
      const read = this.#reads.get(outcome.ticket);
      assert.is(read?.server, id, `${id} confirms read ${outcome.ticket}, which it has not received`);
      this.#reads.delete(outcome.ticket);
      if (!("index" in outcome)) continue;
      this.readsServed++;
      if (role === "follower") this.readsServedByFollowers++;
      const commitIndex = read?.commitIndex ?? 0;
      assert.ok(
        outcome.index >= commitIndex,
        `${id} serves a read at ${outcome.index} that must see entry ${commitIndex}`,
      );
    }
  }

  #checkLogs(): void {
    for (const one of this.#cluster.running) {
      for (const other of this.#cluster.running) {
        if (one.id >= other.id) continue;
        const first = Math.max(one.raft.log.base.index, other.raft.log.base.index);
        const isSameAt = (index: number): boolean =>
          one.raft.log.termAt(logIndex(index)) === other.raft.log.termAt(logIndex(index));
        let index = Math.min(one.raft.log.lastIndex, other.raft.log.lastIndex);
        while (index >= first && !isSameAt(index)) index--;
        for (; index >= first; index--) {
          assert.ok(isSameAt(index), `Log Matching: ${one.id} and ${other.id} differ at ${index}, but are equal later`);
        }
      }
    }
  }
}
