/** The shared tests of all backends, with a real etcd cluster of three members. */

import { connect } from "../../../src/adapters/etcd/index.ts";
import { addSharedTests } from "../../features/base-client-suite.ts";
import { suite } from "../../support/suite.ts";
import { EtcdCluster, NO_ETCD } from "./cluster.ts";

const test = suite("backends: etcd");

if (NO_ETCD !== null) test.skip("a program behaves the same with etcd", NO_ETCD);
else {
  let starting: Promise<EtcdCluster> | null = null;
  let prefixes = 0;
  const add: typeof test.slow = (name, body) => test.slow(name, body, { timeoutMs: 60_000 });
  addSharedTests(add, async (body) => {
    starting ??= EtcdCluster.start(3);
    const cluster = await starting;
    const options = { nodes: cluster.urls, prefix: `test-${prefixes++}/` };
    await using a = await connect(options);
    await using b = await connect(options);
    await using c = await connect(options);
    await body([a, b, c], async () => {
      const leader = await cluster.leader();
      await cluster.kill(leader);
      await cluster.leader();
      await cluster.restart(leader);
    });
  });
  test.after(async () => (await starting)?.close());
}

test.run();
