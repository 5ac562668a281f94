/**
 * The revoked secrets, as an executor knows them. An executor is a process that runs actors. A call can wait for
 * minutes after the leader has checked its secret. So the executor checks the secret again before the method starts,
 * and before each item of a stream.
 *
 * The executor asks the cluster, because a notification could be lost. A secret can still be revoked just after the
 * response, so the machine also checks each save.
 */

import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { RevokedIds } from "../../../security/revoked-ids.ts";
import type { ActorAccess, ActorCall } from "../messages.ts";

export interface RevocationsOptions extends ActorAccess {
  /** The executor's lease. Releasing it stops all actors of the executor. */
  readonly lease: { readonly signal: AbortSignal; release(): Promise<void> };
}

/** All methods that start within this time share one query. */
const VALID_MS = 10;

export class Revocations {
  readonly #options: RevocationsOptions;
  readonly #ids: RevokedIds;
  /** The log index of the newest revocation that was read. Unlike a position in the list, it survives removals. */
  #lastIndex = 0;
  readonly #waited = new WeakSet<ActorCall>();
  #readAtMs = Number.NEGATIVE_INFINITY;
  #reading: Promise<void> | null = null;

  constructor(options: RevocationsOptions) {
    this.#options = options;
    this.#ids = new RevokedIds(() => options.environment.clock.timeMs());
  }

  /**
   * Returns null if the list is fresh enough for `check`. Otherwise returns a promise, after which this function has to
   * be called again. A call waits for only one query, because on a busy executor each response could be outdated before
   * the call has its turn.
   */
  wait(call: ActorCall): Promise<void> | null {
    const reading = this.refresh(call);
    if (reading === null || this.#waited.has(call)) return null;
    this.#waited.add(call);
    return reading;
  }

  /** Returns false if the secret of a call is revoked. The next item of its stream has to `wait` again. */
  check(call: ActorCall): boolean {
    this.#waited.delete(call);
    return !call.secretIds.some((id) => this.#ids.has(id));
  }

  /**
   * Reads the revoked secrets from the cluster. Returns null instead if the secret of the call was checked a moment
   * ago.
   */
  refresh({ secretIds, user, receivedAtMs }: ActorCall): Promise<void> | null {
    if (secretIds.length === 0) return null;
    // For a trusted caller, whose `user` is null, the leader's check on arrival counts too, so that a call that
    // starts at once needs no query.
    const checkedAtMs = user === null ? Math.max(this.#readAtMs, receivedAtMs) : this.#readAtMs;
    if (this.#options.environment.clock.nowMs() - checkedAtMs < VALID_MS) return null;
    this.#reading ??= this.#read();
    return this.#reading;
  }

  async #read(): Promise<void> {
    const { environment, lease, machine } = this.#options;
    const { signal } = lease;
    const readPage = () => machine().revocations({ afterIndex: this.#lastIndex }, { signal });
    try {
      for (let hasMore = true; hasMore;) {
        const { revocations, more } = await retryUntilAvailable(environment, readPage, signal);
        for (const revocation of revocations) this.#ids.add(revocation);
        this.#lastIndex = revocations.at(-1)?.index ?? this.#lastIndex;
        hasMore = more;
      }
    } catch {
      await lease.release();
    }
    this.#readAtMs = environment.clock.nowMs();
    this.#reading = null;
  }
}
