/** A recorded client forwards every call, and records it with its outcome. */

import * as assert from "uvu/assert";
import { ConclaveError, ERROR_CODES, type ErrorCode, isErrorCode } from "../../../../src/base/errors.ts";
import { codeOf } from "../../../support/network.ts";
import { suite } from "../../../support/suite.ts";
import { History } from "../history.ts";
import type { KeyValueOperation, KeyValueResult } from "../key-value-model.ts";
import { RecordedClient } from "../recorded-client.ts";

const test = suite("testing: recorded client");

/** Records a client whose calls all succeed, or all fail with the given code. */
function createClient(code: ErrorCode | null = null) {
  const respond = async <T>(result: T): Promise<T> => {
    if (code !== null) throw new ConclaveError(code, "expected by the test");
    return result;
  };
  const history = new History<KeyValueOperation, KeyValueResult>();
  const forwarded: unknown[][] = [];
  const client = new RecordedClient(
    {
      get: (...args) => respond({ key: "k", value: "1" as never, revision: forwarded.push(["get", ...args]) }),
      put: (...args) => respond({ revision: forwarded.push(["put", ...args]) }),
      delete: (...args) => respond({ existed: true, revision: forwarded.push(["delete", ...args]) }),
      cas: (...args) => respond({ swapped: true, revision: forwarded.push(["cas", ...args]) }),
      increment: (...args) => respond({ value: 7, revision: forwarded.push(["increment", ...args]) }),
      append: (...args) => respond({ bytes: 2, revision: forwarded.push(["append", ...args]) }),
      transaction: (...args) =>
        respond({ succeeded: true, results: [null], revision: forwarded.push(["transaction", ...args]) } as never),
    },
    "a",
    history,
  );
  return { client, history, forwarded };
}

test("every method forwards its arguments, and records the operation with its result", async () => {
  const { client, history, forwarded } = createClient();
  const options = { timeoutMs: 5 };
  const results = [
    await client.get("k", options),
    await client.put("k", "1", options),
    await client.delete("k", options),
    await client.cas("k", { revision: 3 }, "2", options),
    await client.increment("k", 4, options),
    await client.append("k", "5", options),
    await client.transaction({ then: [{ get: "k" }] }, options),
  ];
  assert.equal(forwarded, [
    ["get", "k", options],
    ["put", "k", "1", options],
    ["delete", "k", options],
    ["cas", "k", { revision: 3 }, "2", options],
    ["increment", "k", 4, options],
    ["append", "k", "5", options],
    ["transaction", { then: [{ get: "k" }] }, options],
  ]);
  assert.equal(
    history.calls.map((call) => [call.client, call.operation, call.outcome?.result]),
    [
      ["a", { op: "get", key: "k" }, results[0]],
      ["a", { op: "put", key: "k", value: "1" }, results[1]],
      ["a", { op: "delete", key: "k" }, results[2]],
      ["a", { op: "cas", key: "k", expected: { revision: 3 }, value: "2" }, results[3]],
      ["a", { op: "increment", key: "k", by: 4 }, results[4]],
      ["a", { op: "append", key: "k", value: "5" }, results[5]],
      ["a", { op: "transaction", then: [{ get: "k" }] }, results[6]],
    ],
  );
});

test("a failed command is removed if its error code excludes an effect, and has an unknown outcome otherwise", async () => {
  const unknown: string[] = [];
  for (const code of Object.keys(ERROR_CODES).filter(isErrorCode)) {
    const { client, history } = createClient(code);
    assert.is(await codeOf(client.put("k", "1")), code, "the caller receives the error");
    if (history.calls.some(({ outcome }) => outcome === null)) unknown.push(code);
  }
  assert.ok(unknown.includes("UNKNOWN_OUTCOME") && unknown.includes("MACHINE_FAILED"));
  for (const code of ["TIMEOUT", "NO_LEADER", "ABORTED", "BUSY", "TOO_LARGE", "RESPONSE_TOO_LARGE", "NOT_A_NUMBER"]) {
    assert.not(unknown.includes(code), code);
  }
});

test("a failed read is removed, whatever its error code is", async () => {
  const { client, history } = createClient("UNKNOWN_OUTCOME");
  assert.is(await codeOf(client.get("k")), "UNKNOWN_OUTCOME");
  assert.equal(history.calls, []);
});

test("a running call is recorded with an unknown outcome", async () => {
  const { client, history } = createClient();
  const call = client.put("k", "1");
  assert.is(history.calls[0]?.outcome, null);
  await call;
  assert.equal(history.calls[0]?.outcome?.result, { revision: 1 });
});

test.run();
