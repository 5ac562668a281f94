/** The shared suite with three embedded nodes, in virtual time. */

// @every-runtime @long

import { connect, join } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { suite } from "../support/suite.ts";
import { choosePorts } from "../support/virtual-time.ts";
import type { Setup, Store } from "./feature.ts";
import { addSharedTests, EMBEDDED } from "./suite.ts";

const test = suite("backends: embedded nodes");

async function open({ secret, ...setup }: Setup): Promise<Store> {
  if (secret !== undefined) return openWithSecret(secret);
  const cluster = await testCluster(setup);
  return {
    clients: [await cluster.connect(), await cluster.connect(), await cluster.connect()],
    repeatsWrites: true,
    killLeader: async () => cluster.kill((await cluster.leader()).id),
    connectUser: () => Promise.reject(new Error("the setup has no secret")),
    [Symbol.asyncDispose]: cluster.close,
  };
}

/** A test cluster has no keys. */
async function openWithSecret(secret: string): Promise<Store> {
  const peers = Object.fromEntries((await choosePorts(3)).map((port, i) => [`n${i + 1}`, `ws://127.0.0.1:${port}`]));
  const nodes = await Promise.all(Object.keys(peers).map((id) => join({ id, peers, dataDir: "/data", secret })));
  const opened: { close(): Promise<void> }[] = [];
  const connectWith = async (secret: string) => {
    const client = await connect({ nodes: Object.values(peers), secret });
    opened.push(client);
    return client;
  };
  return {
    clients: [await connectWith(secret), await connectWith(secret), await connectWith(secret)],
    repeatsWrites: true,
    killLeader: async () => nodes.find(({ isLeader }) => isLeader)?.close(),
    connectUser: connectWith,
    async [Symbol.asyncDispose]() {
      for (const all of [opened, nodes]) await Promise.all(all.map((one) => one.close()));
    },
  };
}

addSharedTests(EMBEDDED, (isReal) => (isReal ? test.real : test.virtual), open);

test.run();
