/** Rate limits. */

import * as assert from "uvu/assert";
import { codeOf } from "../../support/network.ts";
import { sleep } from "../../support/virtual-time.ts";
import { callDuringFailover, type Feature } from "../feature.ts";

export const rateLimits: Feature = {
  title: "[`rateLimiter`](limit-a-rate.md)",
  addTests(test) {
    test("all clients share one limit, also after a change of leader", async ([a], store) => {
      const limit = { limit: 20, windowMs: 3_600_000 };
      const { results, unknown } = await callDuringFailover(store, (client) =>
        client.rateLimiter("api", limit).take("ann"),
      );
      const rejected = results.filter(({ allowed }) => !allowed);
      const allowed = results.length - rejected.length;
      assert.ok(allowed >= 20 - unknown && allowed <= 20, `${allowed} calls are allowed`);
      assert.ok(rejected.every(({ retryAfterMs, remaining }) => retryAfterMs > 0 && remaining === 0));
      const api = a.rateLimiter("api", limit);
      assert.equal(await api.take("bob", 5), { allowed: true, remaining: 15, retryAfterMs: 0 });
      assert.equal(await api.take("bob", 0), { allowed: true, remaining: 15, retryAfterMs: 0 });
      assert.is((await api.take()).remaining, 19);
      assert.ok((await a.rateLimiter("other", limit).take("ann")).allowed, "another name");
      assert.ok((await a.rateLimiter("api", { ...limit, limit: 21 }).take("ann", 21)).allowed, "other numbers");
      assert.is(await codeOf(a.rateLimiter("", limit).take()), "INVALID_ARGUMENT");
      assert.is(await codeOf(api.take("bob", 21)), "INVALID_ARGUMENT");
      assert.is(await codeOf(a.rateLimiter("api", { limit: 0, windowMs: 1 }).take()), "INVALID_ARGUMENT");
    });

    test("a call that was rejected is allowed later", async ([a]) => {
      const api = a.rateLimiter("api", { limit: 2, windowMs: 400 });
      let response = await api.take("", 2);
      assert.ok(response.allowed);
      while (response.allowed) response = await api.take("", 2);
      for (; !response.allowed; response = await api.take("", 2)) {
        assert.ok(response.retryAfterMs > 0 && response.retryAfterMs <= 400);
        await sleep(10);
      }
    });
  },
};
