/**
 * Programs that start a separate cluster of one node and a directory service. Checks that its data survives a restart,
 * also if its `StateMachine` fails to write snapshots.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import { bootstrap, join } from "../../../../src/join/index.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import { ActorSystem } from "../../../../src/transport/actor-system/index.ts";
import { DIRECTORY_ACTOR, directoryProtocol } from "../../../../src/transport/protocol/directory.ts";
import { createNodeSecurity } from "../../cluster/secrets.ts";
import { getUrl } from "../../cluster/settings.ts";
import type { Worker } from "../../workload.ts";
import { addToSum, Sum } from "./counter-workload.ts";
import type { CreateFeatureWorkload } from "./feature.ts";

/** Above the ports of gateways, which can run in the same processes. */
const FIRST_PORT = 9_000;
const FIRST_VALUE_LENGTH = 300_000;
const CLAIM_TIMEOUT_MS = 500;

/** Has two mistakes: its method `snapshot` is asynchronous, and fails. */
class SumWithoutSnapshots extends Sum {
  override snapshot(): never {
    return Promise.reject(new Error("no snapshot")) as never;
  }
}

export const createNewClusterWorkload: CreateFeatureWorkload = ({ report }) => {
  let port = FIRST_PORT;
  /**
   * The processes that run such a cluster now. At most one of them is alive, because more would take most events of the
   * run.
   */
  const busy = new Set<Worker["process"]>();

  const getOptions = ({ process }: Worker) => ({
    id: "own",
    dataDir: "/data",
    machine: () => new Sum(),
    config: {
      cluster: `own-${port}`,
      nodes: [{ id: "own", url: getUrl(process.name, port++) }],
      directories: [{ node: "own", url: getUrl(process.name, port++) }],
    },
    environment: { ...process.environment, disk: new MemoryDisk(), security: createNodeSecurity() },
  });

  /**
   * Sends two false claims of leadership to the directory: one from another process, and one from the node for an old
   * term.
   */
  const claimLeadership = async ({ id, config, environment }: ReturnType<typeof getOptions>): Promise<void> => {
    const [url = "", directoryUrl] = [...config.nodes, ...config.directories].map((one) => one.url);
    for (const [name, term] of [
      ["other", 1_000],
      [id, 1],
    ] as const) {
      const system = new ActorSystem({ environment, cluster: config.cluster, name, url, onEvent: () => {} });
      const directory = system.ref(`${directoryUrl}/${DIRECTORY_ACTOR}`, directoryProtocol);
      const claim = directory.ask({ type: "claim", term, id, url }, { timeoutMs: CLAIM_TIMEOUT_MS });
      const isAccepted = await claim.then(
        () => true,
        () => false,
      );
      await system.close();
      // The claim for the old term is not checked. It is accepted if the node has not announced its current term yet.
      if (isAccepted && name !== id) report("directory-monotonic", "the directory accepts a claim of another process");
    }
  };

  /** A backup needs a snapshot, so it has to fail with the error of the machine. */
  const failToBackUp = async (client: Worker["client"]): Promise<void> => {
    try {
      await client.cluster.backup()[Symbol.asyncIterator]().next();
      report("backup-exact", "a backup starts although the state machine has written no snapshot");
    } catch (error) {
      if (!hasCode(error, "MACHINE_FAILED")) throw error;
    }
  };

  const restart = async (worker: Worker): Promise<void> => {
    const value = `${port}`.padEnd(port === FIRST_PORT ? FIRST_VALUE_LENGTH : 0);
    const first = getOptions(worker);
    if (worker.prng.chance(0.5)) await bootstrap(first);
    const use = async (options: typeof first, act: (client: Worker["client"]) => Promise<unknown>): Promise<void> => {
      const node = await join(options);
      try {
        await act(node.client);
        const [entry, { waiting }] = [await node.client.get("key"), await node.client.queue("queue").getJobCounts()];
        const sum = await addToSum(node.client, 0);
        if (entry?.value !== value || waiting !== 1 || sum !== 1) {
          report(
            "backup-exact",
            `a cluster of one node has the value ${String(entry?.value).slice(0, 10)}, ${waiting} jobs and the sum ${sum}`,
          );
        }
        if (!node.isLeader) report("status-exact", "the only node of a cluster responds, but does not lead");
      } finally {
        await node.close();
      }
    };
    await use(first, (client) =>
      Promise.all([client.put("key", value), client.queue("queue").push(null), addToSum(client, 1)]),
    );
    const faulty = { ...first, machine: () => new SumWithoutSnapshots(), onEvent: () => {} };
    if (worker.prng.chance(0.5)) await use(faulty, failToBackUp);
    await use(first, () => claimLeadership(first));
  };

  return {
    work: async (worker) => {
      if ([...busy].some(({ isAlive }) => isAlive)) return worker.sleep(1_000);
      busy.add(worker.process);
      await restart(worker).finally(() => busy.delete(worker.process));
    },
  };
};
