/** The tokens of recent grants. A client that retries a command whose answer was lost gets the same token again. */

import { sizeOfText } from "../../machine/size.ts";
import type { CommandContext } from "../../machine/typed/definition.ts";
import { append, newOrderedSet, type OrderedSet, shift } from "./ordered-set.ts";

export interface RecentTokens {
  readonly tokens: Map<string, number>;
  /** The keys of `tokens`, the oldest first. */
  readonly order: OrderedSet;
}

export const newRecentTokens = (): RecentTokens => ({ tokens: new Map(), order: newOrderedSet() });

/** The memory of a remembered item without its key. */
const ITEM_BYTES = 128;

/** Returns how many items with keys like this one may be remembered: `maxCount`, or fewer if the quota is small. */
export const maxRecentCount = (maxCount: number, key: string, context: CommandContext<never>): number =>
  Math.max(1, Math.min(maxCount, context.historyBytes / (ITEM_BYTES + 2 * sizeOfText(key))));

/** @param maxCount if there are more, the oldest are forgotten */
export function rememberToken(
  recent: RecentTokens,
  key: string,
  token: number,
  maxCount: number,
  context: CommandContext<never>,
): void {
  if (!recent.tokens.has(key)) append(recent.order, key);
  recent.tokens.set(key, token);
  const maxKept = maxRecentCount(maxCount, key, context);
  while (recent.tokens.size > maxKept) recent.tokens.delete(shift(recent.order) ?? "");
}
