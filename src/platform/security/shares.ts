/**
 * Divides a limit among accounts, which are the holders of limited secrets. Together they get 75 % of it, and the rest
 * stays for nodes and programs with unlimited secrets. One account gets 10 % of the room that the other accounts leave
 * (dynamic thresholds: Choudhury and Hahne, 1998), so a new account finds room until dozens have used up their shares.
 */

import type { Clock } from "../runtime/environment.ts";

const ALL_ACCOUNTS_SHARE = 0.75;
const ACCOUNT_SHARE = 0.1;
/** The share of the time that a process spends on one account, and how much an idle account can spend at once. */
export const TIME_SHARE = 1 / 4;
const BURST_MS = 250;
/** The most that one piece of work costs. It may have taken longer because the process was paused. */
const MAX_WORK_MS = 500;
/** For the work that can't be measured, such as that of the disk and of the receivers of a message. */
export const HANDLED_BYTES_PER_MS = 32 * 1024;
/** For the work to receive or to send a message. */
export const SOCKET_BYTES_PER_MS = 256 * 1024;

/** Counts how much of one resource each account uses. The account null, of unlimited secrets, is not counted. */
export class Shares {
  readonly #used = new Map<string, number>();
  #total = 0;

  /** The use of all accounts. */
  get total(): number {
    return this.#total;
  }

  usedBy(account: string): number {
    return this.#used.get(account) ?? 0;
  }

  /**
   * Returns how much more of a limit an account may use; 0 or less if it has used up its share.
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
  /** The time at which the work so far has used no more than the share. */
  #paidMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  charge(workMs: number): void {
    const fromMs = Math.max(this.#paidMs, this.#clock.nowMs() - BURST_MS / TIME_SHARE);
    this.#paidMs = fromMs + Math.min(workMs, MAX_WORK_MS) / TIME_SHARE;
  }

  /** The time for which the process must not work for the account; 0 or less if it may. */
  get waitMs(): number {
    return this.#paidMs - this.#clock.nowMs();
  }
}
