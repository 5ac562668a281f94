/** A pseudo-random number generator (mulberry32). The same seed gives the same numbers on every runtime. */
export class Prng {
  #state: number;

  constructor(seed: number) {
    this.#state = seed | 0;
  }

  /** Returns a number from 0 up to, but not including, 1. */
  next(): number {
    this.#state = (this.#state + 0x6d2b79f5) | 0;
    let x = Math.imul(this.#state ^ (this.#state >>> 15), this.#state | 1);
    x ^= x + Math.imul(x ^ (x >>> 7), x | 61);
    return ((x ^ (x >>> 14)) >>> 0) / 2 ** 32;
  }

  /** Returns an integer from 0 up to, but not including, `end`. */
  below(end: number): number {
    return Math.floor(this.next() * end);
  }

  /** Returns a number between `min` and `max`, evenly distributed. */
  between(min: number, max: number): number {
    return min + (max - min) * this.next();
  }

  /** Returns a number between `min` and `max` that is usually near `min`. */
  skewed(min: number, max: number): number {
    const x = this.next();
    // Uses a power and not a logarithm, because runtimes disagree about the last digit of logarithms.
    return min + (max - min) * x * x * x * x;
  }

  /** Returns true with the given probability. */
  chance(probability: number): boolean {
    return this.next() < probability;
  }

  /**
   * Returns a random item.
   *
   * @throws RangeError if there are no items
   */
  pick<T>(items: readonly T[]): T {
    const item = items[this.below(items.length)];
    if (item === undefined) throw new RangeError("there are no items to pick from");
    return item;
  }

  /** Returns a new generator, whose seed is drawn from this generator. After that, the two are independent. */
  fork(): Prng {
    return new Prng(this.below(2 ** 32));
  }
}
