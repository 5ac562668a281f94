/** Nodes with a heap of 64 MB survive a flood of data. `FLOOD=all` tries all kinds of `programs/flooded-node.ts`. */

// @full-tier @alone: its nodes keep the garbage collectors busy.

import * as assert from "uvu/assert";
import type { NodeStatus } from "../../src/transport/protocol/node.ts";
import { runtime } from "../support/network.ts";
import { suite } from "../support/suite.ts";
import { Cluster } from "./cluster.ts";
import { Program } from "./program.ts";
import type { Flood, Flooded } from "./programs/flooded-node.ts";

const test = suite("small heap");

const SMALL_HEAP = { NODE_OPTIONS: "--max-old-space-size=64" };
const QUOTA_BYTES = 10 * 1024 * 1024;
const OTHER_FLOODS: readonly Flood[] = ["tiny keys", "two-byte strings", "actors", "cached values"];

const onNode = (name: string, body: () => Promise<void>): void =>
  runtime === "node" ? test.slow(name, body) : test.skipSlow(name, "it sets the heap limit of Node");

async function start(cluster: Cluster, id: string, env = SMALL_HEAP): Promise<Program> {
  const settings = { id, peers: Object.fromEntries(cluster.urls), dataDir: cluster.folder };
  const program = cluster.own(new Program(id, "flooded-node.ts", settings, env));
  await program.event("ready");
  return program;
}

for (const kind of process.env["FLOOD"] === "all" ? (["jobs", ...OTHER_FLOODS] as const) : (["jobs"] as const)) {
  onNode(`a node that is full of ${kind} restarts, and accepts more with a larger heap`, async () => {
    await using cluster = await Cluster.prepare(1);
    const expected = kind === "cached values" ? null : "QUOTA_EXCEEDED";
    let node = await start(cluster, "n1");
    const { end, code } = await node.call<Flooded>("flood", { kind, from: 0 });
    assert.equal([code, (await node.call<NodeStatus>("status")).quotaBytes], [expected, QUOTA_BYTES]);
    test.note([`${kind}: ${end} fit into ${QUOTA_BYTES} bytes`]);
    const more = { kind, from: 2 * end, to: 2 * end + Math.ceil(end / 5) };
    await node.kill("SIGKILL");
    node = await start(cluster, "n1");
    assert.is((await node.call<Flooded>("flood", more)).code, expected);
    await node.kill("SIGKILL");
    node = await start(cluster, "n1", { NODE_OPTIONS: "--max-old-space-size=128" });
    assert.is((await node.call<Flooded>("flood", more)).code, null);
  });
}

onNode("caches, rate limiters and failed jobs fit together, and leave their memory to a backlog", async () => {
  await using cluster = await Cluster.prepare(1);
  let node = await start(cluster, "n1");
  await node.call("floodEvictable");
  for (const type of ["cache-full", "rate-limiter-full", "failed-jobs-evicted"]) await node.event(type);
  await node.kill("SIGKILL");
  node = await start(cluster, "n1");
  assert.is((await node.call<Flooded>("flood", { kind: "due jobs", from: 0 })).code, "QUOTA_EXCEEDED");
  assert.ok((await node.call<NodeStatus>("status")).stateBytes > 0.7 * QUOTA_BYTES);
});

onNode("every job of a full queue can fail, and a full follower then installs that state", async () => {
  await using cluster = await Cluster.prepare(3);
  const [n1, , n3] = await Promise.all([start(cluster, "n1"), start(cluster, "n2"), start(cluster, "n3")]);
  assert.is((await n1.call<Flooded>("flood", { kind: "due jobs", from: 0 })).code, "QUOTA_EXCEEDED");
  await n1.call("failJobs");
  await n3.kill("SIGKILL");
  const compactions = n1.events("compacted").length;
  while (n1.events("compacted").length <= compactions + 2)
    await n1.call("flood", { kind: "large values", from: 0, to: 10 });
  await (await start(cluster, "n3")).event("snapshot-installed");
});

onNode(
  "a full follower installs a snapshot beside its own state, and deleting makes the cluster writable",
  async () => {
    await using cluster = await Cluster.prepare(3);
    const kind = "large values";
    const [n1, , n3] = await Promise.all([start(cluster, "n1"), start(cluster, "n2"), start(cluster, "n3")]);
    const { end, code } = await n1.call<Flooded>("flood", { kind, from: 0 });
    assert.is(code, "QUOTA_EXCEEDED");
    const overwriteUntil = async (isDone: () => boolean): Promise<void> => {
      while (!isDone()) assert.is((await n1.call<Flooded>("flood", { kind, from: 0, to: end })).code, null);
    };
    await overwriteUntil(() => n3.events("snapshot-taken").length > 0);
    await n3.kill("SIGKILL");
    const compactions = n1.events("compacted").length;
    await overwriteUntil(() => n1.events("compacted").length > compactions + 2);
    await (await start(cluster, "n3")).event("snapshot-installed");
    await n1.call("clear");
    assert.is((await n1.call<Flooded>("flood", { kind, from: 2 * end, to: 2 * end + 20 })).code, null);
  },
);

test.run();
