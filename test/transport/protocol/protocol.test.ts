/** The encoding of the messages and responses of all actors. */

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import * as v from "valibot";
import { ByteWriter } from "../../../src/base/codec/bytes.ts";
import { waitsProtocol } from "../../../src/features/queue/waits/protocol.ts";
import type { Rights } from "../../../src/security/rights.ts";
import type { Codec } from "../../../src/transport/actor-system/index.ts";
import { packed } from "../../../src/transport/actor-system/index.ts";
import { clientProtocol } from "../../../src/transport/protocol/client.ts";
import {
  type DirectoryMessage,
  type DirectoryResponse,
  directoryProtocol,
} from "../../../src/transport/protocol/directory.ts";
import { encodeEntryData } from "../../../src/transport/protocol/entry.ts";
import {
  FIRST_RAFT_KIND,
  type NodeMessage,
  type NodeResponse,
  nodeProtocol,
} from "../../../src/transport/protocol/node.ts";
import { suite } from "../../support/suite.ts";
import { encode } from "../../support/systems.ts";

const count = fc.maxSafeNat();
const name = fc.string({ minLength: 1, maxLength: 20 });
const url = fc.constantFrom("ws://127.0.0.1:7101", "wss://example.org:443");
const bytes = fc.uint8Array({ maxLength: 40 });
const withKind = (kind: number): fc.Arbitrary<Uint8Array> => bytes.map((rest) => Uint8Array.of(kind, ...rest));
const leader = fc.option(fc.record({ id: name, url }), { nil: null });
const view = fc.record({ term: count, leader });
const literal = <T extends string>(text: T): fc.Arbitrary<T> => fc.constant(text);
const term = fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER });

const change = fc.oneof(
  fc.record({ type: literal("add"), id: name, url, votes: fc.boolean(), priority: fc.integer() }),
  fc.record({ type: fc.constantFrom("remove", "promote", "demote"), id: name }),
  fc.record({ type: literal("replace"), id: name, by: name, url }),
  fc.record({ type: literal("set-priority"), id: name, priority: fc.integer() }),
);

