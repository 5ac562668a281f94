/** Old snapshots are removed. */

import * as path from "node:path";
import * as assert from "uvu/assert";
import { logIndex, term } from "../../src/raft/index.ts";
import { createParts } from "../../src/server/parts.ts";
import { eventually, turns } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { createContext } from "./context.ts";

const test = virtualSuite("node: old snapshots");

test("an old snapshot is removed after a restart, even if the log does not grow", ({ disk }) =>
  withNodes({ nodes: 1, limits: { maxLogBytes: 64 * 1024, maxSegmentBytes: 8 * 1024 } }, async (cluster) => {
    await cluster.startServers();
    const folder = path.join(cluster.folder, "n1");
    const hasSnapshot = (): boolean => disk.paths().some((name) => name.endsWith(".snap"));
    const client = await cluster.connect();
    for (let i = 0; !hasSnapshot(); i++) await client.put("k", `${i}`.repeat(1_000));
    await cluster.stop("n1");
    // It does not have to be valid, because a newer one exists.
    const old = path.join(folder, "snapshot-0000000000000001.snap");
    disk.putFile(old, Buffer.from("old"));
    await cluster.startServer("n1");
    await eventually("the old snapshot to be removed", () => !disk.paths().includes(old));
  }));

test("old snapshots are removed even if a slow follower still needs the log before them", async () => {
  const kept: ReadonlySet<number>[] = [];
  const context = createContext({
    wal: { bytes: 0, bytesAfter: () => 0, indexWithin: () => 0, compact: () => Promise.resolve() },
    store: { latest: null, keepOnly: async (indexes) => void kept.push(indexes) },
  });
  const { snapshots } = createParts(context);
  for (const index of [5, 9]) {
    context.raft.snapshot = { ...context.raft.snapshot, index: logIndex(index), term: term(1) };
    snapshots.run();
  }
  await turns();
  assert.equal(
    kept.map((indexes) => Math.max(...indexes)),
    [5, 9],
  );
});

test.run();
