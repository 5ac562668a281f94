/** A client that waits for the results of many jobs at once. */

import type { Network } from "../../../../src/base/environment.ts";
import type { Worker } from "../../workload.ts";
import { type FeatureContext, textOf } from "./feature.ts";
import { CLIENT_GRANT, connectWith } from "./tokens.ts";

const QUEUE = "awaited";
const JOBS = 20;
const WAIT_MS = 500;
/** One watch sends a few requests within `WAIT_MS`, because its first request is short, and it may try several nodes. */
const MAX_POLLS = JOBS / 2;

/** Checks that the calls of `result` share a watch, and that each gets its own result. Needs a cluster without faults. */
export async function checkManyResults({ report }: FeatureContext, worker: Worker): Promise<void> {
  const { network } = worker.process.environment;
  let polls = 0;
  const connect: Network["connect"] = (...args) => {
    const connection = network.connect(...args);
    const send = connection.send.bind(connection);
    connection.send = (message, ...others) => {
      polls += textOf(message).split("poll").length - 1;
      return send(message, ...others);
    };
    return connection;
  };
  const queue = worker.client.queue<number>(QUEUE);
  const ids = await queue.pushBulk(Array.from({ length: JOBS }, (_, data) => ({ data })));
  await using client = connectWith(worker, { ...CLIENT_GRANT, id: QUEUE }, undefined, { ...network, connect });
  const results = Promise.all(ids.map((id) => client.queue(QUEUE).result(id)));
  while (polls === 0) await worker.sleep(WAIT_MS / 10);
  await worker.sleep(WAIT_MS);
  if (polls > MAX_POLLS) report("waiting-bounded", `${JOBS} calls of result send ${polls} requests for changes`);
  await using _running = queue.work(({ data }) => data, { concurrency: JOBS });
  if ((await results).some((result, i) => result !== i)) report("jobs-exact", `the results are ${await results}`);
}
