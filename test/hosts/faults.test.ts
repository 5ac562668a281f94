/** Connections between hosts that lose all packets without an error, while clients make calls. */

// @slow @full-tier @node-only @alone

import * as assert from "uvu/assert";
import { leaderOf } from "../end-to-end/cluster.ts";
import { checkUnderLoad, runUnderLoad, WITHOUT_MAJORITY } from "../end-to-end/recorded-load.ts";
import { HostCluster } from "./cluster.ts";
import { cut, type Host, heal, hostSuite, TEST_HOST } from "./hosts.ts";

const test = hostSuite("hosts: faults");

/** The number of successful calls during and after a fault. */
const CALLS = 300;

const hostsOf = (cluster: HostCluster, ids: readonly string[]): Host[] => ids.map((id) => cluster.host(id));

/** Returns the ids of the nodes, the leader first. */
async function leaderFirst(cluster: HostCluster): Promise<[string, ...string[]]> {
  const leader = await leaderOf(await cluster.client());
  return [leader, ...cluster.ids.filter((id) => id !== leader)];
}

test.slow(
  "no call fails while a zone with the leader is cut off and loses its power, and when it returns",
  async () => {
    await using cluster = new HostCluster(5);
    await cluster.startNodes();
    const longestMs = await checkUnderLoad(cluster, async (load) => {
      const ids = await leaderFirst(cluster);
      const zone = ids.slice(0, 2);
      cut(hostsOf(cluster, zone), [TEST_HOST, ...hostsOf(cluster, ids.slice(2))]);
      await load.untilSuccesses(CALLS);
      await Promise.all(zone.map((id) => cluster.kill(id)));
      await load.untilSuccesses(CALLS);
      heal();
      await Promise.all(zone.map((id) => cluster.startNode(id)));
      for (const id of zone) await cluster.node(id).line(({ type }) => type === "following");
      await load.untilSuccesses(CALLS);
    });
    test.note([`the slowest call took ${longestMs.toFixed(0)} ms`]);
  },
  { timeoutMs: 90_000 },
);

test.slow(
  "no call fails while the leader does not reach one of two followers, and when that returns",
  async () => {
    await using cluster = new HostCluster(3);
    await cluster.startNodes();
    const longestMs = await checkUnderLoad(cluster, async (load) => {
      const [leader, follower = ""] = await leaderFirst(cluster);
      cut([cluster.host(leader)], [cluster.host(follower)]);
      const from = cluster.node(follower).lines.length;
      await cluster.node(follower).line(({ type }) => type === "pre-vote-started", from);
      await load.untilSuccesses(CALLS);
      heal();
      await cluster.node(follower).line(({ type }) => type === "following", from);
      await load.untilSuccesses(CALLS);
    });
    test.note([`the slowest call took ${longestMs.toFixed(0)} ms`]);
  },
  { timeoutMs: 90_000 },
);

test.slow(
  "no call fails while the leader reaches only one of four other nodes, which reaches all of them",
  async () => {
    await using cluster = new HostCluster(5);
    await cluster.startNodes();
    const longestMs = await checkUnderLoad(cluster, async (load) => {
      const [leader, , ...others] = await leaderFirst(cluster);
      cut([cluster.host(leader)], hostsOf(cluster, others));
      await leaderOf(await cluster.client(), (id) => id !== leader);
      await load.untilSuccesses(CALLS);
      heal();
      await load.untilSuccesses(CALLS);
    });
    test.note([`the slowest call took ${longestMs.toFixed(0)} ms`]);
  },
  { timeoutMs: 90_000 },
);

test.slow(
  "while no majority is connected calls may fail, but all results are linearizable, and calls succeed again afterwards",
  async () => {
    await using cluster = new HostCluster(3);
    await cluster.startNodes();
    const { failures } = await runUnderLoad(cluster, async (load) => {
      await load.untilSuccesses(CALLS);
      const [n1, n2, n3] = [cluster.host("n1"), cluster.host("n2"), cluster.host("n3")];
      cut([n1], [n2, n3]);
      cut([n2], [n3]);
      await load.until(() => load.failures.length > 0);
      heal();
    });
    assert.ok(
      failures.every((failure) => WITHOUT_MAJORITY.test(failure)),
      failures.join("\n"),
    );
  },
  { timeoutMs: 90_000 },
);

test.run();
