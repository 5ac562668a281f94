/**
 * Clients of the bank, a machine that tests the engine. Checks its results, its changes, its timers and its upgrade.
 */

import { hasCode } from "../../../../src/base/errors.ts";
import type { Emission } from "../../../../src/client/machine-client.ts";
import { Rejection } from "../../../../src/machine/typed/definition.ts";
import { isUnavailable } from "../../expected-errors.ts";
import type { Worker } from "../../workload.ts";
import { ChangeChecker } from "../change-checker.ts";
import { ACCOUNTS, type BankChange, type Books, bank, INITIAL_BALANCE, oldBank, type Receipt } from "./bank.ts";
import type { CreateFeatureWorkload } from "./feature.ts";

type MoveArgs = Parameters<typeof bank.commands.move>[1];

/** More than the initial balance, so that some transfers are rejected. */
const MAX_AMOUNT = 120;
const MAX_PLEDGE_MS = 600;
const SUBSCRIBER_SHARE = 0.4;
/** The share of operations for which the client uses the old version of the state machine. */
const OLD_CLIENT_SHARE = 0.5;
/** The moment at which a pledge is prolonged, as a share of its duration. That is shortly before the pledge ends. */
const PROLONG_AT = { min: 0.7, max: 1 };

export const createBankWorkload: CreateFeatureWorkload = (context) => {
  const { report } = context;
  const changes = new ChangeChecker<Emission<BankChange>>({
    isSame: (a, b) =>
      a.revision === b.revision && a.change.number === b.change.number && a.change.account === b.change.account,
  });
  const changesByAccount = new Map<string, number>();
  const knownClients = new WeakSet<Worker["client"]>();
  /** The most recent pledge of each client. */
  const pledges = new WeakMap<Worker["client"], string>();
  let newestToken = 0;

  const checkChange = ({ revision, change }: Emission<BankChange>): void => {
    const { account } = change;
    const number = changes.revision + 1;
    const numberOfAccount = (changesByAccount.get(account) ?? 0) + 1;
    if (revision !== number || change.number !== number || change.numberOfAccount !== numberOfAccount) {
      report("changes-exact", `the bank emits ${JSON.stringify({ revision, ...change })} as change ${number}`);
    }
    changesByAccount.set(account, numberOfAccount);
    changes.add({ revision, change });
  };

  const checkBooks = (books: Books): void => {
    const { accounts, pledged, emitted } = books;
    const total = accounts.reduce((sum, [, balance]) => sum + balance, pledged);
    const isValid = total === ACCOUNTS.length * INITIAL_BALANCE && accounts.every(([, balance]) => balance >= 0);
    if (!isValid) report("command-atomic", `money was created or lost: ${JSON.stringify(books)}`);
    if (emitted !== changes.revision) {
      report("command-atomic", `the bank has counted ${emitted} changes, but emitted ${changes.revision}`);
    }
  };

  context.log.on("bank", (event, machine) => {
    for (const change of machine.getChanges<BankChange>(changes.revision + 1)) checkChange(change);
    checkBooks(machine.query("books") as Books);
    if (event.type !== "command" || event.result.type !== "done") return;
    const token = (event.result.value as Partial<Receipt> | null)?.token;
    if (token === undefined) return;
    if (token <= newestToken) report("fencing-tokens", `the bank returns token ${token} after ${newestToken}`);
    newestToken = token;
  });

  /** Subscribes to the changes of one account or of all. Then makes a change that the subscription must not miss. */
  const subscribe = async (worker: Worker, timeoutMs: number): Promise<void> => {
    const { client, prng } = worker;
    const topic = prng.chance(0.5) ? prng.pick(ACCOUNTS) : null;
    const isForNewChanges = prng.chance(0.6);
    const api = client.machine(bank);
    const expect = changes.subscribe(worker, {
      description: `the subscription to ${topic ?? "all accounts"}`,
      isWanted: ({ change }) => topic === null || change.account === topic,
      open: (from) => api.changes({ ...(topic && { topic }), ...(from === null ? {} : { fromRevision: from }) }),
      fromRevision: isForNewChanges ? null : 1 + prng.below(changes.revision + 1),
    });
    const account = topic ?? prng.pick(ACCOUNTS);
    expect((await api.transfer({ from: account, to: account, amount: 0 }, { timeoutMs })).number);
  };

  /** Only the new version has this command. */
  const move = async ({ client }: Worker, args: MoveArgs, timeoutMs: number): Promise<void> => {
    try {
      await client.machine(bank).move(args, { timeoutMs });
    } catch (error) {
      if (!hasCode(error, "MACHINE_INACTIVE")) throw error;
    }
  };

  const work = async (worker: Worker, timeoutMs: number): Promise<void> => {
    const { client, prng, sleep } = worker;
    const isOldClient = prng.chance(OLD_CLIENT_SHARE);
    const api = isOldClient ? client.machine(oldBank) : client.machine(bank);
    const [from, to] = [prng.pick(ACCOUNTS), prng.pick(ACCOUNTS)];
    const amount = 1 + prng.below(MAX_AMOUNT);
    const forMs = prng.between(0, MAX_PLEDGE_MS);
    const pledge = pledges.get(client);
    const choice = prng.next();
    if (choice < 0.1 && !isOldClient) await move(worker, { from, to, amounts: [amount - 1, 1] }, timeoutMs);
    else if (choice < 0.4) await api.transfer({ from, to, amount }, { timeoutMs });
    else if (choice < 0.5) pledges.set(client, (await api.pledge({ from, amount, forMs }, { timeoutMs })).id);
    else if (choice < 0.65) {
      const { id } = await api.pledge({ from, amount: 1, forMs }, { timeoutMs });
      await sleep(forMs * prng.between(PROLONG_AT.min, PROLONG_AT.max));
      await api.prolong({ id, forMs }, { timeoutMs });
    } else if (choice < 0.7 && pledge !== undefined) await api.prolong({ id: pledge, forMs }, { timeoutMs });
    else if (choice < 0.8 && pledge !== undefined) await api.redeem({ id: pledge, to }, { timeoutMs });
    else {
      const before = changes.revision;
      const { emitted } = await api.books(undefined, { timeoutMs });
      if (emitted < before) {
        report("linearizable", `a read sees ${emitted} changes, but ${before} were made before it started`);
      }
    }
  };

  const checkSubscribers = (): void => {
    if (changes.error !== null) report("changes-exact", changes.error);
  };

  return {
    machines: [bank],
    work: async (worker) => {
      const { client, prng } = worker;
      const timeoutMs = prng.chance(0.2) ? prng.between(1, 100) : prng.between(500, 3_000);
      const isNewClient = !knownClients.has(client);
      knownClients.add(client);
      try {
        if (isNewClient && prng.chance(SUBSCRIBER_SHARE)) await subscribe(worker, timeoutMs);
        else await work(worker, timeoutMs);
      } catch (error) {
        if (!isUnavailable(error) && !(error instanceof Rejection)) throw error;
        if (hasCode(error, "MACHINE_INACTIVE")) report("upgrade-without-outage", error.message);
      }
      checkSubscribers();
    },
    findUnreleased: async ({ client }) => {
      const { pledged } = await client.machine(bank).books();
      return pledged > 0 ? `${pledged} are still pledged` : null;
    },
    finish: async () => {
      await changes.allReceived();
      checkSubscribers();
    },
  };
};
