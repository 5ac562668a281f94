/** A BullMQ program, with each of its parts on another client. */

import * as assert from "uvu/assert";
import { createBackend } from "../../../src/adapters/bullmq.ts";
import { type Feature, notSupported } from "../feature.ts";

export const bullmq: Feature = {
  title: "[BullMQ](replace-bullmq.md)",
  ifMissing: notSupported(createBackend),
  addTests(test) {
    test(
      "a flow, a job scheduler and their events continue after a change of leader",
      async ([a, b, c], { killLeader }) => {
        const { FlowProducer, Queue, QueueEvents, Worker } = await import("bullmq");
        const options = { connection: {} };
        const queue = new Queue("sums", options, createBackend(a));
        const flows = new FlowProducer(options, createBackend(a));
        const events = new QueueEvents("sums", options, createBackend(b));
        const ticked = Promise.withResolvers<void>();
        let ticks = 0;
        const worker = new Worker(
          "sums",
          async (job): Promise<unknown> => {
            if (job.name === "tick") return ++ticks === 3 && ticked.resolve();
            if (job.data === 2 && job.attemptsStarted === 1) await killLeader();
            if (job.name === "term") return job.data;
            return Object.values<number>(await job.getChildrenValues()).reduce((sum, term) => sum + term);
          },
          options,
          createBackend(c),
        );
        const close = async () => void (await Promise.all([worker, events, flows, queue].map((one) => one.close())));
        await using _ = { [Symbol.asyncDispose]: close };

        await events.waitUntilReady();
        const children = [1, 2, 3].map((data) => ({ queueName: "sums", name: "term", data }));
        const { job } = await flows.add({ queueName: "sums", name: "sum", children });
        const finished = job.waitUntilFinished(events);
        await queue.upsertJobScheduler("tick", { every: 20, limit: 3 });
        assert.is(await finished, 6);
        await ticked.promise;
      },
      { isReal: true },
    );
  },
};
