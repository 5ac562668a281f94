/**
 * A program that stores data through the public API, and a check that reads this data back. A real node writes these
 * files. They also contain the formats that only clients know, such as the data of a job, or the key of a rate limit.
 */

import { dirname } from "node:path";
import * as assert from "uvu/assert";
import {
  type Client,
  type ClusterNode,
  defineActor,
  type FixedHostsOptions,
  join,
  type Queue,
  saveBackup,
} from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { inVirtualTime } from "../support/virtual-time.ts";
import { BACKUP, DATA_DIR } from "./files.ts";
import { Journal } from "./journal.ts";

export const APPLICATION = "application";

const DAY_MS = 24 * 3_600_000;
const VALUE = { text: "é🙂", numbers: [-1, 0.5, 2 ** 40], date: new Date(5), map: new Map([[1n, new Set([null])]]) };
/** Large enough for a payload file. */
const LARGE_VALUE = { ...VALUE, bytes: Uint8Array.from({ length: 300 }, (_, i) => i) };
const RATE_LIMIT = { limit: 5, windowMs: 100 * DAY_MS };
const CRON = { cron: "30 9 * * 1", timeZone: "Asia/Kolkata" };

const notebook = defineActor({
  name: "notebook",
  state: () => ({ last: null as unknown }),
  methods: {
    write({ state, rows }, key: string, value: unknown) {
      state.last = value;
      rows.set(key, value);
    },
    read: ({ state, rows }, key: string) => [state.last, rows.get(key)],
  },
});

export const startNode = (options: Pick<FixedHostsOptions, "dataDir" | "restore">): Promise<ClusterNode> =>
  join({
    id: "n1",
    config: { cluster: "history", nodes: [{ id: "n1", url: "ws://127.0.0.1:7001" }] },
    machine: () => new Journal(),
    actors: [notebook],
    thread: false,
    // The log contains the name of the process, and a quota that depends on the memory.
    environment: { ...realEnvironment, processName: "application", memoryBytes: 2 ** 30 },
    ...options,
  });

/** Stores the data `early` before a backup and its snapshot, and the data `late` after them. Then kills the node. */
export async function recordApplication(): Promise<MemoryDisk> {
  const copy = new MemoryDisk([DATA_DIR]);
  await inVirtualTime(async ({ disk }) => {
    const node = await startNode({ dataDir: dirname(DATA_DIR) });
    await writeData(node.client, "early");
    await disk.makeFolder(dirname(BACKUP));
    await saveBackup(node.client, BACKUP);
    await writeData(node.client, "late");
    for (const path of disk.paths()) copy.putFile(path, disk.bytesOf(path));
    await node.close();
  }, DAY_MS);
  return copy;
}

async function writeData(client: Client, name: string): Promise<void> {
  await client.put(name, "text");
  await client.counter(`${name} visits`).add(3);
  await client.runOnce(name, () => {}, { rememberMs: 86_400_000 });
  await client.rateLimiter(name, RATE_LIMIT).take("ann");
  await client.command(new TextEncoder().encode(name));
  await client.actor(notebook, name).write("page", VALUE);
  await client.queue(`${name} reports`).schedule("weekly", null, CRON);
  const queue = client.queue(name);
  await queue.push(VALUE, { id: "done", removeOnComplete: { count: 1 } });
  await (await queue.take()).ack({ result: LARGE_VALUE });
  await queue.push(LARGE_VALUE, { id: "broken" });
  await client.counter(`${name} attempts`).add(await exhaustAttempts(queue, "broken"));
  await queue.push(LARGE_VALUE, { id: "flaky" });
  for (let i = 0; i < 2; i++) await (await queue.take()).nack({ delayMs: 0 });
}

/** Checks the data of `writeData`. It runs for all versions, so it can expect only data that all of them have. */
export async function checkData(client: Client, name: string): Promise<void> {
  assert.is((await client.get(name))?.value, "text");
  assert.is(await client.counter(`${name} visits`).get(), 3);
  assert.is(await client.runOnce(name, () => {}, { rememberMs: 86_400_000 }), false);
  assert.is((await client.rateLimiter(name, RATE_LIMIT).take("ann")).remaining, 3);
  assert.match(new TextDecoder().decode(await client.query(new Uint8Array())), name);
  assert.equal(await client.actor(notebook, name).read("page"), [VALUE, VALUE]);

  // A program declares its schedules at each start. The same expression must give the stored time.
  const reports = client.queue(`${name} reports`);
  await reports.schedule("new", null, CRON);
  const [one, other] = await reports.getSchedules();
  assert.equal({ ...one, id: "" }, { ...other, id: "" });

  const queue = client.queue(name);
  const done = await queue.getJob("done");
  assert.equal([done?.state, done?.data, done?.result], ["completed", VALUE, LARGE_VALUE]);
  const attempts = await client.counter(`${name} attempts`).get();
  const message = `A stored job must get the rest of the ${attempts} attempts that were its default.`;
  assert.is(await exhaustAttempts(queue, "flaky"), attempts, message);
}

/** Fails the only waiting job of a queue until it has no attempt left. Returns the number of its last attempt. */
async function exhaustAttempts(queue: Queue<unknown>, id: string): Promise<number> {
  for (;;) {
    const job = await queue.take();
    assert.equal(job.data, LARGE_VALUE);
    await job.nack({ delayMs: 0 });
    if ((await queue.getJob(id))?.state === "failed") return job.attempt;
  }
}
