/** The snapshot that the only node of a cluster writes when it is closed. */

import * as assert from "uvu/assert";
import type { NodeEvent } from "../../../src/index.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { type Nodes, peersOf, withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("node: last snapshot");

const peers = peersOf("a");

/** Restarts the node, and returns the number of entries that it has to replay. */
async function restart(hosts: Nodes): Promise<number | undefined> {
  await hosts.stop("a");
  const events: NodeEvent[] = [];
  await hosts.start("a", { peers, onEvent: (event) => void events.push(event) });
  const recovered = events.find((event) => event.type === "recovered");
  return recovered && recovered.lastIndex - recovered.snapshotIndex;
}

test("a lone node with a small state leaves no log to replay, also while commands arrive and timers fire", () =>
  withNodes({}, async (hosts) => {
    const disk = new MemoryDisk();
    disk.delay = (operation) => (operation === "sync" ? sleep(10) : null);
    await hosts.replaceDisk("a", disk, { peers });
    const client = await hosts.connectTo("a");
    await client.queue("mails").push("x".repeat(1_000));
    assert.is(await restart(hosts), 0);

    await Promise.all(Array.from({ length: 200 }, (_, i) => client.put(`${i}`, "", { ttlMs: 1 + 15 * i })));
    const adding = (async () => {
      for (let i = 1; i <= 50; i++) assert.is(await client.counter("calls").add(), i);
    })();
    await client.put("started", "");
    const [replayed] = await Promise.all([restart(hosts), adding]);
    assert.is(replayed, 0);
    assert.is((await client.queue("mails").take()).data, "x".repeat(1_000));
  }));

test("a lone node does not rewrite a large state for a few entries", () =>
  withNodes({}, async (hosts) => {
    const { client } = await hosts.start("a", { peers });
    for (let i = 0; i < 10; i++) await client.put(`${i}`, new Uint8Array(900_000));
    assert.ok(await restart(hosts));
  }));

test("a lone node on a full disk stops without a warning, and keeps its log", () =>
  withNodes({}, async (hosts) => {
    const disk = new MemoryDisk();
    const events: string[] = [];
    await hosts.replaceDisk("a", disk, { peers, onEvent: ({ type }) => void events.push(type) });
    const client = await hosts.connectTo("a");
    await client.put("key", "x".repeat(100_000));
    disk.freeBytes = 50_000;
    assert.ok(await restart(hosts));
    assert.not.ok(events.includes("snapshot-failed"));
    assert.ok(await client.get("key"));
  }));

test.run();
