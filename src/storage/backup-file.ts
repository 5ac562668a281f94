/**
 * The format of a backup: a header chunk with the name of the cluster, followed by the bytes of a snapshot file. The name is
 * needed to verify the snapshot, whose checksums depend on it.
 *
 *     header  a chunk (see `snapshot-format.ts`) with number 0, kind 5 and salt 0. Its content:
 *             8 bytes "CONCBACK", u32 format version, u32 length, name of the cluster
 */

import { ByteReader, ByteWriter } from "../platform/codec/bytes.ts";
import type { Disk, DiskFile } from "../platform/runtime/environment.ts";
import { checkVersion, dataError, toDiskError } from "./files.ts";
import { clusterSaltOf } from "./identity.ts";
import { readSnapshot, type VerifiedSnapshot, verifySnapshot } from "./snapshot-file.ts";
import { CHUNK_BYTES_MAX, CHUNK_HEADER_BYTES, ChunkKind, readChunk, writeChunk } from "./snapshot-format.ts";

const FORMAT_VERSION = 1;
const MAGIC = new TextEncoder().encode("CONCBACK");
/** The header can be read before the cluster is known. */
const NO_SALT = 0;

/** A complete, intact backup. */
export interface VerifiedBackup extends VerifiedSnapshot {
  /** The name of the cluster. */
  readonly cluster: string;
}

/** Returns the bytes before the snapshot in a backup. */
export function encodeBackupHeader(cluster: string): Uint8Array {
  const writer = new ByteWriter(64);
  const content = new ByteWriter(64).raw(MAGIC).u32(FORMAT_VERSION).text(cluster).finish();
  writeChunk(writer, NO_SALT, { number: 0, kind: ChunkKind.backup, content });
  return writer.finish();
}

/**
 * Reads a whole backup and checks it.
 *
 * @throws ConclaveError `DATA_CORRUPT` with the offset of the first damaged chunk, `DATA_TOO_NEW`, `DISK_FAILED`
 */
export async function verifyBackup(disk: Disk, path: string): Promise<VerifiedBackup> {
  const { cluster, end } = await readBackupHeader(disk, path);
  const verified = await verifySnapshot(disk, path, clusterSaltOf({ cluster }), end);
  return { ...verified, cluster };
}

/**
 * Returns the pieces of the snapshot in a backup; see `readSnapshot`.
 *
 * @throws ConclaveError `DATA_CORRUPT`, `DATA_TOO_NEW`, `DISK_FAILED`
 */
export async function* readBackup(disk: Disk, path: string): AsyncGenerator<Uint8Array> {
  const { cluster, end } = await readBackupHeader(disk, path);
  yield* readSnapshot(disk, path, clusterSaltOf({ cluster }), end);
}

interface BackupHeader {
  readonly cluster: string;
  /** The offset of the snapshot. */
  readonly end: number;
}

async function readBackupHeader(disk: Disk, path: string): Promise<BackupHeader> {
  let file: DiskFile | null = null;
  try {
    file = await disk.open(path, "reading");
    const result = readChunk(NO_SALT, await file.read(0, CHUNK_HEADER_BYTES + CHUNK_BYTES_MAX), 0);
    if (result.type !== "chunk" || result.chunk.kind !== ChunkKind.backup) {
      throw dataError(path, 0, "this is not the header of a backup");
    }
    return { cluster: decodeCluster(path, result.chunk.content), end: result.end };
  } catch (error) {
    throw toDiskError(error, `${path} can't be read`);
  } finally {
    await file?.close();
  }
}

function decodeCluster(path: string, content: Uint8Array): string {
  try {
    const reader = new ByteReader(content);
    const magic = reader.raw(MAGIC.length);
    if (MAGIC.some((byte, i) => magic[i] !== byte)) throw new RangeError("this is not a backup");
    checkVersion(reader.u32(), FORMAT_VERSION);
    const cluster = reader.text();
    reader.end();
    return cluster;
  } catch (error) {
    throw dataError(path, 0, error);
  }
}
