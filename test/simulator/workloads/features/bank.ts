/**
 * A bank: a state machine in which bugs are easy to detect. Money is moved, but never created or lost. The emitted
 * changes are numbered. The results contain everything that must be equal on all replicas, such as fencing tokens
 * and times.
 */

import {
  type CommandContext,
  defineChanges,
  defineMachine,
  Rejection,
} from "../../../../src/machine/typed/definition.ts";

export const ACCOUNTS: readonly string[] = ["ann", "bob", "eve"];
export const INITIAL_BALANCE = 100;

export interface BankChange {
  /** Counts all changes. */
  readonly number: number;
  /** The topic of the change. */
  readonly account: string;
  /** Counts the changes of the account. */
  readonly numberOfAccount: number;
  readonly type: "transfer" | "pledge" | "return" | "redeem";
}

/** An amount that returns to its account after some time, unless it is redeemed. */
interface Pledge {
  readonly from: string;
  readonly amount: number;
}

interface BankState {
  readonly accounts: Map<string, number>;
  /** By id. */
  readonly pledges: Map<string, Pledge>;
  /** The number of changes so far. */
  emitted: number;
  readonly emittedTo: Map<string, number>;
}

type Context = CommandContext<BankChange>;

/** The result of a command. It must be equal on all replicas. */
export interface Receipt {
  /** The number of the change. */
  readonly number: number;
  readonly token: number;
  readonly id: string;
  readonly timeMs: number;
  readonly elapsedMs: number;
}

export interface Books {
  readonly accounts: readonly (readonly [account: string, balance: number])[];
  /** The sum of all pledges. */
  readonly pledged: number;
  /** The number of changes so far. */
  readonly emitted: number;
}

/** A small history of changes, so that slow subscribers miss some. */
const MAX_CHANGES = 20;

const createState = (): BankState => ({
  accounts: new Map(ACCOUNTS.map((account) => [account, INITIAL_BALANCE])),
  pledges: new Map(),
  emitted: 0,
  emittedTo: new Map(),
});

/** Returns the number of the change. */
function emit(state: BankState, account: string, type: BankChange["type"], context: Context): number {
  const number = ++state.emitted;
  const numberOfAccount = (state.emittedTo.get(account) ?? 0) + 1;
  state.emittedTo.set(account, numberOfAccount);
  context.emit({ number, account, numberOfAccount, type }, account);
  return number;
}

/**
 * Withdraws the amount, even if the balance is too low. The returned function rejects the command in that case.
 * Commands call it last, to test that a rejection undoes their changes.
 */
function withdraw({ accounts }: BankState, account: string, amount: number): () => void {
  const left = (accounts.get(account) ?? 0) - amount;
  accounts.set(account, left);
  return () => {
    if (left < 0) throw new Rejection("INSUFFICIENT_FUNDS", { left });
  };
}

const deposit = ({ accounts }: BankState, account: string, amount: number): void =>
  void accounts.set(account, (accounts.get(account) ?? 0) + amount);

const createReceipt = (number: number, context: Context): Receipt => ({
  number,
  token: context.fencingToken(),
  id: `pledge-${number}`,
  timeMs: context.loggedAt,
  elapsedMs: context.elapsedMs,
});

const commands = {
  transfer(
    state: BankState,
    { from, to, amount }: { readonly from: string; readonly to: string; readonly amount: number },
    context: Context,
  ): Receipt {
    const checkBalance = withdraw(state, from, amount);
    deposit(state, to, amount);
    const number = emit(state, from, "transfer", context);
    checkBalance();
    return createReceipt(number, context);
  },

  pledge(
    state: BankState,
    { from, amount, forMs }: { readonly from: string; readonly amount: number; readonly forMs: number },
    context: Context,
  ): Receipt {
    const checkBalance = withdraw(state, from, amount);
    const receipt = createReceipt(emit(state, from, "pledge", context), context);
    state.pledges.set(receipt.id, { from, amount });
    context.setTimer(receipt.id, forMs, "giveBack", receipt.id);
    checkBalance();
    return receipt;
  },

  /** Restarts the timer of a pledge. */
  prolong(state: BankState, { id, forMs }: { readonly id: string; readonly forMs: number }, context: Context): boolean {
    if (!state.pledges.has(id)) return false;
    context.setTimer(id, forMs, "giveBack", id);
    return true;
  },

  redeem(state: BankState, { id, to }: { readonly id: string; readonly to: string }, context: Context): Receipt | null {
    const pledge = state.pledges.get(id);
    if (pledge === undefined) return null;
    state.pledges.delete(id);
    context.clearTimer(id);
    deposit(state, to, pledge.amount);
    return createReceipt(emit(state, to, "redeem", context), context);
  },

  /** Called by the timer of a pledge. */
  giveBack(state: BankState, id: string, context: Context): void {
    const pledge = state.pledges.get(id);
    if (pledge === undefined) throw new Rejection("NO_SUCH_PLEDGE");
    state.pledges.delete(id);
    deposit(state, pledge.from, pledge.amount);
    emit(state, pledge.from, "return", context);
  },
};

const queries = {
  books: ({ accounts, pledges, emitted }: BankState): Books => ({
    accounts: [...accounts],
    pledged: [...pledges.values()].reduce((sum, { amount }) => sum + amount, 0),
    emitted,
  }),
};

const changes = defineChanges<BankChange>({ maxCount: MAX_CHANGES });

export const oldBank = defineMachine({ name: "bank", version: 1, state: createState, commands, queries, changes });

/** Version 2 of the bank. It has one more field in its state, and one more command. */
export const bank = defineMachine({
  name: "bank",
  version: 2,
  state: () => ({ ...createState(), since: 2 }),
  changes,
  commands: {
    ...commands,
    move: (
      state: BankState,
      { from, to, amounts }: { readonly from: string; readonly to: string; readonly amounts: readonly number[] },
      context: Context,
    ) => commands.transfer(state, { from, to, amount: amounts.reduce((sum, one) => sum + one, 0) }, context),
  },
  queries,
  upgrade: {
    from: oldBank,
    state: (old: BankState) => ({ ...old, since: 1 }),
  },
});
