/**
 * The bytes of each message of topics. They are recorded from commit 4f2a7fee8, which encodes as release 0.1.0 does.
 * Never change a row, because nodes and clients of two releases run in one cluster.
 */

import * as assert from "uvu/assert";
import { ByteWriter, NO_BYTES } from "../../../src/base/codec/bytes.ts";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { type Received, subscriberProtocol, topicsProtocol } from "../../../src/features/topics/encoding.ts";
import {
  RESPONSES,
  REVOCATIONS,
  type TopicNotification,
  type TopicRequest,
} from "../../../src/features/topics/protocol.ts";
import type { Protocol } from "../../../src/transport/actor-system/index.ts";
import { suite } from "../../support/suite.ts";

const test = suite("topics: encoding");

type Recorded<M> = readonly (readonly [message: M, hex: string, traffic: number, responseTraffic?: number])[];

const value = Uint8Array.of(1, 2, 255);
const stamp = { serial: 12, previous: 11, term: 3, sentInTerm: 2 };
const position = { term: 3, index: 41 };

const REQUESTS: Recorded<TopicRequest> = [
  [{ type: "publish", topic: "né", stamp, value }, "00036ec3a9093132203131203320320102ff", 1, 2],
  [{ type: "publish", topic: "t", stamp, value: NO_BYTES }, "00017409313220313120332032", 1, 2],
  [{ type: "subscribe", topic: "t", after: null }, "01017400", 1, 2],
  [{ type: "subscribe", topic: "t", after: position }, "0101740433203431", 1, 2],
  [{ type: "unsubscribe", kind: "message", name: "t" }, "020174076d657373616765", 1, 2],
  [{ type: "watch-members", topic: "t" }, "03017400", 1, 2],
  [{ type: "list-members", topic: "t", afterSerial: 0 }, "0401740130", 1, 2],
  [{ type: "list-members", topic: "t", afterSerial: 250 }, "04017403323530", 1, 2],
  [{ type: "unwatch-members", topic: "t" }, "05017400", 1, 2],
  [{ type: "join", topic: "t", memberId: "m", value }, "060174016d0102ff", 1, 2],
  [{ type: "leave", topic: "t", memberId: "m" }, "070174016d", 1, 2],
  [{ type: "call", actor: "a/1", executor: "e", value }, "0803612f3101650102ff", 1, 1],
  [{ type: "signal", actor: "a/1", executor: "e", value }, "0903612f3101650102ff", 0, 1],
  [{ type: "ask-executor", executor: "e", value: encodeValue(null) }, "0a0165016501", 1, 2],
  [{ type: "response", replyTo: "3.7", value }, "0b03332e37000102ff", 1, 2],
  [{ type: "broadcast", channel: "a/1", value }, "0c03612f31000102ff", 1, 2],
  [{ type: "subscribe-calls", executor: "e" }, "0d016500", 1, 2],
  [{ type: "subscribe-responses" }, "0e09726573706f6e73657300", 1, 2],
  [{ type: "subscribe-broadcasts", channel: "a/1" }, "0f03612f3100", 1, 2],
  [{ type: "subscribe-broadcasts", channel: REVOCATIONS }, "0f0b7265766f636174696f6e7300", 1, 2],
  [{ type: "volatile", actor: "a/1", user: "u", value }, "1003612f3101750102ff", 1, 2],
  [{ type: "hand-over", history: value }, "1100000102ff", 2, 2],
];

const NOTIFICATIONS: Recorded<TopicNotification> = [
  [{ type: "message", topic: "né", position, value }, "00036ec3a904332034310102ff", 2],
  [{ type: "call", executor: "e", value }, "010165000102ff", 2],
  [{ type: "response", channel: RESPONSES, value }, "0209726573706f6e736573000102ff", 2],
  [{ type: "broadcast", channel: "a/1", value }, "0303612f31000102ff", 2],
  [{ type: "signal", executor: "e", value }, "040165000102ff", 1],
  [{ type: "joined", topic: "t", memberId: "m", value }, "050174016d0102ff", 2],
  [{ type: "left", topic: "t", memberId: "m" }, "060174016d", 2],
  [{ type: "messages-dropped" }, "070000", 2],
  [{ type: "stepped-down" }, "080000", 2],
  [{ type: "volatile", actor: "a/1", user: "u", value }, "0903612f3101750102ff", 2],
  [{ type: "subscribed", topic: "t", position }, "0a01740433203431", 2],
  [{ type: "position", topic: "t", position }, "0b01740433203431", 2],
  [{ type: "position", topic: "", position }, "0b000433203431", 2],
];

function testRecorded<M extends { type: string }>(
  what: string,
  protocol: Protocol<M, unknown>,
  rows: Recorded<M>,
): void {
  test(`each ${what} is written as the recorded bytes, in the recorded class of traffic`, () => {
    for (const [message, hex, traffic, responseTraffic] of rows) {
      const writer = new ByteWriter();
      protocol.message.write(writer, message);
      const bytes = writer.finish();
      const actual = [bytes.toHex(), protocol.trafficOf?.(message), protocol.responseTrafficOf?.(bytes)];
      assert.equal(actual, [hex, traffic, responseTraffic], message.type);
    }
  });

  test(`the recorded bytes of each ${what} are read as its named fields`, () => {
    for (const [message, hex] of rows) {
      const { hasValidName: _, ...fields } = protocol.message.decode(Uint8Array.fromHex(hex)) as Received<M>;
      assert.equal(fields, message);
    }
  });

  test(`each type of ${what} is recorded`, () => {
    const count = new Set(rows.map(([{ type }]) => type)).size;
    assert.throws(() => protocol.message.decode(Uint8Array.of(count, 0, 0)), /unknown kind of message/);
  });
}

testRecorded("request", topicsProtocol, REQUESTS);
testRecorded("notification", subscriberProtocol, NOTIFICATIONS);

test.run();
