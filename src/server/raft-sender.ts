/**
 * Sends the messages of the Raft core. Votes and acknowledgements wait until the writes on which they depend are
 * durable.
 */

import type { Message, OutgoingMessage } from "../raft/index.ts";
import type { Peer } from "../transport/mailbox/index.ts";
import { encodeMessage } from "../transport/protocol/raft-codec.ts";
import type { NodeContext } from "./context.ts";
import type { RoundTrips } from "./monitoring/round-trips.ts";

interface EncodedMessage {
  readonly message: Message;
  readonly packed: Uint8Array;
}

export class RaftSender {
  readonly #context: NodeContext;
  readonly #roundTrips: Pick<RoundTrips, "handleSent">;
  /** The messages that wait, each with the `seq` of the write that has to be durable first. */
  readonly #held: { readonly seq: number; readonly messages: readonly OutgoingMessage[] }[] = [];
  #durableSeq = 0;

  constructor(context: NodeContext, roundTrips: Pick<RoundTrips, "handleSent">) {
    this.#context = context;
    this.#roundTrips = roundTrips;
  }

  /** Sends messages at once. An AppendEntries that is the same for several followers is encoded only once. */
  send(messages: readonly OutgoingMessage[]): void {
    const { peers, recorder } = this.#context;
    const appends: EncodedMessage[] = [];
    for (const { to, message } of messages) {
      const peer = peers.get(to);
      if (peer === null || this.#isClogged(peer, message)) continue;
      recorder.recordSent(to, message);
      if (message.type === "heartbeat") this.#roundTrips.handleSent(to, message);
      let encoded = appends.find((one) => isSameAppend(one.message, message));
      if (encoded === undefined) {
        encoded = { message, packed: encodeMessage(message) };
        if (message.type === "append-entries") appends.push(encoded);
      }
      peers.send(peer, { type: "raft", packed: encoded.packed });
    }
  }

  /** Sends messages as soon as all writes so far are durable. */
  sendAfterPersist(messages: readonly OutgoingMessage[]): void {
    this.#held.push({ seq: this.#context.raft.persistSeq, messages });
    this.handlePersisted(this.#durableSeq);
  }

  /** All writes up to number `seq` are durable. */
  handlePersisted(seq: number): void {
    this.#durableSeq = Math.max(this.#durableSeq, seq);
    while ((this.#held[0]?.seq ?? Number.POSITIVE_INFINITY) <= this.#durableSeq) {
      this.#release(this.#held.shift()?.messages ?? []);
    }
  }

  #release(messages: readonly OutgoingMessage[]): void {
    const { raft, submit } = this.#context;
    const others: OutgoingMessage[] = [];
    for (const outgoing of messages) {
      if (outgoing.to !== raft.config.id) others.push(outgoing);
      else submit({ type: "message", from: outgoing.to, message: outgoing.message });
    }
    this.send(others);
  }

  /**
   * Whether an AppendEntries is dropped because the send buffer of the link is full. The core repeats entries that are
   * not acknowledged in time. If a follower reads slowly, these repetitions would fill the buffer until the link
   * breaks. Dropping is safe, because the core repeats the entries again later.
   */
  #isClogged(peer: Peer, message: Message): boolean {
    const { maxAppendBytesInFlight } = this.#context.raft.config;
    return message.type === "append-entries" && peer.bufferedBytes >= 2 * maxAppendBytesInFlight;
  }
}

/**
 * Whether two messages are the same AppendEntries. Compares entries by identity, so entries that were read from the
 * disk never match, and are encoded again.
 */
function isSameAppend(a: Message, b: Message): boolean {
  if (a.type !== "append-entries" || b.type !== "append-entries") return false;
  return (
    a.term === b.term &&
    a.prevLogIndex === b.prevLogIndex &&
    a.prevLogTerm === b.prevLogTerm &&
    a.leaderCommit === b.leaderCommit &&
    a.entries.length === b.entries.length &&
    a.entries.every((entry, i) => entry === b.entries[i])
  );
}
