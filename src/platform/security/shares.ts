/**
 * Divides a limit among accounts. An account identifies a client with a limited secret, such as a user with an access
 * token. All accounts together get 75 % of the limit, and the rest stays for nodes and programs with unlimited secrets.
 * One account gets 10 % of the room that the other accounts leave (dynamic thresholds: Choudhury and Hahne, 1998), so a
 * new account finds room until dozens have used up their shares.
 */

import type { Clock } from "../runtime/environment.ts";

const ALL_ACCOUNTS_SHARE = 0.75;
const ACCOUNT_SHARE = 0.1;
/**
 * The maximum share of a process's time that one account gets, and the work that an account can use at once after it
 * was idle.
 */
export const TIME_SHARE = 1 / 4;
const BURST_MS = 250;
/**
 * The maximum time that is charged for one piece of work. A longer duration might only mean that the process was
 * paused.
 */
const MAX_WORK_MS = 500;
/**
 * Converts bytes to time in a `TimeShare`, for work that can't be measured, such as the work of the disk and of a
 * message's receivers.
 */
export const HANDLED_BYTES_PER_MS = 32 * 1024;
/** Converts bytes to time in a `TimeShare`, for the work of receiving or sending a message. */
export const SOCKET_BYTES_PER_MS = 256 * 1024;

/**
 * Counts how much of one resource each account uses. Clients with unlimited secrets have the account null, and are not
 * counted.
 */
export class Shares {
  readonly #used = new Map<string, number>();
  #total = 0;

  /** The amount that all accounts use together. */
  get total(): number {
    return this.#total;
  }

  usedBy(account: string): number {
    return this.#used.get(account) ?? 0;
  }

  /**
   * Returns how much more of a limit an account is allowed to use; 0 or less if it has used up its share.
   *
   * @param allShare the share of the limit for all accounts together
   */
  roomOf(account: string | null, limit: number, allShare = ALL_ACCOUNTS_SHARE): number {
    if (account === null) return Number.POSITIVE_INFINITY;
    const used = this.usedBy(account);
    return (limit * allShare - (this.#total - used)) * ACCOUNT_SHARE - used;
  }

  /** @param amount negative if the account releases something */
  add(account: string | null, amount: number): void {
    if (account === null) return;
    const used = this.usedBy(account) + amount;
    this.#total += amount;
    if (used === 0) this.#used.delete(account);
    else this.#used.set(account, used);
  }
}

/** The time that a process has worked for one account: a token bucket. */
export class TimeShare {
  readonly #clock: Clock;
  /** The time (`clock.nowMs`) from which the work so far is within the account's share. */
  #paidMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  charge(workMs: number): void {
    const fromMs = Math.max(this.#paidMs, this.#clock.nowMs() - BURST_MS / TIME_SHARE);
    this.#paidMs = fromMs + Math.min(workMs, MAX_WORK_MS) / TIME_SHARE;
  }

  /** The time for which the process must not work for the account; 0 or less if there is no need to wait. */
  get waitMs(): number {
    return this.#paidMs - this.#clock.nowMs();
  }
}
