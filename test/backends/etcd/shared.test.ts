/** The shared suite with a real etcd cluster of three members. */

// @slow @full-tier

import { EtcdCluster, NO_ETCD } from "../../../scripts/bench/etcd-cluster.ts";
import { connect } from "../../../src/backends/etcd/index.ts";
import { suite } from "../../support/suite.ts";
import { addSharedTests, type Clients, type Store } from "../feature.ts";
import { ETCD, FEATURES } from "../suite.ts";

const test = suite("backends: etcd");

let starting: Promise<EtcdCluster> | null = null;
let prefixes = 0;

async function open(): Promise<Store> {
  starting ??= EtcdCluster.start(3);
  const cluster = await starting;
  // A call waits for an election, also on a busy host.
  const options = { nodes: cluster.urls, prefix: `test-${prefixes++}/`, timeoutMs: 20_000 };
  const clients = await Promise.all([connect(options), connect(options), connect(options)]);
  return {
    clients: clients as unknown as Clients, // Their type does not have the missing features.
    repeatsWrites: false,
    async killLeader() {
      const leader = await cluster.leader();
      await cluster.kill(leader);
      await cluster.leader();
      await cluster.restart(leader);
    },
    async [Symbol.asyncDispose]() {
      for (const client of clients) client.work.giveUp(); // A test can leave a lock or a job behind.
      await Promise.all(clients.map((client) => client.close()));
    },
  };
}

if (NO_ETCD !== null) test.skipSlow("a program behaves the same with etcd", NO_ETCD);
else addSharedTests({ features: FEATURES, lacks: ETCD.lacks }, () => test.slow, open);

test.after(async () => (await starting)?.close());

test.run();
