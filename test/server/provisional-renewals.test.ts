/** The position of renewals that a leader confirms before their commit. */

import * as assert from "uvu/assert";
import { EntryKind, term } from "../../src/raft/index.ts";
import { ProvisionalRenewals } from "../../src/server/requests/provisional-renewals.ts";
import { codeOf } from "../support/network.ts";
import { suite } from "../support/suite.ts";
import { createContext, createPeer } from "./context.ts";

const test = suite("node: provisional renewals");

/** Returns whether a new leader with entries of these terms has to renew all leases. */
function areLost(terms: readonly number[], position: { term: number; index: number }): boolean {
  const context = createContext();
  for (const one of terms) context.raft.log.appendNew(term(one), EntryKind.noop, new Uint8Array());
  const provisional = new ProvisionalRenewals(context);
  provisional.add(position);
  return provisional.areLost;
}

test("renewals count as lost unless the log has the entry at their position", () => {
  assert.is(areLost([1, 1, 3], { term: 1, index: 2 }), false);
  assert.is(areLost([1, 3], { term: 1, index: 2 }), true);
  assert.is(areLost([1, 1, 1, 3], { term: 2, index: 2 }), true, "the log is long enough, but has an earlier term");
});

test("an announcement succeeds only if a quorum has stored the position", async () => {
  for (const isStored of [true, false]) {
    const context = createContext();
    context.peers.add(createPeer("n2", isStored ? { respond: async () => ({ type: "done" }) } : {}));
    context.peers.update();
    assert.is(await new ProvisionalRenewals(context).announce(), isStored);
  }
});

test("a node that has moved on to a later term stores no position, because its vote might have left without it", async () => {
  const context = createContext();
  context.raft.term = term(2);
  const provisional = new ProvisionalRenewals(context);
  assert.is(await codeOf(provisional.store({ term: 1, index: 5 })), "NOT_LEADER");
  assert.is(provisional.position, null);
});

test.run();
