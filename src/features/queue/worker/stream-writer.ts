/** Implements `job.stream` for one attempt: collects the items of each source, and stores them as chunks. */

import type { Clock, Timer } from "../../../base/environment.ts";
import { invalidArgument } from "../../../base/errors.ts";
import { isName, NAME_RULE } from "../../shared/checks.ts";
import { MAX_CHUNK_ITEMS, MAX_STREAM_CHUNK_BYTES } from "../bounds.ts";
import { encodeJobData, limitData, type SizeLimit } from "../data.ts";
import { byteLengthOf, type JobData } from "../records.ts";
import type { SentChunk } from "../streams.ts";

/** Chunks are sent at the multiples of this time, so that all streams of a process share a few log entries. */
const INTERVAL_MS = 100;

export interface StreamHost {
  readonly clock: Pick<Clock, "nowMs" | "setTimer">;
  readonly limit: SizeLimit;
  /** `addChunk` resolves when the chunk is stored. It is called only after the previous call has settled. */
  readonly requests: { addChunk(chunk: SentChunk): Promise<void> };
}

/** One call of `job.stream`. */
interface Stream {
  readonly name: string;
  /** The signal of the step that has made the call, or else that of the job. */
  readonly signal: AbortSignal;
  unsent: JobData[];
  unsentBytes: number;
  hasSent: boolean;
  /** Set while the next chunk is planned. */
  timer: Timer | null;
  /** Set if a chunk was not stored, so that no further chunk may follow. */
  failure: { readonly error: unknown } | null;
}

export class StreamWriter {
  readonly #host: StreamHost;
  /** The latest call for each name. */
  readonly #open = new Map<string, Stream>();
  /** Settles after the latest chunk. Chunks are stored one at a time, so that the cluster recognizes a repeated one. */
  #stored: Promise<void> = Promise.resolve();

  constructor(host: StreamHost) {
    this.#host = host;
  }

  async write<Item>(name: string, source: AsyncIterable<Item> | Iterable<Item>, signal: AbortSignal): Promise<Item[]> {
    checkArguments(name, source);
    const { limit } = this.#host;
    const stream: Stream = { name, signal, unsent: [], unsentBytes: 0, hasSent: false, timer: null, failure: null };
    const subject = `item of the stream "${name}"`;
    const items: Item[] = [];
    // A step that has timed out must not replace the stream of a later step.
    if (!signal.aborted) this.#open.set(name, stream);
    this.#plan(stream); // Readers get the reset even if the source is silent at first.
    try {
      for await (const item of source) {
        if (stream.failure !== null) throw stream.failure.error;
        const encoded = limitData(limit, encodeJobData(item, subject), subject);
        const bytes = byteLengthOf(encoded);
        // The source is not read further while a full chunk waits for the cluster.
        const isFull = stream.unsent.length === MAX_CHUNK_ITEMS || stream.unsentBytes + bytes > MAX_STREAM_CHUNK_BYTES;
        if (isFull && stream.unsent.length > 0) await this.#send(stream);
        items.push(item);
        stream.unsent.push(encoded);
        stream.unsentBytes += bytes;
        this.#plan(stream);
      }
      await this.#send(stream, true);
      return items;
    } catch (error) {
      // Readers get all that the source has yielded before its error.
      if (stream.timer !== null && !signal.aborted) await this.#send(stream).catch(() => {});
      throw error;
    } finally {
      stream.timer?.cancel();
      if (this.#open.get(name) === stream) this.#open.delete(name);
    }
  }

  #plan(stream: Stream): void {
    const { clock } = this.#host;
    // The error of such a chunk is thrown at the next item, or at the end of the source.
    const send = (): void => void this.#send(stream).catch(() => {});
    stream.timer ??= clock.setTimer(Math.ceil(INTERVAL_MS - (clock.nowMs() % INTERVAL_MS)), send);
  }

  /** Stores the items that are unsent when the earlier chunks are stored. */
  #send(stream: Stream, isLast = false): Promise<void> {
    stream.timer?.cancel();
    const sent = this.#stored.then(() => {
      this.#check(stream);
      const chunk = { name: stream.name, items: stream.unsent, isFirst: !stream.hasSent, isLast };
      stream.timer?.cancel();
      Object.assign(stream, { unsent: [], unsentBytes: 0, hasSent: true, timer: null });
      return chunk.items.length > 0 || chunk.isFirst || isLast ? this.#host.requests.addChunk(chunk) : undefined;
    });
    this.#stored = sent.catch((error: unknown) => {
      stream.failure ??= { error };
    });
    return sent;
  }

  /** Throws if a stream must not continue. So a source that ends quietly when it is aborted does not count as done. */
  #check(stream: Stream): void {
    stream.signal.throwIfAborted();
    if (stream.failure !== null) throw stream.failure.error;
    if (this.#open.get(stream.name) === stream) return;
    throw invalidArgument(`A later call of job.stream has replaced "${stream.name}". Give parallel streams own names.`);
  }
}

function checkArguments(name: unknown, source: unknown): void {
  if (!isName(name)) throw invalidArgument(`The first argument of job.stream is a name: ${NAME_RULE}.`);
  const boxed = Object(source);
  if (Symbol.asyncIterator in boxed || Symbol.iterator in boxed) return;
  const remedy = source instanceof Promise ? "Await the promise first." : "If you have a generator function, call it.";
  throw invalidArgument(`The second argument of job.stream is a source that \`for await\` can read. ${remedy}`);
}
