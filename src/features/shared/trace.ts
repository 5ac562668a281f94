/** Traces the time for which a client holds a lock. */

import { hasCode } from "../../platform/errors.ts";
import { onAbort } from "../../platform/runtime/async/abort.ts";
import type { TracingChannel } from "../../platform/runtime/process/tracing.ts";

/** Traces a span that ends when the holder's signal is aborted. The span has failed unless the reason is `RELEASED`. */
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
