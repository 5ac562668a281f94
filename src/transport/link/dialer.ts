/** Keeps a link to one address: connects, and after each loss connects again with exponential back-off. */

import type { Environment, Timer } from "../../platform/runtime/environment.ts";
import { CloseCode, type Closing, isRejection } from "./close.ts";
import { Link, type LinkOwner } from "./link.ts";

export interface RedialDelays {
  /** The longest delay after the first failure. It doubles with each further failure, up to `longestMs`. */
  readonly firstMs: number;
  readonly longestMs: number;
  /** The longest delay after a process of another cluster has answered. Default: as after any other rejection. */
  readonly wrongClusterMs?: number;
}

export const DEFAULT_BACKOFF: RedialDelays = { firstMs: 20, longestMs: 1_000 };

/** The delay after a rejection. It is long, because a rejection lasts until an operator has changed something. */
const REJECTED_MS = 5_000;

export class Dialer {
  readonly #environment: Pick<Environment, "clock" | "random" | "network">;
  readonly #owner: LinkOwner;
  readonly #url: string;
  readonly #backoff: RedialDelays;
  /** Decides after a loss whether to connect again. */
  readonly #isWanted: () => boolean;
  #failures = 0;
  #timer: Timer | null = null;
  #link: Link | null = null;
  #dialedMs = 0;
  #isStopped = false;

  constructor(
    environment: Pick<Environment, "clock" | "random" | "network">,
    owner: LinkOwner,
    url: string,
    backoff: RedialDelays,
    isWanted: () => boolean,
  ) {
    this.#environment = environment;
    this.#isWanted = isWanted;
    this.#url = url;
    this.#backoff = backoff;
    this.#owner = {
      ...owner,
      onOpen: (link) => {
        this.#failures = 0;
        owner.onOpen(link);
      },
      onClose: (link, closing) => {
        if (this.#link === link) this.#link = null;
        owner.onClose(link, closing);
        this.retry(closing);
      },
    };
  }

  get link(): Link | null {
    return this.#link;
  }

  /** True from the start of an attempt to connect until the other side has introduced itself (`Link.remote`). */
  get isDialing(): boolean {
    return this.#link !== null && this.#link.remote === null;
  }

  /** The time that has passed since the most recent attempt to connect started. */
  get attemptAgeMs(): number {
    return this.#environment.clock.nowMs() - this.#dialedMs;
  }

  /** Connects now, unless there is a link or one is being made. */
  dial(): void {
    if (this.#isStopped || this.#link !== null) return;
    this.pause();
    this.#dialedMs = this.#environment.clock.nowMs();
    this.#link = Link.dial(this.#owner, this.#environment.network, this.#url);
  }

  /** Stops trying until `dial` is called again, because another link serves the same purpose. */
  pause(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  stop(code: number, reason: string): void {
    this.#isStopped = true;
    this.pause();
    this.#link?.close(code, reason);
  }

  /**
   * Connects again after a delay, if a link is still wanted. The delay is random, so that the clients of a server do
   * not all reconnect at once.
   */
  retry(closing: Closing | null = null): void {
    if (this.#isStopped || this.#timer !== null || this.#link !== null || !this.#isWanted()) return;
    const { firstMs, longestMs, wrongClusterMs = REJECTED_MS } = this.#backoff;
    const rejectedMs = closing?.code === CloseCode.wrongCluster ? wrongClusterMs : REJECTED_MS;
    const delayMaxMs =
      closing !== null && isRejection(closing) ? rejectedMs : Math.min(longestMs, firstMs * 2 ** this.#failures);
    this.#failures = Math.min(this.#failures + 1, 30);
    const delayMs = delayMaxMs * (0.5 + this.#environment.random.next() / 2);
    this.#timer = this.#environment.clock.setTimer(delayMs, () => {
      this.#timer = null;
      this.dial();
    });
  }
}