const NODE_MESSAGES: { readonly [T in NodeMessage["type"]]: fc.Arbitrary<NodeMessage> } = {
  raft: fc.record({ type: literal("raft"), packed: withKind(FIRST_RAFT_KIND) }),
  vote: fc.record({ type: literal("vote"), packed: bytes, provisional: fc.record({ term: count, index: count }) }),
  provisional: fc.record({ type: literal("provisional"), position: fc.record({ term: count, index: count }) }),
  commands: fc.record({ type: literal("commands"), batch: withKind(1) }),
  queries: fc.record({
    type: literal("queries"),
    consistency: fc.constantFrom("linearizable", "lease", "stale"),
    anywhere: fc.boolean(),
    minIndex: count,
    queries: bytes,
  }),
  "open-session": fc.record({ type: literal("open-session"), secret: name }),
  "keep-session": fc.record({ type: literal("keep-session"), session: count, secret: name }),
  "renew-lease": fc.record({ type: literal("renew-lease"), id: fc.stringMatching(/^[\w-]{1,64}$/) }),
  poll: fc.record({ type: literal("poll"), id: count, waitMs: count, query: bytes }),
  "end-poll": fc.record({ type: literal("end-poll"), id: count }),
  subscribe: fc.record({ type: literal("subscribe") }),
  status: fc.record({ type: literal("status") }),
  metrics: fc.record({ type: literal("metrics") }),
  recording: fc.record({ type: literal("recording"), after: count }),
  "record-backup": fc.record({ type: literal("record-backup") }),
  "revoke-secret": fc.record(
    { type: literal("revoke-secret"), id: name, expiresAt: fc.nat() },
    { requiredKeys: ["type", "id"] },
  ),
  recognized: fc.record({ type: literal("recognized") }),
  unrecognized: fc.record({ type: literal("unrecognized") }),
  join: fc.record({
    type: literal("join"),
    id: name,
    url,
    incarnation: name,
    wasMember: fc.boolean(),
    isInOwnLog: fc.boolean(),
  }),
  conflict: fc.record({
    type: literal("conflict"),
    process: name,
    from: fc.record({ id: name, url }),
    conflict: fc.record({
      type: literal("other-cluster"),
      clusterId: name,
      memberCount: count,
      hasLeader: fc.boolean(),
    }),
  }),
  watermark: fc.record({ type: literal("watermark"), watermark: fc.tuple(count, count, count) }),
  "am-i-a-member": fc.record({ type: literal("am-i-a-member") }),
  "not-a-member": fc.record({ type: literal("not-a-member"), index: count }),
  peers: fc.record({ type: literal("peers"), peers: fc.array(fc.record({ id: name, url }), { maxLength: 3 }) }),
  clocks: fc.record({
    type: literal("clocks"),
    readings: fc.array(fc.record({ term: count, clockMs: fc.nat(), ageMs: fc.nat() }), { maxLength: 8 }),
  }),
  "disk-offer": fc.record({ type: literal("disk-offer"), maxBytes: count, bytes: count }),
  "read-payloads": fc.record({ type: literal("read-payloads"), ids: fc.array(count), index: count }),
  "disk-full": fc.record({ type: literal("disk-full"), isFull: fc.boolean() }),
  "state-digest": fc.record({ type: literal("state-digest"), index: count, digest: name }),
  describe: fc.record({ type: literal("describe"), member: fc.option(url, { nil: null }) }),
  "start-cluster": fc.record({ type: literal("start-cluster"), isForced: fc.boolean() }),
  proven: fc.record({ type: literal("proven"), term: count, ids: fc.subarray(["n1", "n2", "n3"]) }),
  leave: fc.record({ type: literal("leave"), term: count }),
  compare: fc.record({ type: literal("compare") }),
  "service-state": fc.record({ type: literal("service-state"), state: fc.constantFrom("serving", "stopping") }),
  change: fc.record({ type: literal("change"), changes: fc.array(change, { maxLength: 5 }) }),
  members: fc.record({ type: literal("members"), ofLeader: fc.constant(true as const) }, { requiredKeys: ["type"] }),
  "take-snapshot": fc.record({ type: literal("take-snapshot") }),
  "release-snapshot": fc.record({ type: literal("release-snapshot"), index: count }),
  "read-snapshot": fc.record({ type: literal("read-snapshot"), index: count, offset: fc.option(count, { nil: null }) }),
  transfer: fc.record({ type: literal("transfer"), to: fc.option(name, { nil: null }) }),
};

