/** Reads have limits, and are served in slices, so that no read delays the other work of a node. */

import * as assert from "uvu/assert";
import { ConclaveError, retryAfterMs } from "../../../src/base/errors.ts";
import { logIndex } from "../../../src/raft/index.ts";
import { createParts } from "../../../src/server/parts.ts";
import type { Origin } from "../../../src/server/requests/pending-requests.ts";
import { MAX_BEHIND_MS } from "../../../src/server/requests/reads.ts";
import type { Responder } from "../../../src/transport/actor-system/index.ts";
import { decodeList, encodeList } from "../../../src/transport/protocol/entry.ts";
import type { NodeResponse } from "../../../src/transport/protocol/node.ts";
import { ManualClock } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";
import { createContext, createPeer } from "../context.ts";

const KiB = 1024;
const query = (bytes: number): Uint8Array => new Uint8Array(bytes);

/** A node whose machine needs `costMs` for each query, echoes it, and throws if it is empty. */
function setUp(limits: object = {}) {
  const clock = new ManualClock();
  const state = { costMs: 0, executed: 0 };
  const machine = {
    query: (given: Uint8Array): Uint8Array => {
      if (given.byteLength === 0) throw new Error("the query is empty");
      clock.advance(state.costMs);
      state.executed++;
      return given;
    },
  };
  const context = createContext({ clock, limits, machine });
  const { reads } = createParts(context);
  const { replicated } = context;
  return Object.assign(state, {
    context,
    clock,
    reads,
    /** Submits a linearizable read, and returns its ticket. */
    submit: (queries: readonly Uint8Array[], responder: Responder<NodeResponse>): number => {
      reads.add(
        { consistency: "linearizable", anywhere: true, minIndex: 0, queries: encodeList(queries) },
        responder,
        null,
      );
      const input = context.inputs.at(-1);
      assert.ok(input?.type === "read");
      return input.ticket;
    },
    /** The majority has confirmed that the read may be served once this index is applied. */
    confirm: (ticket: number, index: number): void => reads.handleOutcomes([{ ticket, index: logIndex(index) }]),
    addStale: (
      queries: readonly Uint8Array[],
      responder: Responder<NodeResponse>,
      minIndex = 0,
      link: Origin = null,
    ): void =>
      reads.add({ consistency: "stale", anywhere: true, minIndex, queries: encodeList(queries) }, responder, link),
    applyTo: (index: number): void => {
      while (replicated.appliedIndex < index) replicated.apply(replicated.appliedIndex + 1, null);
    },
  });
}

/** Records the number of results of each read, or the code of its error. */
function createClient() {
  const responses: (number | string)[] = [];
  const responder: Responder<NodeResponse> = {
    ok: (one) => void responses.push(one.type === "results" ? decodeList(one.results, 1_000).length : one.type),
    fail: (error: ConclaveError) => void responses.push(error.code),
  };
  return { responses, responder };
}

const test = suite("node: reads");

test("the queries of one message are served in slices, each in its own turn", () => {
  const node = setUp();
  const { responses, responder } = createClient();
  node.costMs = 2;
  node.addStale([query(1), query(1), query(1), query(1), query(1)], responder);
  node.reads.run();
  assert.equal([responses, node.executed, node.context.wakes], [[], 3, 1]);
  node.reads.run();
  assert.equal([responses, node.executed, node.context.wakes], [[5], 5, 1]);
});

test("a turn ends in time even if every read fails", () => {
  const node = setUp({ maxMessageBytes: 2 * KiB });
  const { responses, responder } = createClient();
  node.costMs = 2;
  for (let i = 0; i < 100; i++) node.addStale([query(2 * KiB)], responder);
  node.reads.run();
  assert.equal([responses.length, node.context.wakes], [3, 1]);
});

test("reads that wait for processor time have the same limit as those that wait for a majority", () => {
  const node = setUp({ maxReads: 2 });
  const { responses, responder } = createClient();
  node.costMs = 100; // Each turn serves one query.
  const addConfirmed = (): void => node.confirm(node.submit([query(1)], responder), 0);
  for (let i = 0; i < 2; i++) addConfirmed();
  node.reads.run();
  assert.throws(addConfirmed, /Too many reads/);
  while (responses.length < 2) node.reads.run();
  addConfirmed();
});

