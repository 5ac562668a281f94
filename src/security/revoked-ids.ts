/** The revocations that one part of a process knows. The replicated list is in `machine/revocation-list.ts`. */

import { SeededMap } from "../base/collections/seeded-map.ts";
import type { Revocation } from "./rights.ts";

/** Needs no notice of removals, because each revocation has its end, and a repetition can only extend it. */
export class RevokedIds {
  readonly #timeMs: () => number;
  readonly #ends = new SeededMap<number>();
  /** The size after the most recent removal of ended revocations. */
  #sweptSize = 0;

  /** @param timeMs returns the time of day */
  constructor(timeMs: () => number) {
    this.#timeMs = timeMs;
  }

  has(id: string): boolean {
    const expiresAt = this.#ends.get(id);
    return expiresAt !== undefined && this.#timeMs() < expiresAt;
  }

  add({ id, expiresAt }: Revocation): void {
    this.#ends.set(id, Math.max(expiresAt, this.#ends.get(id) ?? 0));
    if (this.#ends.size <= 2 * this.#sweptSize) return;
    const timeMs = this.#timeMs();
    for (const [other, end] of this.#ends) if (end <= timeMs) this.#ends.delete(other);
    this.#sweptSize = this.#ends.size;
  }
}
