/**
 * Advances the time of a test cluster. Thirty days have 10 million heartbeats, so the time passes in two ways:
 *
 * - A **step** moves all clocks to the next timer. The cluster does everything that it does in production.
 * - A **skip** moves only the time of day, up to the next timer of a state machine. The nodes count a skip as they
 *   count downtime: delayed jobs and keys age, and leases do not. So a skip can't take anything from its holder.
 *
 * A lease that is no longer renewed must expire, though. So the time passes in steps as long as the cluster might be
 * about to detect a failure, and in skips otherwise.
 */

import { standardClock } from "../../base/async/clock.ts";
import { sleep, yieldToIo } from "../../base/async/wait.ts";
import { ConclaveError } from "../../base/errors.ts";
import { warn } from "../../base/warning.ts";
import type { ClusterTime } from "../../machine/cluster-time.ts";
import type { Deadlines } from "../../machine/deadlines.ts";
import type { ReplicatedState } from "../../machine/index.ts";
import type { TestClock } from "./test-clock.ts";

/** No time is skipped for this long after a fault, so that elections end, calls time out and clients reconnect. */
const RECOVERY_MS = 30_000;
/**
 * If clients have secrets of their own, this much time at the end of an advance passes in steps, so that the leases of
 * a secret that has expired in a skip can end.
 */
const EXPIRY_STEPS_MS = 15_000;
/** A leader notices that the time of day has jumped if the jump is longer than this, see `server/ticker.ts`. */
const MIN_SKIP_MS = 1_000;
/** A deadline fires a few milliseconds after its time, so an advance goes this much further than it was asked to. */
const EXTRA_MS = 10;
/** An advance fails with `TIMEOUT` if the cluster stays busy for this much real time, plus `maxWaitMs`. */
const MAX_BUSY_MS = 10_000;

const NEVER_IDLE =
  `advanceTime has stopped, because the cluster has been busy for over ${MAX_BUSY_MS / 1_000} s of real time without ` +
  "a break. End loops that call the cluster without a pause before you advance the time, or raise `maxWaitMs`.";

const SLOW_HANDLER =
  "The time advances while the function still runs, so work that waits for it is late, and a schedule can miss runs. " +
  "To wait longer, pass `maxWaitMs` to advanceTime.";

/** The parts of a test cluster that an advance uses. */
export interface AdvancedCluster {
  readonly clock: TestClock;
  /** The `nowMs` of the most recent kill, restart, partition or repair of the network. */
  getFaultMs(): number;
  /** Whether a client was created with its own `secret`, which can expire. */
  readonly hasOwnSecrets: boolean;
  /** Returns the replicated state of the leader; without a leader, that of any running node. Null if no node runs. */
  findState(): { readonly replicated: ReplicatedState; readonly isLeader: boolean } | null;
  /** Whether a client renews this lease, and the network is not partitioned. */
  isRenewed(lease: string): boolean;
  /** @throws ConclaveError `CLOSED` */
  checkOpen(): void;
}

/** A lease, or the deadline of a running job or of a lock, as the advance has most recently seen it. */
interface Expiry {
  readonly dueMs: number;
  /** The `nowMs` by which it ends. Null once it was renewed, which shows that its holder is still running. */
  readonly endsByMs: number | null;
}

/** One call of `advanceTime`. */
export class TimeAdvance {
  readonly #cluster: AdvancedCluster;
  readonly #maxWaitMs: number;
  #expiries = new Map<string, Expiry>();

  /** @param maxWaitMs the real time for which the advance waits for each handler */
  constructor(cluster: AdvancedCluster, maxWaitMs: number) {
    this.#cluster = cluster;
    this.#maxWaitMs = maxWaitMs;
  }

