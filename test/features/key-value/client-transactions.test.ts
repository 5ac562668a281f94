/** Transactions of a client: arguments, limits, results and errors. */

import * as assert from "uvu/assert";
import { type Client, ConclaveError, type Transaction } from "../../../src/client.ts";
import { type Fakes, withFakes } from "../../client/fakes.ts";
import { codeOf } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("client: transactions");

/** Returns a client of a store that has text in "a", with revision 1, and bytes in "b", with revision 2. */
async function connectWithData({ client, n1 }: Fakes, options: object = {}): Promise<Client> {
  const connected = await client({ nodes: [n1.url], ...options });
  await connected.put("a", "1");
  await connected.put("b", Uint8Array.of(7));
  return connected;
}

test("a transaction runs then or else, and returns the results in the order of the operations", () =>
  withFakes(async (fakes) => {
    const client = await connectWithData(fakes);
    const transaction = {
      if: [
        { key: "a", value: "1" },
        { key: "c", exists: false },
      ],
      then: [{ put: "a", value: "2" }, { delete: "b" }, { get: "a" }, { increment: "n" }, { append: "c", value: "…" }],
      else: [{ get: "c" }, { get: "none" }],
    } as const;
    assert.equal(await client.transaction(transaction), {
      succeeded: true,
      results: [
        { revision: 3 },
        { existed: true, revision: 4 },
        { key: "a", value: "2", revision: 3 },
        { value: 1, revision: 5 },
        { bytes: 3, revision: 6 },
      ],
      revision: 6,
    });
    assert.equal(await client.transaction(transaction), {
      succeeded: false,
      results: [{ key: "c", value: "…", revision: 6 }, null],
      revision: 6,
    });
    assert.equal(await client.transaction({}), { succeeded: true, results: [], revision: 6 });
  }));

for (const [what, code, then] of [
  ["increments a value that is not a number", "NOT_A_NUMBER", { increment: "b" }],
  ["appends text to bytes", "WRONG_TYPE", { append: "b", value: "x" }],
  ["makes a value too large", "TOO_LARGE", { append: "a", value: "12345" }],
] as const) {
  test(`a transaction that ${what} fails with ${code}, and changes nothing`, () =>
    withFakes(async (fakes) => {
      const client = await connectWithData(fakes, { maxValueBytes: 5 });
      assert.is(await codeOf(client.transaction({ then: [{ put: "k", value: "v" }, then] })), code);
      assert.is(await client.get("k"), null);
    }));
}

test("a transaction that reads too much fails with RESPONSE_TOO_LARGE, and changes nothing", () =>
  withFakes(async (fakes) => {
    const client = await connectWithData(fakes);
    const value = "x".repeat(700_000);
    await client.transaction({
      then: [
        { put: "c", value },
        { put: "d", value },
      ],
    });
    await client.put("e", value);
    const gets = [{ get: "c" }, { get: "d" }, { get: "e" }] as const;
    assert.is(await codeOf(client.transaction({ then: [{ increment: "n" }, ...gets] })), "RESPONSE_TOO_LARGE");
    assert.is(await client.get("n"), null);
    const { results } = await client.transaction({ then: gets.slice(1) });
    assert.equal(
      results.map((entry) => entry !== null && "key" in entry && entry.key),
      ["d", "e"],
    );
  }));

/** Invalid transactions. TypeScript rejects most of them, too. */
const INVALID: readonly (readonly [string, unknown])[] = [
  ["undefined", undefined],
  ["null", null],
  ["an unknown field", { when: [] }],
  ["comparisons that are not an array", { if: { key: "a", exists: true } }],
  ["operations that are not an array", { then: { get: "a" } }],
  ["a comparison that is null", { if: [null] }],
  ["a comparison with only a key", { if: [{ key: "a" }] }],
  ["a comparison without a key", { if: [{ exists: true }] }],
  ["a comparison with an unknown field", { if: [{ key: "a", exists: true, valeu: "1" }] }],
  ["a comparison with an undefined value", { if: [{ key: "a", value: undefined, exists: true }] }],
  ["a comparison with an object as the value", { if: [{ key: "a", value: { name: "ann" } }] }],
  ["an order between strings", { if: [{ key: "a", value: { lessThan: "10" } }] }],
  ["an order with NaN", { if: [{ key: "a", value: { lessThan: Number.NaN } }] }],
  ["a comparison with text as the revision", { if: [{ key: "a", revision: "1" }] }],
  ["a comparison with a negative revision", { if: [{ key: "a", revision: { lessThan: -1 } }] }],
  ["a comparison with a list of revisions", { if: [{ key: "a", revision: [1, 2] }] }],
  ["an unknown relation", { if: [{ key: "a", revision: { atMost: 1 } }] }],
  ["a relation to undefined", { if: [{ key: "a", value: { not: undefined } }] }],
  ["an object without a relation", { if: [{ key: "a", value: {} }] }],
  ["exists that is not a boolean", { if: [{ key: "a", exists: 1 }] }],
  ["an operation that is not an object", { then: [7] }],
  ["an empty array item", { then: new Array(1) }],
  ["an unknown operation", { then: [{ swap: "a" }] }],
  ["two operations in one object", { then: [{ get: "a", delete: "a" }] }],
  ["an operation with an unknown field", { then: [{ increment: "a", bye: 2 }] }],
  ["a put without a value", { else: [{ put: "a" }] }],
  ["a put without a key", { then: [{ put: undefined, value: "1" }] }],
  ["a key with a lone surrogate", { then: [{ delete: "\ud800" }] }],
  ["an increment by a fraction", { then: [{ increment: "a", by: 0.5 }] }],
  [
    "a key that is put twice",
    {
      then: [
        { put: "a", value: "1" },
        { put: "a", value: "2" },
      ],
    },
  ],
  ["a key that is deleted and incremented", { else: [{ delete: "a" }, { get: "a" }, { increment: "a" }] }],
  ["too many comparisons", { if: Array(129).fill({ key: "a", exists: true }) }],
  ["too many conditions in fewer comparisons", { if: Array(65).fill({ key: "a", exists: true, revision: 1 }) }],
  ["too many operations", { then: Array(129).fill({ get: "a" }) }],
];

