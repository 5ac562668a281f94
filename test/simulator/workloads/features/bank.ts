/**
 * A bank: a state machine in which bugs are easy to detect. Money is moved, but never created or lost. The emitted
 * changes are numbered. The results contain everything that must be equal on all nodes, such as fencing tokens
 * and times.
 */

import {
  type CommandContext,
  defineChanges,
  defineMachine,
  Rejection,
  type UpgradeContext,
} from "../../../../src/machine/typed/definition.ts";
import { NO_NAME, Tables } from "../../../../src/machine/typed/tables.ts";
import { CLUSTER_VERSIONS } from "../../../../src/transport/link/index.ts";

/** The cluster version of the next release, which changes the bank. */
export const NEXT_VERSION = CLUSTER_VERSIONS.highest + 1;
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
  readonly id: string;
  readonly from: string;
  readonly amount: number;
}

/** The same in the next release. */
interface OwnedPledge extends Omit<Pledge, "from"> {
  readonly owner: string;
}

interface Account {
  readonly id: string;
  readonly balance: number;
  /** The number of its changes so far. */
  readonly emitted: number;
}

class BankState extends Tables {
  readonly accounts = this.addTable<Account>("accounts");
  readonly pledges = this.addTable<Pledge>("pledges");
  readonly ownedPledges = this.addTable<OwnedPledge>("ownedPledges");

  /** The number of all changes so far. */
  get emitted(): number {
    return ACCOUNTS.reduce((sum, id) => sum + this.account(id).emitted, 0);
  }

  account(id: string): Account {
    return this.accounts.get(NO_NAME, id) ?? { id, balance: INITIAL_BALANCE, emitted: 0 };
  }
}

type Context = CommandContext<BankChange>;

/** The result of a command. It must be equal on all nodes. */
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

/** Returns the number of the change. */
function emit(state: BankState, account: string, type: BankChange["type"], context: Context): number {
  const before = state.account(account);
  const [number, numberOfAccount] = [state.emitted + 1, before.emitted + 1];
  state.accounts.put(NO_NAME, { ...before, emitted: numberOfAccount });
  context.emit({ number, account, numberOfAccount, type }, account);
  return number;
}

/**
 * Withdraws the amount, even if the balance is too low. The returned function rejects the command in that case.
 * Commands call it last, to test that a rejection undoes their changes.
 */
function withdraw(state: BankState, account: string, amount: number): () => void {
  const left = deposit(state, account, -amount);
  return () => {
    if (left < 0) throw new Rejection("INSUFFICIENT_FUNDS", { left });
  };
}

/** Returns the new balance. */
function deposit(state: BankState, id: string, amount: number): number {
  const account = state.account(id);
  const balance = account.balance + amount;
  state.accounts.put(NO_NAME, { ...account, balance });
  return balance;
}

const createReceipt = (number: number, context: Context): Receipt => ({
  number,
  token: context.fencingToken(),
  id: `pledge-${number}`,
  timeMs: context.loggedAt,
  elapsedMs: context.elapsedMs,
});

/** How a release stores a pledge and its timer. */
interface PledgeStore {
  get(state: BankState, id: string): Pledge | undefined;
  put(state: BankState, pledge: Pledge): void;
  delete(state: BankState, id: string): void;
  setTimer(id: string, forMs: number, context: Context): void;
}

const OLD_STORE: PledgeStore = {
  get: (state, id) => state.pledges.get(NO_NAME, id),
  put: (state, pledge) => state.pledges.put(NO_NAME, pledge),
  delete: (state, id) => state.pledges.delete(NO_NAME, id),
  setTimer: (id, forMs, context) => context.setTimer(id, forMs, "giveBack", id),
};

/** Has another table, another name for a field, and other arguments of the timer. */
const NEXT_STORE: PledgeStore = {
  get(state, id) {
    const pledge = state.ownedPledges.get(NO_NAME, id);
    return pledge && { id, from: pledge.owner, amount: pledge.amount };
  },
  put: (state, { id, from, amount }) => state.ownedPledges.put(NO_NAME, { id, owner: from, amount }),
  delete: (state, id) => state.ownedPledges.delete(NO_NAME, id),
  setTimer: (id, forMs, context) => context.setTimer(id, forMs, "giveBack", { id }),
};

const commandsWith = (store: PledgeStore) => ({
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
    store.put(state, { id: receipt.id, from, amount });
    store.setTimer(receipt.id, forMs, context);
    checkBalance();
    return receipt;
  },

  /** Restarts the timer of a pledge. */
  prolong(state: BankState, { id, forMs }: { readonly id: string; readonly forMs: number }, context: Context): boolean {
    if (store.get(state, id) === undefined) return false;
    store.setTimer(id, forMs, context);
    return true;
  },

  redeem(state: BankState, { id, to }: { readonly id: string; readonly to: string }, context: Context): Receipt | null {
    const pledge = store.get(state, id);
    if (pledge === undefined) return null;
    store.delete(state, id);
    context.clearTimer(id);
    deposit(state, to, pledge.amount);
    return createReceipt(emit(state, to, "redeem", context), context);
  },

  /** Called by the timer of a pledge. */
  giveBack(state: BankState, id: string, context: Context): void {
    const pledge = store.get(state, id);
    if (pledge === undefined) throw new Rejection("NO_SUCH_PLEDGE");
    store.delete(state, id);
    deposit(state, pledge.from, pledge.amount);
    emit(state, pledge.from, "return", context);
  },
});

const oldCommands = commandsWith(OLD_STORE);
const commands = commandsWith(NEXT_STORE);

const queries = {
  books: (state: BankState): Books => ({
    accounts: ACCOUNTS.map((id) => [id, state.account(id).balance]),
    pledged: [...state.pledges.valuesOf(NO_NAME), ...state.ownedPledges.valuesOf(NO_NAME)].reduce(
      (sum, { amount }) => sum + amount,
      0,
    ),
    emitted: state.emitted,
  }),
};

const changes = defineChanges<BankChange>({ maxCount: MAX_CHANGES });

export const oldBank = defineMachine({
  name: "bank",
  state: () => new BankState(),
  commands: oldCommands,
  queries,
  changes,
});

function upgrade(state: BankState, context: UpgradeContext<BankChange>): void {
  for (const pledge of [...state.pledges.valuesOf(NO_NAME)]) {
    OLD_STORE.delete(state, pledge.id);
    NEXT_STORE.put(state, pledge);
  }
  context.convertCalls(({ command, args }) => ({ command, args: { id: args } }));
}

/** The bank of the next release. It has one more command, and `NEXT_STORE`. A transfer uses one more fencing token. */
export const bank = defineMachine({
  ...oldBank,
  since: { move: NEXT_VERSION },
  earlier: { [NEXT_VERSION - 1]: { commands: oldCommands, upgrade } },
  commands: {
    ...commands,
    giveBack: (state: BankState, { id }: { readonly id: string }, context: Context) =>
      commands.giveBack(state, id, context),
    transfer(state: BankState, args: Parameters<typeof commands.transfer>[1], context: Context): Receipt {
      context.fencingToken();
      return commands.transfer(state, args, context);
    },
    move: (
      state: BankState,
      { from, to, amounts }: { readonly from: string; readonly to: string; readonly amounts: readonly number[] },
      context: Context,
    ) => commands.transfer(state, { from, to, amount: amounts.reduce((sum, one) => sum + one, 0) }, context),
  },
});
