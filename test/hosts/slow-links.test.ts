/** A cluster with the default settings, on real TCP and TLS, whose uplinks `tc tbf` limits. */

// @slow @full-tier @node-only @alone

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { MAX_IDLE_MS } from "../../src/transport/link/flow-control.ts";
import { DEFAULT_TIMEOUTS } from "../end-to-end/cluster.ts";
import { HostCluster } from "./cluster.ts";
import { hostSuite } from "./hosts.ts";

const test = hostSuite("hosts: slow links");

/** A value of 900 kB needs 14 s to reach both followers, which is longer than the time to live of a lock. */
const MBIT = 1;
const createValue = (): string => randomBytes(450_000).toString("hex");

test.slow(
  "with uplinks of 1 Mbit/s, large writes and jobs succeed, the leader stays, and a lock is kept",
  async () => {
    await using cluster = new HostCluster(3, DEFAULT_TIMEOUTS);
    await cluster.startNodes();
    const client = await cluster.client();
    const lock = await client.lock("import");
    await client.put("fast", createValue());
    // On a busy host, round trips take more than 10 ms. The guarantee then assumes this pause after a fast transfer.
    await sleep(MAX_IDLE_MS + 1_000);
    const getFailures = () =>
      [...cluster.nodes.values()]
        .flatMap(({ lines }) => lines)
        .filter(({ type }) => type === "pre-vote-started" || type === "stepped-down" || type === "link-lost");
    const before = getFailures();

    for (const id of cluster.ids) cluster.host(id).limitUplink(MBIT);
    const startMs = performance.now();
    const [value, data] = [createValue(), createValue()];
    const queue = client.queue<string>("scans");
    await Promise.all([client.put("slow", value), queue.push(data)]);
    const [entry, job] = await Promise.all([client.get("slow"), queue.take({ visibilityTimeoutMs: 120_000 })]);
    await job.ack();

    assert.ok(entry?.value === value && job.data === data, "the data has changed");
    assert.equal(getFailures(), before, "an election has started, or a link was lost");
    assert.is(lock.signal.aborted, false, "the lock was lost");
    test.note([`5.4 MB, which need 43 s, have taken ${((performance.now() - startMs) / 1_000).toFixed(0)} s`]);
  },
  { timeoutMs: 180_000 },
);

test.run();
