/** Backups by a client, while messages are lost and nodes fail. */

import * as assert from "uvu/assert";
import type { BackupPart } from "../../src/client/backups.ts";
import type { Responder } from "../../src/transport/actor-system/index.ts";
import type { NodeMessage, NodeResponse } from "../../src/transport/protocol/node.ts";
import { codeOf, eventually } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { type FakeNode, failing, scriptedError, silent, withFakes } from "./fakes.ts";

const test = virtualSuite("client: backups");

const ORIGIN = Uint8Array.of(7, 7, 7);
const STATE = Uint8Array.from({ length: 10 }, (_, i) => i);
const WHOLE = [...ORIGIN, ...STATE];

/** Lets a node serve a snapshot, at most `maxBytes` at a time. Returns the list to which it adds each request. */
function serveSnapshot(node: FakeNode, source = "s", requests: string[] = [], maxBytes = 4): string[] {
  let end = 0;
  const script = (message: NodeMessage, responder: Responder<NodeResponse>): boolean => {
    if (message.type === "take-snapshot") {
      requests.push(`${node.id} take`);
      responder.ok({ type: "snapshot", index: 5, total: STATE.byteLength, origin: ORIGIN });
    } else if (message.type === "read-snapshot") {
      const offset = message.offset ?? end;
      requests.push(`${node.id} read ${offset}`);
      const bytes = STATE.slice(offset, offset + maxBytes);
      end = offset + bytes.byteLength;
      const next = end === STATE.byteLength ? null : end;
      responder.ok({ type: "chunks", bytes, next, total: STATE.byteLength, fileBytes: 0, source });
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
  (type: NodeMessage["type"], act: (responder: Responder<NodeResponse>) => void) =>
  (message: NodeMessage, responder: Responder<NodeResponse>): boolean => {
    if (message.type !== type) return false;
    act(responder);
    return true;
  };

test("a backup is read from the leader part by part, and then its snapshot is released", () =>
  withFakes(async ({ client, n1 }) => {
    const requests = serveSnapshot(n1);
    assert.equal(await fileOf((await client()).cluster.backup()), WHOLE);
    assert.equal(requests, ["n1 take", "n1 read 0", "n1 read 4", "n1 read 8"]);
    assert.equal(await n1.released.first(1), [5]);
  }));

test("the next part of a backup is requested while the program handles the current part", () =>
  withFakes(async ({ client, n1 }) => {
    const requests = serveSnapshot(n1);
    const parts = (await client()).cluster.backup()[Symbol.asyncIterator]();
    await parts.next();
    await eventually("the second request", () => requests.includes("n1 read 4"));
  }));

test("parts that were requested ahead do not expire while earlier parts arrive", () =>
  withFakes(async ({ client, n1 }) => {
    const requests = serveSnapshot(n1, "s", [], 1);
    const [serve] = n1.otherScript;
    let served = Promise.resolve();
    n1.otherScript = [
      (message, responder) => {
        served = served.then(() => sleep(requests.length < 5 ? 0 : 1_500)).then(() => void serve?.(message, responder));
        return true;
      },
    ];
    assert.equal(await fileOf((await client()).cluster.backup({ timeoutMs: 2_000 })), WHOLE);
    assert.is(requests.length, 1 + STATE.length);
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
    n1.otherScript.unshift((message, responder) => {
      if (message.type === "read-snapshot" && ++reads % 2 === 0) responder.fail(scriptedError("BUSY"));
      else script?.(message, responder);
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
  test(`a backup is read from another node if the first one responds with ${code}`, () =>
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
    n1.otherScript = [scripted("take-snapshot", (responder) => responder.fail(scriptedError("BUSY")))];
    assert.is(await codeOf(fileOf(reader.cluster.backup({ timeoutMs: 100 }))), "BUSY");
  }));

test("a backup ends with TIMEOUT, and not with an internal code, while its node knows no leader", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    await reader.put("a", "1");
    n1.otherScript = [scripted("take-snapshot", (responder) => responder.fail(scriptedError("NOT_LEADER")))];
    assert.is(await codeOf(fileOf(reader.cluster.backup({ node: "n1", timeoutMs: 100 }))), "TIMEOUT");
  }));

test("a backup ends with TIMEOUT if each new snapshot is lost before its first part", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    serveSnapshot(n1);
    const [serve] = n1.otherScript;
    const reject = scripted("read-snapshot", (responder) => responder.fail(scriptedError("COMPACTED")));
    n1.otherScript = [(message, responder) => reject(message, responder) || serve?.(message, responder) === true];
    assert.is(await codeOf(fileOf(reader.cluster.backup({ timeoutMs: 5_000 }))), "TIMEOUT");
  }));

test("a backup fails, and does not start again forever, if a part is too large for the link", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    const requests = serveSnapshot(n1);
    const [serve] = n1.otherScript;
    const reject = scripted("read-snapshot", (responder) => responder.fail(scriptedError("RESPONSE_TOO_LARGE")));
    n1.otherScript = [(message, responder) => reject(message, responder) || serve?.(message, responder) === true];
    assert.is(await codeOf(fileOf(reader.cluster.backup())), "RESPONSE_TOO_LARGE");
    assert.equal(requests, ["n1 take"]);
  }));

test("a backup fails at once if the secret of the client does not allow it", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    n1.otherScript = [failing(scriptedError("FORBIDDEN"))];
    assert.is(await codeOf(reader.cluster.backup()[Symbol.asyncIterator]().next()), "FORBIDDEN");
  }));

test("a backup starts again if a part is empty, too long or of another snapshot", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    await reader.put("a", "1");
    const chunks = {
      type: "chunks",
      bytes: STATE.slice(4),
      next: null,
      total: STATE.byteLength,
      fileBytes: 0,
      source: "s",
    } as const;
    for (const wrong of [
      { ...chunks, source: "another" },
      { ...chunks, bytes: new Uint8Array(7), total: 11 },
      { ...chunks, bytes: new Uint8Array(0), next: 4 },
      { ...chunks, next: 8 },
    ]) {
      const requests = serveSnapshot(n1);
      const [script] = n1.otherScript;
      n1.otherScript.unshift((message, responder) => {
        if (message.type !== "read-snapshot" || requests.length !== 2) script?.(message, responder);
        else if (message.offset === null) responder.fail(scriptedError("BUSY"));
        else responder.ok(wrong);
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

test.run();
