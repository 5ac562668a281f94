/** Reads and checks the stream of a journal. */

import { hasCode } from "../../../../src/base/errors.ts";
import { unknownOutcome } from "../../../../src/client/errors.ts";
import type { ActorClient } from "../../../../src/features/actors/definition.ts";
import { Rejection } from "../../../../src/machine/typed/definition.ts";
import type { Journal } from "./actor-journal.ts";
import type { ActorLog } from "./actor-log.ts";
import { isExpected } from "./feature.ts";

export interface StreamPlan {
  readonly count: number;
  /** The reader stops after this number of items. */
  readonly wanted: number;
  readonly delayMs: number;
}

/** Checks that a stream has each item once and in order, and that each item is saved before it arrives. */
export async function readStream(
  log: ActorLog,
  journal: ActorClient<Journal>,
  first: string,
  { count, wanted, delayMs }: StreamPlan,
): Promise<void> {
  const calls = [first, ...Array.from({ length: count - 1 }, (_, i) => `${first}.${i}`)];
  let received = 0;
  try {
    for await (const entry of journal.addAll(calls, delayMs)) {
      log.checkEntry(calls[received] ?? "", entry);
      if (++received === wanted) return;
    }
  } catch (error) {
    // A stream that breaks off keeps the items that it has saved, so its outcome counts as unknown.
    if (isExpected(error) || hasCode(error, "SECRET_EXPIRED", "FORBIDDEN"))
      throw unknownOutcome(`its stream has ended with ${error}`, error);
    if (!(error instanceof Rejection)) throw error;
  }
  if (received !== count) log.report(`the stream ${first} ends after ${received} of ${count} items`);
}
