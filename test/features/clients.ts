/** A cluster in memory with three clients, and helpers for the tests of recipes. */

import type { Client } from "../../src/index.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";

type Clients = readonly [Client, Client, Client];

/** Runs a test with a cluster, and three clients outside of it. */
export async function withClients(
  options: { readonly nodes: number },
  body: (clients: Clients, cluster: TestCluster) => Promise<void>,
): Promise<void> {
  await using cluster = await testCluster(options);
  await body([await cluster.connect(), await cluster.connect(), await cluster.connect()], cluster);
}

/** Waits until a signal is aborted, and returns the reason. */
export const whenAborted = (signal: AbortSignal): Promise<unknown> =>
  new Promise((resolve) => {
    if (signal.aborted) resolve(signal.reason);
    else signal.addEventListener("abort", () => resolve(signal.reason), { once: true });
  });

/** Disconnects a node and its client from the other nodes, and from the clients outside of the cluster. */
export const isolate = (cluster: TestCluster, id: string): void =>
  cluster.partition([id], [...cluster.ids.filter((other) => other !== id), "client"]);

/** Returns the next value of an iterator. @throws Error if it has ended */
export async function nextOf<T>(iterator: AsyncIterator<T, unknown>): Promise<T> {
  const { done, value } = await iterator.next();
  if (done === true) throw new Error("the iterator has ended");
  return value as T;
}

/** Returns the number of entries that are added to the log while a function runs. */
export async function countEntries(cluster: TestCluster, run: () => Promise<unknown>): Promise<number> {
  const getLastIndex = async (): Promise<number> => (await cluster.leader()).status().lastIndex;
  const before = await getLastIndex();
  await run();
  return (await getLastIndex()) - before;
}
