/** The simulator detects the mistakes of a `StateMachine`, with a workload of its own. */

// @slow @node-only

import * as assert from "uvu/assert";
import { machineOf } from "../../../src/features/machines.ts";
import type { StateMachine } from "../../../src/index.ts";
import { suite } from "../../support/suite.ts";
import { simulate } from "../simulate.ts";
import type { SimulationResult } from "../types.ts";
import type { Workload, WorkloadContext } from "../workload.ts";

const test = suite("simulation: a state machine");

const ACCOUNTS = ["ann", "bob", "eve"];
const INITIAL_BALANCE = 100;
const EVENTS = 4_000;

interface Transfer {
  readonly from: string;
  readonly to: string;
  readonly amount: number;
}

type Balances = Record<string, number>;

const encode = (value: unknown): Uint8Array => new TextEncoder().encode(JSON.stringify(value));
const decode = (bytes: Uint8Array) => JSON.parse(new TextDecoder().decode(bytes));

/** Moves money between accounts. The total must not change. */
class Bank implements StateMachine {
  #balances: Balances = Object.fromEntries(ACCOUNTS.map((account) => [account, INITIAL_BALANCE]));
  readonly #getReceived: (amount: number) => number;

  /** @param getReceived returns the amount that arrives; may contain a mistake */
  constructor(getReceived = (amount: number) => amount) {
    this.#getReceived = getReceived;
  }

  apply(command: Uint8Array): Uint8Array {
    const { from, to, amount }: Transfer = decode(command);
    if (this.#getBalance(from) >= amount) {
      this.#balances[from] = this.#getBalance(from) - amount;
      this.#balances[to] = this.#getBalance(to) + this.#getReceived(amount);
    }
    return encode(this.#balances);
  }

  query(): Uint8Array {
    return encode(this.#balances);
  }

  snapshot(): Uint8Array {
    return encode(this.#balances);
  }

  restore(snapshot: Uint8Array): void {
    this.#balances = decode(snapshot);
  }

  #getBalance(account: string): number {
    return this.#balances[account] ?? 0;
  }
}

/** Transfers money, reads the balances, and checks that the total is always the same. */
function createWorkload({ count }: WorkloadContext, createBank: () => StateMachine): Workload {
  const results: Balances[] = [];
  const getTotal = (balances: Balances): number => Object.values(balances).reduce((sum, balance) => sum + balance, 0);
  return {
    machine: () => machineOf({ machine: createBank }),
    work: async ({ client, prng }) => {
      count("otherOperations");
      const transfer = { from: prng.pick(ACCOUNTS), to: prng.pick(ACCOUNTS), amount: 1 + prng.below(20) };
      const result = prng.chance(0.7)
        ? await client.command(encode(transfer), { timeoutMs: 1_000 })
        : await client.query(encode(null), { timeoutMs: 1_000 });
      results.push(decode(result));
    },
    finish: async ({ client }) => void results.push(decode(await client.query(encode(null)))),
    check: () => {
      const wrong = results.find((balances) => getTotal(balances) !== ACCOUNTS.length * INITIAL_BALANCE);
      if (wrong !== undefined) throw new Error(`the total is ${getTotal(wrong)}: ${JSON.stringify(wrong)}`);
    },
  };
}

const run = (seed: number, createBank: () => StateMachine): Promise<SimulationResult> =>
  simulate({ seed, events: EVENTS, workload: (context) => createWorkload(context, createBank) });

test("a correct state machine violates no invariant, whatever faults occur", async () => {
  for (const seed of [1, 2, 3]) {
    const { violation, faults, coverage } = await run(seed, () => new Bank());
    assert.is(violation, null, JSON.stringify(violation));
    assert.ok(faults.length > 0 && coverage.otherOperations > 20, "faults and operations have occurred");
  }
});

test("a state machine that uses random numbers is detected, because its nodes diverge", async () => {
  const { violation } = await run(1, () => new Bank((amount) => amount + Math.random()));
  assert.is(violation?.invariant, "state-machine-safety");
});

test("a state machine that reads the clock is detected, because its nodes diverge", async () => {
  const { violation } = await run(1, () => new Bank((amount) => amount + performance.now()));
  assert.is(violation?.invariant, "state-machine-safety");
});

test("a mistake that all nodes make is detected by the check of the workload", async () => {
  const { violation } = await run(1, () => new Bank((amount) => (amount === 13 ? 12 : amount)));
  assert.is(violation?.invariant, "workload");
  assert.match(violation?.detail ?? "", /the total is \d+/);
});

test("an error in the last operations of a workload is a violation", async () => {
  const workload = (context: WorkloadContext): Workload => ({
    ...createWorkload(context, () => new Bank()),
    finish: () => Promise.reject(new Error("commands were lost")),
  });
  const { violation } = await simulate({ seed: 1, events: 1_000, workload });
  assert.is(violation?.invariant, "workload");
  assert.match(violation?.detail ?? "", /commands were lost/);
});

test.run();
