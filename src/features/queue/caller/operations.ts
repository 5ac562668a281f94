/** Runs an operation to its end, see `machine/operations.ts`. */

import type { ClientOf } from "../../../client/machine-client.ts";
import type { CallOptions } from "../../../client/options.ts";
import { ConclaveError } from "../../../platform/errors.ts";
import { translateRejections } from "../../shared/rejections.ts";
import type { queues } from "../machine/machine.ts";
import type { OperationStatus } from "../machine/operation-records.ts";
import { toPartialError } from "./batches.ts";

const EXPIRED = "The call was interrupted for so long that it may have changed only some of its jobs. Repeat it.";

/**
 * Returns the last response, with the `ids` of all responses.
 *
 * @param first the response to the command that has begun the operation
 * @throws ConclaveError `JOB_NOT_FOUND` if a flow can't resume, `UNKNOWN_OUTCOME`
 */
export async function finishOperation(
  machine: ClientOf<typeof queues>,
  queue: string,
  first: OperationStatus,
  options: CallOptions = {},
): Promise<OperationStatus> {
  const ids = [...first.ids];
  let progress = first;
  while (!progress.isDone) {
    const { id, count } = progress;
    const next = await translateRejections(machine.continueOperation({ queue, id }, options)).catch(
      (error: unknown) => {
        throw count === 0 ? error : toPartialError(error, `The call has already changed ${count} jobs.`);
      },
    );
    if (next === null) throw new ConclaveError("UNKNOWN_OUTCOME", EXPIRED);
    ids.push(...next.ids);
    progress = next;
  }
  const { refusal } = progress;
  if (refusal === undefined || !("job" in refusal)) return { ...progress, ids };
  const relation = refusal.reason === "no-child" ? "child" : "ancestor";
  throw new ConclaveError(
    "JOB_NOT_FOUND",
    `The job can't be retried, because its ${relation} "${refusal.job.id}" in the queue "${refusal.job.queue}" was ` +
      "removed or replaced, or is no longer kept (see `removeOnFail`). Remove what is left of the flow, and add it again.",
  );
}
