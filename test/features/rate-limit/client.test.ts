/** Rate limits, with several clients and changing leaders. */

import * as assert from "uvu/assert";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { withClients } from "../clients.ts";

const test = virtualSuite("rate limiter: client");

test("all clients share one limit, also after a change of leader", () =>
  withClients(async (clients, cluster) => {
    const HOUR_MS = 3_600_000;
    const limit = { limit: 20, perMs: HOUR_MS };
    let allowed = 0;
    const all = clients.map(async (client, i) => {
      const api = client.rateLimiter("api", limit);
      for (let n = 0; n < 10; n++) {
        const answer = await api.take("ann");
        if (answer.allowed) allowed++;
        else assert.ok(answer.retryAfterMs > 0 && answer.remaining === 0);
        if (i === 0 && n === 3) cluster.kill((await cluster.leader()).id);
      }
    });
    await Promise.all(all);
    assert.is(allowed, 20);
    const [a] = clients;
    const api = a.rateLimiter("api", limit);
    assert.equal(await api.take("bob", 5), { allowed: true, remaining: 15, retryAfterMs: 0 });
    assert.equal(await api.take("bob", 0), { allowed: true, remaining: 15, retryAfterMs: 0 });
    assert.is((await api.take()).remaining, 19);
    assert.ok((await a.rateLimiter("other", limit).take("ann")).allowed, "another name");
    assert.ok((await a.rateLimiter("api", { ...limit, limit: 21 }).take("ann", 21)).allowed, "other numbers");
    assert.is(await codeOf(a.rateLimiter("", limit).take()), "INVALID_ARGUMENT");
    assert.is(await codeOf(api.take("bob", 21)), "INVALID_ARGUMENT");
    assert.is(await codeOf(a.rateLimiter("api", { limit: 0, perMs: 1 }).take()), "INVALID_ARGUMENT");
  }));

test("a call is allowed after the retryAfterMs of its rejection", () =>
  withClients(async ([a]) => {
    const api = a.rateLimiter("api", { limit: 2, perMs: 400 });
    assert.ok((await api.take("", 2)).allowed);
    const { allowed, retryAfterMs } = await api.take("", 2);
    assert.not(allowed);
    assert.ok(retryAfterMs <= 400);
    for (let answer = await api.take("", 2); !answer.allowed; answer = await api.take("", 2)) {
      assert.ok(answer.retryAfterMs <= retryAfterMs);
      await sleep(10);
    }
  }));

test.run();