  /** @throws ConclaveError `CLOSED`, `TIMEOUT` */
  async run(ms: number): Promise<void> {
    const { clock, hasOwnSecrets } = this.#cluster;
    const lastStepsMs = hasOwnSecrets ? EXPIRY_STEPS_MS : EXTRA_MS;
    clock.pause();
    try {
      const endMs = clock.timeMs() + ms + EXTRA_MS;
      for (await this.#waitUntilIdle(); clock.timeMs() < endMs; await this.#waitUntilIdle()) {
        const leftMs = endMs - clock.timeMs();
        const maxMs = Math.min(leftMs, clock.untilCronJobMs);
        const skipMs = Math.min(this.#getSkippableMs(), leftMs - lastStepsMs, maxMs);
        if (skipMs > 2 * MIN_SKIP_MS) clock.skip(skipMs);
        else clock.step(maxMs);
        clock.runCronJobs();
      }
    } finally {
      clock.resume();
    }
  }

  /**
   * Waits until no message is in flight and no handler runs. While a handler runs, the time passes at its real speed.
   */
  async #waitUntilIdle(): Promise<void> {
    const { clock, checkOpen } = this.#cluster;
    const startMs = standardClock.nowMs();
    /** The real time at which the wait for each handler has begun. */
    const waits = new Map<object, number>();
    for (;;) {
      await yieldToIo(standardClock);
      checkOpen();
      const realMs = standardClock.nowMs();
      if (!clock.isBusy) {
        for (const handler of clock.handlers) {
          if (!waits.has(handler)) waits.set(handler, realMs);
          if (realMs - (waits.get(handler) ?? realMs) < this.#maxWaitMs) continue;
          clock.handlers.delete(handler);
          const text = `advanceTime has stopped waiting for a job or a method of an actor after ${this.#maxWaitMs} ms.`;
          warn("slow-handler", text, SLOW_HANDLER);
        }
        if (clock.handlers.size === 0) return;
        await sleep(standardClock, 1);
        clock.step(standardClock.nowMs() - realMs);
      }
      if (realMs - startMs > MAX_BUSY_MS + this.#maxWaitMs) throw new ConclaveError("TIMEOUT", NEVER_IDLE);
    }
  }

  /**
   * Returns the time until the next timer of a state machine, or 0 if the cluster might be about to detect a failure.
   */
  #getSkippableMs(): number {
    const { clock, getFaultMs, findState } = this.#cluster;
    if (clock.nowMs() < getFaultMs() + RECOVERY_MS) return 0;
    const found = findState();
    if (found === null) return Number.POSITIVE_INFINITY;
    const { deadlines } = found.replicated;
    // Without a leader nothing fires, but the holders still notice that their leases end.
    const lastEndMs = this.#watchExpiries(deadlines, found.isLeader);
    if (lastEndMs !== null && (found.isLeader || clock.nowMs() <= lastEndMs)) return 0;
    if (!found.isLeader) return Number.POSITIVE_INFINITY;
    const timer = deadlines.findFirst(["timer", "time-of-day"]);
    if (timer === undefined) return Number.POSITIVE_INFINITY;
    return deadlines.time.timeMs + deadlines.dueInMs(timer.kind, timer.id) + 1 - clock.timeMs();
  }

  /**
   * Returns the `nowMs` by which every `Expiry` has ended that was not renewed during this advance. Returns null if all
   * were renewed.
   */
  #watchExpiries(deadlines: ReplicatedState["deadlines"], hasLeader: boolean): number | null {
    const { uptimeMs } = deadlines.time;
    const before = this.#expiries;
    this.#expiries = new Map();
    let lastEndMs: number | null = null;
    for (const { id, dueMs } of [...deadlines.list("lease"), ...deadlines.list("monotonic")]) {
      // Ignores a lease that a client renews. Otherwise the time would pass in steps until the next renewal, which is
      // 12 minutes away for a lease of an hour.
      if (hasLeader && this.#cluster.isRenewed(id)) continue;
      let expiry = before.get(id);
      if (expiry?.dueMs !== dueMs) {
        // After an expiry, the same id belongs to the next attempt of a job.
        const isRenewed = expiry !== undefined && expiry.dueMs >= uptimeMs;
        expiry = { dueMs, endsByMs: isRenewed ? null : this.#cluster.clock.nowMs() + dueMs - uptimeMs };
      }
      this.#expiries.set(id, expiry);
      if (expiry.endsByMs !== null) lastEndMs = Math.max(lastEndMs ?? 0, expiry.endsByMs);
    }
    return lastEndMs;
  }
}

/**
 * Lets a node count a skip, which it sees as a jump of the time of day between two entries. This depends only on the
 * log, so all nodes agree, even after a restart.
 *
 * @param last the time at the previous log entry
 */
export function countSkip(deadlines: Deadlines, last: ClusterTime): void {
  const { time } = deadlines;
  const skippedMs = time.timeMs - last.timeMs - (time.elapsedMs - last.elapsedMs);
  if (last.timeMs === 0 || skippedMs <= MIN_SKIP_MS) return;
  deadlines.time = { ...time, elapsedMs: time.elapsedMs + skippedMs };
}
