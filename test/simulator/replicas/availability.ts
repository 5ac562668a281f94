/** Checks that the voters are chosen so that the cluster of replicas stays available. */

import type { Configuration } from "../../../src/raft/index.ts";
import { getVoterSets, isQuorum } from "../checkers/quorums.ts";
import type { ReportViolation } from "../invariants.ts";
import { type Fleet, idOf, isReady, type Pod } from "./fleet.ts";

/** The time in which replicas learn of a change of the members, or of the end of a process. */
const MESSAGE_MS = 200;
/** The time in which replicas notice that a connection is silent, or works again. */
export const SILENCE_MS = 10_000;

export const hasQuorum = (configuration: Configuration, pods: readonly Pod[]): boolean =>
  isQuorum(configuration, ({ id }) => pods.some((pod) => idOf(pod) === id));

const describeVoters = (configuration: Configuration): string =>
  getVoterSets(configuration)
    .map((voters) => voters.map(({ id }) => id).join(", "))
    .join(" and ");

export class AvailabilityChecker {
  /** The number of voters must not fall below this. The platform resets it to 0 before it stops a replica. */
  minVoters = 0;
  /** While a release runs that is going to crash, the replicas of the old release. Null at other times. */
  healthy: readonly Pod[] | null = null;
  /**
   * Until this time, `loss-tolerated` is not checked, because a replica might be ready without having noticed a fault.
   */
  excusedUntilMs = 0;
  readonly #fleet: Pick<Fleet, "pods">;
  readonly #report: ReportViolation;
  #toleratedMs = 0;

  constructor(fleet: Pick<Fleet, "pods">, report: ReportViolation) {
    this.#fleet = fleet;
    this.#report = report;
  }

  /** Called after each event, with the committed members. */
  check(configuration: Configuration, nowMs: number): void {
    const voters = getVoterSets(configuration)[0]?.length ?? 0;
    if (voters < this.minVoters) this.#report("voters-kept", `only ${voters} voters are left`);
    if (this.healthy !== null && !hasQuorum(configuration, this.healthy)) {
      const detail = `${this.healthy.map(idOf).join(", ")} are not a majority of ${describeVoters(configuration)}`;
      this.#report("majority-stays-healthy", detail);
    }
    const needed = nowMs < this.excusedUntilMs ? undefined : this.#findNeeded(configuration);
    if (needed === undefined) this.#toleratedMs = nowMs;
    else if (nowMs - this.#toleratedMs > MESSAGE_MS) {
      const detail = `three replicas are ready, and the voters ${describeVoters(configuration)} need ${idOf(needed)}`;
      this.#report("loss-tolerated", detail);
    }
  }

  /** Returns a replica whose loss would stop the cluster, although three members are ready. That is a violation. */
  #findNeeded(configuration: Configuration): Pod | undefined {
    const { pods } = this.#fleet;
    if (pods.length < 3) return undefined;
    const needed = pods.find((_, i) => !hasQuorum(configuration, pods.toSpliced(i, 1)));
    // A replica with an empty log does not count. It reports ready only so that the first deployment can complete.
    const isReadyMember = (pod: Pod): boolean => pod.raft?.log.lastIndex !== 0 && isReady(pod);
    return needed !== undefined && pods.filter(isReadyMember).length >= 3 ? needed : undefined;
  }
}
