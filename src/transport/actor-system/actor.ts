/**
 * The types for implementing actors and sending messages to them. These are the internal actors of a process, such as
 * `node` and `directory`, and not the virtual actors of `features/actors`.
 */

import type { ConclaveError } from "../../base/errors.ts";
import type { Identity } from "../../security/rights.ts";
import type { Hello } from "../link/index.ts";
import type { Protocol } from "./protocol.ts";

/** Sends messages to an actor, in this process or in another one. */
export interface ActorRef<M, A> {
  /**
   * Sends a message without a response. Returns false if the message will certainly not arrive, because there is no
   * link, or a local mailbox is full.
   */
  tell(message: M): boolean;
  /**
   * Sends a message and waits for the response.
   *
   * @throws ConclaveError `TIMEOUT`, `ABORTED`, `UNREACHABLE`, `BUSY`, `CLOSED`, `TOO_LARGE`, `UNKNOWN_ACTOR`, or the
   * code with which the actor responds. For the first three codes, `details.isSent` is false if the message will
   * certainly never be handled
   */
  ask(message: M, options: AskOptions): Promise<A>;
}

/** Responds to an `ask`. Only the first call has an effect. */
export interface Responder<A> {
  ok(response: A): void;
  fail(error: ConclaveError): void;
}

export interface AskOptions {
  /**
   * How long the other process may be silent. It does not include a round trip of the link, and resets while the link
   * transfers data, because the request or its response might be among that data.
   */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  /** Receives the open request, so that the caller can abort it. That is much cheaper than a signal for each request. */
  readonly onOpen?: (request: { abort(): void }) => void;
}

/** The process at the other end of one link. After a reconnect, the same process is a new `Peer` object. */
export interface Peer {
  readonly hello: Hello;
  /** The URL that this side has dialed, otherwise the one that the process states; null if it does not listen. */
  readonly url: string | null;
  /** The rights of the process. */
  readonly identity: Identity;
  /** The IP address from which the process has connected; null if this side has connected. */
  readonly remoteAddress: string | null;
  /** How many bytes wait in this process to be sent over the link. It grows if the other side reads slowly. */
  readonly bufferedBytes: number;
  /** The most recent time at which a slow transfer of data over the link made progress, in either direction. */
  readonly transferMs: number;
  /** Sends a message that `encodeTell` has encoded. Returns false if it certainly does not arrive. */
  send(encoded: Uint8Array): boolean;
  /** An actor in that process, reached over this link only. */
  ref<M, A>(name: string, protocol: Protocol<M, A>): ActorRef<M, A>;
}

export interface MessageSender {
  /** The name of the sending actor; "" if the message was not sent by an actor. */
  readonly name: string;
  /** The process of the sender; null if it is this one. */
  readonly peer: Peer | null;
}

export type Delivery<M, A, I = never> =
  | {
      readonly type: "message";
      readonly message: M;
      readonly sender: MessageSender;
      readonly responder: Responder<A> | null;
    }
  /** A watched link was opened or lost. All messages received over the link are delivered before its loss. */
  | { readonly type: "link"; readonly up: boolean; readonly url: string | null; readonly peer: Peer }
  /** An event that the actor's own process has posted. */
  | { readonly type: "internal"; readonly event: I };

/**
 * Handles a batch of deliveries. If it throws, all unanswered `ask` messages in the batch fail with
 * `ACTOR_FAILED`.
 */
export type Behaviour<M, A, I = never> = (batch: readonly Delivery<M, A, I>[]) => void | Promise<void>;

export interface MailboxContext<I = never> {
  /** An actor by its address, `ws://host:port/name`. */
  ref<M, A>(address: string, protocol: Protocol<M, A>): ActorRef<M, A>;
  /**
   * Keeps a link to a process open, and delivers an event each time the link opens or is lost. Returns a function that
   * stops this.
   */
  keepLink(url: string): () => void;
  /** Delivers an event when the link to this peer is lost, or at once if it is already lost. */
  watch(peer: Peer): void;
  /** Delivers an event to this actor itself. */
  post(event: I): void;
}
