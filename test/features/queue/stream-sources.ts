/** Sources and readers for the tests of streams. */

import type { Queue, StreamChunk } from "../../../src/index.ts";
import { sleep } from "../../support/virtual-time.ts";

export const tokensOf = (count: number, prefix = "t"): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${i} `);

/** Yields 50 items a second. */
export async function* slowly<Item>(items: readonly Item[], intervalMs = 20) {
  for (const item of items) {
    await sleep(intervalMs);
    yield item;
  }
}

export const readAll = (queue: Queue<unknown>, id = "a", after?: string | null) =>
  Array.fromAsync(queue.readStreams(id, { after }));

/** Returns the items that a page would show for each name. */
export function shown(chunks: readonly StreamChunk[]): Record<string, unknown[]> {
  const streams: Record<string, unknown[]> = {};
  for (const { name, reset, items } of chunks) {
    if (reset) streams[name] = [];
    streams[name].push(...items);
  }
  return streams;
}
