/** Keeps a link to one address: connects, and after each loss connects again with exponential back-off. */

import type { Environment, Timer } from "../../base/environment.ts";
import { CloseCode, type Closing, isRejection, reasonOf } from "./close.ts";
import { Link, type LinkOwner } from "./link.ts";

export interface RedialDelays {
  /** The longest delay after the first failure. It doubles with each further failure, up to `longestMs`. */
  readonly firstMs: number;
  readonly longestMs: number;
  /** The longest delay after a process of another cluster has responded. Default: as after any other rejection. */
  readonly wrongClusterMs?: number;
}

export const DEFAULT_BACKOFF: RedialDelays = { firstMs: 20, longestMs: 1_000 };

/** The delay after a rejection. It is long, because a rejection lasts until an operator has changed something. */
const REJECTED_MS = 5_000;

/** Chooses the URLs that a client dials to reach a node. Any URL but the node's own leads to a relay (`relay.ts`). */
export interface Routes {
  getFirst(url: string): string;
  /** Returns a relay to try if the node's own URL does not respond; null if no relay is worth trying now. */
  findFallback(url: string): string | null;
}

/**
 * If the node's host has not accepted the connection after this time, a relay is dialed too, and the first link that
 * opens is kept (as in RFC 8305, section 5). A private address often does not respond at all.
 */
const FALLBACK_MS = 250;
/**
 * No relay is dialed for this time after the loss of a direct link. The node has probably ended, and the handshakes of
 * all its clients would slow down the nodes that elect its successor.
 */
const NO_FALLBACK_MS = 1_000;

export class Dialer {
  readonly #environment: Pick<Environment, "clock" | "random" | "network">;
  readonly #owner: LinkOwner;
  readonly #url: string;
  readonly #backoff: RedialDelays;
  /** Decides after a loss whether to connect again. */
  readonly #isWanted: () => boolean;
  readonly #routes: Routes | undefined;
  #failures = 0;
  #timer: Timer | null = null;
  /** The open link, or the links of the current attempt, each with the URL that was dialed. */
  readonly #links = new Map<Link, string>();
  /** The failure of the first of the current attempt's two links. */
  #failure: Closing | null = null;
  /** Not null while the current attempt might still dial a relay. */
  #fallbackTimer: Timer | null = null;
  #directLostMs = Number.NEGATIVE_INFINITY;
  #dialedMs = 0;
  #isStopped = false;

  constructor(
    environment: Pick<Environment, "clock" | "random" | "network">,
    owner: LinkOwner,
    url: string,
    backoff: RedialDelays,
    isWanted: () => boolean,
    routes?: Routes,
  ) {
    this.#environment = environment;
    this.#owner = owner;
    this.#url = url;
    this.#backoff = backoff;
    this.#isWanted = isWanted;
    this.#routes = routes;
  }

  get link(): Link | null {
    const [first = null] = this.#links.keys();
    return first;
  }

  /** True from the start of an attempt to connect until the other side has introduced itself (`Link.remote`). */
  get isDialing(): boolean {
    return this.link?.remote === null;
  }

  /** The time that has passed since the most recent attempt to connect started. */
  get attemptAgeMs(): number {
    return this.#environment.clock.nowMs() - this.#dialedMs;
  }

  /** Connects now, unless there is a link or one is being made. */
  dial(): void {
    if (this.#isStopped || this.#links.size > 0) return;
    this.pause();
    this.#dialedMs = this.#environment.clock.nowMs();
    this.#failure = null;
    const first = this.#routes?.getFirst(this.#url) ?? this.#url;
    this.#dialUrl(first);
    if (this.#routes !== undefined && first === this.#url) this.#scheduleFallback();
  }

  /** Stops trying until `dial` is called again, because another link serves the same purpose. */
  pause(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  stop(code: number, reason: string): void {
    this.#isStopped = true;
    this.pause();
    this.#cancelFallback();
    for (const link of this.#links.keys()) link.close(code, reason);
  }

  /**
   * Connects again after a delay, if a link is still wanted. The delay is random, so that the clients of a server do
   * not all reconnect at once.
   */
  retry(closing: Closing | null = null): void {
    if (this.#isStopped || this.#timer !== null || this.#links.size > 0 || !this.#isWanted()) return;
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

  #dialUrl(url: string): void {
    const { hello } = this.#owner;
    const owner: LinkOwner = {
      ...this.#owner,
      hello: url === this.#url ? hello : { ...hello, target: this.#url },
      onOpen: (link) => this.#handleOpen(link),
      onClose: (link, closing) => this.#handleClose(link, closing),
    };
    this.#links.set(Link.dial(owner, this.#environment.network, url), url);
  }

  #scheduleFallback(): void {
    this.#fallbackTimer = this.#environment.clock.setTimer(FALLBACK_MS, () => {
      if (!this.link?.isConnected && !this.#dialFallback()) this.#scheduleFallback();
    });
  }

  #cancelFallback(): void {
    this.#fallbackTimer?.cancel();
    this.#fallbackTimer = null;
  }

  /** Returns true if it has dialed a relay. Each attempt dials at most one. */
  #dialFallback(): boolean {
    if (this.#fallbackTimer === null) return false;
    if (this.#environment.clock.nowMs() < this.#directLostMs + NO_FALLBACK_MS) return false;
    const relay = this.#routes?.findFallback(this.#url) ?? null;
    if (relay === null) return false;
    this.#cancelFallback();
    this.#dialUrl(relay);
    return true;
  }

  #handleOpen(link: Link): void {
    this.#failures = 0;
    this.#cancelFallback();
    for (const other of this.#links.keys()) {
      if (other === link) continue;
      this.#links.delete(other);
      other.close(CloseCode.normal, "another link was faster");
    }
    this.#owner.onOpen(link);
  }

  /** Reports the loss of the open link, or the failure of a whole attempt. */
  #handleClose(link: Link, given: Closing): void {
    const dialed = this.#links.get(link);
    if (dialed === undefined) return;
    this.#links.delete(link);
    let closing = given;
    if (link.remote === null) {
      closing = joinFailures(this.#failure, dialed === this.#url ? given : throughRelay(dialed, given));
      this.#failure = closing;
      if (this.#links.size > 0 || this.#dialFallback()) return;
    } else if (dialed === this.#url) this.#directLostMs = this.#environment.clock.nowMs();
    this.#cancelFallback();
    this.#owner.onClose(link, closing);
    this.retry(closing);
  }
}

/** Names the relay in the reason. An expired secret is the same on every route, and its reason must not change. */
const throughRelay = (relay: string, closing: Closing): Closing =>
  closing.code === CloseCode.secretExpired ? closing : { ...closing, reason: `through ${relay}: ${reasonOf(closing)}` };

/** Returns one failure for both links of an attempt. A rejection wins, because it says more than a broken link. */
function joinFailures(first: Closing | null, second: Closing): Closing {
  if (first === null) return second;
  const expiry = [first, second].find(({ code }) => code === CloseCode.secretExpired);
  return expiry ?? { ...(isRejection(first) ? first : second), reason: `${reasonOf(first)}, and ${reasonOf(second)}` };
}
