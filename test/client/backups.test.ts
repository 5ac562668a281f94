/** Backups and restorations by a client, while messages are lost and nodes fail. */

import * as assert from "uvu/assert";
import type { BackupPart } from "../../src/client.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { encodeCommand } from "../../src/features/key-value/payloads.ts";
import type { Answer } from "../../src/transport/mailbox/index.ts";
import type { NodeAnswer, NodeMessage } from "../../src/transport/protocol/node.ts";
import { codeOf } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { type FakeNode, failing, scriptedError, silent, withFakes } from "./fakes.ts";

const test = virtualSuite("client: backups");

const ORIGIN = Uint8Array.of(7, 7, 7);
const STATE = Uint8Array.from({ length: 10 }, (_, i) => i);
const WHOLE = [...ORIGIN, ...STATE];

/** Lets a node serve a snapshot, at most `bytesMax` at a time. Returns the list to which it adds each request. */
function serveSnapshot(node: FakeNode, source = "s", requests: string[] = [], bytesMax = 4): string[] {
  const script = (message: NodeMessage, answer: Answer<NodeAnswer>): boolean => {
    if (message.type === "take-snapshot") {
      requests.push(`${node.id} take`);
      answer.ok({ type: "snapshot", index: 5, total: STATE.byteLength, origin: ORIGIN });
    } else if (message.type === "read-snapshot") {
      requests.push(`${node.id} read ${message.offset}`);
      const bytes = STATE.slice(message.offset, message.offset + bytesMax);
      const end = message.offset + bytes.byteLength;
      const next = end === STATE.byteLength ? null : end;
      answer.ok({ type: "chunks", bytes, next, total: STATE.byteLength, source });
    } else return false;
    return true;
  };
  node.otherScript = [script];
  return requests;
}

/** Returns the bytes of the backup file. */
async function fileOf(parts: AsyncIterable<BackupPart>): Promise<number[]> {
  let file: number[] = [];
  for await (const { offset, bytes, total } of parts) {
    if (offset === 0) file = [];
    assert.is(offset, file.length);
    file.push(...bytes);
    assert.is(total, WHOLE.length);
  }
  return file;
}

const scripted =
  (type: NodeMessage["type"], act: (answer: Answer<NodeAnswer>) => void) =>
  (message: NodeMessage, answer: Answer<NodeAnswer>): boolean => {
    if (message.type !== type) return false;
    act(answer);
    return true;
  };

test("a backup is read from the leader part by part, and then its snapshot is released", () =>
  withFakes(async ({ client, n1 }) => {
    const requests = serveSnapshot(n1);
    assert.equal(await fileOf((await client()).cluster.backup()), WHOLE);
    assert.equal(requests, ["n1 take", "n1 read 0", "n1 read 4", "n1 read 8"]);
    assert.equal(await n1.released.first(1), [5]);
  }));

test("only the part that was lost with its link is requested again", () =>
  withFakes(async ({ client, n1 }) => {
    const requests = serveSnapshot(n1);
    const reader = await client({ nodes: [n1.url] });
    const parts = reader.cluster.backup()[Symbol.asyncIterator]();
    const seen = [(await parts.next()).value];
    await n1.stop();
    await n1.start();
    for (let next = await parts.next(); next.done !== true; next = await parts.next()) seen.push(next.value);
    assert.equal(
      seen.flatMap((part) => [...(part?.bytes ?? [])]),
      WHOLE,
    );
    assert.equal(requests.slice(0, 2), ["n1 take", "n1 read 0"]);
    assert.equal([...new Set(requests)], ["n1 take", "n1 read 0", "n1 read 4", "n1 read 8"]);
  }));

test("a part that is rejected with BUSY is requested again, and no other", () =>
  withFakes(async ({ client, n1 }) => {
    const requests = serveSnapshot(n1);
    const [script] = n1.otherScript;
    let reads = 0;
    n1.otherScript.unshift((message, answer) => {
      if (message.type === "read-snapshot" && ++reads % 2 === 0) answer.fail(scriptedError("BUSY"));
      else script?.(message, answer);
      return true;
    });
    assert.equal(await fileOf((await client()).cluster.backup()), WHOLE);
    assert.equal(requests, ["n1 take", "n1 read 0", "n1 read 4", "n1 read 8"]);
    assert.is(reads, 5);
  }));

