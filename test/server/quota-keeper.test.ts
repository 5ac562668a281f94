/** The quotas that clients offer in their hellos. */

import * as assert from "uvu/assert";
import { MIN_QUOTA_BYTES } from "../../src/base/limits.ts";
import { type Right, UNRESTRICTED } from "../../src/security/rights.ts";
import { QuotaKeeper } from "../../src/server/quota-keeper.ts";
import { suite } from "../support/suite.ts";
import { createContext, createPeer } from "./context.ts";

const test = suite("quota keeper");

const OWN_BYTES = 10 * MIN_QUOTA_BYTES;

/** Returns the quota that a leader proposes after a client has offered one byte. */
function proposeAfterOffer(right: Right, isShared: boolean): number | null {
  const getSharedNode = isShared ? () => ({ storage: "", holder: "", processes: [], processCount: 0 }) : undefined;
  const keeper = new QuotaKeeper({ ...createContext({ members: ["n1"] }), quotaBytes: OWN_BYTES, getSharedNode });
  const peer = createPeer("client", { url: null });
  keeper.handleClient({ ...peer, hello: { ...peer.hello, quotaBytes: 1 }, identity: { ...UNRESTRICTED, right } });
  keeper.maintain();
  const due = keeper.getDue();
  return due?.type === "set-quota" ? due.bytes : null;
}

test("only a client with the right of a node lowers the quota of a shared node, and not below the minimum", () => {
  assert.is(proposeAfterOffer("node", true), MIN_QUOTA_BYTES);
  assert.is(proposeAfterOffer("admin", true), OWN_BYTES);
  assert.is(proposeAfterOffer("node", false), OWN_BYTES);
});

test.run();
