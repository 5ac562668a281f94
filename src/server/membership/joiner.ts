/**
 * Asks the members to add this node to the cluster, or to correct its URL or incarnation, one member after the other until the
 * log contains the change.
 */

import { hasCode, messageOf } from "../../platform/errors.ts";
import { Backoff, isRetryable } from "../../platform/retry.ts";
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
  /** A node that was named as the leader is not asked at once: two nodes may name each other. */
  readonly #backoff: Backoff;
  /** A request is in progress, or the pause after it. */
  #isBusy = false;
  /** The reported events, as JSON. */
  readonly #reported = new Set<string>();

  constructor(context: NodeContext, membership: Pick<Membership, "hasToJoin" | "joinRequest">, addresses: Addresses) {
    this.#context = context;
    this.#membership = membership;
    this.#addresses = addresses;
    this.#backoff = new Backoff(context);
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
      if (this.#context.discovery === null) this.#pause(); // Discovery requests a maintenance when it has found one.
      return;
    }
    const { url, answer } = asked;
    this.#isBusy = true;
    this.#report({ type: "joining", through: url });
    answer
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

  /** Repeated attempts with the same result are reported once. */
  #report(event: NodeEvent): void {
    const text = JSON.stringify(event);
    if (this.#reported.has(text)) return;
    if (this.#reported.size >= MAX_REPORTED) this.#reported.clear(); // Other processes choose the reasons.
    this.#reported.add(text);
    this.#context.onEvent(event);
  }
}
