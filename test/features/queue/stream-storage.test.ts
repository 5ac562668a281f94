/** Streams use little memory, move to the disk, and add nothing to the history of changes. */

// @heavy

import * as assert from "uvu/assert";
import { MAX_STREAM_BYTES } from "../../../src/features/queue/bounds.ts";
import { State } from "../../../src/features/queue/machine/state.ts";
import { streamHints } from "../../../src/features/queue/machine/streams.ts";
import { diskOf, filesOf, fill, start as startNodes } from "../../server/payload-hosts.ts";
import { codeOf } from "../../support/network.ts";
import { withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { readAll, shown, slowly, tokensOf } from "./stream-sources.ts";
import { TestQueues } from "./test-queues.ts";
import { failureOf, withWorkflow } from "./workflows.ts";

const test = virtualSuite("queue: the storage of streams");

/** Returns a machine with the active job "a", and a function that adds a chunk to that job. */
function startStream() {
  const machine = new TestQueues();
  machine.push("a");
  const job = machine.takeReady("worker");
  const add = (index: number, items: (string | Uint8Array)[] = ['"token "'], isLast = false) =>
    machine.command("addChunk", { ...machine.taken(job), index, name: "s", items, isFirst: index === 0, isLast });
  const read = () => machine.query("chunks", { queue: "q", id: "a", first: 0, after: 0 });
  const getBytes = () => machine.query("status", { queue: "q" }).bytes;
  return { machine, job, add, read, getBytes };
}

test("a chunk is not a change of the queue, so streams push no event out of the history", () => {
  const { machine, add } = startStream();
  const before = machine.query("revision", { queue: "q" });
  for (let index = 0; index < 200; index++) add(index);
  assert.is(machine.query("revision", { queue: "q" }), before);
});

test("hints come in bounded pages, which skip the jobs of other queues", () => {
  const state = new State();
  for (let position = 1; position <= 12_000; position++)
    state.streaming.set(position, { queue: position % 6_000 === 0 ? "quiet" : "busy", id: `${position}` });
  const read = (topic: string | null, fromRevision: number) => {
    const { hints, next } = streamHints(state, { topic, fromRevision, limit: 2 });
    return [hints.map(({ revision }) => revision), next];
  };
  assert.equal(
    [read("quiet", 1), read("quiet", 10_001)],
    [
      [[6_000], 10_001],
      [[12_000], null],
    ],
  );
  assert.equal(
    [read(null, 5_999), read("busy", 12_000)],
    [
      [[5_999, 6_000], 6_001],
      [[], null],
    ],
  );
});

test("a repeated chunk is stored once, and an attempt can't continue after a chunk that a backup lacks", () => {
  const { add, read } = startStream();
  assert.equal([add(0), add(1), add(1), add(0), add(3)], [true, true, true, true, false]);
  assert.is(read()?.unpacked.length, 2);
});

test("chunks move to the disk while a stream runs, when it ends, and when its attempt ends in any way", async () => {
  for (const end of ["done", "nack", "ack", "timeout"]) {
    const { machine, job, add, read, getBytes } = startStream();
    const before = getBytes();
    for (let index = 0; index < 3_000; index++) add(index);
    assert.ok(getBytes() - before < 40_000, `${getBytes() - before} bytes`);
    assert.ok(read()?.unpacked.length);
    await machine.restart();
    if (end === "done") add(3_000, [], true);
    else if (end === "timeout") machine.pass(2_000);
    else machine[end](job);
    assert.equal(read()?.unpacked, [], end);
  }
});

test("a finished stream takes less than a fifth of its text in memory", () =>
  withWorkflow(async ({ queue, start, waitsIn }) => {
    const tokens = tokensOf(3_000);
    await queue.push(null, { delayMs: 1e9 });
    const before = await queue.status();
    await start(async (job) => {
      await job.step("answer", async () => void (await job.stream("answer", slowly(tokens))));
      await job.receive("go");
    });
    for await (const { done } of queue.readStreams("a")) if (done) break;
    await waitsIn("go");
    const { bytes, diskBytes } = await queue.status();
    const textBytes = tokens.join("").length;
    assert.ok(bytes - before.bytes < textBytes / 5 && diskBytes > textBytes, `${bytes - before.bytes} bytes`);
  }));

test.virtual.slow("100,000 items of a fast source arrive whole, and the limit names its remedy", () =>
  withWorkflow(async ({ queue, start }) => {
    const tokens = tokensOf(100_000);
    const large = Array(MAX_STREAM_BYTES / 2 ** 19).fill("x".repeat(2 ** 19));
    await start(async (job) => {
      await job.stream("many", tokens);
      await job.stream("large", large).catch((error) => job.nack({ reason: error.message, unrecoverable: true }));
    });
    const { many, large: stored } = shown(await readAll(queue));
    assert.ok(many.join() === tokens.join() && stored.length > 120 && stored.length < large.length);
    assert.match(await failureOf(queue), /The stream "large" does not fit .* Let a new job continue/);
  }, 2 ** 30),
);

test.virtual.slow("a queue that is full of waiting jobs drains, although each job streams and fails once", () =>
  withWorkflow(async ({ queue, deploy }) => {
    const tokens = tokensOf(20);
    const ids = [];
    const push = () => queue.pushBulk(Array(100).fill({ data: "x".repeat(200) }));
    for (let pushed = []; pushed !== null; pushed = await push().catch(() => null)) ids.push(...pushed);
    assert.is(await codeOf(push()), "QUOTA_EXCEEDED");
    const last = readAll(queue, ids.at(-1));
    await deploy(
      async (job) => {
        await job.stream("answer", tokens);
        if (job.attempt === 1) throw new Error("overloaded");
      },
      { concurrency: 20, backoff: 1_000 },
    );
    assert.equal(shown(await last), { answer: tokens });
    const { waiting, failed } = await queue.getJobCounts();
    assert.equal([waiting, failed, ids.length > 500], [0, 0, true]);
  }, 2 ** 22),
);

test.virtual.slow("streams whose newest chunks fill the memory quota move them to the disk, and finish", () =>
  withWorkflow(async ({ queue, deploy }) => {
    const tokens = tokensOf(20, "x".repeat(2_000));
    const ids = await queue.pushBulk(Array(200).fill({ data: null }));
    await deploy(async (job) => void (await job.stream("answer", slowly(tokens, 100))), { concurrency: 200 });
    await Promise.all(ids.map((id) => queue.result(id, { timeoutMs: 30_000 })));
    assert.equal(shown(await readAll(queue, ids[0])), { answer: tokens });
  }, 2 ** 22),
);

test.virtual.slow("streams survive a restart, and a damaged one fails only its own readers", () =>
  withNodes({}, async (hosts) => {
    collectWarningsStartingWith("");
    await startNodes(hosts, ["n1"]);
    const client = await hosts.connectTo("n1");
    const queue = client.queue("streams");
    await using _worker = queue.work(async (job) => void (await job.stream("s", [`of ${job.id}`])));
    for (const id of ["a", "intact"]) await queue.result(await queue.push(null, { id }));
    await fill(client);
    await hosts.stop("n1");
    const disk = diskOf(hosts, "n1");
    for (const path of filesOf(disk)) {
      const offset = Buffer.from(disk.bytesOf(path)).indexOf("of a");
      if (offset >= 0) disk.flipBit(path, 8 * offset);
    }
    await hosts.restart("n1");
    assert.equal(
      [await codeOf(readAll(queue)), shown(await readAll(queue, "intact"))],
      ["DATA_CORRUPT", { s: ["of intact"] }],
    );
  }),
);

test.run();
