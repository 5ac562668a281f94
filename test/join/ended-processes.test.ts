/** The node of one host sees that a process has ended. `short-lived.test.ts` simulates the same with many faults. */

// @heavy

import { execFileSync } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import * as path from "node:path";
import { Worker } from "node:worker_threads";
import * as assert from "uvu/assert";
import { type Client, defineActor, join } from "../../src/index.ts";
import { FolderProcesses, registerProcess } from "../../src/join/one-host/processes.ts";
import { command, PROJECT, Running } from "../end-to-end/cluster.ts";
import { fromSources } from "../package/from-sources.ts";
import { eventually } from "../support/network.ts";
import { IS_WINDOWS, NO_SHELL, NO_SIGNALS } from "../support/platform.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("join: ended processes");

// In the project, so that Deno finds its packages.
fs.mkdirSync(path.join(PROJECT, ".conclave"), { recursive: true });
const root = fs.mkdtempSync(path.join(PROJECT, ".conclave", "ended-"));
test.after(() => fs.rmSync(root, { recursive: true, force: true }));
const createFolder = (): string => fs.mkdtempSync(path.join(root, "d"));
const listFiles = (folder: string): string[] => fs.readdirSync(folder).filter((name) => name.startsWith("live."));

const cart = defineActor({ name: "cart", state: () => ({}), methods: { pid: () => process.pid } });

/** Starts a process that holds a lock, an actor and a job for an hour. */
async function startHolder(dataDir: string, start: "join" | "connect"): Promise<Running> {
  const code = `
    import { connect, defineActor, join } from "conclave";
    const cart = defineActor({ name: "cart", state: () => ({}), methods: { pid: () => process.pid } });
    const options = { dataDir: process.cwd(), ttlMs: 3_600_000, actors: [cart] };
    const client = ${start === "join" ? "(await join({ ...options, thread: false })).client" : "await connect(options)"};
    const queue = client.queue("jobs");
    await Promise.all([client.lock("report"), client.actor(cart, "ann").pid(), queue.push(1), queue.take({ visibilityTimeoutMs: 3_600_000 })]);
    console.log("holds");`;
  const file = path.join(dataDir, "app.mjs");
  fs.writeFileSync(file, fromSources(code));
  const holder = new Running(...command(file), {}, dataDir);
  afterTest(() => void holder.kill("SIGKILL"));
  await holder.text(/holds/);
  return holder;
}

/** Waits until the lock and the job of a holder are free. */
const takeOver = (client: Client): Promise<void> =>
  client.withLock("report", async () => (await client.queue("jobs").take()).ack());

test.skipIf(NO_SIGNALS)("the first call after a crash gets what the process held, although no node ran", async () => {
  const dataDir = createFolder();
  await (await startHolder(dataDir, "join")).kill("SIGKILL");
  const node = await join({ oneHost: true, dataDir, actors: [cart] });
  const lock = await node.client.tryLock("report");
  assert.ok(lock);
  assert.is(await node.client.actor(cart, "ann").pid(), process.pid);
  const job = await node.client.queue("jobs").take();
  assert.is(job.attempt, 2);
  await Promise.all([lock.release(), job.ack()]);
  await node.close();
  await eventually("no files", () => listFiles(path.join(dataDir, "one-host")).length === 0);
});

test
  .skipIf(NO_SIGNALS)
  .slow("a paused script keeps its lock and its job through a takeover, until it is killed", async () => {
    const dataDir = createFolder();
    const first = await join({ oneHost: true, dataDir });
    const holder = await startHolder(dataDir, "connect");
    holder.pause();
    await first.close();
    await using node = await join({ oneHost: true, dataDir });
    const queue = node.client.queue("jobs");
    assert.equal([await node.client.tryLock("report"), (await queue.getJobCounts()).active], [null, 1]);
    await holder.kill("SIGKILL");
    await takeOver(node.client);
  });

test.skipIf(NO_SIGNALS).slow("a node that runs sees the end of a client", async () => {
  const dataDir = createFolder();
  await using node = await join({ oneHost: true, dataDir });
  await (await startHolder(dataDir, "connect")).kill("SIGKILL");
  await takeOver(node.client);
  await eventually("only its own files", () => listFiles(path.join(dataDir, "one-host")).length <= 2);
});

test.slow("the lock of a worker thread is free when the thread is terminated", async () => {
  const dataDir = createFolder();
  await using node = await join({ oneHost: true, dataDir });
  const code = `
    import { parentPort, workerData } from "node:worker_threads";
    import { connect } from "conclave";
    await (await connect({ dataDir: workerData })).lock("report", { ttlMs: 3_600_000 });
    parentPort.postMessage("holds");`;
  fs.writeFileSync(path.join(dataDir, "thread.mjs"), fromSources(code));
  const worker = new Worker(path.join(dataDir, "thread.mjs"), { workerData: dataDir });
  await once(worker, "message");
  await worker.terminate();
  await node.client.withLock("report", () => {});
});

test("deleted and incomplete files prove nothing, and incomplete files go away when they are old", async () => {
  const folder = createFolder();
  const ends = await Promise.all(["runs", "socket", "file"].map((id) => registerProcess(folder, id)));
  if (!IS_WINDOWS) fs.rmSync(path.join(folder, "live.socket.socket"));
  fs.writeFileSync(path.join(folder, "live.file"), "{");
  const watch = new FolderProcesses(folder);
  try {
    const before = listFiles(folder);
    await watch.look();
    assert.equal([[...watch.ended], listFiles(folder)], [[], before]);
    for (const name of before) fs.lutimesSync(path.join(folder, name), 1, 1);
    await watch.look();
    const kept = IS_WINDOWS ? ["live.runs", "live.socket"] : ["live.runs", "live.runs.socket", "live.socket"];
    assert.equal([[...watch.ended], listFiles(folder).sort()], [[], kept]);
  } finally {
    watch.close();
    await Promise.all(ends.map((end) => end()));
  }
  assert.equal(listFiles(folder), []);
});

test.skipIf(NO_SHELL)("a copy of a socket does not prove that its process has ended", async () => {
  const folder = createFolder();
  const end = await registerProcess(folder, "runs");
  execFileSync("cp", ["-a", folder, `${folder}-copy`]);
  const watch = new FolderProcesses(`${folder}-copy`);
  await watch.look();
  watch.close();
  await end();
  assert.equal([...watch.ended], []);
});

test.skipIf(process.platform === "linux" ? null : "only Linux has containers")(
  "a missing socket does not prove the end of a process in a container with a boot id of its own",
  async () => {
    const folder = createFolder();
    afterTest(await registerProcess(folder, "runs"));
    const file = path.join(folder, "live.runs");
    const container = { bootId: "other", scope: "other", pidScope: "other", isLocal: true };
    fs.writeFileSync(file, JSON.stringify({ ...JSON.parse(fs.readFileSync(file, "utf8")), ...container }));
    fs.rmSync(`${file}.socket`);
    const watch = new FolderProcesses(folder);
    await watch.look();
    watch.close();
    assert.equal([...watch.ended], []);
  },
);

test.run();
