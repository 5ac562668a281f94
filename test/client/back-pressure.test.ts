/** Clients wait as long as a busy node asks them to, and limit their unanswered requests. */

import * as assert from "uvu/assert";
import { busy, retryAfterMs } from "../../src/base/errors.ts";
import { MAX_CLIENT_READS, MAX_CLIENT_WINDOW_BYTES } from "../../src/base/limits.ts";
import { ConclaveError } from "../../src/client.ts";
import { encodePage } from "../../src/features/key-value/responses.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { encodeList } from "../../src/transport/protocol/entry.ts";
import type { NodeResponse } from "../../src/transport/protocol/node.ts";
import { codeOf, turns } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { type Fakes, failing, silent, times, withFakes } from "./fakes.ts";

const MiB = 1024 * 1024;
const STALE = { consistency: "stale" } as const;

/** Retry delays are exactly as long as the node asks for. */
const WITHOUT_JITTER = { ...realEnvironment, random: { ...realEnvironment.random, next: () => 0 } };

/** A client with a session. */
async function connectWithSession({ client, directory }: Fakes) {
  const connected = await client({ directories: [directory.url], environment: WITHOUT_JITTER });
  await connected.put("warm", "1");
  return connected;
}

async function errorOf(promise: Promise<unknown>): Promise<ConclaveError> {
  const error = await promise.then(
    () => null,
    (thrown: unknown) => thrown,
  );
  assert.ok(error instanceof ConclaveError, String(error));
  return error;
}

/** The response to one query: an empty page. */
const PAGE: NodeResponse = {
  type: "results",
  index: 0,
  results: encodeList([encodePage({ entries: [], more: false, revision: 0 })]),
};

const test = virtualSuite("client: back-pressure");

test("after BUSY with `retryAfterMs`, neither old nor new commands are sent before that time", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    const { clock } = realEnvironment;
    fakes.n1.commandScript = [failing(busy("scripted", 300))];
    const rejected = client.put("a", "1");
    await fakes.n1.batches.first(2);
    const rejectedMs = clock.nowMs();
    await client.get("warm", { consistency: "stale" }); // Its response arrives after the rejection.
    await Promise.all([rejected, client.put("b", "1"), client.put("c", "1")]);
    assert.ok(clock.nowMs() - rejectedMs >= 295, `it was sent again after ${clock.nowMs() - rejectedMs} ms`);
    assert.equal(
      fakes.n1.batches.all.map(({ operations }) => operations),
      [["put warm"], ["put a"], ["put a", "put b", "put c"]],
    );
  }));

test("a command whose deadline comes before the retry ends with BUSY and the `retryAfterMs` of the node", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [times(1_000, (_batch, responder) => responder.fail(busy("scripted", 4_000)))];
    const rejected = errorOf(client.put("a", "1", { timeoutMs: 100 }));
    await fakes.n1.batches.first(2);
    await client.get("warm", { consistency: "stale" }); // Its response arrives after the rejection.
    const [first, second] = await Promise.all([rejected, errorOf(client.put("b", "1", { timeoutMs: 50 }))]);
    for (const error of [first, second]) assert.equal([error.code, error.details], ["BUSY", { retryAfterMs: 4_000 }]);
    assert.is(fakes.n1.batches.all.length, 2, "nothing was sent until then");
  }));

test("a command whose session is rejected ends with BUSY and the `retryAfterMs` of the node", () =>
  withFakes(async (fakes) => {
    fakes.n1.openScript = [times(1_000, (_request, responder) => responder.fail(busy("scripted", 4_000)))];
    const client = await fakes.client();
    const error = await errorOf(client.put("a", "1", { timeoutMs: 300 }));
    assert.equal([error.code, retryAfterMs(error)], ["BUSY", 4_000]);
  }));

test("commands are sent to a new leader at once, although the old one has asked to wait", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.commandScript = [times(1_000, (_batch, responder) => responder.fail(busy("scripted", 4_000)))];
    const rejected = client.put("a", "1", { timeoutMs: 3_000 });
    await fakes.n1.batches.first(2);
    for (const node of [fakes.n1, fakes.n2]) node.push(fakes.n2.leading(2));
    await rejected;
    assert.equal(fakes.n2.batches.all[0]?.operations, ["put a"]);
  }));

