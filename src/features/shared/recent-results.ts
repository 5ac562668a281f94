/**
 * The bound for results that a machine remembers, so that a client whose response was lost can get the same result
 * again.
 */

import { sizeOfText } from "../../machine/size.ts";
import type { CommandContext } from "../../machine/typed/definition.ts";

/** The memory of a remembered item without its key. */
const ITEM_BYTES = 128;

/** Returns how many items with keys like this one may be remembered: `maxCount`, or fewer if the quota is small. */
export const maxRecentCount = (maxCount: number, key: string, context: CommandContext<never>): number =>
  Math.max(1, Math.min(maxCount, context.historyBytes / (ITEM_BYTES + 2 * sizeOfText(key))));
