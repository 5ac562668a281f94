/** A member that the test controls. It exchanges Raft messages with the real node n1, and has no log. */

import { logIndex, type Message } from "../../src/raft/index.ts";
import type { ActorRef, ActorSystem } from "../../src/transport/actor-system/index.ts";
import type { NodeMessage, NodeResponse } from "../../src/transport/protocol/node.ts";
import { NODE_ACTOR, nodeProtocol } from "../../src/transport/protocol/node.ts";
import { decodeMessage, encodeMessage } from "../../src/transport/protocol/raft-codec.ts";
import { Events } from "../support/network.ts";
import type { Nodes } from "../support/nodes.ts";

export class FakeMember {
  /** Whether it grants votes. */
  grantsVotes = true;
  /** Whether it acknowledges entries. */
  acceptsEntries = true;
  respondsToHeartbeats = true;
  readonly received = new Events<Message>();
  readonly system: ActorSystem;
  readonly n1: ActorRef<NodeMessage, NodeResponse>;

  constructor(cluster: Nodes, id: string) {
    this.system = cluster.system({ name: id, url: cluster.urlOf(id), incarnation: `incarnation of ${id}` });
    this.n1 = cluster.ref(this.system, "n1");
    this.system.spawn(NODE_ACTOR, nodeProtocol, (context) => {
      context.keepLink(cluster.urlOf("n1"));
      return (batch) => {
        for (const delivery of batch) {
          if (delivery.type === "link" && delivery.up) this.n1.tell({ type: "recognized" });
          if (delivery.type !== "message" || delivery.message.type !== "raft") continue;
          const message = decodeMessage(delivery.message.packed);
          const response = this.#responseTo(message);
          if (response !== null) this.send(response);
          this.received.add(message);
        }
      };
    });
  }

  send(message: Message): void {
    this.n1.tell({ type: "raft", packed: encodeMessage(message) });
  }

  #responseTo(message: Message): Message | null {
    const { term } = message;
    switch (message.type) {
      case "request-vote":
        return this.grantsVotes
          ? { type: "request-vote-response", term, isPreVote: message.isPreVote, rejection: null }
          : null;
      case "append-entries": {
        const matchIndex = logIndex(message.prevLogIndex + message.entries.length);
        return this.acceptsEntries ? { type: "append-entries-accepted", term, matchIndex } : null;
      }
      case "heartbeat":
        return this.respondsToHeartbeats ? { type: "heartbeat-response", term, round: message.round } : null;
      default:
        return null;
    }
  }
}
