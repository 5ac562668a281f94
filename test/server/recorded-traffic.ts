/** The messages between the processes of a simulated cluster. They are the same in every run. */

import type { Environment, Network } from "../../src/base/environment.ts";
import { DEFAULT_LIMITS } from "../../src/base/limits.ts";
import { startDirectory } from "../../src/directory/start.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { BUILT_IN_MACHINES } from "../../src/features/machines.ts";
import { SOFT_STATES } from "../../src/features/soft-states.ts";
import { connect } from "../../src/index.ts";
import { Machines } from "../../src/machine/index.ts";
import { startNode } from "../../src/server/index.ts";
import { SimulatedNetwork } from "../simulator/engine/network.ts";
import { Prng } from "../simulator/engine/prng.ts";
import { Process } from "../simulator/engine/process.ts";
import { Scheduler } from "../simulator/engine/scheduler.ts";

/** The messages of one connection, by the side that has sent them. */
export interface Conversation {
  readonly dialer: readonly Uint8Array[];
  readonly acceptor: readonly Uint8Array[];
}

const DIRECTORY = "ws://directory:1";
const LIMIT_MS = 60_000;

/** Records the traffic of three nodes, a directory and a client. The nodes have other names than those of the tests. */
export async function recordTraffic(cluster: string): Promise<readonly Conversation[]> {
  const scheduler = new Scheduler();
  const prng = new Prng(1);
  const network = new SimulatedNetwork(scheduler, prng.fork());
  const conversations: Conversation[] = [];
  // No process of the tests listens on these addresses, so that connections to them fail at once.
  const members = ["r1", "r2", "r3"].map((id, i) => ({ id, url: `ws://127.0.0.${i + 2}:1` }));
  const createEnvironment = (host: string): Environment => {
    const { environment } = new Process(scheduler, network, prng.fork(), { name: host });
    return { ...environment, network: recordNetwork(environment.network, conversations) };
  };
  const common = { cluster, port: 1, allowedOrigins: [], limits: DEFAULT_LIMITS, onEvent: () => {} };
  const timing = { heartbeatMs: 50, electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600 };
  const runCluster = async (): Promise<void> => {
    const environment = createEnvironment("directory");
    await startDirectory({ ...common, environment, url: DIRECTORY, host: "directory", members });
    for (const { id, url } of members) {
      const host = new URL(url).hostname;
      const machine = new Machines(new KeyValueMachine(), BUILT_IN_MACHINES);
      const own = { environment: createEnvironment(host), host, machine, softStates: SOFT_STATES, dataDir: `/${id}` };
      await startNode({ ...common, ...own, id, members, directories: [DIRECTORY], timing, onFatal: () => {} });
    }
    const client = await connect({ directories: [DIRECTORY], cluster, environment: createEnvironment("client") });
    await client.put("a", "1");
    await client.put("b", new Uint8Array(200));
    await client.transaction({ if: [{ key: "a", exists: true }], then: [{ put: "c", value: "2" }] });
    await client.list("");
    await client.get("a", { consistency: "stale" });
    await (await client.lock("l")).release();
    await client.cluster.status();
    await client.cluster.members();
    await client.close();
  };
  let hasEnded = false;
  // The scheduler stops if it has no event, even if there are pending promises.
  const keepRunning = (): void => void scheduler.schedule(1, "workload", null, keepRunning);
  keepRunning();
  const running = runCluster().finally(() => {
    hasEnded = true;
  });
  await scheduler.run(LIMIT_MS, () => hasEnded);
  if (!hasEnded) throw new Error(`the recording did not end within ${LIMIT_MS} ms`);
  await running;
  return conversations;
}

function recordNetwork(network: Network, conversations: Conversation[]): Network {
  return {
    listen: (options, accept) => network.listen(options, accept),
    connect: (url, options, handlers) => {
      const [dialer, acceptor]: [Uint8Array[], Uint8Array[]] = [[], []];
      conversations.push({ dialer, acceptor });
      const onMessage = (message: Uint8Array): void => {
        acceptor.push(message.slice());
        handlers.onMessage(message);
      };
      const socket = network.connect(url, options, { ...handlers, onMessage });
      return {
        send: (message) => {
          dialer.push(message.slice());
          socket.send(message);
        },
        isTrusted: false,
        certificate: undefined,
        get bufferedBytes() {
          return socket.bufferedBytes;
        },
        close: socket.close,
        terminate: socket.terminate,
      };
    },
  };
}
