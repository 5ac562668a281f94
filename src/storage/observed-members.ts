/**
 * Stores the watermarks of the other members (see `server/membership/watermarks.ts`) in `observed-0.json` and
 * `observed-1.json`. These files also have the position of provisional renewals, which a leader has announced (see
 * `server/requests/provisional-renewals.ts`).
 *
 * The watermarks change every second, so the two files are overwritten in turns, instead of being replaced by a rename.
 * That needs only one flush, and no file vanishes while the data directory is being copied. If a crash damages one
 * file, the other file has the previous content.
 */

import * as v from "valibot";
import { crc32 } from "../base/codec/crc32.ts";
import { type DataFolder, readFile, toDiskError } from "./files.ts";

const memberSchema = v.strictObject({
  id: v.string(),
  incarnation: v.string(),
  process: v.string(),
  watermark: v.pipe(v.tuple([v.number(), v.number(), v.number()]), v.readonly()),
});

/**
 * The highest watermark of another member, and the process that has reached it. See `server/membership/watermarks.ts`.
 */
export type ObservedMember = v.InferOutput<typeof memberSchema>;

const contentSchema = v.strictObject({
  sequence: v.number(),
  members: v.array(memberSchema),
  provisional: v.nullable(v.strictObject({ term: v.number(), index: v.number() })),
  checksum: v.number(),
});

export interface Observation {
  /** The number of writes so far. */
  readonly sequence: number;
  readonly members: readonly ObservedMember[];
  readonly provisional: { readonly term: number; readonly index: number } | null;
}

export const NOTHING_OBSERVED: Observation = { sequence: 0, members: [], provisional: null };

const nameOf = (sequence: number): string => `observed-${sequence % 2}.json`;
const checksumOf = ({ sequence, members, provisional }: Observation, salt: number): number =>
  crc32(JSON.stringify([sequence, members, provisional?.term, provisional?.index]), salt);

/** Returns the newest intact content that was written with this salt. @throws ConclaveError `DISK_FAILED` */
export async function readObservation({ disk, folder, salt }: DataFolder): Promise<Observation> {
  let newest = NOTHING_OBSERVED;
  try {
    const names = await disk.list(folder);
    for (const name of [0, 1].map(nameOf).filter((one) => names.includes(one))) {
      const observation = decode(await readFile(disk, `${folder}/${name}`), salt);
      if (observation.sequence > newest.sequence) newest = observation;
    }
  } catch (error) {
    throw toDiskError(error, `${folder} can't be read`);
  }
  return newest;
}

function decode(bytes: Uint8Array, salt: number): Observation {
  try {
    const content = v.parse(contentSchema, JSON.parse(new TextDecoder().decode(bytes)));
    return content.checksum === checksumOf(content, salt) ? content : NOTHING_OBSERVED;
  } catch {
    return NOTHING_OBSERVED;
  }
}

/** Overwrites the older file, durably. @throws ConclaveError `DISK_FULL`, `DISK_FAILED` */
export async function writeObservation({ disk, folder, salt }: DataFolder, observation: Observation): Promise<void> {
  const name = nameOf(observation.sequence);
  const bytes = new TextEncoder().encode(JSON.stringify({ ...observation, checksum: checksumOf(observation, salt) }));
  try {
    const exists = (await disk.list(folder)).includes(name);
    const file = await disk.open(`${folder}/${name}`, exists ? "existing" : "create");
    try {
      await file.write(0, [bytes]);
      await file.truncate(bytes.byteLength);
      await file.sync();
    } finally {
      await file.close();
    }
    // Flushes the folder at the first write of each file, even if the file exists: an earlier attempt may have failed
    // after it had created the file.
    if (!exists || observation.sequence <= 2) await disk.syncFolder(folder);
  } catch (error) {
    throw toDiskError(error, `${folder}/${name} can't be written`);
  }
}
