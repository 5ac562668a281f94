/** The queue of BullMQ whose pages are read, on Redis and on Conclave. */

import { Queue } from "bullmq";
import type { BullSystem } from "../bullmq/systems.ts";
import type { Backlog, ListedBacklog } from "./works.ts";

export const backlogOf = (queue: Queue): Backlog => ({
  add: (numbers) => queue.addBulk(numbers.map((data) => ({ name: "job", data }))),
});

export function listedBacklogOf(
  { connection, backend }: Pick<BullSystem, "connection" | "backend">,
  cleanUp: AsyncDisposableStack,
): ListedBacklog {
  const queue = new Queue("listed", { connection }, backend) as Queue;
  cleanUp.defer(() => queue.close());
  return {
    ...backlogOf(queue),
    list: async (first, last) => (await queue.getJobs("waiting", first, last, true)).map(({ data }) => data),
  };
}
