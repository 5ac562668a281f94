// Keeps a process busy while releases change. Other processes, of either release, serve its actors and its jobs.

import assert from "node:assert/strict";
import { cart } from "./data.mjs";

/** Calls `onFailure` if a call fails, or does not take effect exactly once. Returns a function that stops the load. */
export function startLoad(client, name, onFailure) {
  const jobs = client.queue("load");
  jobs.work(async (job) => (await job.step("double", () => 2 * job.data)) + 1, { concurrency: 2 });
  let isStopped = false;

  async function run() {
    const heard = Promise.withResolvers();
    await client.subscribe(name, heard.resolve);
    let token = 0;
    for (let round = 1; !isStopped; round++) {
      const { fencingToken } = await client.withLock("load", async (lock) => lock);
      assert.ok(fencingToken > token);
      token = fencingToken;
      assert.equal(await client.actor(cart, name).add(), round);
      assert.equal(await jobs.result(await jobs.push(round)), 2 * round + 1);
      await client.publish(name, round);
      assert.equal(await client.counter(`rounds/${name}`).add(), round);
    }
    await heard.promise;
  }

  const running = run().catch(onFailure);
  return () => {
    isStopped = true;
    return running;
  };
}