test("reads are served in the order in which they become ready", () => {
  const node = setUp();
  const { responses, responder } = createClient();
  const ticket = node.submit([query(1), query(1)], responder);
  node.addStale([query(1)], responder);
  node.confirm(ticket, 1);
  node.reads.run();
  assert.equal(responses, [1], "index 1 is not applied yet");
  node.applyTo(1);
  node.reads.run();
  assert.equal(responses, [1, 2]);
});

test("a read whose results do not fit into one message fails as soon as they exceed it", () => {
  const node = setUp({ maxMessageBytes: 10 * KiB });
  const { responses, responder } = createClient();
  node.addStale(
    Array.from({ length: 100 }, () => query(KiB)),
    responder,
  );
  node.reads.run();
  assert.equal([responses, node.executed], [["RESPONSE_TOO_LARGE"], 9]);
});

test("pending reads are limited in number and bytes, and served ones no longer count", () => {
  const node = setUp({ maxReads: 3, maxReadBytes: 100 });
  const { responses, responder } = createClient();
  const first = node.submit([query(60)], responder);
  const second = node.submit([query(60)], responder);
  assert.throws(() => node.submit([], responder), /Too many reads/, "too many bytes");
  node.confirm(first, 0);
  node.reads.run();
  assert.equal(responses, [1]);
  node.submit([], responder);
  node.submit([], responder);
  assert.throws(() => node.submit([], responder), /Too many reads/, "too many messages");
  node.addStale([], responder);
  node.reads.handleOutcomes([{ ticket: second, rejection: "not-leader" }]);
  assert.equal(responses, [1, "NOT_LEADER"]);
  node.submit([], responder);
});

test("a query that the machine throws at fails its own message, and the next one is served", () => {
  const node = setUp();
  const { responses, responder } = createClient();
  node.addStale([query(1), query(0)], responder);
  node.addStale([query(1)], responder);
  node.reads.run();
  assert.equal(responses, ["MACHINE_FAILED", 1]);
});

/**
 * Adds a stale read of a client that has seen `minIndex`, and records the index of the response, or the code of the
 * error.
 */
function readStale({ addStale }: ReturnType<typeof setUp>, minIndex: number, link: Origin = null) {
  const responses: (number | string)[] = [];
  const errors: ConclaveError[] = [];
  const responder: Responder<NodeResponse> = {
    ok: (one) => void responses.push(one.type === "results" ? one.index : one.type),
    fail: (error: ConclaveError) => {
      responses.push(error.code);
      errors.push(error);
    },
  };
  addStale([query(1)], responder, minIndex, link);
  return { responses, errors };
}

test("a stale read waits until the index that its client has seen is applied, and no longer", () => {
  const node = setUp();
  node.applyTo(1);
  const [third, second, first] = [readStale(node, 3), readStale(node, 2), readStale(node, 1)];
  node.reads.run();
  assert.equal(
    [first.responses, second.responses, third.responses],
    [[1], [], []],
    "a response contains the applied index",
  );
  node.applyTo(2);
  node.reads.run();
  assert.equal([second.responses, third.responses], [[2], []]);
  node.applyTo(4);
  node.reads.run();
  assert.equal(third.responses, [4]);
});

test("each stale read is served as soon as its index is applied, whatever the order of arrival", () => {
  const node = setUp();
  const indexes = [4, 2, 7, 3, 6, 1, 5, 3];
  const reads = indexes.map((index) => readStale(node, index));
  for (let applied = 1; applied <= 7; applied++) {
    node.applyTo(applied);
    node.reads.run();
    assert.equal(
      reads.map(({ responses }) => responses.length === 1),
      indexes.map((index) => index <= applied),
    );
  }
});

test("if entries are applied between the queries of a read, its response contains the later index", () => {
  const node = setUp();
  const indexes: number[] = [];
  const responder: Responder<NodeResponse> = {
    ok: (one) => void indexes.push("index" in one ? one.index : -1),
    fail: () => {},
  };
  node.costMs = 100; // Each turn serves one query.
  node.addStale([query(1), query(1)], responder);
  node.reads.run();
  node.applyTo(1);
  while (indexes.length === 0) node.reads.run();
  assert.equal(indexes, [1]);
});

