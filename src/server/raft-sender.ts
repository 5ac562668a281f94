/**
 * Sends the messages of the Raft core. Votes and acknowledgements wait until the writes on which they depend are
 * durable.
 */

import type { Message, OutgoingMessage } from "../raft/index.ts";
import { encodeMessage } from "../transport/protocol/raft-codec.ts";
import type { NodeContext } from "./context.ts";
import type { RoundTrips } from "./monitoring/round-trips.ts";
import type { ProvisionalRenewals } from "./requests/provisional-renewals.ts";

interface EncodedMessage {
  readonly message: Message;
  readonly packed: Uint8Array;
}

export class RaftSender {
  readonly #context: NodeContext;
  readonly #roundTrips: Pick<RoundTrips, "handleSent">;
  readonly #provisional: Pick<ProvisionalRenewals, "position">;
  /** The messages that wait, each with the `seq` of the write that has to be durable first. */
  readonly #held: { readonly seq: number; readonly messages: readonly OutgoingMessage[] }[] = [];
  #durableSeq = 0;

  constructor(
    context: NodeContext,
    roundTrips: Pick<RoundTrips, "handleSent">,
    provisional: Pick<ProvisionalRenewals, "position">,
  ) {
    this.#provisional = provisional;
    this.#context = context;
    this.#roundTrips = roundTrips;
  }

  /** Sends messages at once. An AppendEntries that is the same for several followers is encoded only once. */
  send(messages: readonly OutgoingMessage[]): void {
    const { peers, recorder } = this.#context;
    const appends: EncodedMessage[] = [];
    for (const { to, message } of messages) {
      const peer = peers.get(to);
      if (peer === null) continue;
      recorder.recordSent(to, message);
      if (message.type === "heartbeat") this.#roundTrips.handleSent(to, message);
      let encoded = appends.find((one) => isSameAppend(one.message, message));
      if (encoded === undefined) {
        encoded = { message, packed: encodeMessage(message) };
        if (message.type === "append-entries") appends.push(encoded);
      }
      const { packed } = encoded;
      const provisional = message.type === "request-vote-response" ? this.#provisional.position : null;
      peers.send(peer, provisional === null ? { type: "raft", packed } : { type: "vote", packed, provisional });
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
