/**
 * Asks the members to add this node to the cluster, or to correct its URL or incarnation, one member after the other until the
 * log contains the change.
 */

import { hasCode, messageOf } from "../../platform/errors.ts";
import { Backoff, isRetryable } from "../../platform/retry.ts";
import type { Timer } from "../../platform/runtime/environment.ts";
import { getRetryTimeouts } from "../../raft/index.ts";
import { leaderUrlIn } from "../../transport/protocol/leader.ts";
import { NODE_ACTOR, nodeProtocol } from "../../transport/protocol/node.ts";
import type { Announcer } from "../announcer.ts";
import { getLeaderView, type NodeContext } from "../context.ts";
import type { Discovery } from "../discovery/discovery.ts";
import type { NodeEvent } from "../events.ts";
import type { Membership } from "./membership.ts";

const TIMEOUT_MS = 5_000;
const MAX_REPORTED = 100;

type JoinerContext = Pick<
  NodeContext,
  "clock" | "random" | "url" | "joinUrls" | "raft" | "peers" | "actor" | "onEvent" | "fail"
>;

export class Joiner {
  readonly #context: JoinerContext;
  readonly #membership: Pick<Membership, "hasToJoin" | "joinRequest">;
  readonly #announcer: Pick<Announcer, "getKnownUrls">;
  readonly #discovery: Pick<Discovery, "joinUrls"> | null;
  /** A node that was named as the leader is not asked at once: two nodes may name each other. */
  readonly #backoff: Backoff;
  #timer: Timer | null = null;
  #isAsking = false;
  #attempts = 0;
  /** The URL of the leader, if the last node has named one. */
  #redirect: string | null = null;
  /** The reported events, as JSON. */
  readonly #reported = new Set<string>();
  #stopped = false;

  constructor(
    context: JoinerContext,
    membership: Pick<Membership, "hasToJoin" | "joinRequest">,
    announcer: Pick<Announcer, "getKnownUrls">,
    discovery: Pick<Discovery, "joinUrls"> | null = null,
  ) {
    this.#context = context;
    this.#membership = membership;
    this.#announcer = announcer;
    this.#discovery = discovery;
    this.#backoff = new Backoff(context);
  }

  /** Asks the next node, unless a request is in progress or this node does not have to join. */
  run(): void {
    if (this.#isAsking || this.#timer !== null) return;
    if (!this.#membership.hasToJoin) {
      this.#reported.clear();
      return;
    }
    const candidates = this.#getCandidates();
    const url = this.#redirect ?? candidates[this.#attempts++ % candidates.length];
    this.#redirect = null;
    if (url === undefined) {
      if (this.#discovery === null) this.#setTimer(); // Discovery requests a maintenance when it has found one.
      return;
    }
    this.#isAsking = true;
    this.#report({ type: "joining", through: url });
    this.#context.actor
      .ref(`${url}/${NODE_ACTOR}`, nodeProtocol)
      .ask({ type: "join", ...this.#membership.joinRequest }, { timeoutMs: TIMEOUT_MS })
      .catch((error: unknown) => {
        if (this.#stopped) return;
        if (hasCode(error, "NOT_LEADER")) {
          // The other node may not know yet that this one has stepped down.
          const leader = leaderUrlIn(error.details["view"]);
          this.#redirect = leader === this.#context.url ? null : leader;
        } else if (hasCode(error, "DATA_TOO_NEW")) this.#context.fail(error);
        else if (!isRetryable(error) || hasCode(error, "DISK_FULL")) {
          this.#report({ type: "join-rejected", by: url, reason: messageOf(error) });
        }
      })
      .finally(() => {
        this.#isAsking = false;
        this.#setTimer();
      });
  }

  stop(): void {
    this.#stopped = true;
    this.#timer?.cancel();
  }

  /** The leader first. After a long absence, all members that this node knows may be gone, but directories know others. */
  #getCandidates(): string[] {
    const { url, joinUrls, peers } = this.#context;
    const { leader } = getLeaderView(this.#context);
    const connected = peers.all.flatMap(({ hello }) => (hello.url === null ? [] : [hello.url]));
    const all = [
      ...(leader === null ? [] : [leader.url]),
      ...(this.#discovery?.joinUrls ?? joinUrls),
      ...connected,
      ...this.#announcer.getKnownUrls(),
    ];
    return all.filter((candidate) => candidate !== url);
  }

  #setTimer(): void {
    if (this.#stopped) return;
    const { clock, raft } = this.#context;
    if (this.#redirect === null) this.#backoff.reset();
    else this.#backoff.fail(null);
    const delayMs = this.#redirect === null ? getRetryTimeouts(raft.config).maxMs : this.#backoff.remainingMs;
    this.#timer = clock.setTimer(delayMs, () => {
      this.#timer = null;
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
