/** Tracing of locks and jobs, which a client has until their signal is aborted. */

import { hasCode } from "../../platform/errors.ts";
import { onAbort } from "../../platform/runtime/abort.ts";
import type { TracingChannel } from "../../platform/runtime/tracing.ts";

/** Traces the time until the signal of a holder is aborted. The operation fails unless the reason is `RELEASED`. */
export function traceUntilAborted<Context extends object>(
  channel: TracingChannel<Context>,
  context: Context,
  holder: { readonly signal: AbortSignal },
): void {
  if (!channel.hasSubscribers) return;
  const { signal } = holder;
  const aborted = new Promise<void>((resolve, reject) => {
    onAbort(signal, () => (hasCode(signal.reason, "RELEASED") ? resolve() : reject(signal.reason)));
  });
  channel.trace(context, () => aborted).catch(() => {}); // The subscribers have received the error.
}
