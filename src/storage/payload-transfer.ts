/**
 * Decides which payloads a node copies with the snapshot of another node. The files of two nodes differ, but a node
 * that has been away usually has most payloads in files of its own. It keeps these files, copies only the records that
 * it lacks, and then changes the places in the snapshot. Its old snapshot stays complete until the new one is durable.
 */

import type { PayloadHandle, SnapshotPiece } from "../platform/codec/payload.ts";
import { addToTag, type PayloadFileInfo, recordBytesOf, withTag } from "./payload-format.ts";

type Pieces = AsyncIterable<SnapshotPiece>;

/** Whole records, by the offsets of `SnapshotStore.readChunks` on the other node. */
interface Range {
  readonly start: number;
  end: number;
  /** The offset of the first record in this node's file. */
  readonly offset: number;
}

/** A file of this node that consists of some or all records of a file of the other node. */
export interface FileCopy {
  readonly info: PayloadFileInfo;
  readonly ranges: readonly Range[];
}

export interface Transfer {
  readonly copies: readonly FileCopy[];
  /** The files of this node in which payloads stay. */
  readonly ownFiles: readonly PayloadFileInfo[];
  /** Returns a payload with its place on this node. Null if all places stay as they are. */
  readonly relocate: ((payload: PayloadHandle) => PayloadHandle) | null;
}

/** A snapshot whose own file is on this node. */
export interface ReadableSnapshot {
  readonly bytes: number;
  readonly files: readonly PayloadFileInfo[];
  read(): Pieces;
}

/** Returns the transfer that copies each file as it is. */
export function planWholeFiles({ bytes, files }: ReadableSnapshot): Transfer {
  let end = bytes;
  const copies = files.map((info) => {
    end += info.bytes;
    return { info, ranges: [{ start: end - info.bytes, end, offset: 0 }] };
  });
  return { copies, ownFiles: [], relocate: null };
}

/**
 * Returns the transfer that leaves out the payloads of `own`, if they are larger than the snapshot, which then has to
 * be written a second time.
 *
 * @param hasFile says whether this node has a file, and knows of no damage in it
 * @throws what reading the snapshots throws
 */
export async function planTransfer(
  incoming: ReadableSnapshot,
  own: ReadableSnapshot,
  hasFile: (name: string) => boolean,
): Promise<Transfer> {
  const whole = planWholeFiles(incoming);
  const isHere = ({ home }: PayloadHandle): boolean => typeof home === "string" && hasFile(home);
  const ownById = new Map<number, PayloadHandle>();
  await forEachPayload(own.read(), (payload) => isHere(payload) && ownById.set(payload.id, payload));
  const findOwn = ({ id, byteLength, checksum }: PayloadHandle): PayloadHandle | undefined => {
    const found = ownById.get(id);
    return found?.byteLength === byteLength && found.checksum === checksum ? found : undefined;
  };
  /** For each file of which this node has some payloads: the other payloads, by their offsets in that file. */
  const lacking = new Map<PayloadHandle["home"], Map<number, PayloadHandle>>();
  const usedFiles = new Set<PayloadHandle["home"]>();
  let savedBytes = 0;
  await forEachPayload(incoming.read(), (payload) => {
    const found = findOwn(payload);
    if (found === undefined) return;
    usedFiles.add(found.home);
    if (isHere(payload)) return;
    if (!lacking.has(payload.home)) lacking.set(payload.home, new Map());
    savedBytes += recordBytesOf(payload);
  });
  if (savedBytes <= incoming.bytes) return whole;
  await forEachPayload(incoming.read(), (payload) => {
    if (payload.home !== null && !findOwn(payload)) lacking.get(payload.home)?.set(payload.offset, payload);
  });
  return {
    copies: whole.copies.map((copy) => narrow(copy, lacking.get(copy.info.name))).filter(({ info }) => info.bytes > 0),
    ownFiles: own.files.filter(({ name }) => usedFiles.has(name)),
    relocate(payload) {
      const moved = lacking.get(payload.home);
      return (moved && (findOwn(payload) ?? moved.get(payload.offset))) ?? payload;
    },
  };
}

/** Limits the copy of a whole file to some of its payloads, and moves their handles to the resulting file. */
function narrow(whole: FileCopy, byOffset: ReadonlyMap<number, PayloadHandle> | undefined): FileCopy {
  if (byOffset === undefined) return whole;
  const payloads = [...byOffset.values()].sort((a, b) => a.offset - b.offset);
  const name = withTag(whole.info.name, payloads.reduce(addToTag, 0));
  const ranges: Range[] = [];
  let bytes = 0;
  for (const payload of payloads) {
    const [start, last] = [toSourceOffset(whole, payload.offset), ranges.at(-1)];
    const end = start + recordBytesOf(payload);
    if (last?.end === start) last.end = end;
    else ranges.push({ start, end, offset: bytes });
    payload.home = name;
    payload.offset = bytes;
    bytes += end - start;
  }
  return { info: { name, bytes, liveBytes: bytes }, ranges };
}

/** Returns the offset on the other node that belongs to an offset in this node's file. */
export function toSourceOffset({ ranges }: FileCopy, offset: number): number {
  const range = ranges.findLast((one) => one.offset <= offset);
  return range === undefined ? offset : range.start + offset - range.offset;
}

/** Returns the records of a copy among the bytes that the other node has sent for the offset `from`. */
export function selectRecords({ ranges }: FileCopy, from: number, bytes: Uint8Array): Uint8Array[] {
  return ranges
    .filter(({ start, end }) => end > from && start < from + bytes.byteLength)
    .map(({ start, end }) => bytes.subarray(Math.max(0, start - from), end - from));
}

/** Passes the pieces of a snapshot on, with other places for its payloads. */
export async function* relocated(pieces: Pieces, relocate: (payload: PayloadHandle) => PayloadHandle): Pieces {
  for await (const piece of pieces) yield piece instanceof Uint8Array ? piece : piece.map(relocate);
}

async function forEachPayload(pieces: Pieces, visit: (payload: PayloadHandle) => void): Promise<void> {
  for await (const piece of pieces) if (!(piece instanceof Uint8Array)) piece.forEach(visit);
}
