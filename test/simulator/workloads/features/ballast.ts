/** Lets a few jobs fill the memory quota or the disk quota, because other data takes most of it. */

import { defineMachine } from "../../../../src/machine/typed/definition.ts";
import { NO_NAME, Tables } from "../../../../src/machine/typed/tables.ts";

const QUOTA_BYTES = 160 * 1024;
const LARGE_QUOTA_BYTES = 64 * 1024 * 1024;
/** The nodes choose a disk quota of about `QUOTA_BYTES` for this size. */
const DISK_BYTES = 540 * 1024;

class Ballast extends Tables {
  readonly rows = this.addTable<{ readonly id: string; readonly bytes: number }>("rows", {
    sizeOf: ({ bytes }) => bytes,
  });
}

/** Takes a share of the quota, but no space in messages and snapshots. */
export const ballast = defineMachine({
  name: "ballast",
  state: () => new Ballast(),
  kinds: { resize: "accepted" },
  commands: {
    resize: ({ rows }, share: number) => rows.put(NO_NAME, { id: "", bytes: Math.floor(share * QUOTA_BYTES) }),
  },
});

/** The limit that jobs reach first. `maxJobs` is an option of the queue. */
export type Limit = "memory" | "disk" | "maxJobs";

export const quotaFor = (limit: Limit): number => (limit === "memory" ? QUOTA_BYTES : LARGE_QUOTA_BYTES);
export const diskBytesFor = (limit: Limit): number | undefined => (limit === "disk" ? DISK_BYTES : undefined);
