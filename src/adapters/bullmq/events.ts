/** Turns the changes of a queue into the entries of BullMQ's stream of events. An entry's id is `revision-index`. */

import { ConclaveError, messageOf } from "../../base/errors.ts";
import { OWN_REQUEST } from "../../client/call.ts";
import { decodeJson, resultNotStored } from "../../features/queue/data.ts";
import { type FeedItem, followEvents, readRevision } from "../../features/queue/feed.ts";
import type { Notice, Transition } from "../../features/queue/transitions.ts";
import type { QueueLink } from "./connection.ts";

/** An event as a flat list of the names and values of its fields. */
type Fields = string[];
export type StreamEntry = [id: string, fields: Fields];

function event(name: string, values: Readonly<Record<string, unknown>> = {}): Fields {
  const fields = ["event", name];
  for (const field of Object.keys(values)) if (values[field] !== undefined) fields.push(field, `${values[field]}`);
  return fields;
}

type OnError = (error: Error) => void;

/** Returns the result or the progress of a transition as JSON. @throws ConclaveError if the transition lacks it */
function toJson([type, id, , , , , , { value, isLarge, resultError } = {}]: Transition): string {
  if (resultError !== undefined) throw resultNotStored(id, resultError);
  if (isLarge) {
    const remedy = "Remove jobs later, or return at most 1 KiB, which the event itself stores.";
    throw new ConclaveError("JOB_NOT_FOUND", `Job "${id}" was removed before QueueEvents read its result. ${remedy}`);
  }
  const name = `${type === "completed" ? "result" : "progress"} of job "${id}"`;
  try {
    const json = decodeJson(name, value) ?? "null";
    JSON.parse(json); // Invalid JSON would stop BullMQ's listener.
    return json;
  } catch (cause) {
    if (cause instanceof ConclaveError) throw cause;
    const problem = `The ${name} is not JSON, which BullMQ needs: ${messageOf(cause)}.`;
    throw new ConclaveError("BAD_MESSAGE", `${problem} Let the job report a value that JSON can express.`, { cause });
  }
}

/** Returns the field with the value of an event. A missing value is null, and `valueError` then says why. */
function toValue(field: string, transition: Transition, onError: OnError): Record<string, string> {
  try {
    return { [field]: toJson(transition) };
  } catch (error) {
    onError(error as Error);
    return { [field]: "null", valueError: messageOf(error) };
  }
}

/** Returns the event for the state that a job has entered, if it waits there. */
function toPlacement([, jobId, , , from, to, , details]: Transition): Fields[] {
  if (to === "delayed") return [event("delayed", { jobId, delay: details?.dueAt })];
  return to !== null && to !== from ? [event(to, { jobId, prev: from ?? undefined })] : [];
}

function toEvents(transition: Transition, onError: OnError): Fields[] {
  const [type, jobId, , name, prev, , attempt, details = {}] = transition;
  switch (type) {
    case "added":
      return [event("added", { jobId, name }), ...toPlacement(transition)];
    case "progress":
      return [event("progress", { jobId, ...toValue("data", transition, onError) })];
    case "completed":
      return [event("completed", { jobId, ...toValue("returnvalue", transition, onError), prev })];
    case "failed": {
      const attemptsMade = attempt - (details.stalls ?? 0);
      const exhausted = details.hasAttemptsLeft ? [] : [event("retries-exhausted", { jobId, attemptsMade })];
      return [event("failed", { jobId, failedReason: details.reason ?? "", prev }), ...exhausted];
    }
    case "attempt-failed":
      return [...toPlacement(transition), ...(details.cause === "stalled" ? [event("stalled", { jobId })] : [])];
    case "removed":
    case "skipped": {
      const list = prev === "waiting" ? (details.isPrioritized ? "prioritized" : "wait") : prev;
      return details.isIncidental ? [] : [event("removed", { jobId, prev: list })];
    }
    case "updated":
    case "cancelling":
      return [];
    default:
      return toPlacement(transition);
  }
}

