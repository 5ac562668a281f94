/** Clients that reach the replicas through a load balancer. They increment a counter, also during deployments. */

import { sleep } from "../../../src/base/async/wait.ts";
import { Client } from "../../../src/features/client.ts";
import { Entrances } from "../cluster/entrances.ts";
import { CLUSTER, getUrl } from "../cluster/settings.ts";
import type { Count } from "../coverage.ts";
import type { SimulatedNetwork } from "../engine/network.ts";
import type { Prng } from "../engine/prng.ts";
import { Process } from "../engine/process.ts";
import type { Scheduler } from "../engine/scheduler.ts";
import type { ReportViolation } from "../invariants.ts";
import { isExpected } from "../workloads/features/feature.ts";
import { CLOCK_RATES, type Fleet, isReady } from "./fleet.ts";
import type { Programs } from "./programs.ts";
import { Tally } from "./tally.ts";

const NAMES = ["client1", "client2"];
const MAX_PAUSE_MS = 2_000;
/** Allows for a relay whose host has failed, which a client notices only after 8 s of silence. */
const TIMEOUT_MS = 30_000;

export interface BalancedClientsOptions {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly prng: Prng;
  readonly fleet: Fleet;
  readonly programs: Pick<Programs, "excusedUntilMs">;
  readonly report: ReportViolation;
  readonly count: Count;
}

/** Starts the clients. Returns a function that ends them. */
export function startBalancedClients({
  scheduler,
  network,
  prng,
  fleet,
  programs,
  report,
  count,
}: BalancedClientsOptions): () => void {
  const listBackends = () =>
    fleet.pods.map((pod) => {
      const { name } = pod.process;
      return { host: name, url: getUrl(name), isRunning: true, isReady: isReady(pod) };
    });
  const entrances = new Entrances({ network, prng, listBackends, kinds: ["round-robin", "sticky"] });
  const tally = new Tally("the counter of the clients", report);
  const run = async ({ name, environment }: Process): Promise<void> => {
    const entrance = entrances.create();
    count("clientsBehindRelays");
    const options = { ...entrance.seeds, cluster: CLUSTER, timeoutMs: TIMEOUT_MS };
    const client = new Client(options, { ...environment, network: entrance.restrict(environment.network) });
    for (;;) {
      const startMs = scheduler.nowMs;
      try {
        await tally.add(() => client.counter("calls of clients").add());
      } catch (error) {
        if (!isExpected(error)) report("no-unexpected-error", `a call of ${name} failed: ${error}`);
        else if (startMs >= programs.excusedUntilMs) report("calls-succeed", `a call of ${name} failed: ${error}`);
      }
      await sleep(environment.clock, prng.between(0, MAX_PAUSE_MS));
    }
  };
  const processes = NAMES.map(
    (name) => new Process(scheduler, network, prng.fork(), { name, clockRates: CLOCK_RATES }),
  );
  for (const process of processes) void run(process);
  return () => {
    for (const process of processes) process.kill(true);
  };
}
