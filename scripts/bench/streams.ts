/** `npm run bench -- streams`: shows the memory of one host over time, while many jobs stream tokens to their readers. */

import { setTimeout as sleep } from "node:timers/promises";
import { join, type Queue } from "../../src/index.ts";
import { createCommand, integerOption } from "../../src/tools/cli/processes/command.ts";
import { grouped, setupText } from "./comparison.ts";
import { failed } from "./failure.ts";
import { percentile, Samples } from "./samples.ts";
import { nextFolder, runProgram, withSystems } from "./systems.ts";

const TOKEN_INTERVAL_MS = 20;
const ROWS = 10;

const { streams, tokens, seconds } = createCommand("npm run bench -- streams")
  .description("Runs jobs that each stream 50 tokens a second to a reader, in one process with its node.")
  .option("--streams <n>", "the number of streams at the same time", integerOption(1, 1_000), 1_000)
  .option("--tokens <n>", "the number of tokens in each stream", integerOption(1, 1_000_000), 1_000)
  .option("--seconds <n>", "the duration of the whole run", integerOption(1, 86_400), 600)
  .parse()
  .opts();

/** By the id of a job: the time at which its first token was due. */
const startsMs = new Map<string, number>();
/** For each chunk: the time from when its oldest token was due until it was read. */
let delaysMs = new Samples();
let tokensRead = 0;
/** All sources share one timer, which would otherwise take more CPU time than the streams. */
let tick = Promise.withResolvers<void>();
setInterval(() => {
  tick.resolve();
  tick = Promise.withResolvers();
}, TOKEN_INTERVAL_MS);

const tokenOf = (index: number): string => ` w${index}`;

/** Catches up after a pause, so that a slow host shows as a delay, and not as less work. */
async function* askModel(id: string): AsyncGenerator<string> {
  const startMs = performance.now();
  startsMs.set(id, startMs);
  for (let index = 0; index < tokens; index++) {
    while (performance.now() < startMs + index * TOKEN_INTERVAL_MS) await tick.promise;
    yield tokenOf(index);
  }
}

/** Asks one question after the other, and checks each token. */
async function askForever(queue: Queue<null>, delayMs: number): Promise<never> {
  for (await sleep(delayMs); ;) {
    const id = await queue.push(null);
    let count = 0;
    for await (const { items } of queue.readStreams<string>(id)) {
      if (items.length > 0) delaysMs.add(performance.now() - (startsMs.get(id) ?? 0) - count * TOKEN_INTERVAL_MS);
      if (items.some((item) => item !== tokenOf(count++))) throw failed(`Token ${count} of job ${id} is wrong.`);
      tokensRead += items.length;
    }
    if (count !== tokens) throw failed(`Job ${id} has ${count} tokens.`);
    startsMs.delete(id);
  }
}

const printRow = (...cells: readonly string[]): void => console.log(cells.map((cell) => cell.padStart(13)).join(""));

async function printRows(queue: Queue<null>): Promise<void> {
  console.log(`${setupText([])}.\n`);
  printRow("seconds", "tokens/s", "median ms", "p99 ms", "CPU %", "queue MiB", "process MiB");
  for (let row = 1; row <= ROWS; row++) {
    const [startMs, cpuBefore] = [performance.now(), process.cpuUsage()];
    [tokensRead, delaysMs] = [0, new Samples()];
    await sleep((1_000 * seconds) / ROWS);
    const [elapsedMs, { user, system }, sorted] = [
      performance.now() - startMs,
      process.cpuUsage(cpuBefore),
      delaysMs.sorted(),
    ];
    const rates = [(1_000 * tokensRead) / elapsedMs, percentile(sorted, 0.5), percentile(sorted, 0.99)];
    const memory = [(await queue.status()).bytes, process.memoryUsage.rss()].map((bytes) => bytes / 2 ** 20);
    printRow(
      ...[(row * seconds) / ROWS, ...rates, (user + system) / elapsedMs / 10, ...memory].map((one) => grouped(one)),
    );
  }
}

async function start() {
  const node = await join({ oneHost: true, dataDir: nextFolder() });
  // The process exits without `close`, which would wait for the streams.
  return { queue: node.client.queue<null>("answers"), stop: async () => {} };
}

await runProgram(() =>
  withSystems([start], async (systems) => {
    const [{ queue }] = systems as [(typeof systems)[number]];
    queue.work(async (job) => void (await job.stream("answer", askModel(job.id))), { concurrency: streams });
    // The streams start one after the other, so that they do not all end at once.
    const readers = Array.from({ length: streams }, (_, i) =>
      askForever(queue, (i * tokens * TOKEN_INTERVAL_MS) / streams),
    );
    await Promise.race([printRows(queue), ...readers]);
  }),
);
