/** Registrations that lose their keys. The tests of all backends have the other cases. */

import * as assert from "uvu/assert";
import { prefixOf, SERVICES } from "../../../src/features/key-value/spaces.ts";
import { virtualSuite } from "../../support/suite.ts";
import { isolate, nextOf, whenAborted, withClients } from "../clients.ts";

const test = virtualSuite("registry: client");

test("an instance that was cut off is registered again, with a new token and its newest meta", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const registration = await cluster.node("n1").client.register("api", { address: "x", ttlMs: 500 });
    const { fencingToken: token } = registration;
    const updates = a.watchInstances("api");
    assert.is((await nextOf(updates)).length, 1);
    isolate(cluster, "n1");
    assert.equal(await nextOf(updates), []);
    assert.not(registration.isListed);
    await registration.update("new");
    cluster.heal();
    const [instance] = await nextOf(updates);
    assert.ok(instance?.meta === "new" && instance.fencingToken > token);
    await updates.return?.();
  }));

test("an instance that was replaced while it was cut off does not return", () =>
  withClients({ nodes: 3 }, async ([a], cluster) => {
    const old = await cluster.node("n1").client.register("api", { id: "1", address: "old", ttlMs: 500 });
    const updates = a.watchInstances("api");
    await nextOf(updates);
    isolate(cluster, "n1");
    assert.equal(await nextOf(updates), []);
    await updates.return?.();
    await a.register("api", { id: "1", address: "new" });
    cluster.heal();
    assert.match(String(await whenAborted(old.signal)), "Another process");
    assert.is((await a.instances("api"))[0]?.address, "new");
  }));

test("an invalid value is not listed, and the instance that it has replaced is registered again", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    await a.register("api", { id: "1", address: "x" });
    const updates = b.watchInstances("api");
    await nextOf(updates);
    await b.space(SERVICES).put(prefixOf("api") + prefixOf("1"), "no instance");
    let instances = await nextOf(updates);
    assert.equal(instances, []);
    while (instances.length === 0) instances = await nextOf(updates);
    assert.is(instances[0]?.address, "x");
    await updates.return?.();
  }));

test.run();
