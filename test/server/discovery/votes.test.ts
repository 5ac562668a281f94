/** Votes follow proven health, with whole replicas. */

// @heavy

import * as assert from "uvu/assert";
import type { ClusterNode, ReplicaOptions } from "../../../src/index.ts";
import { withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { getVoters, Replicas, until } from "./replicas.ts";

const test = virtualSuite("replicas: votes");

/** Starts replicas 1 to `count` in one zone, and returns the first one when all of them vote. */
async function startVoters(
  replicas: Replicas,
  count: number,
  ofFirst: Partial<ReplicaOptions> = {},
): Promise<ClusterNode> {
  const numbers = Array.from({ length: count }, (_, i) => i + 1);
  const first = await replicas.found(1, ofFirst);
  await Promise.all(numbers.slice(1).map((number) => replicas.start(number)));
  await until(async () => (await getVoters(first)).split(",").length === count && replicas.areReady(...numbers));
  return first;
}

for (const count of [1, 2, 3, 5]) {
  test(`a release in new zones that crashes again and again does not stop ${count} healthy replicas`, () =>
    withNodes({}, async (hosts) => {
      const replicas = new Replicas(hosts);
      const first = await startVoters(replicas, count);
      for (const start of [10, 20]) {
        const release = [start, start + 1, start + 2];
        await Promise.all(release.map((number) => replicas.start(number, { zone: `z${number}` })));
        await sleep(1_000);
        for (const number of release) replicas.kill(number);
        await first.client.put("k", "v");
      }
      assert.is(first.status().failureTolerance, Math.floor((count - 1) / 2));
    }));
}

test("three replicas survive the loss of one as soon as they are ready after their first start", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    await replicas.found(1);
    const [{ client }] = await Promise.all([replicas.start(2), replicas.start(3)]);
    await until(() => replicas.areReady(1, 2, 3));
    replicas.kill(1);
    await client.put("k", "v");
  }));

test("three replicas survive the loss of one as soon as they are ready after two other voters have crashed", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const first = await startVoters(replicas, 5);
    for (const number of [4, 5]) replicas.kill(number);
    await sleep(10);
    await until(() => replicas.areReady(1, 2, 3));
    replicas.kill(3);
    await first.client.put("k", "v");
    assert.is(first.status().failureTolerance, 0);
  }));

test("a rolling deployment that waits for readiness always has three voters", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    await startVoters(replicas, 3);
    for (const old of [1, 2, 3]) {
      const node = await replicas.start(old + 3);
      await until(() => replicas.areReady(old + 3));
      await replicas.stop(old);
      assert.is(await getVoters(node), `r${old + 1},r${old + 2},r${old + 3}`);
    }
  }));

test("a rolling deployment keeps three voters if it stops a leader whose clock runs fast", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const environment = replicas.environmentOf(1);
    const clock = { ...environment.clock, nowMs: () => 1.1 * environment.clock.nowMs() };
    await startVoters(replicas, 3, { environment: { ...environment, clock } });
    await replicas.start(4);
    await until(() => replicas.areReady(4));
    await replicas.stop(2);
    const node = await replicas.start(5);
    // Replica 5 is ready once the leader finds replica 4 proven. On the other clocks, only 9 s have passed by then.
    await until(() => replicas.areReady(5));
    await replicas.stop(1);
    assert.is(await getVoters(node), "r3,r4,r5");
  }));

test("the last old replica survives a crashing release that has replaced the leader and another voter", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const first = await startVoters(replicas, 3);
    await until(() => Object.values(first.status().health).every((health) => health === "proven"));
    for (const old of [1, 2]) {
      await replicas.start(old + 3);
      await replicas.stop(old);
    }
    for (const number of [4, 5]) replicas.kill(number);
    await (await replicas.start(6)).client.put("k", "v");
  }));

test("a new replica that leads knows which replicas are proven", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const { client } = await startVoters(replicas, 3);
    await Promise.all([replicas.start(4), replicas.start(5)]);
    await until(() => replicas.areReady(4, 5));
    await replicas.stop(3);
    const voter = (await client.cluster.members()).find(({ id, role }) => role === "voter" && /^r[45]/.test(id));
    await client.cluster.transferLeadership(String(voter?.id));
    await replicas.stop(2);
    for (const number of [4, 5]) replicas.kill(number);
    await client.put("k", "v");
  }));

test("a single replica survives a release that crashes a second after its first replica is ready", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const first = await startVoters(replicas, 1);
    await sleep(10_000);
    await Promise.all([replicas.start(2), replicas.start(3)]);
    await until(async () => (await replicas.areReady(2)) || replicas.areReady(3));
    await sleep(1_000);
    for (const number of [2, 3]) replicas.kill(number);
    await first.client.put("k", "v");
  }));

test("the last voter reports its vote if it stops beside a member that is down", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    await startVoters(replicas, 1);
    await replicas.start(2);
    replicas.kill(2);
    await replicas.stop(1);
    assert.is(replicas.eventsOf(1, "vote-kept").length, 1);
  }));

test.run();
