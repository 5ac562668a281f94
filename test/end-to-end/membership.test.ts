/** Clients while nodes are restarted, added, replaced and removed. */

// @long

import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { suite } from "../support/suite.ts";
import { type Cluster, LONG_TIMEOUTS, type LogLine, leaderOf, untilMembers, withCluster } from "./cluster.ts";
import { CALLS, checkUnderLoad, type RecordedLoad } from "./recorded-load.ts";

const test = suite("end-to-end: membership");

const underLoad = async (cluster: Cluster, operate: (load: RecordedLoad) => Promise<void>): Promise<void> =>
  test.note([`the slowest call took ${(await checkUnderLoad(cluster, operate)).toFixed(0)} ms`]);

/** On a busy host, a node that has just started may win an election. */
const knowsLeader = ({ type }: LogLine): boolean => type === "following" || type === "leader-elected";

const newUrl = async (): Promise<string> => `ws://127.0.0.1:${(await freePorts(1))[0]}`;

test.slow(
  "no call fails during a rolling restart",
  () =>
    withCluster(3, (cluster) =>
      underLoad(cluster, async (load) => {
        for (const id of cluster.ids) {
          const before = cluster.node(id);
          process.kill(before.pid, "SIGTERM");
          assert.is((await before.exited).code, 0);
          const after = await cluster.startNode(id);
          await after.line(knowsLeader);
          await load.untilSuccesses(CALLS);
        }
      }),
    ),
  { timeoutMs: 60_000 },
);

test.full(
  "no call fails while all nodes are replaced, one after the other",
  () =>
    withCluster(3, (cluster) =>
      underLoad(cluster, async (load) => {
        const admin = await cluster.client();
        for (const [i, old] of cluster.ids.entries()) {
          const id = `n${i + 4}`;
          const url = await newUrl();
          await admin.cluster.change([{ type: "replace", id: old, by: id, url }]);
          const [member = ""] = (await admin.cluster.members()).flatMap((one) => (one.id === id ? [] : [one.url]));
          await cluster.startNode(id, ["--url", url, "--join", member]);
          await untilMembers(admin, (members) => {
            const voters = members.filter(({ role }) => role === "voter").map((one) => one.id);
            return members.length === 3 && voters.length === 3 && voters.includes(id) && !voters.includes(old);
          });
          const removed = cluster.node(old);
          await removed.line(({ type }) => type === "removed");
          assert.is((await removed.exited).code, 1);
          assert.match(removed.errors, "REMOVED");
          await load.untilSuccesses(CALLS);
        }
        const restarted = cluster.run("start-node.ts", ["--id", "n1", "--data-dir", cluster.dataDir]);
        assert.is((await restarted.exited).code, 1);
        assert.match(restarted.errors, "REMOVED");
      }),
    ),
  { timeoutMs: 90_000 },
);

test.slow("a new node joins with the address of one member, and becomes a voter once it keeps up", () =>
  withCluster(
    3,
    async (cluster) => {
      const client = await cluster.client();
      await client.put("k", "1");
      const url = await newUrl();
      const node = await cluster.startNode("n4", ["--url", url, "--join", [...cluster.urls.values()][0] ?? ""]);
      await untilMembers(client, (members) => members.find(({ id }) => id === "n4")?.role === "voter");
      assert.is((await client.get("k", { node: "n4" }))?.value, "1");
      // Its address and the members are on its disk.
      await node.kill("SIGKILL");
      const restarted = await cluster.startNode("n4");
      await restarted.line(knowsLeader);
      await client.cluster.transferLeadership("n4");
      await leaderOf(client, (id) => id === "n4");
      await client.put("k", "2");
    },
    LONG_TIMEOUTS,
  ),
);

test.slow("after the leader is removed, its process stops, and another node leads", () =>
  withCluster(3, async (cluster) => {
    const client = await cluster.client();
    await client.put("k", "1");
    const leader = await leaderOf(client);
    await client.cluster.change([{ type: "remove", id: leader }]).catch((error) => {
      // The removed leader may stop before it responds.
      assert.is(error.code, "UNKNOWN_OUTCOME");
    });
    await untilMembers(client, (members) => members.length === 2 && !members.some(({ id }) => id === leader));
    assert.is((await cluster.node(leader).exited).code, 1);
    assert.match(cluster.node(leader).errors, "REMOVED");
    await client.put("k", "2");
    assert.is((await client.get("k"))?.value, "2");
  }),
);

test.full("a node that restarts with a new address remains a member, and the others learn the address", () =>
  withCluster(
    3,
    async (cluster) => {
      const client = await cluster.client();
      await client.put("k", "1");
      const leader = await leaderOf(client);
      const moved = cluster.ids.find((id) => id !== leader) ?? "";
      await cluster.node(moved).kill("SIGTERM");
      const url = await newUrl();
      await cluster.startNode(moved, ["--url", url]);
      await untilMembers(client, (members) => members.find(({ id }) => id === moved)?.url === url);
      assert.ok((await client.cluster.members()).every(({ role }) => role === "voter"));
      await client.put("k", "2");
      await client.cluster.transferLeadership(moved);
      await client.put("k", "3");
    },
    LONG_TIMEOUTS,
  ),
);

/** The size of the large store. `CONCLAVE_TEST_KEYS=1000000` takes minutes. */
const KEYS = Number(process.env["CONCLAVE_TEST_KEYS"] ?? 40_000);
/** The log is smaller than the store, so that a new node needs a snapshot. */
const SMALL_LOG = { limits: { maxLogBytes: KEYS * 100 } };

test.full(
  "a new node receives a large store as a snapshot while clients write",
  () =>
    withCluster(
      3,
      async (cluster) => {
        const client = await cluster.client();
        const value = "x".repeat(200);
        const write = async (key: number): Promise<void> => void (await client.put(`key-${key}`, value));
        for (let key = 0; key < KEYS; key += 1_000) {
          await Promise.all(Array.from({ length: 1_000 }, (_, i) => write(key + i)));
        }
        await underLoad(cluster, async () => {
          const url = await newUrl();
          const node = await cluster.startNode("n4", ["--url", url, "--join", [...cluster.urls.values()][1] ?? ""]);
          await node.line(({ type }) => type === "snapshot-installed");
          await untilMembers(client, (members) => members.find(({ id }) => id === "n4")?.role === "voter");
        });
        let keys = 0;
        let after = "";
        for (let more = true; more;) {
          const page = await client.list("key-", { node: "n4", limit: 10_000, after });
          assert.ok(page.entries.every((entry) => entry.value === value));
          keys += page.entries.length;
          after = page.entries.at(-1)?.key ?? "";
          more = page.more;
        }
        assert.is(keys, KEYS);
      },
      SMALL_LOG,
    ),
  { timeoutMs: 90_000 + KEYS },
);

test.run();
