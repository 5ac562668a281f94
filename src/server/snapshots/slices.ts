/** Walks through the pieces of a snapshot while the node keeps working. */

import { sleep, yieldToIo } from "../../base/async/wait.ts";
import type { SnapshotPiece } from "../../base/codec/payload.ts";
import type { NodeContext } from "../context.ts";

/** Encoding a snapshot works for `MAX_SLICE_MS`, and then pauses for `PAUSE_MS`, so that it does not delay commands. */
export const MAX_SLICE_MS = 2;
export const PAUSE_MS = 6;

export interface Pace {
  /** While this returns true, the pauses last only for one turn of the event loop. */
  isUrgent(): boolean;
  /** Receives the time that each piece has taken to encode. */
  onWork?(ms: number): void;
}

/**
 * Passes the pieces on, with a pause after each `MAX_SLICE_MS` of encoding.
 *
 * @throws ConclaveError `BUSY` if the node stops, or begins to replace its state
 */
export async function* inSlices(
  { clock, state }: Pick<NodeContext, "clock" | "state">,
  pieces: Iterable<SnapshotPiece>,
  pace: Pace,
): AsyncGenerator<SnapshotPiece> {
  let workedMs = 0; // Counts only the encoding, and not the wait for the disk.
  let startMs = clock.nowMs();
  for (const piece of pieces) {
    const tookMs = clock.nowMs() - startMs;
    workedMs += tookMs;
    pace.onWork?.(tookMs);
    state.check("write-snapshot");
    yield piece;
    if (workedMs >= MAX_SLICE_MS) {
      await (pace.isUrgent() ? yieldToIo(clock) : sleep(clock, PAUSE_MS));
      workedMs = 0;
    }
    startMs = clock.nowMs();
  }
}
