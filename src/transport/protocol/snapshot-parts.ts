/**
 * Keeps several parts of a snapshot or backup in flight, so that a copy does not wait a round trip for each part.
 *
 * A part ends with a whole chunk or record, so only the node that reads it learns where the next part starts. The
 * receiver therefore reads ahead with requests without an offset, which the node serves in order.
 */

import type { Clock } from "../../base/environment.ts";
import { busy, invalidArgument } from "../../base/errors.ts";
import type { NodeResponse } from "./node.ts";

export type SnapshotPart = Extract<NodeResponse, { readonly type: "chunks" }>;

/** Eight parts of the usual size fill the largest window of a link. */
const MAX_PARTS_AHEAD = 8;
/**
 * Fewer parts are requested ahead if a part takes longer than this. On a slow link, they would only wait at the sender,
 * and delay its other large responses.
 */
const SLOW_PART_MS = 2_000;
const RETRY_MS = 1_000;

/** The side of the receiver. */
export class ReadAhead {
  readonly #clock: Pick<Clock, "nowMs">;
  readonly #request: (offset: number | null) => Promise<SnapshotPart>;
  readonly #isNeeded: (start: number, end: number) => boolean;
  /** The parts that were requested ahead, in order; null for a failed request. */
  readonly #ahead: Promise<SnapshotPart | null>[] = [];
  #maxAhead = 0;

  /** @param isNeeded returns whether the receiver is going to need some of the bytes between two offsets */
  constructor(
    clock: Pick<Clock, "nowMs">,
    request: (offset: number | null) => Promise<SnapshotPart>,
    isNeeded: (start: number, end: number) => boolean = () => true,
  ) {
    this.#clock = clock;
    this.#request = request;
    this.#isNeeded = isNeeded;
  }

  /**
   * Returns the bytes from `offset` to the end of a part. Only one call may be open at a time.
   *
   * @throws what a request with an offset throws
   */
  async read(offset: number): Promise<SnapshotPart> {
    const part = (await this.#takeAhead(offset)) ?? (await this.#requestAndAdapt(offset));
    const { next, total, bytes } = part;
    while (next !== null && this.#ahead.length < this.#maxAhead) {
      const expectedStart = next + this.#ahead.length * bytes.byteLength;
      if (expectedStart >= total || !this.#isNeeded(expectedStart, expectedStart + bytes.byteLength)) break;
      this.#ahead.push(this.#requestAndAdapt(null).catch(() => null));
    }
    return part;
  }

  /** Returns the rest of the first part that contains `offset`. If none does, no request is open afterwards. */
  async #takeAhead(offset: number): Promise<SnapshotPart | null> {
    while (this.#ahead.length > 0) {
      const part = await this.#ahead.shift();
      const rest = part && restOf(part, offset);
      if (rest) return rest;
      this.#maxAhead = Math.floor(this.#maxAhead / 2); // That request was in vain.
    }
    return null;
  }

  /** Requests a part, and adapts the number of parts ahead to the time that the response takes. */
  async #requestAndAdapt(offset: number | null): Promise<SnapshotPart> {
    const startMs = this.#clock.nowMs();
    const part = await this.#request(offset);
    const isSlow = this.#clock.nowMs() - startMs > SLOW_PART_MS;
    this.#maxAhead = isSlow ? Math.floor(this.#maxAhead / 2) : Math.min(this.#maxAhead + 1, MAX_PARTS_AHEAD);
    return part;
  }
}

/** Returns null unless the part contains `offset`. */
function restOf(part: SnapshotPart, offset: number): SnapshotPart | null {
  const restBytes = (part.next ?? part.total) - offset;
  if (restBytes <= 0 || restBytes > part.bytes.byteLength) return null;
  return { ...part, bytes: part.bytes.subarray(-restBytes) };
}

/** The side of the sender. It serves the requests of one receiver, one after the other. */
export class PartCursor {
  /** The offset after the most recently requested part; null if that part was the last one, or has failed. */
  #next: Promise<number | null> = Promise.resolve(null);
  #openCount = 0;

  /** @throws ConclaveError `BUSY`; rejects with `INVALID_ARGUMENT`, or as `readAt` does */
  read(offset: number | null, readAt: (offset: number) => Promise<SnapshotPart>): Promise<SnapshotPart> {
    if (this.#openCount > MAX_PARTS_AHEAD) throw busy("Too many parts of this snapshot are being read.", RETRY_MS);
    this.#openCount++;
    const part = this.#next
      .then((next) => {
        const start = offset ?? next;
        if (start === null) throw invalidArgument("No part follows the previous one. Request a part by its offset.");
        return readAt(start);
      })
      .finally(() => this.#openCount--);
    this.#next = part.then(({ next }) => next).catch(() => null);
    return part;
  }
}
