/**
 * Decides which payloads a node copies with the snapshot of another node. The files of two nodes differ, but a node
 * that has been away usually has most payloads in files of its own. It keeps these files, copies only the records that
 * it lacks, and then changes the places in the snapshot. Its old snapshot stays complete until the new one is durable.
 *
 * A backup copies files in the same way, without their dead records.
 */

import { crc32 } from "../base/codec/crc32.ts";
import { PayloadHandle, type SnapshotPiece } from "../base/codec/payload.ts";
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
    const start = toSourceOffset(whole, payload.offset);
    const last = ranges.at(-1);
    const end = start + recordBytesOf(payload);
    if (last?.end === start) last.end = end;
    else ranges.push({ start, end, offset: bytes });
    payload.home = name;
    payload.offset = bytes;
    bytes += end - start;
  }
  return { info: { name, bytes, liveBytes: bytes }, ranges };
}

/** Returns the copies that have only the records to which a snapshot refers, and the new places of its payloads. */
export async function planLiveRecords(
  snapshot: ReadableSnapshot,
): Promise<Pick<Transfer, "copies"> & { relocate(payload: PayloadHandle): PayloadHandle }> {
  const wholeFiles = planWholeFiles(snapshot).copies;
  // Adjacent records share a span, so that a large backlog needs no object for each payload.
  const spans = new Map<PayloadHandle["home"], Span[]>(wholeFiles.map(({ info }) => [info.name, []]));
  const add = (payload: PayloadHandle): void =>
    addSpan(spans.get(payload.home) ?? [], payload.offset, payload.offset + recordBytesOf(payload));
  if (wholeFiles.length > 0) await forEachPayload(snapshot.read(), add);
  const files = new Map<PayloadHandle["home"], { readonly start: number; readonly copy: FileCopy }>();
  for (const whole of wholeFiles) {
    const copy = keepSpans(whole, spans.get(whole.info.name) ?? []);
    if (copy.info.bytes > 0) files.set(whole.info.name, { start: toSourceOffset(whole, 0), copy });
  }
  return {
    copies: [...files.values()].map(({ copy }) => copy),
    relocate(payload) {
      const file = files.get(payload.home);
      if (file === undefined) return payload;
      const offset = toCopyOffset(file.copy, file.start + payload.offset);
      return new PayloadHandle(payload.id, payload.byteLength, file.copy.info.name, offset, payload.checksum);
    },
  };
}

/** Whole records, by their offsets in a file. */
type Span = Omit<Range, "offset">;

/** Extends the last span if the new span touches it. They overlap if several rows share a payload. */
function addSpan(spans: Span[], start: number, end: number): void {
  const last = spans.at(-1);
  if (last !== undefined && last.start <= start && start <= last.end) last.end = Math.max(last.end, end);
  else spans.push({ start, end });
}

/** Limits the copy of a whole file to some spans, which can be in any order. */
function keepSpans(whole: FileCopy, spans: readonly Span[]): FileCopy {
  const merged: Span[] = [];
  for (const { start, end } of spans.toSorted((a, b) => a.start - b.start)) addSpan(merged, start, end);
  let bytes = 0;
  const ranges = merged.map(({ start, end }) => {
    bytes += end - start;
    return { start: toSourceOffset(whole, start), end: toSourceOffset(whole, end), offset: bytes - (end - start) };
  });
  if (bytes === whole.info.bytes) return whole;
  const name = withTag(whole.info.name, crc32(JSON.stringify([whole.info.name, merged])));
  return { info: { name, bytes, liveBytes: bytes }, ranges };
}

/** The inverse of `toSourceOffset`. It searches by bisection, because it is called for each payload. */
function toCopyOffset({ ranges }: FileCopy, sourceOffset: number): number {
  let low = 0;
  let high = ranges.length;
  while (high - low > 1) {
    const middle = (low + high) >> 1;
    if ((ranges[middle]?.start ?? 0) <= sourceOffset) low = middle;
    else high = middle;
  }
  const { start = 0, offset = 0 } = ranges[low] ?? {};
  return offset + sourceOffset - start;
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
