/** The module of a worker in threads, for a queue with schemas. The name of a job says what it does. */

import * as v from "valibot";
import { defineQueue, type Job } from "../../../../src/client.ts";

export const doubled = v.pipe(
  v.number(),
  v.transform((count) => 2 * count),
);
export const mails = defineQueue({ name: "mails", data: v.string(), result: doubled });

const messageOf = (call: Promise<unknown>): Promise<string> => call.then(String, (error) => error.message);

const FUNCTIONS: Record<string, (job: Job<unknown>) => unknown> = {
  echo: ({ data }) => data,
  async workflow(job) {
    const seen = [job.data, await job.receive("count 1")];
    await job.updateData(3);
    seen.push(job.data, await job.child("mail", { queue: mails, data: "ann" }));
    return [...seen, await job.child("own", { name: "echo", data: 5 })];
  },
  mistakes: async (job) => [
    await messageOf(job.updateData("3")),
    await messageOf(job.waitForChildren([{ data: "3" }])),
    await messageOf(job.waitForChildren([{ queue: mails, data: "ann", children: [{ data: 3 }] }])),
  ],
  sleep: (job) => job.sleep("forever", Number.POSITIVE_INFINITY),
};

export default (job: Job<unknown>): unknown => FUNCTIONS[job.name]?.(job);
