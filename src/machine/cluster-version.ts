/**
 * The cluster version says by which rules commands run, and which formats nodes write. It is part of the replicated
 * state, so a node that replays its log runs each command by the rules of its time, whichever release is installed.
 * `server/activation.ts` decides when the version rises.
 */

import { ConclaveError } from "../base/errors.ts";

export interface ClusterVersion {
  /** The version in effect. It never decreases. */
  readonly active: number;
  /** The highest version that all processes support, as a leader has most recently recorded it. */
  readonly supported: number;
  /** The time of day of that record. */
  readonly supportedSinceMs: number;
}

export const FIRST_VERSION: ClusterVersion = { active: 1, supported: 1, supportedSinceMs: 0 };

/** @throws ConclaveError `DATA_TOO_NEW` if a release with the version `highest` can't run a node of this cluster */
export function checkClusterVersion(active: number, highest: number): void {
  if (active <= highest) return;
  throw new ConclaveError(
    "DATA_TOO_NEW",
    `The data has cluster version ${active}, and this release of Conclave supports only version ${highest}. ` +
      "Install the newer release again. To go back to this release, restore a backup from before the upgrade.",
  );
}
