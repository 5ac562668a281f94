/** A watch of one key that continues after `get`. */

import * as assert from "uvu/assert";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { nextOf } from "../clients.ts";

const test = virtualSuite("key-value: watch after get");

test("a watch continues after a revision that is no longer kept, if the key has not changed since", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  const watchAfter = async (key: string) => {
    const { revision } = await client.put(key, "open");
    return (signal = new AbortController().signal) => client.watch(key, { fromRevision: revision + 1, signal });
  };
  const [unchanged, changed, deleted] = [await watchAfter("a"), await watchAfter("b"), await watchAfter("c")];
  await client.put("b", "paid");
  await client.delete("c");
  await client.put("c2", "open");
  await cluster.advanceTime(3 * 3_600_000);
  assert.equal([await codeOf(changed().next()), await codeOf(deleted().next())], ["COMPACTED", "COMPACTED"]);

  const stop = new AbortController();
  const changes = unchanged(stop.signal);
  const first = nextOf(changes);
  await sleep(1_000);
  const { revision } = await client.put("a", "paid");
  assert.equal(await first, { type: "put", key: "a", value: "paid", revision });
  const second = codeOf(changes.next());
  stop.abort();
  assert.is(await second, "ABORTED");
});

test.run();
