/** Members whose URLs are not those in the log any more. */

// @heavy

import * as assert from "uvu/assert";
import type { MemberAddress } from "../../src/server/index.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("node: new addresses");

/** Starts and stops three members. Returns a configuration in which they have new URLs. */
async function moveAll(cluster: Nodes): Promise<readonly MemberAddress[]> {
  const members = cluster.members.slice(0, 3);
  await Promise.all(members.map(({ id }) => cluster.startServer(id, { members })));
  const client = await cluster.connect();
  await client.put("k", "1");
  for (const { id } of members) await cluster.stop(id);
  return members.map(({ id }, i) => ({ id, url: cluster.urlOf(`n${i + 4}`) }));
}

test("members whose URLs have all changed find each other through the configuration, and correct the log", () =>
  withNodes({ nodes: 6 }, async (cluster) => {
    const members = await moveAll(cluster);
    await Promise.all(members.map(({ id, url }) => cluster.startServer(id, { members, url })));
    const client = await cluster.connect();
    assert.is((await client.get("k"))?.value, "1");
    const urls = async (): Promise<string[]> => (await client.cluster.members()).map(({ url }) => url);
    while (JSON.stringify(await urls()) !== JSON.stringify(members.map(({ url }) => url))) await sleep(10);
  }));

test("without a leader, a node that has lost its data tells the members where one of them has moved", () =>
  withNodes({ nodes: 6 }, async (cluster) => {
    const members = cluster.members.slice(0, 3);
    await Promise.all(members.map(({ id }) => cluster.startServer(id, { members })));
    const client = await cluster.connect();
    await client.put("k", "1");
    await cluster.stop("n3");
    await cluster.startServer("n4", { members: cluster.members.slice(0, 4), joinUrls: [cluster.urlOf("n1")] });
    while ((await client.cluster.members()).find(({ id }) => id === "n4")?.role !== "voter") await sleep(10);
    await client.cluster.change([{ type: "remove", id: "n2" }]);
    for (const id of ["n2", "n1"]) await cluster.stop(id);
    // The majority is n3 and n4. The first has never heard of the second, which has the old URL of the first.
    await cluster.wipe("n1");
    await cluster.startServer("n1", { members });
    await cluster.startServer("n3", { members, url: cluster.urlOf("n6") });
    assert.is((await client.get("k"))?.value, "1");
  }));

test("a directory accepts members with new URLs, and clients find them through it", () =>
  withNodes({ nodes: 6 }, async (cluster) => {
    await cluster.startDirectory();
    const nodes = cluster.members.slice(0, 3).map(({ url }) => url);
    const client = await cluster.connect({ directories: [cluster.directoryUrl], nodes });
    const members = await moveAll(cluster);
    await Promise.all(members.map(({ id, url }) => cluster.startServer(id, { members, url })));
    assert.is((await client.get("k"))?.value, "1");
    assert.is((await client.get("k", { node: "n1" }))?.value, "1");
    assert.is((await client.get("k", { node: "n2" }))?.value, "1");
  }));

test("a member does not join another cluster at the old URLs, even if the names are the same", () =>
  withNodes({ nodes: 6 }, async (cluster) => {
    const members = await moveAll(cluster);
    await withNodes({ nodes: 3 }, async (other) => {
      const old = cluster.members.slice(0, 3);
      await Promise.all(old.map(({ id, url }) => other.startServer(id, { members: old, url })));
      const otherClient = await other.connect({ nodes: old.map(({ url }) => url) });
      await otherClient.put("k", "of the other cluster");
      const isRecorded = async () =>
        (await otherClient.cluster.members()).every(({ incarnation }) => incarnation !== null);
      while (!(await isRecorded())) await sleep(10);
      // The other cluster would accept a new incarnation of a node that is down.
      await other.stop("n1");
      const before = await otherClient.cluster.members();

      await Promise.all(members.map(({ id, url }) => cluster.startServer(id, { members, url })));
      const client = await cluster.connect({ nodes: members.map(({ url }) => url) });
      assert.is((await client.get("k"))?.value, "1");
      const isCorrected = async () => (await client.cluster.members()).every(({ url }, i) => url === members[i]?.url);
      while (!(await isCorrected())) await sleep(10);
      assert.equal(await otherClient.cluster.members(), before);
      assert.is((await otherClient.get("k"))?.value, "of the other cluster");
    });
  }));

test.run();
