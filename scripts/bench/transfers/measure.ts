/** Measures transfers between the accounts of a bank, and the pause when its actor moves to another process. */

import * as path from "node:path";
import { connect } from "../../../src/index.ts";
import { startNodes, startProcesses } from "../compare/conclave.ts";
import type { Servers } from "../compare/works.ts";
import { type Contender, grouped, measureSpeed, ONE_PROGRAM, onProgress } from "../comparison.ts";
import { wrongResult } from "../failure.ts";
import type { Comparison, Moves } from "../ratios.ts";
import { nextFolder, withSystems } from "../systems.ts";
import { type Bank, bankActor, callBankMachine, INITIAL_BALANCE } from "./banks.ts";

const FEW = 100;
const MANY = 100_000;
const ACCOUNTS_PER_CALL = 2_000;

/** A bank in a cluster of its own. */
interface BankSystem extends Servers {
  readonly accounts: number;
  readonly bank: Bank;
  /** Moves the actor to a new process. Returns the longest time for which a call has waited. */
  move?(): Promise<number>;
}

type Options = Parameters<typeof measureSpeed>[3];

export function measureTransfers(options: Options): Promise<Pick<Comparison, "measurements" | "moves">> {
  return withSystems([() => startActor(MANY), () => startActor(FEW), () => startMachine(MANY)], async (systems) => {
    const contenders: Contender[] = [];
    for (const system of systems) contenders.push(await openAccounts(system));
    const measurements = await measureSpeed("transfers", ONE_PROGRAM, contenders, options);
    const moves: Moves[] = [];
    for (const { name, move } of systems) {
      if (move === undefined) continue;
      onProgress(`moving: ${name}`);
      const pauses_ms: number[] = [];
      while (pauses_ms.length < options.rounds) pauses_ms.push(Math.round(await move()));
      moves.push({ system: name, pauses_ms });
    }
    for (const system of systems) await checkTotal(system);
    return { measurements, moves };
  });
}

/** Opens all accounts. Returns a contender whose call is a transfer between two random accounts. */
async function openAccounts({ name, pids, accounts, bank }: BankSystem): Promise<Contender> {
  const names = Array.from({ length: accounts }, (_, i) => `account-${i}`);
  for (let i = 0; i < accounts; i += ACCOUNTS_PER_CALL) await bank.open(names.slice(i, i + ACCOUNTS_PER_CALL));
  const pick = (): string => names[Math.floor(Math.random() * accounts)] as string;
  return { name, pids, call: async () => void (await bank.transfer(pick(), pick(), 1)) };
}

async function checkTotal({ name, accounts, bank }: BankSystem): Promise<void> {
  const [total, expected] = [await bank.total(), accounts * INITIAL_BALANCE];
  if (total !== expected) throw wrongResult(`${name}: the sum of all balances is ${total}, and should be ${expected}.`);
}

/** The actor has a process of its own. In the nodes' processes, its speed would depend on which of them leads. */
async function startActor(accounts: number): Promise<BankSystem> {
  const { servers, clientOptions } = await startNodes(nextFolder());
  const { secret, ...hostOptions } = clientOptions;
  const program = path.join(import.meta.dirname, "actor-process.ts");
  const startHost = () => startProcesses(nextFolder(), program, [hostOptions], { CONCLAVE_SECRET: secret });
  let host = await startHost();
  const hosts = [host];
  const client = await connect(clientOptions);
  const bank = client.actor(bankActor, "main");
  const replaceHost = async (): Promise<void> => {
    const old = host;
    host = await startHost();
    hosts.push(host);
    for (const pid of old.pids) process.kill(pid, "SIGTERM");
  };
  return {
    name: `actor, ${grouped(accounts)} rows`,
    pids: [...servers.pids, ...host.pids],
    accounts,
    bank,
    async move() {
      const old = host;
      // Call during the start too, because the cluster might move the actor as soon as it has a second process.
      const [, pauseMs] = await Promise.all([
        replaceHost(),
        timeLongestCall(async () => old.pids.includes((await bank.describe()).pid)),
      ]);
      return pauseMs;
    },
    async stop() {
      await client.close();
      await Promise.all([...hosts, servers].map((processes) => processes.stop()));
    },
  };
}

/** Repeats a call while it returns true. Returns the duration of the longest call. */
async function timeLongestCall(call: () => Promise<boolean>): Promise<number> {
  let longestMs = 0;
  for (let shouldRepeat = true; shouldRepeat; ) {
    const startMs = performance.now();
    shouldRepeat = await call();
    longestMs = Math.max(longestMs, performance.now() - startMs);
  }
  return longestMs;
}

async function startMachine(accounts: number): Promise<BankSystem> {
  const program = path.join(import.meta.dirname, "machine-process.ts");
  const { servers, clientOptions } = await startNodes(nextFolder(), program);
  const client = await connect(clientOptions);
  return {
    name: `StateMachine, ${grouped(accounts)} accounts`,
    pids: servers.pids,
    accounts,
    bank: callBankMachine(client),
    stop: () => client.close().then(servers.stop),
  };
}