test("when a node stops, the backup starts again from the beginning with another node", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const requests = serveSnapshot(n1);
    serveSnapshot(n2, "other", requests);
    const reader = await client({ nodes: [n1.url, n2.url] });
    await reader.put("a", "1");
    const file: number[] = [];
    const offsets: number[] = [];
    for await (const { offset, bytes } of reader.cluster.backup()) {
      if (offsets.length === 1) await n1.stop();
      offsets.push(offset);
      if (offset === 0) file.length = 0;
      file.push(...bytes);
    }
    assert.equal(file, WHOLE);
    assert.equal(offsets, [0, 7, 0, 7, 11]);
    assert.equal(requests.slice(-4), ["n2 take", "n2 read 0", "n2 read 4", "n2 read 8"]);
  }));

for (const code of ["BUSY", "DISK_FULL", "NO_LEADER"] as const) {
  test(`a backup is read from another node if the first one answers ${code}`, () =>
    withFakes(async ({ client, n1, n2 }) => {
      n1.otherScript = [failing(scriptedError(code))];
      const requests = serveSnapshot(n2);
      const reader = await client({ nodes: [n1.url, n2.url] });
      await reader.put("a", "1");
      assert.equal(await fileOf(reader.cluster.backup()), WHOLE);
      assert.is(requests[0], "n2 take");
    }));
}

test("busy nodes are asked again, and the backup ends with BUSY at its deadline", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    await reader.put("a", "1");
    const requests = serveSnapshot(n1);
    n1.otherScript.unshift(failing(scriptedError("BUSY")));
    assert.equal(await fileOf(reader.cluster.backup()), WHOLE);
    assert.is(requests.length, 4);
    n1.otherScript = [scripted("take-snapshot", (answer) => answer.fail(scriptedError("BUSY")))];
    assert.is(await codeOf(fileOf(reader.cluster.backup({ timeoutMs: 100 }))), "BUSY");
  }));

test("a backup ends with TIMEOUT, and not with an internal code, while its node knows no leader", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    await reader.put("a", "1");
    n1.otherScript = [scripted("take-snapshot", (answer) => answer.fail(scriptedError("NOT_LEADER")))];
    assert.is(await codeOf(fileOf(reader.cluster.backup({ node: "n1", timeoutMs: 100 }))), "TIMEOUT");
  }));

test("a backup ends with TIMEOUT if each new snapshot is lost before its first part", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    serveSnapshot(n1);
    const [serve] = n1.otherScript;
    const reject = scripted("read-snapshot", (answer) => answer.fail(scriptedError("COMPACTED")));
    n1.otherScript = [(message, answer) => reject(message, answer) || serve?.(message, answer) === true];
    assert.is(await codeOf(fileOf(reader.cluster.backup({ timeoutMs: 5_000 }))), "TIMEOUT");
  }));

test("a backup fails, and does not start again forever, if a part is too large for the link", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    const requests = serveSnapshot(n1);
    const [serve] = n1.otherScript;
    const reject = scripted("read-snapshot", (answer) => answer.fail(scriptedError("ANSWER_TOO_LARGE")));
    n1.otherScript = [(message, answer) => reject(message, answer) || serve?.(message, answer) === true];
    assert.is(await codeOf(fileOf(reader.cluster.backup())), "ANSWER_TOO_LARGE");
    assert.equal(requests, ["n1 take"]);
  }));

test("a backup fails at once if the key of the client does not allow it", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    n1.otherScript = [failing(scriptedError("FORBIDDEN"))];
    assert.is(await codeOf(reader.cluster.backup()[Symbol.asyncIterator]().next()), "FORBIDDEN");
  }));

