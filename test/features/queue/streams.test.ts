/** `job.stream` and `queue.readStreams`, as programs use them. */

import * as assert from "uvu/assert";
import { DEFAULT_LIMITS } from "../../../src/base/limits.ts";
import { connect } from "../../../src/client.ts";
import type { StepContext } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarnings } from "../../support/warnings.ts";
import { whenAborted } from "../clients.ts";
import { NODE_URL, startRelease } from "../one-node.ts";
import { readAll, shown, slowly, tokensOf } from "./stream-sources.ts";
import { failureOf, withWorkflow } from "./workflows.ts";

const test = virtualSuite("queue: streams");

const TOKENS = tokensOf(50);
const messageOf = (call: Promise<unknown>) => call.then(String, ({ code, message }) => `${code}: ${message}`);

test("a reader gets each chunk once, from any cursor, and ten chunks a second", () =>
  withWorkflow(async ({ queue, start, warnings }) => {
    await start((job) => job.stream("answer", slowly(TOKENS)));
    const chunks = await readAll(queue);
    assert.equal([shown(chunks), await queue.result("a"), warnings], [{ answer: TOKENS }, TOKENS, []]);
    assert.ok(chunks.length >= 10 && chunks.length <= 12, `${chunks.length} chunks`);
    const marked = (flag: "reset" | "done") => chunks.flatMap((chunk, i) => (chunk[flag] ? i : []));
    assert.equal([marked("reset"), marked("done")], [[0], [chunks.length - 1]]);
    for (const [i, { cursor }] of chunks.entries())
      assert.equal(await readAll(queue, "a", cursor), chunks.slice(i + 1));
    for (const after of ["", null, "nonsense", "1_999999", "1_9999999999999999"])
      assert.equal(await readAll(queue, "a", after), chunks);
  }));

test("a reader gets an item within a tenth of a second, also after a long silence", () =>
  withWorkflow(async ({ cluster, queue, start }) => {
    async function* times() {
      for await (const _ of slowly([1, 2, 3], 15_000)) yield cluster.now();
    }
    await start(async (job) => void (await Promise.all([job.stream("times", times()), sleep(60_000)])));
    const delaysMs = [];
    for await (const { items } of queue.readStreams<number>("a")) delaysMs.push(...items.map((t) => cluster.now() - t));
    assert.ok(delaysMs.length === 3 && Math.max(...delaysMs) < 150, `${delaysMs}`);
  }));

test("a repeated step resets its stream, and a replayed step writes nothing", () =>
  withWorkflow(async ({ queue, start }) => {
    let calls = 0;
    async function* model() {
      const tokens = tokensOf(20, `call ${++calls} `);
      yield* slowly(tokens);
      if (calls === 1) throw new Error("overloaded");
    }
    await start(async (job) => {
      await job.step("answer", () => job.stream("answer", model()));
      await job.sleep("pause", 60_000);
      await job.step("more", () => job.stream("more", ["end"]));
    });
    const chunks = await readAll(queue);
    assert.equal(shown(chunks), { answer: tokensOf(20, "call 2 "), more: ["end"] });
    const second = chunks.findLastIndex(({ name, reset }) => reset && name === "answer");
    assert.equal(shown(chunks.slice(0, second)), { answer: tokensOf(20, "call 1 ") });
    assert.equal([chunks.filter(({ done }) => done).length, calls], [2, 2]);
  }));

test("streams with different names run side by side, and a later call with the same name ends the earlier one", () =>
  withWorkflow(async ({ queue, start }) => {
    await start((job) =>
      Promise.all([
        messageOf(job.stream("a", slowly(tokensOf(50, "old")))),
        job.stream("b", slowly(TOKENS)),
        sleep(250).then(() => job.stream("a", slowly(TOKENS))),
      ]),
    );
    assert.equal(shown(await readAll(queue)), { a: TOKENS, b: TOKENS });
    assert.match(
      (await queue.result<string[]>("a"))[0],
      'INVALID_ARGUMENT: A later call of job.stream has replaced "a"',
    );
  }));

test("an item is any plain value, as it was when the source yielded it", () =>
  withWorkflow(async ({ queue, start }) => {
    const values = [undefined, null, "", "\ud83d", "\ude00", new Date(5), new Uint8Array([1]), 1n, "x".repeat(900_000)];
    function* reused() {
      for (const item = { count: 0 }; item.count < 3; item.count++) yield item;
    }
    await start(async (job) => {
      await job.stream("values", values);
      await job.stream("reused", reused());
      await job.stream("empty", []);
    });
    const counts = [0, 1, 2].map((count) => ({ count }));
    assert.equal(shown(await readAll(queue)), { values, reused: counts, empty: [] });
  }));

