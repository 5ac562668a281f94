/** The streams of a job in the command `job`, whose tables the live page shows too. */

import * as assert from "uvu/assert";
import { standardClock } from "../../../../src/base/async/clock.ts";
import { type Client, connect } from "../../../../src/client.ts";
import { readShownStreams } from "../../../../src/tools/cli/repl/stream-listings.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import { whenAborted } from "../../../features/clients.ts";
import { NODE_URL, startRelease } from "../../../features/one-node.ts";
import { secretFor } from "../../../support/secrets.ts";
import { virtualSuite } from "../../../support/suite.ts";
import { sleep } from "../../../support/virtual-time.ts";
import { ESCAPES, withRepl } from "./with-repl.ts";

const test = virtualSuite("repl: streams of jobs");
const JOB = { queue: "agents", id: "7" };
const MARK = " | … (only the end is shown)";

const streamsOf = (lines: readonly string[]): string[] => lines.slice(lines.indexOf("Streams") + 1);

/** Runs a new job with the id 7, which writes these streams. */
async function write(client: Client, streams: Record<string, readonly unknown[]>): Promise<void> {
  const agents = client.queue("agents");
  await using _worker = agents.work(async (job) => {
    for (const [name, items] of Object.entries(streams)) await job.stream(name, items);
  });
  await agents.result(await agents.push("", { id: "7" }));
}

/** Returns a reader of the job's streams, and the number of packs in each page that it has asked for. */
function readerOf(client: Client, pageMs = 0) {
  const packs: number[] = [];
  const { machine } = client["queueContext"];
  const chunks = async (request, options) => {
    const [page] = await Promise.all([machine().chunks(request, options), sleep(pageMs)]);
    packs.push(page.packs.length);
    return page;
  };
  const counting = { queueContext: { ...client["queueContext"], machine: () => ({ chunks }) } } as unknown as Client;
  const { signal } = new AbortController();
  const context = { client: counting, clock: standardClock, disk: new MemoryDisk(), nodes: [], signal, print() {} };
  return { packs, read: () => readShownStreams(JOB, context) };
}

test("job shows each stream since its latest reset, while the job waits, runs, is retried and has failed", () =>
  withRepl(async ({ client, run, json }, connect) => {
    const agents = client.queue("agents");
    await agents.push("", { id: "7", attempts: 2, backoff: 5_000 });
    assert.not((await run("job agents 7")).includes("Streams"));
    await using _worker = agents.work(
      async (job) => {
        async function* answer() {
          yield* ["attempt ", String(job.attempt)];
          await (job.attempt === 1 ? sleep(2_000) : whenAborted(job.signal));
          yield " ends";
          throw new Error("503");
        }
        if (job.attempt === 1) await job.stream("plan", ["a ", "plan"]);
        await job.stream("answer", answer());
      },
      { onError() {} },
    );
    const plan = ["stream | plan (done)", " | a plan", "stream | answer (not done)"];
    for (const [ms, text] of [
      [1_000, "attempt 1"],
      [2_000, "attempt 1 ends"],
      [9_000, "attempt 2"],
    ] as const) {
      await sleep(ms);
      assert.equal(streamsOf(await run("job agents 7")), [...plan, ` | ${text}`]);
    }
    await agents.cancel("7");
    await agents.result("7").catch(() => {});
    const reader = await connect({ secret: secretFor({ right: "read" }) });
    assert.equal(streamsOf(await reader.run("job agents 7")), [...plan, " | attempt 2"]);
    assert.equal((await json("job agents 7")).streams, [
      { name: "plan", text: "a plan", isCut: false, done: true },
      { name: "answer", text: "attempt 2", isCut: false, done: false },
    ]);
  }));

test("an item that is not a string has its own line, and no stream controls the terminal", () =>
  withRepl(async ({ client, run }) => {
    await write(client, { mixed: ["a", "b", { tool: "find" }, 7n, "c"], empty: [], "\u202e": [ESCAPES] });
    assert.equal(streamsOf(await run("job agents 7")), [
      ...["stream | mixed (done)", " | ab", " | { tool: 'find' }", " | 7n", " | c"],
      "stream | empty (done)",
      ...["stream | \\u202e (done)", " | \\x1b]0;x\\x07\\x9b2J", " | \\u202e"],
    ]);
  }));

test("job shows the end of a long stream, the newest of many streams, and none of an earlier job with the id", () =>
  withRepl(async ({ client, run }) => {
    const numbers = Array.from({ length: 5_000 }, (_, i) => i);
    await write(client, { text: numbers.map(String), numbers });
    assert.equal(streamsOf(await run("job agents 7")), [
      ...["stream | text (done)", MARK, ` | ${numbers.join("").slice(-2_000)}`],
      ...["stream | numbers (done)", MARK, ...numbers.slice(-20).map((number) => ` | ${number}`)],
    ]);
    const names = numbers.slice(0, 52).map((number) => `turn ${number}`);
    await write(client, Object.fromEntries(names.map((name) => [name, []])));
    assert.equal(streamsOf(await run("job agents 7")), [
      ...names.slice(2).map((name) => `stream | ${name} (done)`),
      "Only the 50 most recently written streams are shown.",
    ]);
    await write(client, {});
    assert.not((await run("job agents 7")).includes("Streams"));
  }));

test("a listing stops reading after five seconds, and the next listings read only the remaining chunks", () =>
  withRepl(async ({ client }) => {
    await write(client, { first: ["a"], large: [..."abcdef"].map((letter) => letter.repeat(300_000)), last: ["z"] });
    const { read, packs } = readerOf(client, 2_000);
    assert.match((await read()).note, "Only the older chunks are read so far.");
    assert.is(packs.length, 3);
    await read();
    const { streams, note } = await read();
    assert.equal([streams.map(({ text }) => text), note], [["a", "f".repeat(2_000), "z"], null]);
    packs.length = 0;
    assert.equal([(await read()).streams, packs], [streams, [0]]);
  }));

test("two listings at the same time add each chunk once", () =>
  withRepl(async ({ client }) => {
    const agents = client.queue("agents");
    async function* answer() {
      yield "a";
      await sleep(2_000);
      yield "b";
    }
    await using _worker = agents.work((job) => job.stream("answer", answer()));
    await agents.push("", { id: "7" });
    const { read } = readerOf(client);
    await sleep(1_000);
    await read();
    await agents.result("7");
    for (const { streams } of await Promise.all([read(), read()])) assert.is(streams[0]?.text, "ab");
  }));

test("in cluster version 1, a listing asks for no chunks, because release 0.1.0 lacks the query", async () => {
  await using _node = await startRelease(1);
  await using client = await connect({ nodes: [NODE_URL] });
  await client.queue("agents").push("", { id: "7" });
  const { read, packs } = readerOf(client);
  assert.equal([await read(), packs], [{ streams: [], note: null }, []]);
});

test.run();
