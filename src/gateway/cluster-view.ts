/**
 * The two things that a gateway has to know about the cluster: the revoked tokens, and a recent generation for the calls
 * of browsers. A gateway that can't read them can't serve.
 *
 * The leader announces each revocation before any later message. So the list stays current without polling, until the
 * leader or the connection to it changes.
 */

import { RetryBackoff } from "../base/async/retry.ts";
import type { Timer } from "../base/environment.ts";
import { OWN_REQUEST } from "../client/call.ts";
import type { GatewayContext } from "../features/client.ts";
import type { Subscription } from "../features/topics/client/listeners.ts";
import { subscribeToRevocations } from "../features/topics/client/revocations.ts";
import { RevokedIds } from "../security/revoked-ids.ts";
import type { Revocation } from "../security/rights.ts";

/** Browsers wait this long for the cluster, which covers an election. Then another server might serve them better. */
const LOST_AFTER_MS = 5_000;
/** Connected browsers wait longer for a shared node, because during a slow takeover no server can serve them. */
const TAKEOVER_MS = 20_000;
/** An older generation is read again, so that a browser can repeat its calls for more than a minute. */
const MAX_AGE_MS = 10_000;

export interface ClusterListener {
  onRevoked(): void;
  onCurrent(): void;
  /** Called after each `LOST_AFTER_MS` in which the list was not current, until `canBrowsersWait` is false. */
  onLost(canBrowsersWait: boolean): void;
}

export class ClusterView {
  /** Whether the list has all revocations that precede the messages that this process has received. */
  isCurrent = false;
  /** Whether the list has not been current for `LOST_AFTER_MS`. */
  isLost = false;
  /** See `CallAttempt.sinceMs`. */
  sinceMs = 0;
  readonly #context: GatewayContext;
  readonly #listener: ClusterListener;
  readonly #signal: AbortSignal;
  readonly #revoked: RevokedIds;
  #lastIndex = 0;
  #readAtMs = Number.NEGATIVE_INFINITY;
  #subscription: Subscription | null = null;
  /** The number of times that announcements might have been missed. */
  #gaps = 0;
  #lostTimer: Timer | null = null;
  /** Resolves after the next read that begins. */
  #next: PromiseWithResolvers<void> | null = null;
  #isReading = false;

  /** @param signal aborted when the gateway closes */
  constructor(context: GatewayContext, listener: ClusterListener, signal: AbortSignal) {
    this.#context = context;
    this.#listener = listener;
    this.#signal = signal;
    this.#revoked = new RevokedIds(() => context.environment.clock.timeMs());
    this.#handleGap();
    const stopListening = context.client.on("leader", () => this.#handleGap());
    signal.addEventListener("abort", () => {
      stopListening();
      this.isCurrent = false;
      this.#lostTimer?.cancel();
      void this.#subscription?.close();
    });
  }

  isRevoked(secretIds: readonly string[]): boolean {
    return secretIds.some((id) => this.#revoked.has(id));
  }

  /**
   * Resolves when the list has all revocations that precede this call. Calls resolve in their order, and share one
   * query. Never rejects.
   */
  refresh(): Promise<void> {
    this.#next ??= Promise.withResolvers<void>();
    const { promise } = this.#next;
    if (!this.#isReading) void this.#readAll();
    return promise;
  }

  /** Like `refresh`, but returns null if the view is current and recent. */
  refreshIfOld(): Promise<void> | null {
    const isRecent = this.#context.environment.clock.nowMs() - this.#readAtMs < MAX_AGE_MS;
    return this.isCurrent && isRecent ? null : this.refresh();
  }

  #handleGap(): void {
    if (this.#signal.aborted) return;
    this.#gaps++;
    this.isCurrent = false;
    if (this.#lostTimer === null) this.#setLostTimer(LOST_AFTER_MS);
    void this.refresh();
  }

  /** @param waitedMs the time since the gap at which the timer fires */
  #setLostTimer(waitedMs: number): void {
    this.#lostTimer = this.#context.environment.clock.setTimer(LOST_AFTER_MS, () => {
      const canBrowsersWait = waitedMs < TAKEOVER_MS && this.#context.hasSharedNode();
      if (canBrowsersWait) this.#setLostTimer(waitedMs + LOST_AFTER_MS);
      this.isLost = true;
      this.#listener.onLost(canBrowsersWait);
    });
  }

  async #readAll(): Promise<void> {
    this.#isReading = true;
    const backoff = new RetryBackoff(this.#context.environment);
    while (this.#next !== null && !this.#signal.aborted) {
      const waiting = this.#next;
      this.#next = null;
      while (!this.#signal.aborted) {
        try {
          await this.#read();
          waiting.resolve();
          break;
        } catch (error) {
          this.#handleGap();
          await backoff.wait(error, this.#signal);
        }
      }
    }
    this.#isReading = false;
  }

  async #read(): Promise<void> {
    const { environment, client, machine } = this.#context;
    const gaps = this.#gaps;
    const startMs = environment.clock.nowMs();
    const options = { ...OWN_REQUEST, signal: this.#signal };
    if (!this.isCurrent) {
      // Subscribing again proves that the current leader has the subscription before the list is read.
      const before = this.#subscription;
      const add = (revocation: Revocation): void => this.#add([revocation]);
      const onGap = (): void => this.#handleGap();
      this.#subscription = await subscribeToRevocations(client.messenger, add, { ...options, onGap });
      void before?.close();
    }
    const readRevocations = async (): Promise<void> => {
      const { revocations, more } = await machine().revocations({ afterIndex: this.#lastIndex }, options);
      this.#lastIndex = revocations.at(-1)?.index ?? this.#lastIndex;
      this.#add(revocations);
      if (more) await readRevocations();
    };
    [this.sinceMs] = await Promise.all([machine().generation(undefined, options), readRevocations()]);
    this.#readAtMs = startMs;
    if (this.isCurrent || gaps !== this.#gaps || this.#signal.aborted) return;
    this.#lostTimer?.cancel();
    Object.assign(this, { isCurrent: true, isLost: false });
    this.#lostTimer = null;
    this.#listener.onCurrent();
  }

  #add(revocations: readonly Revocation[]): void {
    for (const revocation of revocations) this.#revoked.add(revocation);
    if (revocations.length > 0) this.#listener.onRevoked();
  }
}
