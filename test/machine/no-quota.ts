/** For tests that apply commands to a machine without a replica. */

import type { Quota } from "../../src/machine/index.ts";

export const UNLIMITED: Quota = { bytes: Number.POSITIVE_INFINITY, admit: () => {} };
