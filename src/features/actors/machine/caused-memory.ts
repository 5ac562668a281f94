/**
 * An index: the memory of the saved inner calls and the one-way calls that each user has caused. The cluster counts it,
 * because these calls run in any process, and outlast the user's own call.
 */

import { addToCount } from "../../../base/collections/counts.ts";
import { TOKEN_LIMITS, TokenLimit } from "../../../security/token-limits.ts";

/** A saved call, or a one-way call. */
interface CausedCall {
  readonly causedBy?: string | undefined;
  readonly args?: Uint8Array;
  readonly result?: Uint8Array | null;
  readonly response?: Uint8Array;
}

/** The approximate memory of a call in all its tables, without its result or its arguments. */
const CALL_BYTES = 1_000;

const sizeOf = ({ args, result, response }: CausedCall): number =>
  CALL_BYTES + ((args ?? result ?? response)?.byteLength ?? 0);

/** The end of the warnings about a user who has to wait. */
export const CAUSED_TOO_MUCH =
  "because the calls that the methods and hooks of this user, or of all users together, have made take too much memory. " +
  "These are the calls through `actor` of the last four minutes, and one-way calls that have not succeeded. Make fewer " +
  "such calls, return less from them, correct or remove one-way calls that fail, or raise `quotaBytes`.";

export class CausedMemory {
  readonly #bytes = new Map<string, number>();
  #max = TOKEN_LIMITS.causedBytes(0);
  /**
   * Counts each user only up to `#max.subject`. Calls that have already started can take a user far beyond that, and must
   * not use up what all users share.
   */
  #limit = new TokenLimit(this.#max);

  update(before: CausedCall | undefined, after: CausedCall | undefined): void {
    if (before?.causedBy !== undefined) this.#add(before.causedBy, -sizeOf(before));
    if (after?.causedBy !== undefined) this.#add(after.causedBy, sizeOf(after));
  }

  /** Whether a user is within `TOKEN_LIMITS.causedBytes`. The result does not depend on earlier quotas. */
  hasCapacity(user: string, quotaBytes: number): boolean {
    const max = TOKEN_LIMITS.causedBytes(quotaBytes);
    if (max.subject !== this.#max.subject) {
      this.#max = max;
      this.#limit = new TokenLimit(max);
      for (const [one, bytes] of this.#bytes) this.#limit.add(one, Math.min(bytes, max.subject));
    }
    return this.#limit.hasCapacity(user);
  }

  #add(user: string, growth: number): void {
    const bytes = addToCount(this.#bytes, user, growth);
    const { subject } = this.#max;
    this.#limit.add(user, Math.min(bytes, subject) - Math.min(bytes - growth, subject));
  }
}
