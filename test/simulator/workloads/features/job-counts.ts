/** Counts the jobs of all queues from the commands in the log, so that the workloads need not count them. */

import type { Pushed } from "../../../../src/features/queue/machine/deduplication.ts";
import type { PushEntry } from "../../../../src/features/queue/machine/producers.ts";
import type { FeatureContext } from "./feature.ts";

/**
 * An acknowledgement that a client repeats is counted again. Jobs that a schedule adds
 * count only when they end.
 */
export function countJobs({ log, count }: FeatureContext): void {
  log.on("queues", (event) => {
    if (event.type !== "command" || event.result.type !== "done") return;
    const { name, args } = event;
    const results = [event.result.value].flat();
    if (name === "push") {
      const { jobs } = args as { jobs: PushEntry[] };
      const added = (results as Pushed[]).filter(({ isDuplicate, problem }) => !isDuplicate && problem === undefined);
      count("jobsAdded", added.length + jobs.flatMap(({ descendants = [] }) => descendants).length);
    }
    if (name === "waitForChildren" && results[0] === "waiting")
      count("jobsAdded", (args as PushEntry).descendants?.length ?? 0);
    if (name === "ack") count("jobsCompleted", results.filter((one) => one === true).length);
    if (name === "nack" && event.result.value !== null) count("jobAttemptsFailed");
  });
}
