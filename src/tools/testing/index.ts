/**
 * Tools to test programs that use Conclave: a cluster in memory whose time a test can advance.
 *
 * @example
 * ```ts
 * import { testCluster } from "conclave/testing";
 *
 * await using cluster = await testCluster();
 * await cluster.client.put("greeting", "hello");
 * cluster.kill((await cluster.leader()).id);
 * console.log((await cluster.client.get("greeting"))?.value); // hello
 * ```
 */

export { type AdvanceTimeOptions, type TestCluster, type TestClusterOptions, testCluster } from "./test-cluster.ts";
