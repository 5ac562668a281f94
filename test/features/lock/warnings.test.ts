/** The warnings about locks that block their own client, and about losses that a program can't notice. */

// @heavy

import * as assert from "uvu/assert";
import type { Client, LeaderContext, Lease, Lock } from "../../../src/index.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { withClients } from "../clients.ts";

const test = virtualSuite("lock: warnings");

const getNames = (warnings: readonly string[]): (string | undefined)[] => warnings.map((text) => text.split('"')[1]);

test("calls that wait 10 s behind one holder in their own client cause one warning", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const warnings = collectWarningsStartingWith("A call has waited");
    const other = await b.lock("door");
    const forgotten = a.lock("door");
    const waits = [1, 2, 3].map(() => codeOf(a.lock("door", { timeoutMs: 100_000 })));
    await sleep(30_000);
    await other.release();
    await forgotten;
    await sleep(9_000);
    assert.equal(warnings, []);
    await sleep(2_000);
    assert.equal(getNames(warnings), ["door"]);
    await Promise.all(waits);
    await codeOf(a.lock("door", { timeoutMs: 100_000 }));
    assert.equal(getNames(warnings), ["door"]);
  }));

test("a nested withLock, and a wait behind tryLock, cause a warning", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    const warnings = collectWarningsStartingWith("A call has waited");
    const options = { timeoutMs: 11_000 };
    assert.is(await codeOf(a.withLock("nested", () => a.withLock("nested", () => {}, options))), "TIMEOUT");
    await a.tryLock("tried");
    assert.is(await codeOf(a.lock("tried", options)), "TIMEOUT");
    assert.equal(getNames(warnings), ["nested", "tried"]);
  }));

test("a long wait behind withLock causes no warning, unless the function of that holder has made the call", () =>
  withClients({ nodes: 1 }, async ([a, b]) => {
    const warnings = collectWarningsStartingWith("");
    const hold = (name: string) => a.withLock(name, () => sleep(30_000));
    await Promise.all([hold("door"), hold("door"), a.withLock("outer", () => hold("door"))]);
    await a.withLock("door", () => codeOf(b.lock("door", { timeoutMs: 30_000 })));
    // A function can start its own successor, which then waits behind another holder.
    const { next, other } = await a.withLock("door", () => ({ other: hold("door"), next: hold("door") }));
    await Promise.all([next, other]);
    assert.equal(warnings, []);
    await a.withLock("door", () => a.withLock("gate", () => codeOf(a.lock("door", { timeoutMs: 11_000 }))));
    assert.equal(getNames(warnings), ["door"]);
  }));

test("a long queue of short holders, a long holder alone, and a full semaphore cause no warning", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    const warnings = collectWarningsStartingWith("");
    await Promise.all([1, 2, 3, 4].map(() => a.withLock("door", () => sleep(9_000))));
    const long = a.withLock("door", () => sleep(30_000));
    await codeOf(a.lock("door", { timeoutMs: 1_000 }));
    await long;
    await a.semaphore("pool", { permits: 1 });
    await codeOf(a.semaphore("pool", { permits: 1, timeoutMs: 30_000 }));
    assert.equal(warnings, []);
  }));

/** Acquires something of each kind, and passes it to `use`. The functions run until `ended` resolves. */
async function holdAll(
  client: Client,
  ended: Promise<void>,
  use: (held: Lease | LeaderContext) => void,
): Promise<void> {
  const lease = await client.lease();
  use(lease);
  await client.put("key", "value", { lease });
  const leadership = await client.elect("chief");
  use(leadership);
  await leadership.proclaim(1);
  use(await client.lock("door"));
  use(await client.semaphore("pool", { permits: 2 }));
  for (const start of [
    (run: (held: Lease) => unknown) => client.withLock("gate", run),
    (run: (held: LeaderContext) => unknown) => client.runSingleton("mailer", run),
    (run: (held: LeaderContext) => unknown) => client.runOnce("report", run, { rememberMs: 1_000 }),
  ]) {
    const started = Promise.withResolvers<void>();
    const run = async (held: Lease | LeaderContext): Promise<boolean> => {
      started.resolve(use(held));
      await ended;
      return true;
    };
    start(run).catch(() => {});
    await started.promise;
  }
}

/** Returns the subjects of the warnings after a client was cut off for longer than its `ttlMs`. */
async function loseAll(use: (held: Lease | LeaderContext) => void): Promise<string[]> {
  const warnings = collectWarningsStartingWith("The ");
  await withClients({ nodes: 1 }, async ([a], cluster) => {
    const ended = Promise.withResolvers<void>();
    await holdAll(a, ended.promise, use);
    cluster.partition(["client"], cluster.ids);
    await sleep(11_000);
    cluster.heal();
    ended.resolve();
  });
  return warnings.map((text) => text.slice(0, text.indexOf(" has expired. The program has not checked")));
}

test("a loss causes a warning if the program has looked at neither the signal nor isHeld", async () => {
  assert.equal(await loseAll(({ fencingToken }) => void fencingToken), [
    "The lease",
    'The election "chief"',
    'The lock "door"',
    'The semaphore "pool"',
    'The lock "gate"',
    'The singleton "mailer"',
    'The claim of runOnce "report"',
  ]);
});

test("a loss causes no warning if the program has looked at the signal or at isHeld", async () => {
  assert.equal(await loseAll(({ signal }) => void signal), []);
  assert.equal(await loseAll((held) => void ("isHeld" in held ? held.isHeld : held.signal)), []);
});

test("a release and a close cause no warning", () =>
  withClients({ nodes: 1 }, async ([a]) => {
    const warnings = collectWarningsStartingWith("");
    await (await a.lock("released")).release();
    await (await a.lease()).release();
    const ended = Promise.withResolvers<void>();
    const all: (Lease | LeaderContext)[] = [];
    await holdAll(a, ended.promise, (held) => all.push(held));
    const closed = a.close();
    ended.resolve();
    for (const held of all as Lock[]) if (["door", "pool"].includes(held.name)) await held.release();
    await closed;
    await sleep(20_000);
    assert.equal(warnings, []);
  }));

test.run();
