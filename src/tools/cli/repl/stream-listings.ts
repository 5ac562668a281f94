/**
 * Describes the streams of a job. Only all chunks together tell which streams a job has, and they can have 64 MiB. So a
 * *summary* keeps the end of each stream and the position of the latest chunk, and the next listing continues there.
 */

import { rejectOnAbort, withTimeout } from "../../../base/async/wait.ts";
import { onOneLine } from "../../../base/codec/escape.ts";
import { hasCode } from "../../../base/errors.ts";
import type { Client } from "../../../client.ts";
import { chunksOf } from "../../../features/queue/caller/stream-reader.ts";
import { readData } from "../../../features/queue/data.ts";
import type { ChunksPage } from "../../../features/queue/machine/streams.ts";
import type { OfJob } from "../../../features/queue/records.ts";
import type { StoredChunk } from "../../../features/queue/streams.ts";
import { waitForPayloads } from "../../../features/queue/unavailable.ts";
import type { ViewTable } from "../../../live-page/protocol.ts";
import type { ReplContext } from "./command.ts";
import { row, textOf } from "./listing.ts";

const MAX_LENGTH = 2_000;
const MAX_LINES = 20;
const MAX_STREAMS = 50;
const MAX_SUMMARIES = 20;
/** A listing asks for no further page after this time. */
const MAX_READ_MS = 5_000;
const INCOMPLETE = "Only the older chunks are read so far. The next refresh, or the same command again, reads more.";

/** A stream since its latest reset. */
interface ShownStream {
  readonly name: string;
  /** The end of the content. Strings are joined, and any other item has its own line. */
  readonly text: string;
  /** True if the content is longer than `text`. */
  readonly isCut: boolean;
  readonly done: boolean;
}

interface ShownStreams {
  readonly streams: readonly ShownStream[];
  /** The reason why streams are missing or outdated, or null. */
  readonly note: string | null;
}

class Summary {
  first = 0;
  after = 0;
  hasDropped = false;
  /** The least recently written stream is first. `start` is a position, which keeps the order of the rows stable. */
  readonly streams = new Map<string, ShownStream & { readonly start: number }>();

  /** Ignores the chunks that it has, because two tabs of the live page can read the same page. */
  add(page: ChunksPage, id: string): void {
    if (page.first !== this.first) {
      this.streams.clear(); // Another job has taken the id.
      Object.assign(this, { first: page.first, after: 0, hasDropped: false });
    }
    if (page.after > this.after) return;
    for (const chunk of chunksOf(page, id)) if (chunk.position > this.after) this.#addChunk(chunk);
  }

  #addChunk({ name, items, isFirst, isLast, position }: StoredChunk): void {
    const known = this.streams.get(name);
    const before = isFirst || known === undefined ? { text: "", isCut: !isFirst } : known;
    const { text, isCut } = append(before, items);
    this.after = position;
    if (
      setNewest(this.streams, name, { name, text, isCut, done: isLast, start: known?.start ?? position }, MAX_STREAMS)
    )
      this.hasDropped = true;
  }
}

/** Makes an entry the last of a map. Returns true if it has deleted the first entry, to stay within `maxSize`. */
function setNewest<Value>(map: Map<string, Value>, key: string, value: Value, maxSize: number): boolean {
  map.delete(key);
  map.set(key, value);
  const [oldest = key] = map.keys();
  return map.size > maxSize && map.delete(oldest);
}

type Content = Pick<ShownStream, "text" | "isCut">;

/** Decodes only the items that can be shown. */
function append({ text, isCut }: Content, items: StoredChunk["items"]): Content {
  const parts: { readonly text: string; readonly isLine: boolean }[] = [];
  for (let length = 0; parts.length < items.length && length <= MAX_LENGTH;) {
    const [item, problem] = readData("item", items.at(-1 - parts.length));
    const isLine = typeof item !== "string";
    const part = isLine ? `${problem ?? textOf(item, MAX_LENGTH - 2)}\n` : item;
    parts.push({ text: part, isLine });
    length += part.length;
  }
  const whole = parts.reduceRight(
    (start, part) => start + (part.isLine && start !== "" && !start.endsWith("\n") ? "\n" : "") + part.text,
    text,
  );
  if (whole.length <= MAX_LENGTH) return { text: whole, isCut };
  // Copies the end, because a slice would keep a whole large item in memory.
  return { text: structuredClone(whole.slice(-MAX_LENGTH)), isCut: true };
}

/** For each client, the summaries of the jobs that it has listed most recently. */
const summaries = new WeakMap<Client, Map<string, Summary>>();

function summaryOf(client: Client, { queue, id }: OfJob): Summary {
  const ofClient = summaries.get(client) ?? new Map<string, Summary>();
  const key = JSON.stringify([queue, id]);
  const summary = ofClient.get(key) ?? new Summary();
  summaries.set(client, ofClient);
  setNewest(ofClient, key, summary, MAX_SUMMARIES);
  return summary;
}

/** Adds the chunks that were stored since the previous listing. Returns why it has stopped early, or null. */
async function update(summary: Summary, job: OfJob, { client, clock, signal }: ReplContext): Promise<string | null> {
  const { environment, machine, version } = client["queueContext"];
  const readPage = () => machine().chunks({ ...job, first: summary.first, after: summary.after }, { signal });
  const hasStreams = (ended = signal) => rejectOnAbort(version.hasVersion2(), ended);
  try {
    const limit = { signal, timeoutMs: MAX_READ_MS };
    if (!(await withTimeout(clock, limit, "the cluster's version", hasStreams, "Try again."))) return null;
    for (const endMs = clock.nowMs() + MAX_READ_MS; clock.nowMs() < endMs;) {
      const page = await waitForPayloads(environment, readPage, { signal });
      if (page !== null) summary.add(page, job.id);
      if (!page?.hasMore) return null;
    }
    return INCOMPLETE;
  } catch (error) {
    if (!hasCode(error, "DATA_CORRUPT", "BUSY")) throw error;
    return `Newer chunks can't be read. ${error.message}`;
  }
}

/** Reads the stored streams of a job, and does not wait for further chunks. */
export async function readShownStreams(job: OfJob, context: ReplContext): Promise<ShownStreams> {
  const summary = summaryOf(context.client, job);
  const problem = await update(summary, job, context);
  const streams = [...summary.streams.values()]
    .sort((a, b) => a.start - b.start)
    .map(({ name, text, isCut, done }) => ({ name, text: text.toWellFormed(), isCut, done }));
  const dropped = summary.hasDropped && `Only the ${MAX_STREAMS} most recently written streams are shown.`;
  return { streams, note: [dropped, problem].filter(Boolean).join(" ") || null };
}

/** Returns no table for a job without streams. The table has no columns, so that the REPL wraps the text. */
export function streamTables({ streams, note }: ShownStreams): ViewTable[] {
  const rows = streams.flatMap(({ name, text, isCut, done }) => {
    const lines = text.replace(/\r?\n$/, "").split(/\r?\n/);
    const mark = isCut || lines.length > MAX_LINES ? ["… (only the end is shown)"] : [];
    const content = { text: [...mark, ...lines.slice(-MAX_LINES).map(onOneLine)].join("\n"), hasLines: true };
    const heading = row(["stream", `${onOneLine(textOf(name))} (${done ? "done" : "not done"})`]);
    return [heading, ...(content.text === "" ? [] : [row(["", content])])];
  });
  return rows.length === 0 && note === null ? [] : [{ title: "Streams", columns: [], rows, note: note ?? undefined }];
}
