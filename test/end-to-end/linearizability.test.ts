/** Checks that the results of clients are linearizable while leaders are killed. */

import { RecordedClient } from "../simulator/history/recorded-client.ts";
import { suite } from "../support/suite.ts";
import { type Cluster, leaderOf, withCluster } from "./cluster.ts";
import { assertLinearizable, RecordedLoad } from "./recorded-load.ts";

const test = suite("end-to-end: linearizability");

/** The test kills further leaders until a call has an unknown outcome. */
const MIN_KILLS = 3;
/** The number of successful calls between a failover and the next kill. */
const CALLS = 200;

async function killLeader(cluster: Cluster, load: RecordedLoad): Promise<void> {
  const observer = await cluster.client();
  const leader = await leaderOf(observer);
  const exited = cluster.node(leader).kill("SIGKILL");
  load.abortCalls(); // At once: a later leader would respond to the calls that the killed one has received.
  await exited;
  await leaderOf(observer, (id) => id !== leader);
  await cluster.startNode(leader);
  await load.untilSuccesses(CALLS);
}

test.slow(
  "results are linearizable while leaders are killed and restarted",
  () =>
    withCluster(3, async (cluster) => {
      const load = new RecordedLoad();
      const { history } = load;
      const callers = await load.start(cluster);
      for (let kills = 0; kills < MIN_KILLS || load.unknownOutcomes === 0; kills++) {
        await Promise.race([killLeader(cluster, load), ...callers]);
      }
      load.stop();
      await Promise.all(callers);
      const reader = new RecordedClient(await cluster.client(), "reader", history);
      for (const key of ["a", "b", "counter"]) await reader.get(key);
      assertLinearizable(history);
    }),
  { timeoutMs: 60_000 },
);

test.run();
