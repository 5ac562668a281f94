/** The tokens of recent grants. A client that retries a command whose answer was lost gets the same token again. */

import { append, newOrderedSet, type OrderedSet, shift } from "./ordered-set.ts";

export interface RecentTokens {
  readonly tokens: Map<string, number>;
  /** The keys of `tokens`, the oldest first. */
  readonly order: OrderedSet;
}

export const newRecentTokens = (): RecentTokens => ({ tokens: new Map(), order: newOrderedSet() });

/** @param countMax if there are more, the oldest is forgotten */
export function rememberToken(recent: RecentTokens, key: string, token: number, countMax: number): void {
  if (!recent.tokens.has(key)) append(recent.order, key);
  recent.tokens.set(key, token);
  if (recent.tokens.size > countMax) recent.tokens.delete(shift(recent.order) ?? "");
}
