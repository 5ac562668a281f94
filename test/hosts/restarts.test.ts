/** Nodes on hosts of their own that are restarted, moved, added and removed, while clients make calls. */

// @full-tier @node-only @alone

import * as assert from "uvu/assert";
import type { MemberView } from "../../src/client.ts";
import { type LogLine, type Running, untilMembers } from "../end-to-end/cluster.ts";
import { CALLS, checkUnderLoad } from "../end-to-end/recorded-load.ts";
import { HostCluster, urlOf } from "./cluster.ts";
import { cut, heal, hostSuite, TEST_HOST } from "./hosts.ts";

const test = hostSuite("hosts: restarts");

/** Returns whether a node that has stopped was the leader until then. Checks that another node had taken over before it ended. */
function hasHandedOver({ lines }: Running): boolean {
  const stopping = lines.findIndex(({ type }) => type === "stopping");
  const isChange = ({ type }: LogLine): boolean => type === "leader-elected" || type === "stepped-down";
  if (lines.slice(0, stopping).findLast(isChange)?.type !== "leader-elected") return false;
  assert.is(lines.slice(stopping).find(isChange)?.["reason"], "transferred");
  return true;
}

test.slow(
  "during a rolling restart as by Kubernetes, leaders hand over before they end, and no call fails",
  async () => {
    await using cluster = new HostCluster(3);
    await cluster.startNodes();
    const longestMs = await checkUnderLoad(cluster, async () => {
      let transfers = 0;
      for (const id of cluster.ids.toReversed()) {
        const node = cluster.node(id);
        assert.is(await cluster.terminate(id), 0);
        if (hasHandedOver(node)) transfers++;
        cluster.host(id).move(id); // A new pod has a new address.
        await cluster.startNode(id);
      }
      assert.ok(transfers > 0);
    });
    test.note([`the slowest call took ${longestMs.toFixed(0)} ms`]);
  },
  { timeoutMs: 90_000 },
);

test.slow(
  "no call fails while a leader that has lost its power returns with another address, and another node also with another name",
  async () => {
    await using cluster = new HostCluster(3);
    await cluster.startNodes();
    const longestMs = await checkUnderLoad(cluster, async (load) => {
      const client = await cluster.client();
      const [n1, n2] = [cluster.host("n1"), cluster.host("n2")];
      await client.cluster.transferLeadership("n1");
      await load.untilSuccesses(CALLS);
      cut([n1], [TEST_HOST, n2, cluster.host("n3")]); // So its connections do not end.
      await cluster.kill("n1");
      heal();
      n1.move("n1");
      await cluster.startNode("n1");
      await client.cluster.transferLeadership("n1");
      await load.untilSuccesses(CALLS);

      assert.is(await cluster.terminate("n2"), 0);
      n2.move("n2-moved");
      await cluster.startNode("n2", ["--url", urlOf("n2-moved"), "--host", "0.0.0.0"]);
      await untilMembers(client, (members) => members.some(({ url }) => url === urlOf("n2-moved")));
      await client.cluster.transferLeadership("n2");
      await load.untilSuccesses(CALLS);
    });
    test.note([`the slowest call took ${longestMs.toFixed(0)} ms`]);
  },
  { timeoutMs: 90_000 },
);

const areVoters = (members: readonly MemberView[], ids: readonly string[]): boolean =>
  members.length === ids.length && members.every(({ id, role }) => role === "voter" && ids.includes(id));

test.slow(
  "no call fails while a cluster grows from three to five nodes, and shrinks again although a removed node leads",
  async () => {
    await using cluster = new HostCluster(3);
    await cluster.startNodes();
    const longestMs = await checkUnderLoad(cluster, async (load) => {
      const client = await cluster.client();
      const ids = [...cluster.ids];
      const join = ["--join", urlOf("n1"), "--join", urlOf("n2"), "--host", "0.0.0.0"];
      for (const id of ["n4", "n5"]) {
        await cluster.startNode(id, [...join, "--url", urlOf(id)]);
        ids.push(id);
        await untilMembers(client, (members) => areVoters(members, ids));
      }
      await load.untilSuccesses(CALLS);
      await client.cluster.transferLeadership("n5");
      for (const id of ["n5", "n4"]) {
        await client.cluster.change([{ type: "remove", id }], { timeoutMs: 20_000 });
        ids.pop();
        await untilMembers(client, (members) => areVoters(members, ids));
        await cluster.node(id).exited;
        assert.match(cluster.node(id).errors, "REMOVED");
      }
      await load.untilSuccesses(CALLS);
    });
    test.note([`the slowest call took ${longestMs.toFixed(0)} ms`]);
  },
  { timeoutMs: 90_000 },
);

test.run();
