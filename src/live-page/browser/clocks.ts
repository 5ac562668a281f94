/**
 * Estimates how much the clocks of the nodes differ, so that all records fit on one time axis. The time axis is the
 * clock of the first node that has responded.
 */

/** The bounds that one request gives for the difference between a node's clock and the browser's clock. */
interface Bounds {
  readonly lowerMs: number;
  readonly upperMs: number;
}

/** Clocks drift, so older requests are forgotten. */
const MAX_SAMPLES = 100;

const clamp = (value: number, min: number, max: number): number => Math.min(Math.max(value, min), max);

export class Clocks {
  readonly #samples = new Map<string, Bounds[]>();
  #reference: string | null = null;
  #referenceMs = 0;

  /**
   * Adds the times of one request. `sentMs` and `receivedMs` are by the browser's clock, and `nodeMs` by the node's.
   */
  add(id: string, sentMs: number, receivedMs: number, nodeMs: number): void {
    const samples = this.#samples.get(id) ?? [];
    this.#samples.set(id, samples);
    samples.push({ lowerMs: nodeMs - receivedMs, upperMs: nodeMs - sentMs });
    if (samples.length > MAX_SAMPLES) samples.shift();
    this.#reference ??= id;
    if (id === this.#reference) this.#referenceMs = this.#offsetOf(id);
  }

  /**
   * Returns how far the node's clock is ahead of the time axis; 0 if the requests were too slow to show a difference.
   */
  aheadMs(id: string): number {
    return this.#offsetOf(id) - this.#referenceMs;
  }

  /** Converts a time of the browser to the time axis. */
  toAxis(browserMs: number): number {
    return browserMs + this.#referenceMs;
  }

  #offsetOf(id: string): number {
    const samples = this.#samples.get(id) ?? [];
    const lower = Math.max(...samples.map(({ lowerMs }) => lowerMs));
    const upper = Math.min(...samples.map(({ upperMs }) => upperMs));
    if (samples.length === 0) return this.#referenceMs;
    // If the samples contradict each other, a clock was set. Then only the newest sample is kept.
    if (lower > upper) {
      samples.splice(0, samples.length - 1);
      return this.#offsetOf(id);
    }
    return clamp(this.#referenceMs, lower, upper);
  }
}
