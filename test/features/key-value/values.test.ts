/** Encoded values of keys, as clients and pages read them. `test/backends/features/values.ts` has all kinds of values. */

import * as assert from "uvu/assert";
import { encodeValue } from "../../../src/base/codec/value-codec.ts";
import { hasCode } from "../../../src/base/errors.ts";
import type { Client } from "../../../src/client.ts";
import { Checks } from "../../../src/features/key-value/checks.ts";
import { startSite } from "../../gateway/site.ts";
import { virtualSuite } from "../../support/suite.ts";
import { nextOf } from "../clients.ts";

const test = virtualSuite("key-value: values");

/** Stores bytes as an encoded value, as a client could that skips its checks. */
function forge(client: Client, key: string, encoded: Uint8Array): Promise<unknown> {
  const { value } = Checks.prototype;
  Checks.prototype.value = () => ({ encoded });
  try {
    return client.put(key, null);
  } finally {
    Checks.prototype.value = value;
  }
}

const FORGED = {
  "bytes with an invalid encoding": Uint8Array.of(10, 200),
  "a Set with too many numbers": encodeValue(new Set(Array.from({ length: 20_000 }, (_, i) => i))),
};

function assertUnreadable(item: object | null | undefined): void {
  assert.throws(
    () => (item as { value: unknown }).value,
    (error: unknown) => hasCode(error, "BAD_MESSAGE") && String(error).includes('"news/forged"'),
  );
}

for (const [kind, encoded] of Object.entries(FORGED)) {
  test(`a key with ${kind} throws when its value is read, and affects no other key`, async () => {
    await using site = await startSite();
    const { client } = site;
    const { browser } = await site.open();
    await client.put("news/first", { n: 1 });
    const watches = [client.watchPrefix("news/", { fromRevision: 1 }), browser.watchPrefix("news/")];
    for (const watch of watches) await nextOf(watch);
    await forge(client, "news/forged", encoded);
    await client.put("news/last", { n: 2 });
    for (const watch of watches) {
      assertUnreadable(await nextOf(watch));
      assert.equal(await nextOf(watch), { type: "put", key: "news/last", value: { n: 2 }, revision: 3 });
    }
    for (const reader of [client, browser]) {
      assertUnreadable(await reader.get("news/forged"));
      const [first, forged, last] = (await reader.list("news/")).entries;
      assertUnreadable(forged);
      assert.equal([first?.value, last?.value], [{ n: 1 }, { n: 2 }]);
    }
    const { results } = await client.transaction({ then: [{ get: "news/forged" }, { put: "news/forged", value: 1 }] });
    assertUnreadable(results[0]);
    assert.is((await browser.get("news/forged"))?.value, 1);
  });
}

test("readers of one value get objects of their own, and an object with the field `encoded` stays an object", async () => {
  await using site = await startSite();
  const { client } = site;
  const { browser } = await site.open();
  const value = { encoded: Uint8Array.of(1) };
  await client.put("news/a", value);
  (await client.get<typeof value>("news/a"))?.value.encoded.fill(0);
  assert.equal([(await client.get("news/a"))?.value, (await browser.get("news/a"))?.value], [value, value]);
});

test.run();
