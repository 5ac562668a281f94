/**
 * Estimates how fast a queue is processed, and from that rate, how many bytes may wait in the queue.
 *
 * The estimate uses measurements only. A new queue accepts `INITIAL_BYTES`. It then accepts several times the largest
 * burst that it has processed, and later as much as its measured rate allows.
 */

/** Added to the size of each item, because even an empty item takes time to process. */
const ITEM_COST_BYTES = 1_024;
/**
 * The shortest period over which the rate is measured. In a shorter period, one flush could look like a very high rate.
 */
const WINDOW_MS = 100;
/** How many bytes are allowed to wait before the first measurement. */
const INITIAL_BYTES = 1024 * 1024;
/** If a burst was processed within a window, the next burst is allowed to be larger by this factor. */
const BURST_GROWTH = 4;

export class DrainRate {
  readonly #maxWaitMs: number;
  #waitingBytes = 0;
  /** The bytes that were processed since the start of the window. */
  #processedBytes = 0;
  #windowStartMs = 0;
  /** The rate, measured over windows in which the queue was never empty; null before the first such window. */
  #bytesPerMs: number | null = null;
  /**
   * The size of the largest burst: bytes that were processed within one window, and after which the queue was empty.
   */
  #burstBytes = 0;

  /** @param maxWaitMs the longest time that an item should wait */
  constructor(maxWaitMs: number) {
    this.#maxWaitMs = maxWaitMs;
  }

  add(bytes: number, nowMs: number): void {
    if (this.#waitingBytes === 0) this.#startWindow(nowMs);
    else this.#measure(nowMs);
    this.#waitingBytes += bytes + ITEM_COST_BYTES;
  }

  /** Removes an item that was processed. */
  complete(bytes: number, nowMs: number): void {
    this.#processedBytes += bytes + ITEM_COST_BYTES;
    this.#waitingBytes -= bytes + ITEM_COST_BYTES;
    // Measures only when the queue is empty, because more items may be completed in this turn.
    if (this.#waitingBytes > 0) return;
    if (nowMs - this.#windowStartMs < WINDOW_MS) this.#measureBurst();
    this.#measure(nowMs);
    this.#startWindow(nowMs); // Idle time does not count.
  }

  /** Removes an item that was not processed. */
  cancel(bytes: number): void {
    this.#waitingBytes -= bytes + ITEM_COST_BYTES;
  }

  /**
   * How much can be added now and would still be processed in time, as far as can be estimated. Negative if too much
   * waits already.
   */
  capacityBytes(nowMs: number): number {
    this.#measure(nowMs);
    const allowedBytes = this.#bytesPerMs === null ? INITIAL_BYTES : this.#bytesPerMs * this.#maxWaitMs;
    return Math.max(allowedBytes, BURST_GROWTH * this.#burstBytes) - this.#waitingBytes;
  }

  /** How long an item that is added now would wait; 0 if there is no measurement. */
  waitMs(nowMs: number): number {
    this.#measure(nowMs);
    return this.#bytesPerMs === null ? 0 : this.#waitingBytes / this.#bytesPerMs;
  }

  /**
   * Updates the rate. A higher rate is adopted at once. A lower rate is averaged with the old rate, because one slow
   * write does not mean that the disk is slow.
   */
  #measure(nowMs: number): void {
    const tookMs = nowMs - this.#windowStartMs;
    if (tookMs < WINDOW_MS || this.#processedBytes === 0) return;
    const rate = this.#processedBytes / tookMs;
    this.#bytesPerMs = this.#bytesPerMs === null || rate > this.#bytesPerMs ? rate : (this.#bytesPerMs + rate) / 2;
    this.#burstBytes = Math.min(this.#burstBytes, this.#bytesPerMs * WINDOW_MS);
    this.#startWindow(nowMs);
  }

  /**
   * A burst gives a lower bound for the rate. Without it, a queue with little load would keep the rate of its last
   * stall, because it never fills another window.
   */
  #measureBurst(): void {
    this.#burstBytes = Math.max(this.#burstBytes, this.#processedBytes);
    if (this.#bytesPerMs !== null) this.#bytesPerMs = Math.max(this.#bytesPerMs, this.#processedBytes / WINDOW_MS);
  }

  #startWindow(nowMs: number): void {
    this.#windowStartMs = nowMs;
    this.#processedBytes = 0;
  }
}
