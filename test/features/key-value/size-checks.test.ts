/** The limits of keys and values on the leader, for clients that do not check them. */

// @deno-in-full

import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/base/errors.ts";
import { checkSizes } from "../../../src/features/key-value/checks.ts";
import {
  encodeCommand,
  type KeyValueCommand,
  type TransactionCommand,
} from "../../../src/features/key-value/commands.ts";
import { codeOf } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { SECRET } from "../../support/secrets.ts";
import { suite } from "../../support/suite.ts";

const test = suite("key-value: size checks");

const LIMITS = { maxKeyBytes: 10, maxValueBytes: 20 };
const transaction = (changes: Partial<TransactionCommand>): TransactionCommand => ({
  op: "transaction",
  compare: [],
  success: [],
  failure: [],
  maxValueBytes: 20,
  maxBytes: 1_000,
  ...changes,
});

function isAccepted(command: KeyValueCommand | TransactionCommand): boolean {
  try {
    checkSizes(encodeCommand(command), LIMITS);
    return true;
  } catch (error) {
    assert.is(error instanceof ConclaveError && error.code, "TOO_LARGE");
    return false;
  }
}

test("the sizes of all keys and values in a command are checked, in bytes", () => {
  const [key, value] = ["€€€k", "v".repeat(20)];
  const [longKey, longValue] = ["€€€€", `${"€".repeat(6)}vvv`];
  const bytes = new Uint8Array(21);
  const commands = (k: string, v: string | Uint8Array): (KeyValueCommand | TransactionCommand)[] => [
    { op: "put", key: k, value: v },
    { op: "cas", key: k, expected: { value }, value: v },
    { op: "cas", key: k, expected: { value: v }, value },
    { op: "append", key: k, value: v, maxValueBytes: 20 },
    transaction({ compare: [{ key: k, relation: "equal", value: v }] }),
    transaction({
      success: [
        { op: "get", key },
        { op: "put", key: k, value: v },
      ],
    }),
    transaction({ failure: [{ op: "append", key: k, value: v }] }),
  ];
  for (const command of commands(key, value)) assert.ok(isAccepted(command), JSON.stringify(command));
  for (const command of [...commands(longKey, value), ...commands(key, longValue), ...commands(key, bytes)]) {
    assert.not(isAccepted(command), JSON.stringify(command));
  }
  for (const op of ["delete", "increment"] as const) {
    assert.equal(
      [key, longKey].map((k) => isAccepted({ op, key: k, by: 1 })),
      [true, false],
    );
  }
});

test("a client can't raise the limit for appends", () => {
  const append = { op: "append", key: "a", value: "1" } as const;
  assert.not(isAccepted({ ...append, maxValueBytes: 21 }));
  assert.not(isAccepted(transaction({ success: [append], maxValueBytes: 21 })));
  assert.ok(isAccepted(transaction({ success: [{ op: "get", key: "a" }], maxValueBytes: 21 })));
});

test("an invalid command is left to the state machine", () => {
  checkSizes(new Uint8Array(50), LIMITS);
  checkSizes(encodeCommand({ op: "put", key: "a", value: "b".repeat(20) }).subarray(0, 15), LIMITS);
});

test("a leader rejects commands above its limits, and accepts the others that are sent with them", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    const { client: other } = await start("n1");
    const client = await connect({ secret: SECRET, maxKeyBytes: 1_000_000, maxValueBytes: 3_000_000 });
    await client.put("a", "1");
    const values = ["1", "2".repeat(1_100_000), "3"];
    const codes = await Promise.all(
      values.map((value, i) =>
        client.put(`k${i}`, value).then(
          () => "done",
          (error) => error.code,
        ),
      ),
    );
    assert.equal(codes, ["done", "TOO_LARGE", "done"]);
    assert.is(await codeOf(client.put("k".repeat(2_000), "1")), "TOO_LARGE");
    assert.is(await codeOf(client.append("a", "1")), "TOO_LARGE");
    assert.equal(
      (await other.list("")).entries.map(({ key }) => key),
      ["a", "k0", "k2"],
    );
  }));

test.run();
