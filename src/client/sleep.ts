/** The wait before a retry. */

import { onAbort } from "../platform/runtime/abort.ts";
import type { ClientEnvironment } from "../platform/runtime/environment.ts";

/** @throws the reason of the signal as soon as it is aborted */
export async function sleep(
  { clock }: Pick<ClientEnvironment, "clock">,
  delayMs: number,
  signal: AbortSignal,
): Promise<void> {
  await new Promise<void>((resolve) => {
    const done = (): void => {
      timer.cancel();
      removeListener();
      resolve();
    };
    const timer = clock.setTimer(delayMs, done);
    const removeListener = onAbort(signal, done);
    if (signal.aborted) done();
  });
  signal.throwIfAborted();
}
