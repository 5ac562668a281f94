/**
 * Divides a limit among accounts, which are the holders of limited keys. Together they get three quarters of it, and the
 * rest stays for nodes and programs with unlimited keys. One account gets an eighth of what the accounts have left
 * (dynamic thresholds: Choudhury and Hahne, 1998), so there is room for a new one until many have used up their shares.
 */

const ALL_ACCOUNTS_SHARE = 3 / 4;
const ACCOUNT_SHARE = 1 / 8;

/** Counts how much of one resource each account uses. The account null, of unlimited keys, is not counted. */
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

  /** Returns how much more of a limit an account may use; 0 or less if it has used up its share. */
  roomOf(account: string | null, limit: number): number {
    if (account === null) return Number.POSITIVE_INFINITY;
    return (limit * ALL_ACCOUNTS_SHARE - this.#total) * ACCOUNT_SHARE - this.usedBy(account);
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
