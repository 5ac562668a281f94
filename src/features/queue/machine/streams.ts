/**
 * The command and the queries for the streams of jobs. A chunk is not a change of the queue, because a few streams would
 * fill the history of changes. Readers wait for a *hint* instead, which says that a job has a new chunk.
 */

import { type HintsRequest, type QueryContext, Rejection } from "../../../machine/typed/definition.ts";
import { MAX_STREAM_BYTES } from "../bounds.ts";
import type { OfTakenJob } from "../protocol.ts";
import { isFinished, type OfJob, type OfSerial, sumOfBytes } from "../records.ts";
import type { JobStreams, SentChunk } from "../streams.ts";
import { findReported } from "./attempts.ts";
import type { Context, State } from "./state.ts";
import { countChunks, withChunk } from "./stream-records.ts";

/** Smaller than other pages, because a process reads the streams of many jobs at once. */
const MAX_PAGE_BYTES = 256 * 1024;
/** A page of hints ends with this many jobs, or after it has passed that many jobs of other queues. */
const MAX_HINTS = 1_000;
const MAX_HINT_VISITS = 10_000;
const NO_STREAMS: Pick<JobStreams, "first" | "packs" | "packEnds" | "unpacked"> = {
  first: 0,
  packs: [],
  packEnds: [],
  unpacked: [],
};

interface ChunkRequest extends OfTakenJob, SentChunk {
  /** The number of earlier chunks of this attempt. */
  readonly index: number;
}

/** Asks for the chunks after a position. It starts at the beginning if the job's streams have another `first`. */
export interface ChunksRequest extends OfSerial, Pick<JobStreams, "first"> {
  readonly after: number;
}

export interface ChunksPage extends Pick<JobStreams, "packs" | "unpacked">, Pick<ChunksRequest, "first" | "after"> {
  readonly serial: number;
  readonly hasMore: boolean;
  readonly isFinished: boolean;
  /** The latest change and the latest position of the machine, from which a reader waits for more. */
  readonly revision: number;
  readonly position: number;
}

/** Adds a chunk once, however often it is sent. Returns false if the attempt can't continue its streams. */
export function addStreamChunk(state: State, request: ChunkRequest, context: Context): boolean {
  const { index, token } = request;
  const [queue, job] = findReported(state, request.queue, request, context);
  // A backup that was restored can still have the attempt, but lack some of its chunks.
  if (job === undefined || index > countChunks(job.streams, token)) return false;
  if (index < countChunks(job.streams, token)) return true;
  const streams = withChunk(job.streams, request, context);
  if (streams.payloadBytes > MAX_STREAM_BYTES) {
    const limit = `The streams of all attempts of a job can have at most ${MAX_STREAM_BYTES} bytes.`;
    const text = `The stream "${request.name}" does not fit into job "${job.id}". ${limit}`;
    throw new Rejection("TOO_LARGE", undefined, `${text} Let a new job continue the work.`);
  }
  state.jobs.put(queue.name, { ...job, streams });
  context.hint(queue.name);
  return true;
}

/** Returns a page of a job's chunks, even if the job was removed a moment ago. Null if there is no such job. */
export function chunks(state: State, request: ChunksRequest, context: QueryContext): ChunksPage | null {
  const job = state.findBySerial(request);
  if (job === undefined) return null;
  const { first, packs, packEnds, unpacked } = job.streams ?? NO_STREAMS;
  const after = first === request.first ? request.after : 0;
  const start = packEnds.findLastIndex((end) => end <= after) + 1;
  let end = start;
  for (let bytes = 0; end < packs.length && bytes < MAX_PAGE_BYTES; end++) bytes += sumOfBytes(packs[end]);
  const hasMore = end < packs.length;
  return {
    serial: job.serial,
    first,
    after,
    packs: packs.slice(start, end),
    unpacked: hasMore ? [] : unpacked.filter(({ position }) => position > after),
    hasMore,
    isFinished: isFinished(job),
    revision: context.revision,
    position: context.lastToken,
  };
}

/** Lists the unfinished jobs by the positions of their latest chunks. The topic is the name of a queue. */
export function streamHints(state: State, { topic, fromRevision, limit }: HintsRequest) {
  const hints: { readonly revision: number; readonly change: OfJob }[] = [];
  let visits = 0;
  for (const [revision, job] of state.streaming.entries(fromRevision)) {
    if (hints.length >= Math.min(limit, MAX_HINTS) || ++visits > MAX_HINT_VISITS) return { hints, next: revision };
    if (topic === null || topic === job.queue) hints.push({ revision, change: job });
  }
  return { hints, next: null };
}
