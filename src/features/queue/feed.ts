/** Follows the changes of queues, for subscribers of both APIs, for calls that wait for a job, and for workers. */

import { linkAbort } from "../../base/async/abort.ts";
import { retryUntilAvailable } from "../../base/async/retry.ts";
import type { ClientEnvironment } from "../../base/environment.ts";
import { hasCode } from "../../base/errors.ts";
import { OWN_REQUEST } from "../../client/call.ts";
import type { ClientOf, Emission } from "../../client/machine-client.ts";
import type { SizeLimit } from "./data.ts";
import type { queues } from "./machine/machine.ts";
import type { QueueChange, Transition } from "./transitions.ts";
import { readWhenAvailable } from "./unavailable.ts";

/** The part of a client with which the machine of queues is called. */
export interface QueueAccess extends SizeLimit {
  readonly environment: ClientEnvironment;
  /** @param added options for all calls, see `ClientCore.machine` */
  machine(added?: object): ClientOf<typeof queues>;
}

/** A change, or a gap. A gap stands for the changes up to its revision, which the cluster no longer keeps. */
export type FeedItem = Emission<QueueChange | { readonly type: "gap" }>;

export interface FeedRequest {
  /** A queue that this client may read. */
  readonly queue: string;
  /** Null for all topics. Default: the name of the queue. */
  readonly topic?: string | null;
  /** "oldest" begins with the oldest change that the cluster keeps. */
  readonly afterRevision: number | "oldest";
  /** If true, the newer half of the kept changes follows a gap. For readers that do not read the state after a gap. */
  readonly needsRecent?: boolean;
  readonly signal: AbortSignal;
}

/** `followEvents` reads no further change while this many events wait for a large result. */
const MAX_WAITING = 32;

/** Returns the revision of the latest change. Waits while the cluster is unavailable. */
export const readRevision = (
  { environment, machine }: QueueAccess,
  queue: string,
  signal: AbortSignal,
): Promise<number> =>
  retryUntilAvailable(environment, () => machine(OWN_REQUEST).revision({ queue }, { signal }), signal);

/** Yields each change once and in order. @throws ConclaveError `ABORTED`, `CLOSED`, `FORBIDDEN` */
export async function* followChanges(client: QueueAccess, request: FeedRequest): AsyncGenerator<FeedItem, void> {
  const { queue, topic = queue, signal } = request;
  for (let after = request.afterRevision; ;) {
    try {
      const fromRevision = after === "oldest" ? 1 : after + 1;
      for await (const item of client.machine().changes({ ...(topic !== null && { topic }), fromRevision, signal })) {
        after = item.revision;
        yield item;
      }
      return;
    } catch (error) {
      if (!hasCode(error, "COMPACTED")) throw error;
      const lastMissed = Number(error.details["firstRevision"]) - 1;
      if (after === "oldest") after = lastMissed;
      else {
        // Does not continue with the oldest change. In a busy cluster, that would be gone before it is read.
        const newest = await readRevision(client, queue, signal);
        after = request.needsRecent ? Math.floor((lastMissed + newest) / 2) : newest;
        yield { revision: after, change: { type: "gap" } };
      }
    }
  }
}

/**
 * Like `followChanges`, but also reads the results that are too large for their transitions, several at once. A
 * transition keeps `isLarge` only if its result is gone.
 */
export async function* followEvents(client: QueueAccess, request: FeedRequest): AsyncGenerator<FeedItem, void> {
  const ended = new AbortController();
  try {
    yield* followWithResults(client, { ...request, signal: linkAbort(ended, request.signal) });
  } finally {
    ended.abort(); // Ends the watch and the other reads, if one read has failed.
  }
}

async function* followWithResults(client: QueueAccess, request: FeedRequest): AsyncGenerator<FeedItem, void> {
  const changes = followChanges(client, request);
  const waiting: { readonly item: Promise<FeedItem>; readonly events: number }[] = [];
  let next: ReturnType<typeof changes.next> | undefined;
  for (;;) {
    next ??= changes.next();
    const [first] = waiting;
    if (first !== undefined) {
      const hasNext = next.then(
        ({ done }) => !done,
        () => false,
      );
      const isFull = waiting.reduce((sum, { events }) => sum + events, 0) >= MAX_WAITING;
      if (isFull || !(await Promise.race([first.item.then(() => false), hasNext]))) {
        waiting.shift();
        yield await first.item;
        continue;
      }
    }
    const { done, value: item } = await next;
    if (done) return;
    next = undefined;
    const transitions = item.change.type === "transitions" ? item.change.transitions : [];
    if (first === undefined && !transitions.some(lacksResult)) yield item;
    else {
      const withResults = addResults(client, item, request.signal);
      withResults.catch(() => {}); // The error is thrown after the earlier items.
      waiting.push({ item: withResults, events: Math.max(1, transitions.length) });
    }
  }
}

const lacksResult = (transition: Transition): boolean => transition[7]?.isLarge === true;

/** @throws ConclaveError like `followChanges` */
async function addResults(
  { environment, machine }: QueueAccess,
  item: FeedItem,
  signal: AbortSignal,
): Promise<FeedItem> {
  const { revision, change } = item;
  if (change.type !== "transitions") return item;
  const addResult = async (transition: Transition): Promise<Transition> => {
    const [type, id, serial, name, from, to, attempt] = transition;
    // A retry, and a later job with the same id, have another serial number, so this never reads their results.
    const query = () => machine().job({ queue: change.queue, id, serial, isBrief: true }, { ...OWN_REQUEST, signal });
    const value = (await readWhenAvailable(environment, query, signal)).job?.result;
    return value === undefined ? transition : [type, id, serial, name, from, to, attempt, { value }];
  };
  const transitions = await Promise.all(change.transitions.map((one) => (lacksResult(one) ? addResult(one) : one)));
  return { revision, change: { ...change, transitions } };
}
