/**
 * A program for `stall.test.ts`: a process in which n2 leads and n3 exists. Neither has a log. n2 starts to lead when the standard
 * input has data. The program prints a line for each response of n1 to its leader.
 *
 *     node remote-leader.ts CLUSTER URL-OF-N1 URL-OF-N2 URL-OF-N3 BYTES
 */

import { realEnvironment } from "../../src/os/real-environment.ts";
import { type Entry, EntryKind, logIndex, type Message, term } from "../../src/raft/index.ts";
import { ActorSystem, type Peer } from "../../src/transport/actor-system/index.ts";
import { NODE_ACTOR, nodeProtocol } from "../../src/transport/protocol/node.ts";
import { decodeMessage, encodeMessage } from "../../src/transport/protocol/raft-codec.ts";

const HEARTBEAT_MS = 50;
/** Later than any term that n1 may have started. */
const TERM = term(1_000);
/** The most that a link sends in one message. */
const MESSAGE_BYTES = 8 * 1024 * 1024 - 64 * 1024;
/** With more than this in the send buffer, the link would break. */
const MAX_BUFFERED_BYTES = 32 * 1024 * 1024;

const [cluster = "", n1 = "", n2 = "", n3 = "", bytes = "0"] = process.argv.slice(2);

/** Starts a member that n1 accepts. Returns a function that sends messages to n1. */
function startMember(name: string, url: string, onMessage: (message: Message) => void): (message: Message) => void {
  const incarnation = `incarnation of ${name}`;
  const system = new ActorSystem({ environment: realEnvironment, cluster, name, url, incarnation });
  let peer: Peer | null = null;
  const node = system.ref(`${n1}/${NODE_ACTOR}`, nodeProtocol);
  system.spawn(NODE_ACTOR, nodeProtocol, (context) => {
    context.keepLink(n1);
    return (batch) => {
      for (const delivery of batch) {
        if (delivery.type === "link" && delivery.up) {
          peer = delivery.peer;
          node.tell({ type: "recognized" });
        }
        if (delivery.type !== "message" || delivery.message.type !== "raft") continue;
        onMessage(decodeMessage(delivery.message.packed));
      }
    };
  });
  return (message) => {
    if ((peer?.bufferedBytes ?? 0) < MAX_BUFFERED_BYTES) node.tell({ type: "raft", packed: encodeMessage(message) });
  };
}

const send = startMember("n2", n2, ({ type }) => {
  if (type === "heartbeat-response" || type === "append-entries-rejected") console.log("responded");
});
startMember("n3", n3, () => {});

/** An entry that does not continue the log of n1, which has to read all of it to notice that its leader is alive. */
const append = (dataBytes: number): Message => {
  const entry: Entry = {
    index: logIndex(1_000_001),
    term: TERM,
    kind: EntryKind.command,
    data: new Uint8Array(dataBytes),
  };
  const before = { prevLogIndex: logIndex(1_000_000), prevLogTerm: TERM, leaderCommit: logIndex(0) };
  return { type: "append-entries", term: TERM, ...before, entries: [entry] };
};

const message: Message =
  bytes === "0"
    ? { type: "heartbeat", term: TERM, round: 1, commitIndex: logIndex(0) }
    : append(Math.min(Number(bytes), MESSAGE_BYTES));
const intervalMs = bytes === "0" ? HEARTBEAT_MS : 4 * HEARTBEAT_MS;
const sendPeriodically = (): void => {
  send(message);
  realEnvironment.clock.setTimer(intervalMs, sendPeriodically);
};
process.stdin.once("data", sendPeriodically);
