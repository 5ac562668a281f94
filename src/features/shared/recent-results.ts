/**
 * A bounded list of recently granted fencing tokens, so that a client whose answer was lost can get the same token
 * again.
 */

import { sizeOfText } from "../../machine/size.ts";
import type { CommandContext } from "../../machine/typed/definition.ts";

export interface RecentTokens {
  readonly tokens: Map<string, number>;
  /**
   * The keys of `tokens` by consecutive numbers, to find the oldest key. Taking the first entry of `tokens` would be
   * slow, because a Map's iterator has to skip its deleted entries.
   */
  readonly order: Map<number, string>;
  /** The number of the oldest key. */
  first: number;
}

export const newRecentTokens = (): RecentTokens => ({ tokens: new Map(), order: new Map(), first: 0 });

/** The memory of a remembered item without its key. */
const ITEM_BYTES = 128;

/** Returns how many items with keys like this one may be remembered: `maxCount`, or fewer if the quota is small. */
export const maxRecentCount = (maxCount: number, key: string, context: CommandContext<never>): number =>
  Math.max(1, Math.min(maxCount, context.historyBytes / (ITEM_BYTES + 2 * sizeOfText(key))));

/** Records a token. @param maxCount beyond this number of tokens, the oldest are forgotten */
export function rememberToken(
  recent: RecentTokens,
  key: string,
  token: number,
  maxCount: number,
  context: CommandContext<never>,
): void {
  if (!recent.tokens.has(key)) recent.order.set(recent.first + recent.order.size, key);
  recent.tokens.set(key, token);
  const maxKept = maxRecentCount(maxCount, key, context);
  while (recent.tokens.size > maxKept) {
    recent.tokens.delete(recent.order.get(recent.first) ?? "");
    recent.order.delete(recent.first++);
  }
}
