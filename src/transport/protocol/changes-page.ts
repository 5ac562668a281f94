/** The response to the query of a watch, and its encoding. */

import { ByteReader, ByteWriter } from "../../base/codec/bytes.ts";

export type ChangesPage<Change> =
  /** Changes, oldest first, and the revision at which the next page starts. */
  | { readonly type: "changes"; readonly changes: readonly Change[]; readonly nextRevision: number }
  /** The requested changes are no longer kept. The oldest change that is kept has `firstRevision`. */
  | { readonly type: "compacted"; readonly firstRevision: number };

const Kind = { changes: 0, compacted: 1 } as const;

export function encodeChangesPage<Change>(
  page: ChangesPage<Change>,
  write: (writer: ByteWriter, change: Change) => unknown,
): Uint8Array {
  const writer = new ByteWriter(64).u8(Kind[page.type]);
  if (page.type === "compacted") return writer.u53(page.firstRevision).finish();
  writer.u53(page.nextRevision).u32(page.changes.length);
  for (const change of page.changes) write(writer, change);
  return writer.finish();
}

/** @throws RangeError, TypeError if the bytes are not a valid page */
export function decodeChangesPage<Change>(
  bytes: Uint8Array,
  read: (reader: ByteReader) => Change,
): ChangesPage<Change> {
  const reader = new ByteReader(bytes);
  const kind = reader.u8();
  if (kind !== Kind.changes && kind !== Kind.compacted) throw new RangeError(`unknown kind of page: ${kind}`);
  const revision = reader.u53();
  const changes: Change[] = [];
  if (kind === Kind.changes) for (let left = reader.u32(); left > 0; left--) changes.push(read(reader));
  reader.end();
  return kind === Kind.changes
    ? { type: "changes", changes, nextRevision: revision }
    : { type: "compacted", firstRevision: revision };
}
