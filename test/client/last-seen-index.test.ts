/** The stale reads of a client include everything that it has written or read before, whichever node serves them. */

import * as assert from "uvu/assert";
import { LastSeenIndex } from "../../src/client/last-seen-index.ts";
import { ConclaveError } from "../../src/client.ts";
import { encodePage } from "../../src/features/key-value/responses.ts";
import { encodeList } from "../../src/transport/protocol/entry.ts";
import type { NodeResponse } from "../../src/transport/protocol/node.ts";
import { codeOf } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { type FakeNode, failing, once, times, withFakes } from "./fakes.ts";

const STALE = { consistency: "stale" } as const;

const test = virtualSuite("client: last seen index");

test("the last seen index decreases only if a leader proves that its log is another one", () => {
  const lastSeen = new LastSeenIndex();
  lastSeen.advance(5);
  lastSeen.advance(3);
  assert.is(lastSeen.index, 5, "the node is behind, or its response is late");
  lastSeen.advanceFromLeader(6, 5);
  assert.is(lastSeen.index, 6);
  lastSeen.advance(9);
  lastSeen.advanceFromLeader(7, 6);
  assert.is(lastSeen.index, 9, "a higher index was seen since the request");
  lastSeen.advanceFromLeader(2, 9);
  assert.is(lastSeen.index, 2, "a leader of the same log would have all committed entries");
});

/** An empty page, from a node that has applied the log up to an index. */
const page = (index: number): NodeResponse => ({
  type: "results",
  index,
  results: encodeList([encodePage({ entries: [], more: false, revision: 0 })]),
});

/** Lets a node serve reads as if it had applied the log up to an index. */
const setAppliedIndex = (node: FakeNode, index: number): void => {
  node.readScript = [
    (read, responder) => {
      if (read.minIndex > index) responder.fail(behind(index));
      else responder.ok(page(index));
      return true;
    },
  ];
};

const behind = (appliedIndex: number): ConclaveError =>
  new ConclaveError("BUSY", "scripted: behind", { details: { retryAfterMs: 1, appliedIndex } });

const readsOf = ({ reads }: FakeNode): (string | number)[][] =>
  reads.all.map(({ consistency, minIndex }) => [consistency, minIndex]);

test("a stale read asks for at least the index of the client's last command", () =>
  withFakes(async ({ client, state, n2 }) => {
    const reader = await client();
    await reader.get("a", { ...STALE, node: "n2" });
    await reader.put("a", "1");
    const first = state.index;
    await reader.get("a", { ...STALE, node: "n2" });
    await Promise.all([reader.put("a", "2"), reader.put("b", "2")]);
    await reader.get("a", { ...STALE, node: "n2" });
    assert.equal(readsOf(n2), [
      ["stale", 0],
      ["stale", first],
      ["stale", state.index],
    ]);
    assert.ok(state.index > first);
  }));

test("a stale read asks for at least the index of earlier reads", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    setAppliedIndex(n2, 7);
    await reader.get("a", { ...STALE, node: "n2" });
    setAppliedIndex(n1, 9);
    await reader.get("a", { ...STALE, node: "n1" });
    await reader.get("b", { ...STALE, node: "n1" });
    assert.equal(
      [...readsOf(n2), ...readsOf(n1)],
      [
        ["stale", 0],
        ["stale", 7],
        ["stale", 9],
      ],
    );
    await reader.get("c");
    assert.equal(readsOf(n1).at(-1), ["linearizable", 0], "a linearizable read needs no index");
  }));

test("if a node is behind, a stale read is sent to another node at once", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    setAppliedIndex(n1, 9);
    await reader.get("a", { ...STALE, node: "n1" });
    n1.readScript = [failing(behind(3))];
    setAppliedIndex(n2, 9);
    await reader.get("a", STALE);
    assert.equal(readsOf(n2), [["stale", 9]]);
  }));

test("if the only possible node is behind, a linearizable read waits until it has caught up", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    setAppliedIndex(n1, 9);
    await reader.get("a", { ...STALE, node: "n1" });
    n2.readScript = [failing(behind(3)), once((_read, responder) => responder.ok(page(10)))];
    await reader.get("a", { ...STALE, node: "n2" });
    assert.equal(readsOf(n2), [
      ["stale", 9],
      ["linearizable", 0],
    ]);
    assert.ok(n2.reads.all.every(({ anywhere }) => anywhere));
  }));

test("a read from a node that stays behind ends at its deadline, without an older value", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    setAppliedIndex(n1, 9);
    await reader.get("a", { ...STALE, node: "n1" });
    n2.readScript = [
      times(10_000, (read, responder) => {
        if (read.consistency === "stale") responder.fail(behind(3));
        else responder.fail(new ConclaveError("NOT_LEADER", "scripted: cut off"));
      }),
    ];
    const code = await codeOf(reader.get("a", { ...STALE, node: "n2", timeoutMs: 200 }));
    assert.ok(code === "BUSY" || code === "TIMEOUT", code);
  }));

test("after the cluster was created again, reads succeed, and the last seen index is that of the new cluster", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    setAppliedIndex(n1, 1_000);
    await reader.get("a", STALE);
    for (const node of [n1, n2]) setAppliedIndex(node, 5);
    n1.reads.all.length = 0;
    await reader.get("a", STALE);
    assert.equal(readsOf(n1), [
      ["stale", 1_000],
      ["linearizable", 0],
    ]);
    await reader.get("a", { ...STALE, node: "n1" });
    assert.equal(readsOf(n1).at(-1), ["stale", 5]);
  }));

test("a command also resets the last seen index to that of a new cluster", () =>
  withFakes(async ({ client, state, n2 }) => {
    const writer = await client();
    setAppliedIndex(n2, 1_000);
    await writer.get("a", { ...STALE, node: "n2" });
    await writer.put("a", "1");
    n2.readScript = [];
    assert.is((await writer.get("a", { ...STALE, node: "n2" }))?.value, "1");
    assert.equal(readsOf(n2).at(-1), ["stale", state.index]);
  }));

test("a lease read does not decrease the last seen index, because it depends on clocks", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    setAppliedIndex(n2, 9);
    await reader.get("a", { ...STALE, node: "n2" });
    setAppliedIndex(n1, 4);
    await reader.get("a", { consistency: "lease" });
    await reader.get("a", { ...STALE, node: "n2" });
    assert.equal(readsOf(n2).at(-1), ["stale", 9]);
  }));

test.run();