test("a backup starts again if a part is empty, too long or of another snapshot", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    await reader.put("a", "1");
    const chunks = { type: "chunks", bytes: STATE.slice(4), next: null, total: STATE.byteLength, source: "s" } as const;
    for (const wrong of [
      { ...chunks, source: "another" },
      { ...chunks, bytes: new Uint8Array(7), total: 11 },
      { ...chunks, bytes: new Uint8Array(0), next: 4 },
      { ...chunks, next: 8 },
    ]) {
      const requests = serveSnapshot(n1);
      const [script] = n1.otherScript;
      let reads = 0;
      n1.otherScript.unshift((message, answer) => {
        if (message.type === "read-snapshot" && ++reads === 2) answer.ok(wrong);
        else script?.(message, answer);
        return true;
      });
      assert.equal(await fileOf(reader.cluster.backup()), WHOLE);
      assert.equal(requests, ["n1 take", "n1 read 0", "n1 take", "n1 read 0", "n1 read 4", "n1 read 8"]);
    }
  }));

test("with `node`, only that node is asked", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const requests = serveSnapshot(n1);
    serveSnapshot(n2, "other", requests);
    const reader = await client();
    await reader.put("a", "1");
    assert.equal(await fileOf(reader.cluster.backup({ node: "n2" })), WHOLE);
    assert.equal(requests.slice(0, 1), ["n2 take"]);
    n2.otherScript = [silent];
    assert.is(await codeOf(fileOf(reader.cluster.backup({ node: "n2", timeoutMs: 50 }))), "TIMEOUT");
    assert.is(requests.filter((one) => one.startsWith("n1")).length, 0);
  }));

test("a backup can end early, and ends with ABORTED, CLOSED or NO_LEADER like all calls", () =>
  withFakes(async ({ client, n1, unusedUrl }) => {
    serveSnapshot(n1);
    const reader = await client({ nodes: [n1.url] });
    for await (const part of reader.cluster.backup()) if (part.offset === 0) break;
    assert.equal(await n1.released.first(1), [5]);
    n1.otherScript = [silent];
    const abort = new AbortController();
    const aborted = codeOf(fileOf(reader.cluster.backup({ signal: abort.signal })));
    abort.abort();
    assert.is(await aborted, "ABORTED");
    const closing = codeOf(fileOf(reader.cluster.backup()));
    await reader.close();
    assert.is(await closing, "CLOSED");
    assert.is(await codeOf(fileOf(reader.cluster.backup())), "CLOSED");
    const lost = await client({ nodes: [unusedUrl] });
    assert.is(await codeOf(fileOf(lost.cluster.backup({ timeoutMs: 50 }))), "NO_LEADER");
  }));

/** The pieces of a snapshot with a number of keys, whose values are large enough for a piece each. */
function piecesWith(keys: number, valueBytes = 70_000): Uint8Array[] {
  const machine = new KeyValueMachine();
  for (let i = 0; i < keys; i++) {
    machine.apply(encodeCommand({ op: "put", key: `k${i}`, value: "x".repeat(valueBytes) }));
  }
  return [...machine.snapshot()];
}

const operationsOf = ({ batches }: FakeNode): string[] => batches.all.flatMap(({ operations }) => operations);

test("a restoration sends its steps in order in a session of its own, and long pieces in parts", () =>
  withFakes(async ({ client, n1 }) => {
    const restorer = await client();
    await restorer.cluster.restore(piecesWith(1, 600_000));
    const parts = ["part", "part", "piece"];
    assert.equal(operationsOf(n1), ["begin", ...parts, "piece", ...parts, "piece", "end"]);
    assert.is((await restorer.get("k0"))?.value, "x".repeat(600_000));
    await restorer.put("own", "1");
    assert.is(n1.opened.all.length, 2);
  }));

