/**
 * A bank in three nodes of one program: `node scripts/examples/bank.mjs`. The bank is one actor, with a row for each
 * account. The leader leaves while money is transferred, and the sum of all balances stays the same.
 */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { defineActor, join, Rejection } from "../../src/index.ts"; // In your program: "conclave".

const bank = defineActor({
  name: "bank",
  state: () => ({}),
  methods: {
    open({ rows }, name, balance) {
      if (rows.get(name) !== undefined) throw new Rejection("ACCOUNT_EXISTS");
      rows.set(name, balance);
    },
    transfer({ rows }, from, to, amount) {
      const balance = rows.get(from);
      if (balance === undefined) throw new Rejection("NO_SUCH_ACCOUNT", { name: from });
      if (!(amount > 0 && amount <= balance)) throw new Rejection("INVALID_AMOUNT", { balance });
      rows.set(from, balance - amount);
      // A rejection undoes all changes of the call.
      if (rows.get(to) === undefined) throw new Rejection("NO_SUCH_ACCOUNT", { name: to });
      rows.set(to, rows.get(to) + amount);
    },
    balances: ({ rows }) => Object.fromEntries(rows.list()),
    total: ({ rows }) => [...rows.list()].reduce((sum, [, balance]) => sum + balance, 0),
  },
});

const firstPort = Number(process.env["PORT"] ?? 7201);
const peers = Object.fromEntries(["a", "b", "c"].map((id, i) => [id, `ws://127.0.0.1:${firstPort + i}`]));
const dataDir = mkdtempSync(path.join(os.tmpdir(), "bank-"));
const nodes = await Promise.all(Object.keys(peers).map((id) => join({ id, peers, dataDir, actors: [bank] })));

const people = ["ann", "bob", "eve"];
for (const name of people) await nodes[0].client.actor(bank, "main").open(name, 100);

/** Makes random transfers. Returns how many were rejected. */
async function transferRandomly({ client }, times) {
  const main = client.actor(bank, "main");
  let rejected = 0;
  for (let i = 0; i < times; i++) {
    const [from, to] = [...people].sort(() => Math.random() - 0.5);
    await main.transfer(from, to, Math.ceil(Math.random() * 60)).catch((error) => {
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
const main = others[0].client.actor(bank, "main");
console.log("balances:", await main.balances(), "total:", await main.total());
await Promise.all(others.map((node) => node.close()));
rmSync(dataDir, { recursive: true });
