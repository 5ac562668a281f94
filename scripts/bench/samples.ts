/** Measured durations and their statistics. */

const INITIAL_SIZE = 65_536;

/** A growing list of numbers in a typed array, so that millions of them cost the garbage collector nothing. */
export class Samples {
  #values = new Float64Array(INITIAL_SIZE);
  #count = 0;

  get count(): number {
    return this.#count;
  }

  add(value: number): void {
    if (this.#count === this.#values.length) {
      const larger = new Float64Array(2 * this.#count);
      larger.set(this.#values);
      this.#values = larger;
    }
    this.#values[this.#count++] = value;
  }

  /** In ascending order. */
  sorted(): Float64Array {
    return this.#values.slice(0, this.#count).sort();
  }
}

/** The percentile `q`, from 0 to 1, of numbers in ascending order; 0 if there are none. */
export function percentile(sorted: ArrayLike<number>, q: number): number {
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * q))] ?? 0;
}

/** The median, or 0 if there are no values. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  const above = Math.floor(sorted.length / 2);
  const below = Math.ceil(sorted.length / 2) - 1;
  return ((sorted[above] ?? 0) + (sorted[below] ?? 0)) / 2;
}

export const rounded = (value: number, digits = 3): number => Number(value.toFixed(digits));