function toNoticeEvents(notice: Notice): Fields[] {
  switch (notice.type) {
    case "duplicate":
      return [event("duplicated", { jobId: notice.id })];
    case "deduplicated":
      return [
        event("deduplicated", { jobId: notice.id, deduplicationId: notice.key, deduplicatedJobId: notice.otherId }),
      ];
    case "announcement":
      return parseAnnouncement(notice.text);
    default:
      return [event(notice.type)];
  }
}

/** Any client can announce any string, so this drops what `publishEvent` has not sent. */
function parseAnnouncement(text: string): Fields[] {
  try {
    const fields: unknown = JSON.parse(text);
    return Array.isArray(fields) && fields[0] === "event" ? [fields.map(String)] : [];
  } catch {
    return [];
  }
}

const MISSED =
  "QueueEvents has missed events, which the cluster no longer keeps. Read the state of the jobs for which you wait.";

export class EventStream {
  readonly #link: QueueLink;
  readonly #onError: OnError;
  readonly #ended = new AbortController();
  /** The revision of the latest change when the stream was opened. */
  readonly opened: Promise<number>;
  #entries: AsyncGenerator<StreamEntry[], void> | undefined;

  /**
   * The calls that this client makes for the queue from now on wait for `opened`, so that the stream has their events.
   */
  constructor(link: QueueLink, onError: OnError) {
    this.#link = link;
    this.#onError = onError;
    const { queue, queues } = link;
    const reading = queues.callOrder.holdUntil(queue, queues.machine(OWN_REQUEST).revision({ queue }));
    this.opened = reading.catch(() => this.#readRevision());
    this.opened.catch(() => {}); // `read` throws the error.
  }

  /**
   * Waits for the next events. Returns null if the stream is closed.
   *
   * @param afterId the id of the last event that was read, or "$" for the time at which the stream was opened
   */
  async read(afterId: string): Promise<StreamEntry[] | null> {
    this.#entries ??= this.#follow(afterId);
    try {
      return (await this.#entries.next()).value ?? null;
    } catch (error) {
      this.#entries = undefined;
      if (this.#ended.signal.aborted) return null;
      throw error;
    }
  }

  close(): void {
    this.#ended.abort();
  }

  #readRevision(): Promise<number> {
    return readRevision(this.#link.queues, this.#link.queue, this.#ended.signal);
  }

  async *#follow(afterId: string): AsyncGenerator<StreamEntry[], void> {
    const { queue, queues } = this.#link;
    const { signal } = this.#ended;
    const [after = Number.NaN, afterIndex = 0] = afterId.split("-").map(Number);
    const latest = afterId === "$" ? await this.opened : await this.#readRevision();
    if (afterId !== "$" && !(after <= latest)) {
      const problem = `The \`lastEventId\` "${afterId}" is not from this cluster. QueueEvents begins with the next event.`;
      this.#onError(new ConclaveError("INVALID_ARGUMENT", problem));
    }
    // Reads the change of the last event again, because it can have further events.
    const afterRevision = after === 0 ? "oldest" : after <= latest ? after - 1 : latest;
    for await (const item of followEvents(queues, { queue, afterRevision, needsRecent: true, signal })) {
      signal.throwIfAborted();
      const entries = this.#toEntries(item);
      yield item.revision === after ? entries.slice(afterIndex + 1) : entries;
    }
  }

  #toEntries({ revision, change }: FeedItem): StreamEntry[] {
    if (change.type === "gap") this.#onError(new ConclaveError("COMPACTED", MISSED));
    let events: Fields[] = change.type === "notice" ? toNoticeEvents(change.notice) : [];
    if (change.type === "transitions") {
      events = change.transitions.flatMap((one) => toEvents(one, this.#onError));
      if (change.isDrained) events.push(event("drained"));
    }
    return events.map((fields, i) => [`${revision}-${i}`, fields]);
  }
}
