/** Checks the rules for membership changes (thesis, chapter 4) against the configurations in the logs. */

import {
  type Configuration,
  type ConfigurationEntry,
  getConfigurationEntry,
  logIndex,
  type Raft,
} from "../../../src/raft/index.ts";
import type { Count } from "../coverage.ts";
import type { ReportViolation } from "../invariants.ts";
import type { DurableSnapshot } from "./durable-snapshots.ts";
import { doQuorumsOverlap, findVoter, getVoterSets } from "./quorums.ts";

const descriptions = new WeakMap<Configuration, string>();

/** Returns the same text for equal configurations. */
export function formatConfiguration(configuration: Configuration): string {
  const text =
    descriptions.get(configuration) ??
    JSON.stringify(
      configuration.members.map(({ id, url, incarnation, role, priority, promotion, successor }) => [
        id,
        url,
        incarnation,
        role,
        priority,
        promotion && [promotion.replaces],
        successor && [successor.url, successor.incarnation],
      ]),
    );
  descriptions.set(configuration, text);
  return text;
}

const isEqual = (one: Configuration, other: Configuration): boolean =>
  formatConfiguration(one) === formatConfiguration(other);

export class MembershipChecker {
  readonly #report: ReportViolation;
  readonly #count: Count;
  /** The committed configurations, oldest first. The founding configuration has index 0. */
  readonly #committed: ConfigurationEntry[] = [];
  /** True once a server was elected with the founding configuration. */
  #isFounded = false;
  /** Pairs of configurations that were already checked. */
  readonly #checkedPairs = new Set<string>();

  constructor(report: ReportViolation, count: Count) {
    this.#report = report;
    this.#count = count;
  }

  get newestCommitted(): ConfigurationEntry | null {
    return this.#committed.at(-1) ?? null;
  }

  /**
   * Stores the founding configuration when a server that knows it has started. The configuration of the first leader
   * replaces the stored one, because a bootstrap might have changed it.
   */
  found(configuration: Configuration, isLeader: boolean): void {
    if (configuration.members.length === 0 || this.#isFounded) return;
    if (this.#committed.length === 0 || isLeader) this.#committed[0] = { index: logIndex(0), configuration };
    this.#isFounded = isLeader;
  }

  commit(entry: ConfigurationEntry): void {
    if (entry.index <= (this.newestCommitted?.index ?? 0)) return;
    if (this.#committed.length > 0) this.#count("membershipChanges");
    this.#committed.push(entry);
  }

  /** Returns the configuration at a committed index. */
  getCommittedAt(index: number): Configuration | null {
    return this.#committed.findLast((entry) => entry.index <= index)?.configuration ?? null;
  }

  /** @param inLog the configurations in the log of the server, oldest first */
  checkCurrent(id: string, raft: Raft, inLog: readonly ConfigurationEntry[]): void {
    const base = raft.log.base.index;
    const last = inLog.at(-1);
    const expected = last !== undefined && last.index > base ? last.configuration : this.getCommittedAt(base);
    const { configuration } = getConfigurationEntry(raft);
    const isJoining = base === 0 && last === undefined && configuration.members.length === 0;
    // A server with an empty log is not checked, because it can still give up its configuration to join a bootstrapped
    // cluster.
    if (expected === null || isJoining || raft.log.lastIndex === 0 || isEqual(configuration, expected)) return;
    this.#report(
      "configuration-in-log",
      `${id} uses ${formatConfiguration(configuration)}, but the newest in its log is ${formatConfiguration(expected)}`,
    );
  }

  /** Checks the last configuration in the log of a server, which was just appended. */
  checkAppended(id: string, raft: Raft, inLog: readonly ConfigurationEntry[], committedIndex: number): void {
    const [previous, appended] = [inLog.at(-2), inLog.at(-1)];
    if (appended === undefined) return;
    const { role, commitIndex, term, log } = raft;
    const uncommitted = inLog.filter(({ index }) => index > Math.max(committedIndex, commitIndex));
    if (uncommitted.length > 1) {
      const indexes = uncommitted.map(({ index }) => index).join(" and ");
      this.#report("one-change-at-a-time", `${id} has uncommitted configurations at entries ${indexes}`);
    }
    const isOwnChange = role.name === "leader" && log.termAt(appended.index) === term;
    if (isOwnChange && commitIndex < role.noopIndex) {
      this.#report("one-change-at-a-time", `${id} changes the members before an entry of term ${term} is committed`);
    }
    const isPreviousInLog = previous !== undefined && previous.index > log.base.index;
    const before = isPreviousInLog ? previous.configuration : this.getCommittedAt(appended.index - 1);
    if (before !== null) this.#checkOverlap(id, before, appended.configuration);
  }

  checkSnapshot(id: string, { index, configuration }: DurableSnapshot): void {
    const expected = this.getCommittedAt(index);
    if (expected === null || isEqual(expected, configuration)) return;
    const text = `${formatConfiguration(configuration)} instead of ${formatConfiguration(expected)}`;
    this.#report("snapshot-exact", `the snapshot of ${id} at entry ${index} has the configuration ${text}`);
  }

  /**
   * Checks that a leader is allowed to lead. A server can be elected if it is a voter in the newest configuration, or
   * in an earlier configuration that might still be in force. It must step down once a configuration without it is
   * committed.
   */
  checkLeader(id: string, raft: Raft, isNewLeader: boolean): void {
    const { incarnation } = raft.config;
    const isVoterIn = ({ configuration }: ConfigurationEntry): boolean => {
      const voter = findVoter(configuration, id);
      return voter !== undefined && (voter.incarnation === null || voter.incarnation === incarnation);
    };
    const newest = getConfigurationEntry(raft);
    if (isVoterIn(newest)) return;
    const { index, configuration } = newest;
    const lastCommitted = raft.configurations.findLastIndex((entry) => entry.index <= raft.commitIndex);
    const canBeElected = raft.configurations.slice(Math.max(0, lastCommitted)).some(isVoterIn);
    const isRemoved = getVoterSets(configuration).length === 1 && index <= raft.commitIndex;
    if (isRemoved || (isNewLeader && !canBeElected)) {
      const text = formatConfiguration(configuration);
      this.#report("leader-is-voter", `${id} leads term ${raft.term}, but is not a voter in ${text}`);
    }
  }

  #checkOverlap(id: string, one: Configuration, other: Configuration): void {
    const pair = `${formatConfiguration(one)} to ${formatConfiguration(other)}`;
    if (this.#checkedPairs.has(pair)) return;
    this.#checkedPairs.add(pair);
    if (!doQuorumsOverlap(one, other)) this.#report("quorums-overlap", `${id} changes the members from ${pair}`);
  }
}
