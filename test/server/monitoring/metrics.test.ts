/** The page /metrics of real nodes. */

import { readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { saveBackup } from "../../../src/index.ts";
import { VERSION } from "../../../src/server/version.ts";
import { flipBit, withBacklog } from "../../support/backlog.ts";
import { codeOf } from "../../support/network.ts";
import { type Nodes, withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("node: metrics");

type Metrics = ReadonlyMap<string, number>;

/** Returns the value of each sample, by its name and labels. */
async function read(cluster: Pick<Nodes, "urlOf">, id: string): Promise<Metrics> {
  const response = await fetch(`${cluster.urlOf(id).replace(/^ws/, "http")}/metrics`);
  assert.is(response.headers.get("content-type"), "text/plain; version=0.0.4; charset=utf-8");
  const lines = (await response.text()).split("\n").filter((line) => line !== "" && !line.startsWith("#"));
  return new Map(lines.map((line) => [line.replace(/ \S+$/, ""), Number(line.split(" ").at(-1))]));
}

const growth = (before: Metrics, after: Metrics, name: string): number =>
  (after.get(`conclave_${name}`) ?? Number.NaN) - (before.get(`conclave_${name}`) ?? Number.NaN);

test.real("the metrics of a leader change with a command and a message", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("a", "1");
    const leader = await cluster.leader();
    const before = await read(cluster, leader);
    await client.put("a", "2");
    await client.subscribe("a", () => {});
    await client.publish("a", 1);
    const after = await read(cluster, leader);
    assert.ok(growth(before, after, "server_proposals_committed_total") >= 1);
    assert.ok(growth(before, after, "server_proposals_applied_total") >= 1);
    assert.ok(growth(before, after, "disk_wal_fsync_duration_seconds_count") >= 1);
    assert.is(growth(before, after, "topics_messages_sent_total"), 1);
    assert.is(after.get("conclave_topics_subscriptions"), 1);
    assert.is(after.get("conclave_server_is_leader"), 1);
    assert.is(after.get("conclave_server_sessions"), 1);
    assert.is(after.get("conclave_server_reads_pending"), 0);
    assert.is(after.get("conclave_disk_snapshot_bytes"), 0);
    assert.is(after.get(`conclave_info{cluster="conclave",node="${leader}",version="${VERSION}"}`), 1);
  }),
);

test.real("the metrics and the page show the disk quota, and the metrics its rejections and damaged payloads", () =>
  withBacklog(async ({ folder, node, url, payloadFile }) => {
    const before = await read({ urlOf: () => url }, "a");
    assert.is(before.get("conclave_disk_quota_bytes"), 8 * 2 ** 20);
    assert.is(before.get("conclave_disk_payload_bytes"), readFileSync(payloadFile).byteLength);
    flipBit(payloadFile, 20);
    await saveBackup(node.client, path.join(folder, "a.backup"));
    const push = () => node.client.queue("videos").push(new Uint8Array(1_000_000));
    for (let i = 0; i < 6; i++) await push();
    assert.is(await codeOf(push()), "QUOTA_EXCEEDED");
    const after = await read({ urlOf: () => url }, "a");
    assert.ok(growth(before, after, "disk_quota_used_bytes") > 6_000_000);
    const names = ["disk_quota_rejections_total", "disk_damaged_payload_files_total", "disk_damaged_payloads"];
    for (const name of names) assert.is(growth(before, after, name), 1, name);
    assert.is(growth(before, after, "state_quota_rejections_total"), 0);
    const { quotas } = JSON.parse(await node.client.cluster.readRecording(url, 0));
    assert.equal(quotas.disk, { text: "71 % of 8.0 MiB", state: "nearly-used" });
  }),
);

test("the metrics of a follower change with an election", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect();
    await client.put("a", "1");
    const leader = await cluster.leader();
    const other = cluster.ids.find((id) => id !== leader) ?? "";
    const follower = await read(cluster, other);
    assert.is(follower.get("conclave_server_is_leader"), 0);
    await cluster.stop(leader);
    await cluster.leader();
    await client.put("a", "2");
    const elected = await read(cluster, other);
    assert.ok(growth(follower, elected, "server_leader_changes_seen_total") >= 1);
    assert.is(elected.get("conclave_server_has_leader"), 1);
    assert.ok(growth(follower, elected, "server_term") >= 1);
  }));

test("the leader measures how long each member takes to respond", () =>
  withNodes({ nodes: 2 }, async (cluster) => {
    await cluster.startServers();
    const leader = await cluster.leader();
    const other = cluster.ids.find((id) => id !== leader);
    const name = `conclave_network_peer_round_trip_time_seconds_count{To="${other}"}`;
    while (!(((await read(cluster, leader)).get(name) ?? 0) > 0)) await sleep(10);
  }));

test.run();
