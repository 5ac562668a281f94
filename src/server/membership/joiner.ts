/**
 * Asks the cluster to add this node, or to correct its URL or incarnation. Tries one member after the other, until the
 * log contains the change.
 */

import { isRetryable, RetryBackoff } from "../../base/async/retry.ts";
import { hasCode, messageOf } from "../../base/errors.ts";
import { getRetryTimeouts } from "../../raft/index.ts";
import type { NodeContext } from "../context.ts";
import type { NodeEvent } from "../events.ts";
import type { Addresses } from "./addresses.ts";
import type { Membership } from "./membership.ts";

const TIMEOUT_MS = 5_000;
const MAX_REPORTED = 100;

export class Joiner {
  readonly #context: NodeContext;
  readonly #membership: Pick<Membership, "hasToJoin" | "joinRequest">;
  readonly #addresses: Addresses;
  /**
   * Delays the request after a redirect. Two nodes can each name the other as the leader, which would cause a busy
   * loop.
   */
  readonly #backoff: RetryBackoff;
  /** True during a request, and during the pause after it. */
  #isBusy = false;
  /** The events that were already emitted, as JSON, so that retries do not repeat them. */
  readonly #reported = new Set<string>();

  constructor(context: NodeContext, membership: Pick<Membership, "hasToJoin" | "joinRequest">, addresses: Addresses) {
    this.#context = context;
    this.#membership = membership;
    this.#addresses = addresses;
    this.#backoff = new RetryBackoff(context);
  }

  /** Asks the next node, unless a request is in progress or this node does not have to join. */
  run(): void {
    if (this.#isBusy || this.#context.state.isStopped) return;
    if (!this.#membership.hasToJoin) {
      this.#reported.clear();
      return;
    }
    const asked = this.#addresses.askLeader(
      { type: "join", ...this.#membership.joinRequest },
      { timeoutMs: TIMEOUT_MS },
    );
    if (asked === null) {
      // With discovery, no timer is needed: discovery requests maintenance, which calls `run`, when it finds a node.
      if (this.#context.discovery === null) this.#pause();
      return;
    }
    const { url, response } = asked;
    this.#isBusy = true;
    this.#report({ type: "joining", through: url });
    response
      .catch((error: unknown) => {
        if (this.#context.state.isStopped || hasCode(error, "NOT_LEADER")) return;
        if (hasCode(error, "DATA_TOO_NEW")) this.#context.fail(error);
        else if (!isRetryable(error) || hasCode(error, "DISK_FULL")) {
          this.#report({ type: "join-rejected", by: url, reason: messageOf(error) });
        }
      })
      .finally(() => this.#pause());
  }

  #pause(): void {
    if (this.#context.state.isStopped) return;
    const { timers, raft } = this.#context;
    const { isRedirected } = this.#addresses;
    if (isRedirected) this.#backoff.fail(null);
    else this.#backoff.reset();
    const delayMs = isRedirected ? this.#backoff.remainingMs : getRetryTimeouts(raft.config).maxMs;
    this.#isBusy = true;
    timers.setTimer(delayMs, () => {
      this.#isBusy = false;
      this.run();
    });
  }

  /** Emits an event, unless an earlier attempt has emitted the same event. */
  #report(event: NodeEvent): void {
    const text = JSON.stringify(event);
    if (this.#reported.has(text)) return;
    // Bounds the set, because the reasons in the events come from other processes.
    if (this.#reported.size >= MAX_REPORTED) this.#reported.clear();
    this.#reported.add(text);
    this.#context.onEvent(event);
  }
}
