/** Turns the changes of a queue into the entries of BullMQ's stream of events. An entry's id is `revision-index`. */

import type { Emission } from "../../client/machine-client.ts";
import { decodeJson, resultNotStored } from "../../features/queue/data.ts";
import type { Notice, QueueChange, Transition, TransitionDetails } from "../../features/queue/transitions.ts";
import { ConclaveError, hasCode } from "../../platform/errors.ts";
import type { QueueLink } from "./connection.ts";

/** An event as a flat list of the names and values of its fields. */
type Fields = string[];
export type StreamEntry = [id: string, fields: Fields];

function event(name: string, values: Readonly<Record<string, unknown>> = {}): Fields {
  const fields = ["event", name];
  for (const field of Object.keys(values)) if (values[field] !== undefined) fields.push(field, `${values[field]}`);
  return fields;
}

/** Returns JSON even for a value that is invalid, because BullMQ's listener would stop at an error. */
function toJson(value: TransitionDetails["value"]): string {
  try {
    const json = decodeJson("value", value) ?? "null";
    JSON.parse(json);
    return json;
  } catch {
    return "null";
  }
}

/** Returns the event for the state that a job has entered, if it waits there. */
function toPlacement([, jobId, , , from, to, , details]: Transition): Fields[] {
  if (to === "delayed") return [event("delayed", { jobId, delay: details?.dueAt })];
  return to !== null && to !== from ? [event(to, { jobId, prev: from ?? undefined })] : [];
}

function toEvents(transition: Transition, details: TransitionDetails): Fields[] {
  const [type, jobId, , name, prev, , attempt] = transition;
  switch (type) {
    case "added":
      return [event("added", { jobId, name }), ...toPlacement(transition)];
    case "progress":
      return [event("progress", { jobId, data: toJson(details.value) })];
    case "completed":
      return [event("completed", { jobId, returnvalue: toJson(details.value), prev })];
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

/** Any client can announce any text, so this drops what `publishEvent` has not sent. */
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
  readonly #onError: (error: Error) => void;
  readonly #ended = new AbortController();
  /** The revision of the latest change when the stream was opened. */
  readonly opened: Promise<number>;
  #entries: AsyncGenerator<StreamEntry[], void> | undefined;

  /**
   * The calls that this client makes for the queue from now on wait for `opened`, so that the stream has their events.
   */
  constructor(link: QueueLink, onError: (error: Error) => void) {
    this.#link = link;
    this.#onError = onError;
    this.opened = link
      .sendInTurn((machine) => machine.revision({ queue: link.queue }))
      .catch(() => this.#readRevision());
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
    const { signal } = this.#ended;
    return this.#link.insist((machine) => machine.revision({ queue: this.#link.queue }, { signal }), signal);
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
    for (let fromRevision = after <= latest ? Math.max(1, after) : latest + 1, wantsOldest = after === 0; ; ) {
      try {
        for await (const emission of queues.machine().changes({ topic: queue, fromRevision, signal })) {
          const entries = await this.#toEntries(emission);
          wantsOldest = false;
          yield emission.revision === after ? entries.slice(afterIndex + 1) : entries;
        }
        return;
      } catch (error) {
        if (!hasCode(error, "COMPACTED")) throw error;
        const { firstRevision } = error.details;
        if (!wantsOldest) this.#onError(new ConclaveError("COMPACTED", MISSED, { cause: error }));
        // In a busy cluster, the oldest change is gone before it is read, so only a listener that asks for it gets it.
        fromRevision =
          wantsOldest && typeof firstRevision === "number" ? firstRevision : (await this.#readRevision()) + 1;
        wantsOldest = false;
      }
    }
  }

  async #toEntries({ revision, change }: Emission<QueueChange>): Promise<StreamEntry[]> {
    let events: Fields[] = change.type === "notice" ? toNoticeEvents(change.notice) : [];
    if (change.type === "transitions") {
      const all = await Promise.all(change.transitions.map(async (one) => toEvents(one, await this.#readDetails(one))));
      events = [...all.flat(), ...(change.isDrained ? [event("drained")] : [])];
    }
    return events.map((fields, i) => [`${revision}-${i}`, fields]);
  }

  /** Returns the details of a transition, with the value that was too large for it. */
  async #readDetails([type, id, serial, , , , , details = {}]: Transition): Promise<TransitionDetails> {
    if (details.resultError !== undefined) this.#onError(resultNotStored(id, details.resultError));
    if (!details.isLarge) return details;
    const { signal } = this.#ended;
    const request = { queue: this.#link.queue, id, serial, isBrief: type === "completed" };
    const { job } = await this.#link.insist((machine) => machine.job(request, { signal }), signal);
    if (job === null)
      this.#onError(
        new ConclaveError("JOB_NOT_FOUND", `Job "${id}" is no longer kept, so its event "${type}" has no value.`),
      );
    return { value: type === "completed" ? job?.result : job?.progress };
  }
}
