/** Leases and the service registry, with several clients and changing leaders. */

import * as assert from "uvu/assert";
import { leases } from "../../../src/features/lease/machine.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { isolate, nextOf, whenAborted, withClients } from "../clients.ts";

const test = virtualSuite("lease: client");

test("the lease of a disconnected client expires for its owner before it expires for others", () =>
  withClients(async ([a], cluster) => {
    const lease = await cluster.node("n1").client.lease({ ttlMs: 300 });
    await lease.put("k", 1);
    const changes = a.leased.watch("k");
    assert.is((await nextOf(changes)).type, "current");
    isolate(cluster, "n1");
    const change = await nextOf(changes);
    assert.equal(change, { type: "expired", key: "k", token: lease.token });
    assert.not(lease.isHeld);
    assert.is(((await whenAborted(lease.signal)) as { code: string }).code, "LOST");
    assert.ok((await a.lease()).token > lease.token);
  }));

test("a lease is renewed until it is released, also after changes of the leader", () =>
  withClients(async ([a, b], cluster) => {
    const lease = await a.lease({ ttlMs: 1_500 });
    await lease.put("k", 1);
    for (let i = 0; i < 2; i++) {
      const { id } = await cluster.leader();
      cluster.kill(id);
      await b.put("key", "value"); // Waits for the new leader.
      await cluster.restart(id);
    }
    // Waits until a longer lease expires that is not renewed.
    const changes = b.leased.watch("not-renewed");
    assert.is((await nextOf(changes)).type, "current");
    await b.machine(leases).grant({ owner: "no client", ttlMs: 1_600 });
    await b.machine(leases).put({ owner: "no client", key: "key:not-renewed", value: null });
    assert.is((await nextOf(changes)).type, "put");
    assert.is((await nextOf(changes)).type, "expired");
    assert.ok(lease.isHeld);
    assert.is((await b.leased.get("k"))?.token, lease.token);
  }));

test("a disconnected instance is removed, and registered again when it is connected", () =>
  withClients(async ([a], cluster) => {
    const instance = await cluster.node("n1").client.register("search", { id: "1", address: "ws://one", ttlMs: 300 });
    const { token } = instance;
    const updates = a.watchInstances("search");
    assert.is((await nextOf(updates)).length, 1);
    // The next registration does not include a value that was rejected.
    assert.is(await codeOf(instance.update("x".repeat(70_000))), "TOO_LARGE");
    isolate(cluster, "n1");
    assert.is((await nextOf(updates)).length, 0);
    assert.not(instance.isListed);
    cluster.heal();
    const [registeredAgain] = await nextOf(updates);
    assert.ok((registeredAgain?.token ?? 0) > token);
    assert.is(registeredAgain?.meta, null);
    assert.not(instance.signal.aborted);
  }));

test("a disconnected instance is not registered again if another process has registered its id", () =>
  withClients(async ([a], cluster) => {
    const old = await cluster.node("n1").client.register("search", { id: "1", address: "ws://old", ttlMs: 300 });
    isolate(cluster, "n1");
    const next = await a.register("search", { id: "1", address: "ws://new" });
    while (old.isListed) await sleep(10);
    cluster.heal();
    assert.is(((await whenAborted(old.signal)) as { code: string }).code, "LOST");
    await next.update("updated");
    assert.equal(
      (await a.instances("search")).map(({ address, meta }) => [address, meta]),
      [["ws://new", "updated"]],
    );
  }));

test.run();
