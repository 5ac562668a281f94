/** A worker that gets each response of the cluster only after its job has expired. */

import type { Environment, Network } from "../../../../src/base/environment.ts";
import type { Worker } from "../../workload.ts";
import { abortAfter, type FeatureContext } from "./feature.ts";
import { CLIENT_GRANT, connectWith } from "./tokens.ts";

const VISIBILITY_TIMEOUT_MS = 50;
const DELAY_MS = 150;
const WORK_MS = 1_500;

/** Returns a network on which each received message is delayed. */
export function delayResponses({ network, clock }: Environment, getDelayMs: () => number): Network {
  return {
    ...network,
    connect(url, options, handlers) {
      const events: (() => void)[] = [];
      const delay = (event: () => void): void => {
        events.push(event);
        clock.setTimer(getDelayMs(), () => events.shift()?.());
      };
      return network.connect(url, options, {
        ...handlers,
        onMessage: (message) => delay(() => handlers.onMessage(message)),
        onClose: (code, reason) => delay(() => handlers.onClose(code, reason)),
      });
    },
  };
}

/** Checks that a job loses no attempt to such a slow worker. Needs a cluster without faults. */
export async function checkSlowWorker({ report }: FeatureContext, worker: Worker): Promise<void> {
  const name = "slow";
  const queue = worker.client.queue(name);
  const id = await queue.push(null);
  const network = delayResponses(worker.process.environment, () => DELAY_MS);
  const client = connectWith(worker, { ...CLIENT_GRANT, id: name }, undefined, network);
  const options = { defaultJobOptions: { attempts: 1 + worker.prng.below(2) } };
  const taken = await client
    .queue(name, options)
    .take({ visibilityTimeoutMs: VISIBILITY_TIMEOUT_MS, signal: abortAfter(worker, WORK_MS) })
    .catch(() => null);
  await worker.sleep(2 * DELAY_MS);
  await client.close();
  const job = await queue.getJob(id);
  if (taken !== null) report("jobs-exact", "a slow worker gets a job that has expired");
  if (job?.attemptsMade !== 0) report("jobs-exact", `a job that never ran is ${JSON.stringify(job)}`);
  await queue.remove(id);
}
