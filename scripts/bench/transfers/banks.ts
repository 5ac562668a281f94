/** The same bank, as an actor with rows and as a `StateMachine`. */

import { type Client, defineActor, defineRows, Rejection, type StateMachine } from "../../../src/index.ts";

export const INITIAL_BALANCE = 1_000_000;

/** The calls that the benchmark makes to a bank. */
export interface Bank {
  open(accounts: string[]): Promise<unknown>;
  transfer(from: string, to: string, amount: number): Promise<unknown>;
  total(): Promise<number>;
}

export const bankActor = defineActor({
  name: "bank",
  state: () => ({}),
  rows: defineRows<Record<string, number>>(),
  methods: {
    open({ rows }, accounts: string[]) {
      for (const account of accounts) rows.set(account, INITIAL_BALANCE);
    },
    transfer({ rows }, from: string, to: string, amount: number) {
      const left = (rows.get(from) ?? 0) - amount;
      if (left < 0) throw new Rejection("INSUFFICIENT_FUNDS");
      rows.set(from, left);
      rows.set(to, (rows.get(to) ?? 0) + amount);
    },
    total: ({ rows }) => [...rows.list()].reduce((sum, [, balance]) => sum + balance, 0),
    describe: ({ rows }) => ({ pid: process.pid, accounts: rows.size }),
  },
});

type Command =
  | { readonly open: readonly string[] }
  | { readonly from: string; readonly to: string; readonly amount: number };

const [encoder, decoder] = [new TextEncoder(), new TextDecoder()];
const encode = (value: unknown): Uint8Array => encoder.encode(JSON.stringify(value));
const decode = <T>(bytes: Uint8Array): T => JSON.parse(decoder.decode(bytes));

/** Its commands and snapshots are JSON. Its only query returns the total. */
export function createBankMachine(): StateMachine {
  let balances = new Map<string, number>();
  return {
    apply(bytes) {
      const command = decode<Command>(bytes);
      if ("open" in command) for (const account of command.open) balances.set(account, INITIAL_BALANCE);
      else {
        const left = (balances.get(command.from) ?? 0) - command.amount;
        if (left < 0) return encode(false);
        balances.set(command.from, left);
        balances.set(command.to, (balances.get(command.to) ?? 0) + command.amount);
      }
      return encode(true);
    },
    query: () => encode([...balances.values()].reduce((sum, balance) => sum + balance, 0)),
    snapshot: () => encode([...balances]),
    restore(snapshot) {
      balances = new Map(decode<[string, number][]>(snapshot));
    },
  };
}

export function callBankMachine(client: Client): Bank {
  const send = async (command: Command): Promise<void> => {
    if (!decode<boolean>(await client.command(encode(command)))) throw new Rejection("INSUFFICIENT_FUNDS");
  };
  return {
    open: (accounts) => send({ open: accounts }),
    transfer: (from, to, amount) => send({ from, to, amount }),
    total: async () => decode<number>(await client.query(encode("total"))),
  };
}