test("the response to a linearizable read contains the applied index, not the confirmed one", () => {
  const node = setUp();
  const responses: NodeResponse[] = [];
  const ticket = node.submit([query(1)], { ok: (one) => void responses.push(one), fail: () => {} });
  node.applyTo(3);
  node.confirm(ticket, 2);
  node.reads.run();
  assert.ok(responses[0]?.type === "results" && responses[0].index === 3);
});

test("a node that does not catch up in time rejects the stale read, so that the client asks another node", () => {
  const node = setUp();
  const first = readStale(node, 1);
  node.clock.advance(MAX_BEHIND_MS - 1);
  const second = readStale(node, Number.MAX_SAFE_INTEGER);
  assert.equal(first.responses, []);
  node.clock.advance(1);
  assert.equal([first.responses, second.responses], [["BUSY"], []]);
  const [error] = first.errors;
  assert.is(error?.details["appliedIndex"], 0);
  assert.ok((retryAfterMs(error) ?? 0) > 0);
  node.clock.advance(MAX_BEHIND_MS);
  assert.equal(second.responses, ["BUSY"]);
  assert.is(node.clock.timers, 0, "no timer is left");
  node.applyTo(1);
  node.reads.run();
  assert.equal([first.responses.length, node.executed], [1, 0], "a rejected read is not served later");
});

test("stale reads that wait for a node to catch up are limited, per connection and in total, and do not block others", () => {
  const node = setUp({ maxReads: 8, maxLinkReads: 2 });
  const links = Array.from({ length: 6 }, (_, i) => createPeer(`c${i}`));
  const [greedy = null] = links;
  for (let i = 0; i < 2; i++) readStale(node, 1, greedy);
  assert.throws(() => readStale(node, 1, greedy), /of this connection/);
  const ready = readStale(node, 0, greedy);
  node.reads.run();
  assert.equal(ready.responses, [0], "a read that can be served at once does not wait");
  assert.throws(() => {
    for (const link of links.slice(1)) for (let i = 0; i < 2; i++) readStale(node, 1, link);
  }, /Too many reads/);
  node.clock.advance(MAX_BEHIND_MS);
  readStale(node, 1, greedy); // The others have expired.
});

test("a read that a majority has confirmed does not expire, unlike stale reads before and after it", () => {
  const node = setUp();
  const { responses, responder } = createClient();
  const before = readStale(node, 1);
  node.confirm(node.submit([query(1), query(1)], responder), 2);
  const after = readStale(node, 3);
  node.clock.advance(MAX_BEHIND_MS);
  assert.equal([before.responses, responses, after.responses], [["BUSY"], [], ["BUSY"]]);
  node.applyTo(2);
  node.reads.run();
  assert.equal(responses, [2]);
});

test("a node that has stopped leaves no timer, and sets no new one", () => {
  const node = setUp();
  readStale(node, 1);
  node.context.state.stepService("stop");
  node.context.timers.setTimer(1, () => {});
  assert.is(node.clock.timers, 0);
});

test("all reads can be rejected at once, whatever they wait for, and no longer count towards the limits", () => {
  const node = setUp({ maxReads: 2 });
  const submitted = createClient();
  const ticket = node.submit([query(1)], submitted.responder);
  const waiting = readStale(node, 5);
  const ready = readStale(node, 0);
  node.reads.rejectAll(new ConclaveError("UNREACHABLE", "the node has stopped"));
  assert.equal(
    [submitted.responses, waiting.responses, ready.responses],
    [["UNREACHABLE"], ["UNREACHABLE"], ["UNREACHABLE"]],
  );
  node.confirm(ticket, 0);
  const later = [readStale(node, 0), readStale(node, 0)];
  node.reads.run();
  node.clock.advance(MAX_BEHIND_MS);
  assert.equal(
    [submitted.responses, waiting.responses, ...later.map(({ responses }) => responses)],
    [["UNREACHABLE"], ["UNREACHABLE"], [0], [0]],
    "each was served once",
  );
});

test.run();