test("an invalid transaction rejects with INVALID_ARGUMENT, and is not sent", () =>
  withFakes(async (fakes) => {
    const client = await connectWithData(fakes);
    for (const [what, transaction] of INVALID) {
      assert.is(await codeOf(client.transaction(transaction as Transaction)), "INVALID_ARGUMENT", what);
    }
    assert.is(fakes.n1.batches.all.length, 2);
    await client.transaction({ then: Array(128).fill({ get: "a" }) });
    await client.transaction({ then: [{ put: "a", value: "1" }], else: [{ put: "a", value: "2" }] });
  }));

test("a transaction with a key, a value or a total size above the limit rejects with TOO_LARGE, and is not sent", () =>
  withFakes(async (fakes) => {
    const client = await connectWithData(fakes, { maxKeyBytes: 4, maxValueBytes: 512 * 1024 });
    const value = "x".repeat(512 * 1024);
    const puts = (...keys: readonly string[]): Transaction => ({ then: keys.map((put) => ({ put, value })) });
    for (const transaction of [
      { if: [{ key: "12345", exists: true }] },
      { if: [{ key: "a", value: { not: `${value}x` } }] },
      { then: [{ get: "12345" }] },
      { else: [{ append: "a", value: `${value}x` }] },
      puts("a", "b"),
      { if: [{ key: "a", value }], else: [{ put: "a", value }] },
    ]) {
      assert.is(await codeOf(client.transaction(transaction)), "TOO_LARGE");
    }
    assert.is(fakes.n1.batches.all.length, 2);
    await client.transaction(puts("a"));
  }));

test("a response that does not match the transaction rejects with UNKNOWN_OUTCOME", () =>
  withFakes(async (fakes) => {
    const client = await connectWithData(fakes);
    const responses: Uint8Array[] = [];
    fakes.n1.commandScript = [
      (batch, responder) => {
        const forged = responses.shift();
        if (forged === undefined) return false;
        const outcomes = [{ type: "applied", result: forged }] as const;
        fakes.n1.apply(batch, null);
        responder.ok({ type: "outcomes", index: 1, outcomes });
        return true;
      },
    ];
    const revision = [3, 0, 0, 0, 0, 0, 0, 0];
    for (const forged of [[], [0], [7], [0, 1, ...revision], [0, 1, ...revision, 2], [0, 1, ...revision, 0, 0]]) {
      responses.push(Uint8Array.from(forged));
      assert.is(await codeOf(client.transaction({ then: [{ get: "a" }] })), "UNKNOWN_OUTCOME", forged.join());
    }
    responses.push(Uint8Array.from([0, 1, ...revision, 0]));
    assert.equal(await client.transaction({ then: [{ get: "a" }] }), { succeeded: true, results: [null], revision: 3 });
  }));

test("a transaction ends at its deadline, and when its signal is aborted", () =>
  withFakes(async ({ client, unusedUrl }) => {
    const waiting = await client({ nodes: [unusedUrl] });
    assert.is(await codeOf(waiting.transaction({}, { timeoutMs: 50 })), "NO_LEADER");
    assert.is(await codeOf(waiting.transaction({}, { signal: AbortSignal.abort() })), "ABORTED");
  }));

test("concurrent transactions that together read more than a message can hold all succeed, once and in order", () =>
  withFakes(async (fakes) => {
    const client = await connectWithData(fakes);
    await client.put("large", "x".repeat(1024 * 1024));
    const all = await Promise.all(
      Array.from({ length: 30 }, () => client.transaction({ then: [{ increment: "n" }, { get: "large" }] })),
    );
    assert.equal(
      all.map(({ results }) => results[0]?.value),
      Array.from({ length: 30 }, (_, i) => i + 1),
    );
    assert.ok(all.every(({ results }) => (results[1]?.value as string | undefined)?.length === 1024 * 1024));
  }));

test("a batch whose responses are too large is sent again in smaller batches, and takes effect once", () =>
  withFakes(async (fakes) => {
    const client = await connectWithData(fakes);
    fakes.n1.commandScript = [
      (batch, responder) => {
        if (batch.commands.length < 4) return false;
        fakes.n1.apply(batch, null);
        responder.fail(new ConclaveError("RESPONSE_TOO_LARGE", "too large"));
        return true;
      },
    ];
    const sums = await Promise.all(Array.from({ length: 21 }, () => client.increment("n")));
    assert.equal(
      sums.map(({ value }) => value),
      Array.from({ length: 21 }, (_, i) => i + 1),
    );
    fakes.n1.commandScript = [];
    await Promise.all(Array.from({ length: 21 }, () => client.increment("n")));
    assert.is(fakes.n1.batches.all.at(-1)?.commands.length, 21, "later batches have the usual size");
  }));

test.run();
