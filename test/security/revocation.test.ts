/**
 * From when `revokeSecret` has returned until the revocation ends, the secret changes nothing, also on a node that has
 * not applied the revocation yet.
 */

// @heavy

import * as assert from "uvu/assert";
import { connect } from "../../src/index.ts";
import { codeOf } from "../support/network.ts";
import { type Nodes, peersOf, urlOf, withNodes } from "../support/nodes.ts";
import { outcomeOf, SECRET, secretFor } from "../support/secrets.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("security: revocation");

const ABC = ["a", "b", "c"];
const found = (hosts: Nodes): Promise<void> => hosts.found(ABC, { peers: peersOf(...ABC), secret: SECRET });
const connectAs = (id: string) => connect({ nodes: ABC.map(urlOf), secret: secretFor({ right: "admin", id }) });

for (const isRestarted of [false, true]) {
  test(`a leader that is elected before it has applied a revocation rejects the secret${isRestarted ? ", also after a restart" : ""}`, () =>
    withNodes({}, async (hosts) => {
      await found(hosts);
      const [leader, ...followers] = await hosts.byRole();
      await using shop = await connectAs("shop");
      await shop.put("a", "before");
      hosts.cut("host", ...ABC);
      for (const disk of hosts.disks.values()) disk.delay = (operation) => (operation === "sync" ? sleep(200) : null);
      await hosts.node(leader).client.cluster.revokeSecret("shop");
      // The followers do not learn that the revocation is committed.
      hosts.cut(leader, ...followers);
      if (isRestarted) {
        await hosts.stop(...followers);
        await Promise.all(followers.map((id) => hosts.restart(id)));
      }
      hosts.network.heal();
      hosts.cut(leader, "host", ...followers);
      await codeOf(shop.put("a", "after"));
      assert.is((await hosts.node(followers[0]).client.get("a"))?.value, "before");
    }));
}

test("a client can revoke its own secret", () =>
  withNodes({}, async (hosts) => {
    await found(hosts);
    await using client = await connectAs("leaked");
    await client.cluster.revokeSecret("leaked");
    assert.is(await codeOf(client.put("a", "1")), "SECRET_EXPIRED");
  }));

const HOUR_MS = 3_600_000;

/** Returns "done", or the code with which a new client with this id fails to write. */
async function writeAs(id: string): Promise<string> {
  await using client = await connectAs(id);
  return await outcomeOf(client.put("a", "1"));
}

async function countRevocations(hosts: Nodes): Promise<number[]> {
  const pages = await Promise.all(ABC.map((id) => hosts.fetchText(id, "/metrics")));
  return pages.map((page) => Number(/^conclave_server_revocations (\d+)/m.exec(page)?.[1]));
}

test("a revocation lasts until its latest end, also through a restart, and is then removed", () =>
  withNodes({}, async (hosts) => {
    await found(hosts);
    const revoke = (id: string, expiresInMs = Infinity) =>
      hosts.node("a").client.cluster.revokeSecret(id, { expiresInMs });
    const ends = {
      ends: [20_000],
      extended: [20_000, HOUR_MS],
      repeated: [HOUR_MS, 20_000],
      banned: [Infinity, 20_000],
    };
    const ids = Object.keys(ends);
    for (const [id, all] of Object.entries(ends)) for (const expiresInMs of all) await revoke(id, expiresInMs);
    for await (const _ of hosts.node("a").client.cluster.backup({ node: "a" })); // Only "a" restarts from a snapshot.
    await hosts.stop(...ABC);
    await Promise.all(ABC.map((id) => hosts.restart(id)));
    assert.equal(await Promise.all(ids.map(writeAs)), Array(4).fill("SECRET_EXPIRED"));
    await sleep(20_000);
    assert.equal(await Promise.all(ids.map(writeAs)), ["done", ...Array(3).fill("SECRET_EXPIRED")]);
    await sleep(61_000);
    assert.equal(await countRevocations(hosts), [3, 3, 3]);
  }));

test("a node that catches up with a revocation after its end keeps the connections of that id", () =>
  withNodes({}, async (hosts) => {
    await found(hosts);
    const [leader, behind] = await hosts.byRole();
    hosts.cut(behind, ...ABC.filter((id) => id !== behind));
    await hosts.node(leader).client.cluster.revokeSecret("ann", { expiresInMs: 1_000 });
    await sleep(1_000);
    await using ann = await connectAs("ann");
    const lock = await ann.lock("report");
    const watched = ann.watchPrefix("a", { node: behind }).next();
    hosts.network.heal();
    await ann.put("a", "1");
    assert.is((await watched).value?.key, "a");
    assert.ok(lock.isHeld);
  }));

test.virtual.slow("revocations count toward the quota, and neither their number nor a full quota rejects one", () =>
  withNodes({}, async (hosts) => {
    const { client } = await hosts.start("a", { peers: peersOf("a"), secret: SECRET, quotaBytes: 4_194_304 });
    const logOut = (i: number) => client.cluster.revokeSecret(`session/${i}`, { expiresInMs: 10_000 });
    for (let i = 0; i <= 10_000; i += 500) await Promise.all(Array.from({ length: 500 }, (_, k) => logOut(i + k)));
    const putLarge = () => outcomeOf(client.put("large", "x".repeat(200_000)));
    assert.is(await putLarge(), "QUOTA_EXCEEDED");
    await client.cluster.revokeSecret("mallory");
    await sleep(75_000);
    assert.equal([await putLarge(), await writeAs("mallory")], ["done", "SECRET_EXPIRED"]);
  }),
);

test("revokeSecret rejects an end that is not a positive duration", () =>
  withNodes({}, async (hosts) => {
    const { cluster } = (await hosts.start("a", { peers: peersOf("a"), secret: SECRET })).client;
    for (const expiresInMs of [0, -1, Number.NaN, Date.now()]) {
      assert.is(await codeOf(cluster.revokeSecret("ann", { expiresInMs })), "INVALID_ARGUMENT");
    }
  }));

test.run();
