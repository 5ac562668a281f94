/** Counters, with several clients and changing leaders. The other tests are in test/features/base-client-suite.ts. */

import * as assert from "uvu/assert";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { withClients } from "../clients.ts";

const test = virtualSuite("settings");

test("a counter has the sum of what all clients have added, also after a change of leader", () =>
  withClients(async (clients, cluster) => {
    const counters = clients.map((client) => client.counter("visits"));
    const all = counters.map(async (counter, i) => {
      for (let n = 0; n < 10; n++) {
        await counter.add();
        if (i === 0 && n === 5) cluster.kill((await cluster.leader()).id);
      }
    });
    await Promise.all(all);
    const [visits] = counters;
    assert.is(await visits?.get(), 30);
    assert.is(await visits?.add(-31), -1);
    await visits?.reset();
    assert.is(await visits?.get(), 0);
    await visits?.reset(7);
    assert.is(await visits?.add(0), 7);
    const [client] = clients;
    assert.is(await client.counter("none").get(), 0);
    await client.put("text", "1.5");
    assert.is(await codeOf(client.counter("text").get()), "NOT_A_NUMBER");
    assert.is(await codeOf(client.counter("text").reset(0.5)), "NOT_A_NUMBER");
  }));

test.run();
