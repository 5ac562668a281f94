/** Reads the streams of a job, and follows them until the job has finished. */

import { rejectOnAbort } from "../../../base/async/wait.ts";
import { abortedError, ConclaveError } from "../../../base/errors.ts";
import { OWN_REQUEST } from "../../../client/call.ts";
import type { QueueClientOptions } from "../context.ts";
import { damagedError, decodeData } from "../data.ts";
import type { ChunksPage, ChunksRequest } from "../machine/streams.ts";
import type { OfJob } from "../records.ts";
import { decodeChunks, NEEDS_VERSION_2, type StoredChunk } from "../streams.ts";
import { readWhenAvailable } from "../unavailable.ts";
import { notFound, waitForPushes } from "./reader.ts";

/** Some items of a stream of `job.stream`. @experimental */
export interface StreamChunk<Item = unknown> {
  /** The name of the stream. */
  readonly name: string;
  /** True if the stream starts, or starts again. Forget the earlier items with this name, and then add those here. */
  readonly reset: boolean;
  /** The next items. There can be none. */
  readonly items: readonly Item[];
  /** True if the source has ended without an error. If the step or the attempt fails afterwards, a reset can follow. */
  readonly done: boolean;
  /** For the option `after`, to continue with the next chunk, in any process. */
  readonly cursor: string;
}

const KEEP_LONGER =
  "Its streams are deleted with it. If readers need more time, push the job with a longer `ageMs`, as in " +
  "`removeOnComplete: { ageMs: 3_600_000 }`.";

export async function* readStreams<Item>(
  client: QueueClientOptions,
  job: OfJob,
  cursor: string,
  signal: AbortSignal,
): AsyncGenerator<StreamChunk<Item>, void, undefined> {
  const { environment, machine, jobWatches, version } = client;
  await waitForPushes(client, job, signal);
  if (!(await rejectOnAbort(version.hasVersion2(), signal))) throw new ConclaveError("NOT_SUPPORTED", NEEDS_VERSION_2);
  const watch = jobWatches.openStreams(job.queue, job.id);
  try {
    for (let request: ChunksRequest = { ...job, ...parseCursor(cursor) }; ;) {
      const read = () => machine().chunks(request, { ...OWN_REQUEST, signal });
      const page = await readWhenAvailable(environment, read, signal);
      if (page === null) throw notFound(job.id, KEEP_LONGER);
      const { serial, first } = page;
      let { after } = page;
      for (const { name, isFirst: reset, isLast: done, position, items } of chunksOf(page, job.id)) {
        const decoded = items.map((item) => decodeData<Item>(`stream "${name}" of job "${job.id}"`, item));
        after = position;
        yield { name, reset, items: decoded, done, cursor: `${first}_${position}` };
        if (signal.aborted) throw abortedError(signal);
      }
      request = { ...job, serial, first, after };
      if (page.hasMore) continue;
      if (page.isFinished) return;
      await watch.next(page, signal);
    }
  } finally {
    watch.close();
  }
}

/** Returns the chunks that a page was asked for. @throws ConclaveError `DATA_CORRUPT` if no node has an intact pack */
export function chunksOf({ packs, unpacked, after }: ChunksPage, id: string): StoredChunk[] {
  const packed = packs.flatMap((pack) => {
    if (pack instanceof Uint8Array) return decodeChunks(pack);
    throw damagedError(`stream of job "${id}"`);
  });
  return [...packed.filter(({ position }) => position > after), ...unpacked];
}

/** A cursor can come straight from a header. An invalid one does no harm, because the first chunk is a reset. */
function parseCursor(cursor: string): Pick<ChunksRequest, "first" | "after"> {
  const [, first = 0, after = 0] = /^(\d+)_(\d+)$/.exec(cursor)?.map(Number) ?? [];
  return [first, after].every(Number.isSafeInteger) ? { first, after } : { first: 0, after: 0 };
}
