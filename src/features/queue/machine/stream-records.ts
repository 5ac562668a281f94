/** Builds and measures the field `streams` of a job. A chunk costs the same, however long the streams are. */

import { sizeOf } from "../../../machine/size.ts";
import type { CommandContext } from "../../../machine/typed/definition.ts";
import type { OfTakenJob } from "../protocol.ts";
import { encodeChunks, type JobStreams, type SentChunk } from "../streams.ts";

type Context = Pick<CommandContext, "fencingToken" | "findShortage" | "toPayload">;

/** The memory of empty streams with their entry in `State.streaming`, of a pack, and of a chunk's entry in its list. */
const STREAMS_BYTES = 480;
const PACK_BYTES = 96;
const ENTRY_BYTES = 16;
/** Chunks are packed once they take this much memory, which is about seven seconds of a model's tokens. */
const MAX_UNPACKED_BYTES = 32 * 1024;
/** A job with this many packs gets only full ones, because each further pack copies the lists of all. */
const MAX_SMALL_PACKS = 1_000;
const NO_CHUNKS = { unpacked: [], unpackedBytes: 0 };

export const sizeOfStreams = ({ packs, unpackedBytes }: JobStreams): number =>
  STREAMS_BYTES + PACK_BYTES * packs.length + unpackedBytes;

/** Returns the number of chunks that an attempt has added. */
export const countChunks = (streams: JobStreams | undefined, token: number): number =>
  streams?.token === token ? streams.count : 0;

export function withChunk(streams: JobStreams | undefined, sent: SentChunk & OfTakenJob, context: Context) {
  const { queue, token, name, items, isFirst, isLast } = sent;
  const position = context.fencingToken();
  const chunk = { position, name, items, isFirst, isLast };
  const bytes = ENTRY_BYTES + sizeOf(chunk);
  const before = streams ?? { first: position, packs: [], packEnds: [], payloadBytes: 0, ...NO_CHUNKS };
  const after: JobStreams = {
    ...before,
    last: position,
    token,
    count: countChunks(streams, token) + 1,
    unpacked: [...before.unpacked, chunk],
    unpackedBytes: before.unpackedBytes + bytes,
  };
  // A pack frees memory. Streams that only waited for memory would wait for each other forever.
  const lacksMemory = context.findShortage("accepted", queue, { bytes, payloadBytes: 0 }) !== null;
  if (after.unpackedBytes >= MAX_UNPACKED_BYTES || lacksMemory) return withPack(after, context);
  return isLast ? packChunks(after, context) : after;
}

/** Moves the newest chunks to the disk, because no further chunk is expected soon. */
export const packChunks = (streams: JobStreams, context: Context): JobStreams =>
  streams.unpacked.length > 0 && streams.packs.length < MAX_SMALL_PACKS ? withPack(streams, context) : streams;

function withPack(streams: JobStreams, context: Context): JobStreams {
  const bytes = encodeChunks(streams.unpacked);
  return {
    ...streams,
    packs: streams.packs.concat([context.toPayload(bytes, 0)]),
    packEnds: streams.packEnds.concat([streams.last]),
    payloadBytes: streams.payloadBytes + bytes.byteLength,
    ...NO_CHUNKS,
  };
}