test("a wrong name, source or item is rejected with its cause, and closes the source", () =>
  withWorkflow(async ({ queue, ran }) => {
    function* source(item: unknown) {
      try {
        yield item;
      } finally {
        ran.push("closed");
      }
    }
    await queue.push(null, { id: "a" });
    await using job = await queue.take();
    assert.match(await messageOf(job.stream("", [])), "INVALID_ARGUMENT: The first argument");
    assert.match(await messageOf(job.stream("s", Promise.resolve([]))), "Await the promise first.");
    assert.match(await messageOf(job.stream("s", source)), "If you have a generator function, call it.");
    assert.match(await messageOf(job.stream("s", source(source))), /INVALID_ARGUMENT: .*item of the stream "s"/);
    assert.match(await messageOf(job.stream("s", source("x".repeat(2 ** 21)))), /TOO_LARGE: .*item of the stream "s"/);
    assert.equal([await job.stream("s", [1]), ran], [[1], ["closed", "closed"]]);
  }));

test("a cancelled stream is not done, even if its source ends quietly, and `retry` continues its cursor", () =>
  withWorkflow(async ({ queue, start, ran }) => {
    async function* model(signal: AbortSignal) {
      yield `run ${ran.push("")}`;
      if (ran.length === 1) await whenAborted(signal).catch(() => {});
    }
    await start((job) => job.stream("answer", model(job.signal)));
    const chunks = [];
    for await (const chunk of queue.readStreams("a")) {
      chunks.push(chunk);
      await queue.cancel("a");
    }
    assert.equal([shown(chunks), chunks.some(({ done }) => done)], [{ answer: ["run 1"] }, false]);
    assert.match(await failureOf(queue), "cancelled");
    await queue.retry("a");
    assert.equal(shown(await readAll(queue, "a", chunks.at(-1)?.cursor)), { answer: ["run 2"] });
    assert.equal((await readAll(queue)).length, chunks.length + 1);
  }));

test("a step that has timed out neither continues its stream, nor ends it, nor starts one", () =>
  withWorkflow(async ({ queue, start }) => {
    await start(async (job) => {
      const timeOut = (run: (context: StepContext) => unknown) =>
        job.step("model", run, { attempts: 1, maxRunMs: 1_000 }).catch(() => {});
      await timeOut(() => job.stream("endless", slowly(TOKENS, 400)));
      await timeOut(({ signal }) => job.stream("quiet", [whenAborted(signal).catch(() => "late")]));
      await timeOut(() => sleep(1_500).then(() => job.stream("answer", ["late"])));
      await job.step("other model", () => job.stream("answer", slowly(TOKENS)));
    });
    const chunks = await readAll(queue);
    assert.equal(shown(chunks), { endless: TOKENS.slice(0, 2), quiet: [], answer: TOKENS });
    assert.equal([chunks.filter(({ done }) => done).length, await failureOf(queue)], [1, "completed"]);
  }));

test("a stream that its job does not await causes a warning, and no unhandled rejection", () =>
  withWorkflow(async ({ queue, start, warnings }) => {
    await start((job) => void job.stream("answer", slowly(TOKENS)));
    assert.is(await failureOf(queue), "completed");
    await sleep(1_000);
    assert.match(warnings.join(), 'Job "a" has not stored all of its stream "answer". Put `await` before');
  }));

test("an interruption ends a stream with the reason of the signal, even if the function awaits the stream only later", () =>
  withWorkflow(async ({ start, ran, warnings }) => {
    const worker = await start(async (job) => {
      const streamed = job.stream("answer", tokensOf(100_000));
      await worker.close({ timeoutMs: 0 });
      await sleep(500);
      ran.push(await codeOf(streamed));
    });
    await eventually("the end of the function", () => ran.length > 0);
    assert.equal([ran, warnings], [["RELEASED"], []]);
  }));

test("an attempt that has lost its job adds no chunk", () =>
  withWorkflow(async ({ queue }) => {
    await queue.push(null, { id: "a" });
    const lost = await queue.take({ visibilityTimeoutMs: 500 });
    const outcome = codeOf(lost.stream("answer", slowly(tokensOf(100, "lost"))));
    const job = await queue.take();
    await job.stream("answer", slowly(TOKENS));
    await job.ack();
    assert.equal([await outcome, shown(await readAll(queue))], ["LOST", { answer: TOKENS }]);
  }));

