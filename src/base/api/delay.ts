/** A time or a delay as the cluster gets it. `when.ts` reads the forms that programs pass. */

export interface Delay {
  /** From 0 to the largest safe integer. */
  readonly delayMs: number;
  /** Set if the delay ends at a time of day, and so follows the leader's wall clock. It needs cluster version 2. */
  readonly isTimeOfDay?: true | undefined;
}
