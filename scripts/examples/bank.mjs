/**
 * A bank with three replicas in one program: `node scripts/examples/bank.mjs`. The leader leaves while money is transferred,
 * and the sum of all balances stays the same.
 */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { defineChanges, defineMachine, join, Rejection } from "../../src/index.ts"; // In your program: "conclave".

const bank = defineMachine({
  name: "bank",
  version: 1,
  state: () => ({ accounts: new Map() }),
  changes: defineChanges(),
  commands: {
    open(state, { name, balance }) {
      if (state.accounts.has(name)) throw new Rejection("ACCOUNT_EXISTS");
      state.accounts.set(name, balance);
    },
    transfer(state, { from, to, amount }, context) {
      const [source, target] = [state.accounts.get(from), state.accounts.get(to)];
      if (source === undefined || target === undefined) throw new Rejection("NO_SUCH_ACCOUNT");
      state.accounts.set(from, source - amount);
      // A rejection undoes all changes of the command.
      if (source < amount) throw new Rejection("INSUFFICIENT_FUNDS", { balance: source });
      state.accounts.set(to, target + amount);
      context.emit({ from, to, amount });
      return source - amount;
    },
  },
  queries: {
    balances: (state) => Object.fromEntries(state.accounts),
    total: (state) => [...state.accounts.values()].reduce((sum, balance) => sum + balance, 0),
  },
});

const firstPort = Number(process.env["PORT"] ?? 7201);
const peers = Object.fromEntries(["a", "b", "c"].map((id, i) => [id, `ws://127.0.0.1:${firstPort + i}`]));
const dataDir = mkdtempSync(path.join(os.tmpdir(), "bank-"));
const nodes = await Promise.all(Object.keys(peers).map((id) => join({ id, peers, dataDir, machines: [bank] })));

const people = ["ann", "bob", "eve"];
for (const name of people) await nodes[0].client.machine(bank).open({ name, balance: 100 });

/** Makes random transfers. Returns how many were rejected. */
async function transferRandomly({ client }, times) {
  let rejected = 0;
  for (let i = 0; i < times; i++) {
    const [from, to] = [...people].sort(() => Math.random() - 0.5);
    const transfer = { from, to, amount: Math.ceil(Math.random() * 60) };
    await client
      .machine(bank)
      .transfer(transfer)
      .catch((error) => {
        if (!(error instanceof Rejection)) throw error;
        rejected++;
      });
  }
  return rejected;
}

const leader = nodes.find(({ isLeader }) => isLeader) ?? nodes[0];
const others = nodes.filter((node) => node !== leader);
const transfers = Promise.all(others.map((node) => transferRandomly(node, 200)));
await leader.close();
console.log(`${leader.id}, the leader, has left. ${others.map(({ id }) => id).join(" and ")} continue.`);
const [first, second] = await transfers;
console.log(`400 transfers, ${first + second} of them rejected`);
const { client } = others[0];
console.log("balances:", await client.machine(bank).balances(), "total:", await client.machine(bank).total());
await Promise.all(others.map((node) => node.close()));
rmSync(dataDir, { recursive: true });