test("with `removeOnComplete: true`, a slow reader gets the whole stream, and a late one learns what to change", () =>
  withWorkflow(async ({ cluster, queue, deploy }) => {
    const items = tokensOf(20).map((token) => token.padEnd(40_000));
    await queue.push(null, { id: "a", removeOnComplete: true });
    await deploy(async (job) => void (await job.stream("answer", slowly(items))));
    const [slow, tooSlow] = [queue.readStreams("a"), queue.readStreams("a")];
    const [{ value: first }] = await Promise.all([slow.next(), tooSlow.next(), queue.result("a")]);
    assert.is(await queue.getJob("a"), null);
    await cluster.advanceTime(50_000);
    assert.equal(shown([first, ...(await Array.fromAsync(slow))]), { answer: items });
    await cluster.advanceTime(20_000);
    for (const reading of [Array.fromAsync(tooSlow), readAll(queue, "a", first.cursor)])
      assert.match(await messageOf(reading), /JOB_NOT_FOUND: .*`removeOnComplete: { ageMs/);
    assert.is((await queue.status()).diskBytes, 0);
  }));

test("a reader stays with its job when a new job takes the id, and an old cursor starts the new job's streams", () =>
  withWorkflow(async ({ queue, start }) => {
    await start((job) => job.stream("answer", slowly(tokensOf(20, `${job.data}`))));
    const reader = queue.readStreams("a");
    const { value: first } = await reader.next();
    await queue.result("a");
    await queue.push("new", { id: "a" });
    assert.equal(shown(await readAll(queue, "a", first.cursor)), { answer: tokensOf(20, "new") });
    assert.equal(shown([first, ...(await Array.fromAsync(reader))]), { answer: tokensOf(20, "null") });
  }));

test("a reader ends with a job without streams, with its signal, and with the removal of its job", () =>
  withWorkflow(async ({ queue, start }) => {
    void queue.push(null, { id: "removed", delayMs: 1e9 });
    const removed = codeOf(readAll(queue, "removed"));
    const controller = new AbortController();
    const aborted = codeOf(queue.readStreams("removed", { signal: controller.signal }).next());
    await start(() => sleep(1_000));
    assert.equal(await readAll(queue), []);
    controller.abort();
    await queue.remove("removed");
    const unknown = [await codeOf(readAll(queue, "unknown")), await codeOf(readAll(queue, "\0"))];
    assert.equal([await aborted, await removed, ...unknown], ["ABORTED", ...Array(3).fill("JOB_NOT_FOUND")]);
  }));

test.virtual.slow("a change of leader causes no reset, and readers of many queues miss nothing", async () => {
  await using cluster = await testCluster();
  const [worker, web] = [await cluster.connect(), await cluster.connect()];
  const names = tokensOf(20, "queue");
  const read = Promise.all(
    names.map(async (name) => {
      await web.queue(name).push(null, { id: "a" });
      worker.queue(name).work((job) => job.stream("answer", slowly(tokensOf(100, name))));
      return readAll(web.queue(name));
    }),
  );
  await sleep(700);
  cluster.kill((await cluster.leader()).id);
  for (const [i, chunks] of (await read).entries())
    assert.equal([shown(chunks), chunks.filter(({ reset }) => reset).length], [{ answer: tokensOf(100, names[i]) }, 1]);
});

test(
  "in cluster version 1, a stream waits without losing an attempt, and a reader gets the remedy",
  async () => {
    const old = await startRelease(1);
    await using client = await connect({ nodes: [NODE_URL] });
    const [queue, warnings] = [client.queue("too early"), collectWarnings("too early")];
    await queue.push(null, { id: "a", attempts: 1 });
    await using _worker = queue.work((job) => job.stream("answer", TOKENS));
    assert.match(await messageOf(readAll(queue)), "NOT_SUPPORTED: Streams need cluster version 2. Upgrade");
    await sleep(5_000);
    assert.match(warnings.join(), "A job waits in `job.stream`. Streams need cluster version 2.");
    await old.close();
    await using _ = await startRelease();
    await sleep(DEFAULT_LIMITS.activationDelayMs + 60_000);
    assert.equal([shown(await readAll(queue)), await queue.result("a")], [{ answer: TOKENS }, TOKENS]);
  },
  { timeoutMs: 3_600_000 },
);

test.run();
