/** The ledger of the benchmark detects wrong results of a store. */

// @node-only

import * as assert from "uvu/assert";
import { Failure } from "../../../scripts/bench/failure.ts";
import { keyOf, Ledger, type StoredValue } from "../../../scripts/bench/ledger.ts";
import { Writers } from "../../../scripts/bench/load/writers.ts";
import { suite } from "../../support/suite.ts";

const test = suite("bench: ledger");

const VALUE_BYTES = 12;

/** Records puts by client and key. Each is acknowledged with its revision, unless that is undefined. */
function createLedger(puts: readonly (readonly [client: number, key: number, revision: number | undefined])[]): Ledger {
  const ledger = new Ledger({ valueBytes: VALUE_BYTES });
  for (const [client, key] of puts) ledger.issue(client, key);
  for (const [put, [, , revision]] of puts.entries()) {
    if (revision !== undefined) ledger.acknowledge(put, revision);
  }
  return ledger;
}

const detects = (check: () => void, message: RegExp): void =>
  assert.throws(
    check,
    (error: unknown) => error instanceof Failure && error.code === "WRONG_RESULT" && message.test(error.message),
  );

test("puts of several clients may take effect in any order, if those of each client stay in order", () => {
  createLedger([
    [0, 1, 7],
    [1, 2, 6],
    [0, 3, 9],
    [1, 1, 8],
  ]).checkOrder();
});

test("a put that was applied before an earlier one of the same client is detected", () => {
  const ledger = createLedger([
    [0, 1, 2],
    [1, 1, 3],
    [0, 2, 1],
  ]);
  detects(() => ledger.checkOrder(), /^Reordered: put 2 .* revision 1, before put 0 .* revision 2\.$/);
});

test("two puts with the same revision are detected", () => {
  const ledger = createLedger([
    [0, 1, 1],
    [1, 1, 1],
  ]);
  detects(() => ledger.checkOrder(), /^Two puts .* same revision, 1\.$/);
});

test("a put that was applied twice is detected by the missing revision", () => {
  const ledger = createLedger([
    [0, 1, 4],
    [0, 2, 6],
  ]);
  detects(() => ledger.checkOrder(), /^Applied twice: .* between 4 and 6\.$/);
});

test("a put without an acknowledgement or a valid revision is detected", () => {
  const ledger = createLedger([
    [0, 1, 1],
    [0, 2, undefined],
  ]);
  detects(() => ledger.checkOrder(), /^put 1 .* never acknowledged\.$/);
  detects(() => ledger.acknowledge(1, 0), /revision 0, which is not valid/);
  detects(() => ledger.acknowledge(1, undefined), /which is not valid/);
});

test("a ledger can record any number of puts", () => {
  const puts = 200_000;
  const ledger = createLedger(Array.from({ length: puts }, (_, i) => [i % 3, i, i + 1] as const));
  ledger.checkOrder();
  assert.is(ledger.puts, puts);
  assert.is(ledger.newest().size, puts, "each put has a different key");
});

/** The second key was written twice, and the put that was sent first took effect last. */
const createLedgerOfThree = (): Ledger =>
  createLedger([
    [0, 1, 1],
    [0, 2, 3],
    [1, 2, 2],
  ]);

/** Returns the entries of a store. Each value is that of a put. */
function createEntries(ledger: Ledger, held: readonly (readonly [key: number, put: number, revision: number])[]) {
  return new Map<string, StoredValue>(
    held.map(([key, put, revision]) => [keyOf(key), { value: ledger.valueOf(put), revision }]),
  );
}

test("a store with the newest value of every key is accepted, even if it has other keys", () => {
  const ledger = createLedgerOfThree();
  const store = createEntries(ledger, [
    [1, 0, 1],
    [2, 1, 3],
  ]);
  store.set("another", { value: "what", revision: 99 });
  ledger.checkStore(store, 3);
});

test("a missing key, an older value and a wrong revision are detected as lost writes", () => {
  const ledger = createLedgerOfThree();
  const first = [1, 0, 1] as const;
  for (const second of [[], [[2, 2, 2]], [[2, 1, 4]], [[2, 0, 3]]] as const) {
    const store = createEntries(ledger, [first, ...second]);
    detects(() => ledger.checkStore(store, 3), /^Lost: k0{14}2 has .*, instead of the value of put 1 .* revision 3\.$/);
  }
});

test("a put that was applied twice is detected by the revision of the store, which no put was acknowledged with", () => {
  const ledger = createLedgerOfThree();
  const store = createEntries(ledger, [
    [1, 0, 1],
    [2, 1, 3],
  ]);
  detects(() => ledger.checkStore(store, 4), /^Applied twice: the store has revision 4, .* with 3\.$/);
});

test("keys have 16 bytes, and values the configured length", () => {
  assert.is(keyOf(0).length, 16);
  const { length } = new Ledger({ valueBytes: 64 }).valueOf(123_456_789);
  assert.is(length, 64);
});

/** A store in memory that can lose a put. */
class LossyStore {
  readonly #entries = new Map<string, { key: string; value: string; revision: number }>();
  readonly #lostRevision: number;
  #revision = 0;

  constructor({ lostRevision = 0 }: { readonly lostRevision?: number } = {}) {
    this.#lostRevision = lostRevision;
  }

  async put(key: string, value: unknown): Promise<{ revision: number }> {
    const revision = ++this.#revision;
    if (revision !== this.#lostRevision) this.#entries.set(key, { key, value: String(value), revision });
    return { revision };
  }

  async list(_prefix: string, { limit = 0, after = "" }: { readonly limit?: number; readonly after?: string } = {}) {
    const found = [...this.#entries.values()].sort((a, b) => (a.key < b.key ? -1 : 1)).filter(({ key }) => key > after);
    return { entries: found.slice(0, limit) as never[], more: found.length > limit, revision: this.#revision };
  }
}

async function write(store: LossyStore): Promise<Writers> {
  // Large values, so that a page holds few of them.
  const writers = new Writers({ clients: [store], keys: 40, valueBytes: 200_000 });
  await writers.connect();
  for (let i = 1; i < 30; i++) await writers.put(0);
  return writers;
}

test("writers read all keys at the end, in pages, and detect a lost write", async () => {
  await (await write(new LossyStore())).check();
  const writers = await write(new LossyStore({ lostRevision: 25 }));
  const error = await writers.check().catch((thrown: unknown) => thrown);
  assert.instance(error, Failure);
  assert.match(String(error), /Lost: k0{13}24 has nothing/);
});

test.run();