test("reads are sent again after `retryAfterMs`, or end with it at their deadline", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    const { clock } = realEnvironment;
    fakes.n1.readScript = [failing(busy("scripted", 150))];
    const startMs = clock.nowMs();
    await client.get("a");
    assert.ok(clock.nowMs() - startMs >= 145, `it was sent again after ${clock.nowMs() - startMs} ms`);
    assert.is(fakes.n1.reads.all.length, 2);
    fakes.n1.readScript = [times(1_000, (_read, responder) => responder.fail(busy("scripted", 4_000)))];
    assert.is(retryAfterMs(await errorOf(client.get("a", { timeoutMs: 100 }))), 4_000);
    assert.is(fakes.n1.reads.all.length, 3);
  }));

test("a stale read is sent to the next node at once, and to all nodes again after the shortest `retryAfterMs`", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.readScript = [times(1_000, (_read, responder) => responder.fail(busy("scripted", 4_000)))];
    await client.get("a", STALE);
    assert.is(fakes.n2.reads.all.length, 1);
    fakes.n2.readScript = [failing(busy("scripted", 50))];
    await client.get("a", STALE);
    assert.is(fakes.n2.reads.all.length, 3);
    fakes.n2.readScript = [times(1_000, (_read, responder) => responder.fail(busy("scripted", 3_000)))];
    const error = await errorOf(client.get("a", { ...STALE, timeoutMs: 100 }));
    assert.is(error.code, "BUSY");
  }));

test("a client limits the bytes of its unanswered commands, and sends more after each response", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    const value = "x".repeat(MiB);
    const count = (3 * MAX_CLIENT_WINDOW_BYTES) / MiB;
    const responses: (() => void)[] = [];
    fakes.n1.commandScript = [
      times(1_000, (batch, responder) => void responses.push(() => fakes.n1.apply(batch, responder))),
    ];
    const puts = Array.from({ length: count }, (_, i) => client.put(`k${i}`, value));
    const window = MAX_CLIENT_WINDOW_BYTES / MiB;
    await fakes.n1.batches.first(1 + window);
    await turns(50);
    assert.is(responses.length, window);
    for (let i = 0; i < count; i++) {
      await fakes.n1.batches.first(2 + i);
      responses[i]?.();
    }
    await Promise.all(puts);
  }));

test("a client limits the number of its unanswered read requests", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    fakes.n1.readScript = [silent];
    const abort = new AbortController();
    const reads: Promise<unknown>[] = [];
    const read = (): void => void reads.push(codeOf(client.get("a", { signal: abort.signal })));
    for (let i = 0; i < MAX_CLIENT_READS + 50; i++) {
      read();
      await null;
      await null;
    }
    await fakes.n1.reads.first(MAX_CLIENT_READS);
    await turns(20);
    assert.is(fakes.n1.reads.all.length, MAX_CLIENT_READS);
    abort.abort();
    assert.equal(new Set(await Promise.all(reads)), new Set(["ABORTED"]));
  }));

test("reads that waited for earlier responses share one request", () =>
  withFakes(async (fakes) => {
    const client = await connectWithSession(fakes);
    const open: (() => void)[] = [];
    fakes.n1.readScript = [times(MAX_CLIENT_READS, (_read, responder) => void open.push(() => responder.ok(PAGE)))];
    const reads: Promise<unknown>[] = [];
    for (let i = 0; i < MAX_CLIENT_READS + 1; i++) {
      reads.push(client.get("a"));
      await null;
      await null;
    }
    await fakes.n1.reads.first(MAX_CLIENT_READS);
    for (const respond of open) respond();
    await Promise.all(reads);
    assert.is(fakes.n1.reads.all.length, MAX_CLIENT_READS + 1);
  }));

test("an invalid `retryAfterMs` is ignored", () => {
  assert.is(retryAfterMs(busy("full", 12.5)), 13);
  for (const given of ["soon", -1, 0, Number.NaN, null]) {
    assert.is(retryAfterMs(new ConclaveError("BUSY", "full", { details: { retryAfterMs: given } })), null);
  }
  assert.is(retryAfterMs(new ConclaveError("TIMEOUT", "late", { details: { retryAfterMs: 5 } })), null);
});

test.run();
