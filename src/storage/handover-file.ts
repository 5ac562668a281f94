/**
 * The file `handover`, in which a node that stops leaves soft state to the next process with its data. The file is
 * optional, so no error of it stops a node: the clients then notice that the soft state is lost, as after a crash.
 *
 *     u32        CRC-32 of the rest
 *     u8         version
 *     repeated   the name of a soft state as short text, and its bytes
 */

import { ByteReader, ByteWriter } from "../base/codec/bytes.ts";
import { crc32 } from "../base/codec/crc32.ts";
import { checkVersion, type DataFolder, draftOf, readFile, replaceFile } from "./files.ts";

const FILE = "handover";
const VERSION = 1;

/**
 * Returns the soft states by name. Deletes the file, and the draft of an interrupted write, because both can have the
 * data of users. Never rejects.
 */
export async function takeHandover({ disk, folder, salt }: DataFolder): Promise<Map<string, Uint8Array>> {
  const states = new Map<string, Uint8Array>();
  const path = `${folder}/${FILE}`;
  try {
    const names = await disk.list(folder);
    if (names.includes(draftOf(FILE))) await disk.remove(draftOf(path));
    if (!names.includes(FILE)) return states;
    const bytes = await readFile(disk, path).finally(() => disk.remove(path));
    const reader = new ByteReader(bytes);
    if (reader.u32() !== crc32(bytes.subarray(4), salt)) return states;
    checkVersion(reader.u8(), VERSION);
    while (reader.remaining > 0) states.set(reader.shortText(), reader.bytes());
  } catch {
    // The node starts without the soft states.
  }
  return states;
}

/** Never rejects. */
export async function writeHandover(
  { disk, folder, salt }: DataFolder,
  states: ReadonlyMap<string, Uint8Array>,
): Promise<void> {
  if (states.size === 0) return;
  const writer = new ByteWriter().u8(VERSION);
  for (const [name, bytes] of states) writer.shortText(name).bytes(bytes);
  const content = writer.finish();
  const file = new ByteWriter().u32(crc32(content, salt)).raw(content).finish();
  await replaceFile(disk, `${folder}/${FILE}`, file).catch(() => {});
}