const NODE_RESPONSES: { readonly [T in NodeResponse["type"]]: fc.Arbitrary<NodeResponse> } = {
  outcomes: fc.record({
    type: literal("outcomes"),
    index: count,
    outcomes: fc.array(fc.record({ type: literal("applied"), result: bytes }), { maxLength: 3 }),
  }),
  results: fc.record({ type: literal("results"), index: count, results: bytes }),
  session: fc.record({ type: literal("session"), session: count }),
  leader: fc.record({ type: literal("leader"), view }),
  polled: fc.record({ type: literal("polled"), result: fc.option(bytes, { nil: null }) }),
  done: fc.record({ type: literal("done") }),
  description: fc.record({
    type: literal("description"),
    id: name,
    url,
    clusterId: fc.option(name, { nil: null }),
    hasLeader: fc.boolean(),
    lastTerm: count,
    lastIndex: count,
  }),
  metrics: fc.record({ type: literal("metrics"), text: fc.string() }),
  recording: fc.record({ type: literal("recording"), json: fc.string() }),
  members: fc.record({
    type: literal("members"),
    members: fc.array(
      fc.record({
        id: name,
        url,
        role: fc.constantFrom("voter", "learner", "incoming", "demoting", "leaving"),
        priority: fc.integer(),
        incarnation: fc.option(name, { nil: null }),
        promotion: fc.option(fc.record({ replaces: fc.option(name, { nil: null }) }), { nil: null }),
      }),
    ),
  }),
  snapshot: fc.record({ type: literal("snapshot"), index: count, total: count, origin: bytes }),
  payloads: fc.record({
    type: literal("payloads"),
    copies: fc.array(fc.tuple(count, bytes)),
    hasMore: fc.boolean(),
    isBehind: fc.boolean(),
    unreadable: fc.array(fc.nat()),
  }),
  chunks: fc.record({
    type: literal("chunks"),
    bytes,
    next: fc.option(count, { nil: null }),
    total: count,
    source: name,
    fileBytes: count,
  }),
  status: fc.record({
    type: literal("status"),
    status: fc.record({
      id: name,
      version: name,
      clusterVersion: count,
      activationAt: count,
      role: fc.constantFrom("joining", "learner", "follower", "pre-candidate", "candidate", "leader", "stopped"),
      roleSince: count,
      failure: fc.option(fc.record({ code: name, message: name }), { nil: null }),
      term: count,
      leader: fc.option(name, { nil: null }),
      lastIndex: count,
      durableIndex: count,
      commitIndex: count,
      appliedIndex: count,
      snapshotIndex: count,
      sessions: count,
      state: fc.constantFrom("sound", "disputed", "diverged"),
      isDiskFull: fc.boolean(),
      stateBytes: fc.nat(),
      quotaBytes: fc.option(fc.nat()),
      diskBytes: count,
      diskQuotaBytes: count,
      lagMs: count,
      failureTolerance: count,
      health: fc.record({ n1: fc.constantFrom("proven", "healthy", "unhealthy") }),
      links: fc.record({ n1: fc.boolean(), n2: fc.boolean() }),
    }),
  }),
};

const entry = fc.record({ name, url });
const DIRECTORY_MESSAGES: { readonly [T in DirectoryMessage["type"]]: fc.Arbitrary<DirectoryMessage> } = {
  register: fc.record({ type: literal("register"), name, url }),
  list: fc.record({ type: literal("list") }),
  subscribe: fc.record({ type: literal("subscribe") }),
  claim: fc.record({ type: literal("claim"), term, id: name, url }),
  resign: fc.record({ type: literal("resign"), term, id: name }),
  members: fc.record({ type: literal("members"), index: term, members: fc.array(entry, { maxLength: 5 }) }),
};

const DIRECTORY_RESPONSES: { readonly [T in DirectoryResponse["type"]]: fc.Arbitrary<DirectoryResponse> } = {
  done: fc.record({ type: literal("done") }),
  members: fc.record({ type: literal("members"), members: fc.array(entry, { maxLength: 3 }) }),
  leader: fc.record({ type: literal("leader"), view }),
};

const anyOf = <T>(all: Readonly<Record<string, fc.Arbitrary<T>>>): fc.Arbitrary<T> => fc.oneof(...Object.values(all));

const test = suite("protocol");

/** Converts a value to plain JSON, because uvu distinguishes objects with and without a prototype. */
const plain = (value: unknown): unknown =>
  JSON.parse(JSON.stringify(value, (_key, inner) => (inner instanceof Uint8Array ? [...inner] : inner)));

function testCodec<T>(what: string, codec: Codec<T>, value: fc.Arbitrary<T>): void {
  test(`decoded ${what} equal the encoded ones`, () =>
    fc.assert(fc.property(value, (sent) => assert.equal(plain(codec.decode(encode(codec, sent))), plain(sent)))));

  test.random(`arbitrary bytes are rejected with an error, or are valid ${what}`, (runs) =>
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 40 }), (bytes) => {
        try {
          const decoded = codec.decode(bytes);
          assert.equal(plain(codec.decode(encode(codec, decoded))), plain(decoded));
        } catch (error) {
          assert.ok(error instanceof Error && error.constructor.name !== "Assertion", String(error));
        }
      }),
      { numRuns: runs(500) },
    ),
  );
}

