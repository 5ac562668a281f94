/** A client's position in the messages of one topic. See `leader/replay.ts` for the leader's part. */

import type { Peer } from "../../../transport/actor-system/index.ts";
import type { TopicPosition } from "../protocol.ts";

const isAfter = (a: TopicPosition, b: TopicPosition): boolean => (a.term - b.term || a.index - b.index) > 0;

export class Cursor {
  /**
   * The link that sends the topic's messages without omitting any. Its messages count even after the client has begun
   * to look for the next leader.
   */
  source: Peer | null = null;
  /** The client has all messages up to this position, or has reported a gap. */
  #position: TopicPosition = { term: 0, index: 0 };
  /** A restored cluster has another id, and positions of its own. Null before the first subscription. */
  #clusterId: string | null = null;

  get hasStarted(): boolean {
    return this.#clusterId !== null;
  }

  /** Returns the position from which a leader of this cluster continues; null if the client has none there. */
  positionIn(clusterId: string | undefined): TopicPosition | null {
    return clusterId === this.#clusterId ? this.#position : null;
  }

  /** Follows a link that sends all messages after a position. Returns true if earlier messages might be missing. */
  start(source: Peer, after: TopicPosition): boolean {
    const clusterId = source.hello.clusterId ?? "";
    const skips = clusterId !== this.#clusterId || isAfter(after, this.#position);
    const hasGap = skips && this.hasStarted && source !== this.source;
    if (skips) this.#position = after;
    this.source = source;
    this.#clusterId = clusterId;
    return hasGap;
  }

  /** Moves to a position. Returns false if it is not from the source, or if the client has passed it already. */
  advance(from: Peer, position: TopicPosition): boolean {
    if (from !== this.source || !isAfter(position, this.#position)) return false;
    this.#position = position;
    return true;
  }
}
