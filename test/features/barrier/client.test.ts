/** Barriers, with several clients and changing leaders. */

import * as assert from "uvu/assert";
import { barriers } from "../../../src/features/barrier/machine.ts";
import type { Client } from "../../../src/index.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { isolate, withClients } from "../clients.ts";

const test = virtualSuite("barrier");

/** Waits until this many clients wait at a barrier. */
async function whenWaiting(client: Client, name: string, count: number): Promise<void> {
  while ((await client.machine(barriers).inspect({ name })).waiting !== count) await sleep(10);
}

test("a disconnected client no longer counts at a barrier, until it is connected again", () =>
  withClients({ nodes: 3 }, async ([a, b, c], cluster) => {
    const options = { parties: 2, ttlMs: 300 };
    const disconnected = cluster.node("n1").client.barrier("start", options);
    await whenWaiting(c, "start", 1);
    isolate(cluster, "n1");
    await whenWaiting(c, "start", 0);
    const { fencingToken: token } = (await Promise.all([a.barrier("start", options), b.barrier("start", options)]))[0];
    cluster.heal();
    await whenWaiting(c, "start", 1);
    const [first, last] = await Promise.all([disconnected, c.barrier("start", options)]);
    assert.is(first.fencingToken, last.fencingToken);
    assert.ok(first.fencingToken > token);
  }));

test("a client that is closed, or whose signal is aborted, no longer counts at a barrier", () =>
  withClients({ nodes: 1 }, async ([a, b, c]) => {
    const options = { parties: 3, ttlMs: 60_000 };
    const end = new AbortController();
    const aborted = codeOf(a.barrier("start", { ...options, signal: end.signal }));
    const closed = codeOf(b.barrier("start", options));
    await whenWaiting(c, "start", 2);
    end.abort();
    assert.is(await aborted, "ABORTED");
    await b.close();
    assert.is(await closed, "CLOSED");
    await whenWaiting(c, "start", 0);
    assert.is(await codeOf(c.barrier("start", { parties: 0 })), "INVALID_ARGUMENT");
    assert.ok((await c.barrier("start", { parties: 1 })).fencingToken > 0);
  }));

test.run();
