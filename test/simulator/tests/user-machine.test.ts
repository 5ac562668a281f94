/** A user's state machine in the simulator, with a workload of its own. */

// @node-only

import * as assert from "uvu/assert";
import { defineMachine, type StateMachine } from "../../../src/index.ts";
import { suite } from "../../support/suite.ts";
import { type SimulationResult, simulate, type Workload } from "../index.ts";

const test = suite("simulation: a user's state machine");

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

  snapshot(): Iterable<Uint8Array> {
    return [encode(this.#balances)];
  }

  async restore(pieces: AsyncIterable<Uint8Array>): Promise<void> {
    const [piece = encode({})] = await Array.fromAsync(pieces);
    this.#balances = decode(piece);
  }

  #getBalance(account: string): number {
    return this.#balances[account] ?? 0;
  }
}

/** Transfers money, reads the balances, and checks that the total is always the same. */
function createWorkload(createBank: () => StateMachine): Workload {
  const results: Balances[] = [];
  const getTotal = (balances: Balances): number => Object.values(balances).reduce((sum, balance) => sum + balance, 0);
  return {
    machine: createBank,
    work: async ({ client, prng }) => {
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
  simulate({ seed, events: EVENTS, workload: () => createWorkload(createBank) });

test("a correct state machine violates no invariant, whatever faults occur", async () => {
  for (const seed of [1, 2, 3]) {
    const { violation, faults, coverage } = await run(seed, () => new Bank());
    assert.is(violation, null, JSON.stringify(violation));
    assert.ok(faults.length > 0 && coverage.operations > 20, "faults and operations have occurred");
  }
});

test("a state machine that uses random numbers is detected, because its replicas diverge", async () => {
  const { violation } = await run(1, () => new Bank((amount) => amount + Math.random()));
  assert.is(violation?.invariant, "state-machine-safety");
});

test("a state machine that reads the clock is detected, because its replicas diverge", async () => {
  const { violation } = await run(1, () => new Bank((amount) => amount + performance.now()));
  assert.is(violation?.invariant, "state-machine-safety");
});

test("a mistake that all replicas make is detected by the check of the workload", async () => {
  const { violation } = await run(1, () => new Bank((amount) => (amount === 13 ? 12 : amount)));
  assert.is(violation?.invariant, "workload");
  assert.match(violation?.detail ?? "", /the total is \d+/);
});

const counter = defineMachine({
  name: "counter",
  version: 1,
  state: () => ({ sum: 0 }),
  commands: { add: (state, by: number) => (state.sum += by) },
  queries: { sum: ({ sum }) => sum },
});

/** Adds to a counter, and returns a lower sum at the end if `isForgetful`. */
const createCounterWorkload = ({ isForgetful = false } = {}): Workload => {
  let acknowledged = 0;
  return {
    machines: [counter],
    work: async ({ client }) => {
      await client.machine(counter).add(1);
      acknowledged++;
    },
    finish: async ({ client }) => {
      const sum = (await client.machine(counter).sum()) - (isForgetful ? 1_000 : 0);
      if (sum < acknowledged) throw new Error(`${acknowledged - sum} commands were lost`);
    },
  };
};

test("a workload can use machines that were created with machine()", async () => {
  const workload = (): Workload => createCounterWorkload();
  const { violation, coverage } = await simulate({ seed: 1, events: EVENTS, workload });
  assert.is(violation, null, JSON.stringify(violation));
  assert.ok(coverage.operations > 20);
});

test("an error in the last operations of a workload is a violation", async () => {
  const workload = (): Workload => createCounterWorkload({ isForgetful: true });
  const { violation } = await simulate({ seed: 1, events: 1_000, workload });
  assert.is(violation?.invariant, "workload");
  assert.match(violation?.detail ?? "", /commands were lost/);
});

test("a workload that consists of its operations only is enough", async () => {
  const workload = (): Workload => ({ work: async ({ client }) => void (await client.increment("sum")) });
  const { violation } = await simulate({ seed: 1, events: 1_000, workload });
  assert.is(violation, null, JSON.stringify(violation));
});

test("a workload without machines of its own can use the store and the queues", async () => {
  let jobs = 0;
  const workload = (): Workload => ({
    work: async ({ client }) => {
      await client.queue("q").push(1);
      jobs++;
    },
  });
  const { violation } = await simulate({ seed: 1, events: EVENTS, workload });
  assert.is(violation, null, JSON.stringify(violation));
  assert.ok(jobs > 10);
});

test("a machine that can't be activated is a violation", async () => {
  const broken = defineMachine({ ...counter, state: () => ({ sum: Number(JSON.parse("not JSON")) }) });
  const workload = (): Workload => ({
    machines: [broken],
    work: async ({ client }) => void (await client.machine(broken).add(1)),
  });
  const { violation } = await simulate({ seed: 1, events: EVENTS, workload });
  assert.is(violation?.invariant, "no-unexpected-error");
  assert.match(violation?.detail ?? "", "can't activate");
});

test.run();