testCodec("messages to a node", nodeProtocol.message, anyOf(NODE_MESSAGES));
testCodec("responses of a node", nodeProtocol.response, anyOf(NODE_RESPONSES));
testCodec(
  "messages of idle workers",
  waitsProtocol.message,
  fc.oneof(
    fc.record({ type: literal("wait"), queue: name, consumer: name, count: fc.integer({ min: 1 }) }),
    fc.record({ type: literal("end-wait"), consumer: name }),
  ),
);
testCodec("responses to idle workers", waitsProtocol.response, fc.option(fc.integer({ min: 1 }), { nil: null }));
testCodec("messages to a directory", directoryProtocol.message, anyOf(DIRECTORY_MESSAGES));
testCodec("responses of a directory", directoryProtocol.response, anyOf(DIRECTORY_RESPONSES));
testCodec(
  "messages to a client",
  clientProtocol.message,
  fc.oneof(
    fc.record({ type: literal("leader"), view }),
    fc.record({ type: literal("progress"), polls: fc.array(fc.tuple(count, count)) }),
  ),
);

const anything = packed(v.unknown());
const control = ({ type = "", ...fields }: { type?: string; [field: string]: unknown }): Uint8Array =>
  new ByteWriter().u8(0).shortText(type).raw(encode(anything, fields)).finish();

for (const [what, message, error] of [
  ["a session that is not a number", { type: "keep-session", session: "1" }, /Expected number/],
  ["a negative session", { type: "keep-session", session: -1 }, /Expected >=0/],
  ["a message without a type", {}, /type of the message is unknown/],
  [
    "a batch that is encoded like other messages",
    { type: "commands", batch: new Uint8Array(0) },
    /received "commands"/,
  ],
  ["a query that is not bytes", { type: "poll", id: 1, waitMs: 1, query: "k" }, /^bytes$/],
] as const) {
  test(`a node rejects ${what}`, () => assert.throws(() => nodeProtocol.message.decode(control(message)), error));
}

test("a node rejects an empty message, and one of an unknown kind", () => {
  assert.throws(() => nodeProtocol.message.decode(new Uint8Array(0)), /unknown kind of message/);
  assert.throws(() => nodeProtocol.message.decode(Uint8Array.of(17)), /unknown kind of message/);
});

test("unknown fields of a message are ignored", () => {
  const decoded = nodeProtocol.message.decode(control({ type: "status", extra: 1 }));
  assert.equal(plain(decoded), { type: "status" });
});

test("a client rejects a leader with an invalid address", () => {
  const message = { type: "leader" as const, view: { term: 1, leader: { id: "n1", url: "not an address" } } };
  assert.throws(() => clientProtocol.message.decode(encode(clientProtocol.message, message)), /not a valid address/);
});

test("commands require the right to write, and membership changes require that of an administrator", () => {
  const batch = encodeEntryData({ type: "commands", session: 1, floor: 1, first: 1, commands: [] });
  const { rightOf } = nodeProtocol;
  assert.is(rightOf(batch), "write");
  assert.is(rightOf(control({ type: "change", changes: [] })), "admin");
  assert.is(rightOf(control({ type: "status" })), "read");
  assert.is(rightOf(Uint8Array.of(FIRST_RAFT_KIND)), "node");
});

test("a message type without a declared right does not compile", () => {
  type Message = { readonly type: "get" } | { readonly type: "put" };
  // @ts-expect-error: there is no right for "put".
  const incomplete: Rights<Message> = { get: "read" };
  assert.ok(incomplete);
});

test("a client rejects every response, because it accepts no requests itself", () =>
  assert.throws(() => clientProtocol.response.decode(new Uint8Array(0)), /does not accept requests/));

test.run();