test("each step of a restoration takes effect once although answers are lost and the leader changes", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const restorer = await client();
    let batches = 0;
    n1.commandScript = [
      (batch, answer) => {
        batches++;
        n1.apply(batch, batches === 1 ? answer : null); // It takes effect, but the answer is lost.
        if (batches === 2) for (const node of [n1, n2]) node.push(n2.leading(2));
        return true;
      },
    ];
    await restorer.cluster.restore(piecesWith(30));
    assert.is((await restorer.list("", { limit: 1 })).revision, 30);
    assert.ok(batches > 1 && operationsOf(n2).includes("end"));
    assert.is([...operationsOf(n1), ...operationsOf(n2)].filter((step) => step === "begin").length, 1);
  }));

test("a restoration changes nothing if the cluster has data, or if its session expires", () =>
  withFakes(async ({ client, state, n1 }) => {
    const restorer = await client();
    await restorer.put("own", "1");
    assert.is(await codeOf(restorer.cluster.restore(piecesWith(1))), "NOT_EMPTY");
    assert.equal(operationsOf(n1), ["put own", "begin", "abandon"]);

    async function* interrupted(): AsyncGenerator<Uint8Array> {
      const [first, ...others] = piecesWith(20);
      if (first !== undefined) yield first;
      state.expire(n1.opened.all.at(-1) ?? 0);
      yield* others;
    }
    assert.is(await codeOf(restorer.cluster.restore(interrupted(), { force: true })), "RESTORE_ABANDONED");
    assert.is(await codeOf(restorer.cluster.restore(["text"] as never, { force: true })), "INVALID_ARGUMENT");
    assert.equal(
      (await restorer.list("")).entries.map(({ key }) => key),
      ["own"],
    );
    assert.not(operationsOf(n1).includes("end"));
  }));

test("if the pieces can't be read, the restoration ends with their error and changes nothing", () =>
  withFakes(async ({ client, n1 }) => {
    const restorer = await client();
    async function* failingLate(): AsyncGenerator<Uint8Array> {
      yield* piecesWith(1);
      throw scriptedError("DATA_CORRUPT");
    }
    assert.is(await codeOf(restorer.cluster.restore(failingLate())), "DATA_CORRUPT");
    assert.equal(operationsOf(n1).slice(-1), ["abandon"]);
    assert.equal((await restorer.list("")).entries, []);
    await restorer.cluster.restore(piecesWith(1));
    assert.is((await restorer.list("")).entries.length, 1);
  }));

test("a restoration reads only a few pieces before the leader has answered", () =>
  withFakes(async ({ client, n1 }) => {
    const restorer = await client();
    let given = 0;
    async function* counted(): AsyncGenerator<Uint8Array> {
      for (const piece of piecesWith(60)) {
        given++;
        yield piece;
      }
    }
    const held: (() => void)[] = [];
    n1.commandScript = [
      (batch, answer) => {
        if (batch.operations[0] === "begin") n1.apply(batch, answer);
        else held.push(() => n1.apply(batch, answer));
        return true;
      },
    ];
    const restoring = restorer.cluster.restore(counted());
    await n1.batches.when("a batch of pieces", ({ operations }) => operations.includes("piece"));
    await n1.batches.until("the window is full", () => operationsOf(n1).length >= 17);
    assert.is(given, 17);
    n1.commandScript = [];
    for (const apply of held) apply();
    await restoring;
    assert.is((await restorer.list("", { limit: 1 })).revision, 60);
  }));

test("a restoration without an answer ends with UNKNOWN_OUTCOME only after its last step was sent", () =>
  withFakes(async ({ client, n1 }) => {
    const restorer = await client();
    const endWith = async (step: string): Promise<string> => {
      n1.commandScript = [
        (batch, answer) => {
          if (!batch.operations.includes(step)) n1.apply(batch, answer);
          return true;
        },
      ];
      return codeOf(restorer.cluster.restore(piecesWith(1), { timeoutMs: 300 }));
    };
    assert.is(await endWith("piece"), "RESTORE_ABANDONED");
    assert.is(await endWith("end"), "UNKNOWN_OUTCOME");
    await restorer.close();
    assert.is(await codeOf(restorer.cluster.restore([])), "CLOSED");
  }));

test.run();
