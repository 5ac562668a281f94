/** Mistakes in the methods of actors, on real processes. No node runs that code, so none of them harms the cluster. */

// @node-only

import * as assert from "uvu/assert";
import type { Client } from "../../src/client.ts";
import { suite } from "../support/suite.ts";
import { Cluster, MAX_START_MS } from "./cluster.ts";
import { Program } from "./program.ts";
import type { Bank, BankSettings } from "./programs/faulty-bank.ts";

const test = suite("end-to-end: the code of users");

const bankOf = (client: Client) => client.actor<Bank>("bank", "main", { timeoutMs: MAX_START_MS });
const codeOf = (call: Promise<unknown>): Promise<unknown> => call.catch(({ code }) => code);

async function startAll(cluster: Cluster, code: BankSettings["code"]): Promise<Program[]> {
  const peers = Object.fromEntries(cluster.urls);
  const programs = Object.keys(peers).map((id) => {
    const settings: BankSettings = { id, peers, dataDir: `${cluster.folder}/${id}`, code };
    return cluster.own(new Program(id, "faulty-bank.ts", settings));
  });
  await Promise.all(programs.map((program) => program.event("ready")));
  return programs;
}

test.slow("random values, corrected code and a rollback change nothing that was saved before a crash", async () => {
  await using cluster = await Cluster.prepare(1);
  let programs = await startAll(cluster, "wrong");
  const crashAndStart = async (code: BankSettings["code"]): Promise<void> => {
    await Promise.all(programs.map((program) => program.kill("SIGKILL")));
    programs = await startAll(cluster, code);
  };
  const main = bankOf(await cluster.client());
  await main.pay(40);
  assert.is(await codeOf(main.pay(60)), "INSUFFICIENT_FUNDS");
  const a = await main.draw("a");

  await crashAndStart("corrected");
  assert.equal(await main.read(), { a, balance: 60 });

  await crashAndStart("next");
  await main.pay(60);
  const b = await main.draw("b");

  await crashAndStart("corrected");
  assert.equal(await main.read(), { a, b, balance: 0 });
});

test.slow("an endless loop blocks two of three programs, while keys and the actor keep working", async () => {
  await using cluster = await Cluster.prepare(3);
  const programs = await startAll(cluster, "corrected");
  const client = await cluster.client();
  const drawn = await bankOf(client).draw("a");
  const hanging = codeOf(bankOf(client).hang());
  await Promise.any(programs.map((program) => program.event("hanging")));
  await client.put("during", "the loop");
  assert.is(await hanging, "UNKNOWN_OUTCOME");
  assert.is(programs.flatMap((program) => program.events("hanging")).length, 2);
  await client.put("after", "the loop");
  assert.equal(await bankOf(client).read(), { a: drawn });
});

test.run();
