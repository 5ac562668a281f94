/** A client that sends one `take` again and again, as if its responses were lost, while its job is already removed. */

import { encodeData } from "../../../../src/features/queue/data.ts";
import { queues } from "../../../../src/features/queue/machine/machine.ts";
import { encodeBatch } from "../../../../src/transport/protocol/entry.ts";
import { encodeCall } from "../../../../src/transport/protocol/machine-calls.ts";
import type { Worker } from "../../workload.ts";
import { Adversary } from "../adversary/adversary.ts";
import { writerRole } from "../adversary/roles.ts";
import { type FeatureContext, textOf } from "./feature.ts";

const REPETITIONS = 12;
/** Shorter than the timeout of sessions. */
const INTERVAL_MS = 250;

/** Checks that each response has the data of the job, although only the session still holds that payload. */
export async function repeatTake(context: FeatureContext, worker: Worker, queue: string, data: string): Promise<void> {
  const { client, process } = worker;
  const role = { ...writerRole(queue), createSecurity: () => process.environment.security };
  const sender = new Adversary(worker, role, context.report);
  const id = await client.queue(queue).push(data, { removeOnFail: true });
  const args = {
    queue,
    consumer: "repeated",
    first: 0,
    count: 1,
    visibilityTimeoutMs: INTERVAL_MS,
    defaultAttempts: 1,
  };
  const commands = [encodeCall(queues, { type: "command", name: "take", args })];
  try {
    const session = await sender.openSession();
    for (let left = REPETITIONS, isRemoved = false; session !== undefined && left > 0; left--) {
      const batch = encodeBatch({ type: "commands", session, floor: 1, first: 1, commands });
      const response = await sender.ask({ type: "commands", batch }, { timeoutMs: INTERVAL_MS });
      if (response === "SESSION_EXPIRED") return;
      const [outcome] = typeof response === "object" && response.type === "outcomes" ? response.outcomes : [];
      const text = outcome?.type === "applied" ? textOf(outcome.result) : "";
      if (text.includes(id)) {
        context.count("payloadsRead");
        if (text.includes("isLost")) context.checkDamaged(`the data of job ${id}`, [encodeData("data", data)], false);
        else if (!text.includes(data)) context.report("payloads-exact", `a repeated take lacks the data of job ${id}`);
        if (!isRemoved) isRemoved = await client.queue(queue).remove(id);
      }
      await worker.sleep(INTERVAL_MS);
    }
  } finally {
    await sender.close();
  }
}
