/**
 * Soft state is state that a feature keeps in the memory of the leader, and not in the log: the subscriptions of topics,
 * for example. It ends with the leadership, and the clients create it again at the next leader.
 *
 * Each soft state is an actor beside the node, with its own mailbox and protocol. This file is all that the node and a
 * soft state know of each other.
 */

import type { Metric } from "../base/codec/prometheus.ts";
import type { Clock } from "../base/environment.ts";
import type { ConclaveError } from "../base/errors.ts";
import type { Limits } from "../base/limits.ts";
import type { ReplicatedState } from "../machine/index.ts";
import type { Revocation } from "../security/rights.ts";
import type { Behaviour, MailboxContext, Peer, Protocol } from "../transport/actor-system/index.ts";
import type { PendingRequests } from "./requests/pending-requests.ts";

/** The methods that the node calls. The machines can call further methods, see `ApplyContext.softStates`. */
export interface SoftState {
  /** Called in each turn of the node, after it has applied entries. */
  run?(): void;
  /** Called when the node has stepped down, or has failed. `error` is the response to requests that are still open. */
  handleStepDown(error: ConclaveError): void;
  /** Called when another node has connected. */
  handlePeer?(peer: Peer): void;
  /** Called when the node stops. Its links might close in the same tick. */
  handleStop?(): void;
  /** Called when a snapshot has replaced the replicated state. */
  handleRestore?(): void;
  handleRevocation?(revocation: Revocation): void;
  metrics?(): readonly Metric[];
}

/** The node as a soft state sees it. */
export interface SoftStateHost {
  readonly clock: Clock;
  /** Timers that are cancelled when the node stops. */
  readonly timers: Pick<Clock, "nowMs" | "setTimer">;
  readonly limits: Limits;
  /** The time after which long work has to yield, so that it does not delay heartbeats. */
  readonly maxTurnMs: number;
  readonly replicated: Pick<
    ReplicatedState,
    "appliedIndex" | "time" | "quota" | "quotaBytes" | "revocations" | "getTables"
  >;
  /** The limit on requests that stay open until something happens. Watches share it. */
  readonly openRequests: PendingRequests;
  /**
   * By the name of a soft state: the bytes that it has left here at the previous stop of the node. The entries that are
   * here after `handleStop` go to the next process with this node's data.
   */
  readonly handover: Map<string, Uint8Array>;
  /** Returns the term that the node leads; null if it does not lead, or has stopped. */
  getTerm(): number | null;
  /**
   * Describes the start of the term that the node leads. No leader of a term between `previousTerm` and this term has
   * committed an entry. `isTransfer` is true if the previous leader has requested the election.
   */
  getElection(): { readonly previousTerm: number; readonly isTransfer: boolean };
  /** Returns true if the node leads, and has committed an entry of its term. */
  hasCommitted(): boolean;
  /** Returns true if the node leads, or follows a leader. */
  knowsLeader(): boolean;
  /** Returns the other nodes that are connected. */
  getPeers(): readonly Peer[];
  /** Returns the index of the last entry in the log. */
  getLastIndex(): number;
  /** @throws ConclaveError `NOT_LEADER`, `BUSY`, `UNREACHABLE` unless the node leads, and can respond to clients */
  checkLeadership(): void;
  /** Requests a turn of the node, and so a call of `run`. */
  requestRun(): void;
  /** Starts the actor of a soft state. */
  spawn<M, A, I = never>(
    name: string,
    protocol: Protocol<M, A>,
    create: (actor: MailboxContext<I>) => SoftState & { readonly behaviour: Behaviour<M, A, I> },
  ): void;
}

/** Starts a soft state with `host.spawn`. */
export type StartSoftState = (host: SoftStateHost) => void;
