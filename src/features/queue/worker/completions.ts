/**
 * Batches the completions of a worker. Jobs that end in the same tick share one command for their acknowledgements.
 */

import { runSoon } from "../../../base/async/clock.ts";
import { OWN_REQUEST } from "../../../client/call.ts";
import type { QueueAccess } from "../feed.ts";
import { MAX_TAKE_COUNT } from "../machine/arguments.ts";
import type { Ack } from "../protocol.ts";
import type { DrainState } from "./take-requests.ts";

/** A completion whose result and progress are larger than this is sent separately, to keep batches small. */
const MAX_SHARED_BYTES = 2 * 1024;

interface OpenAck {
  readonly ack: Ack;
  resolve(isDone: boolean): void;
  reject(error: unknown): void;
}

type Defer = (run: () => void) => void;

/** Returns a function that collects items, and sends them when `defer` calls back: the small ones together. */
export function collect<T>(send: (items: readonly T[]) => void, defer: Defer): (item: T, bytes: number) => void {
  const items: T[] = [];
  const flush = (): void => {
    while (items.length > 0) send(items.splice(0, MAX_TAKE_COUNT));
  };
  return (item, bytes) => {
    if (bytes > MAX_SHARED_BYTES) defer(() => send([item]));
    else if (items.push(item) === 1) defer(flush);
  };
}

/** Acknowledges a job, in a batch if possible. Returns false if the worker has lost the job. */
export type SendAck = (ack: Ack) => Promise<boolean>;

/** @param defer ends a batch */
export function batchAcks(client: QueueAccess, queue: string, supply: DrainState, defer: Defer = runSoon): SendAck {
  function send(all: readonly OpenAck[]): void {
    const acks = all.map(({ ack: { queue: _, ...ack } }) => ack);
    const resolveAll = (responses: readonly boolean[]): void => {
      for (const [i, { resolve }] of all.entries()) resolve(responses[i] === true);
    };
    // If a batch fails, retries each acknowledgement separately, so that each job gets its own result or error.
    // An acknowledgement is idempotent.
    const handleError = (error: unknown): void => {
      for (const one of all) all.length === 1 ? one.reject(error) : send([one]);
    };
    client.machine().ack({ queue, acks }, OWN_REQUEST).then(resolveAll, handleError);
  }
  const add = collect(send, defer);
  return (ack) => {
    supply.drained = null;
    const bytes = (ack.result?.byteLength ?? 0) + (ack.progress?.byteLength ?? 0);
    return new Promise((resolve, reject) => add({ ack, resolve, reject }, bytes));
  };
}
