/** `join` on one host, in the workers of pm2 and `node:cluster` and in threads. */

// @full-tier @node-only @alone

import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import * as path from "node:path";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { stripVTControlCharacters } from "node:util";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { type Client, ConclaveError } from "../../src/client.ts";
import { type Command, POLL_MS, PROJECT, Running } from "../end-to-end/cluster.ts";
import { CALLS, type RecordedLoad, runUnderLoad } from "../end-to-end/recorded-load.ts";
import { suite } from "../support/suite.ts";
import { pinned } from "../support/tested-versions.ts";
import { installProject, removeAll, run } from "./project.ts";

const test = suite("deployments: one host");
test.after(removeAll);

/** Makes the call that each request names, and runs a singleton that logs its fencing token. */
const APP = `
  import { appendFileSync } from "node:fs";
  import { createServer } from "node:http";
  import { json } from "node:stream/consumers";
  import { setTimeout as sleep } from "node:timers/promises";
  import { join } from "conclave";

  const node = await join({ oneHost: true, dataDir: process.cwd() + "/.conclave" });
  const server = createServer(async (request, response) => {
    const [method, ...args] = await json(request);
    const call = async () => (method === "who" ? [process.pid, node.isLeader] : node.client[method](...args));
    const body = await call().then((result) => ({ result }), (e) => ({ error: e.code + " " + e.message }));
    response.end(JSON.stringify(body));
  }).listen(Number(process.env.PORT), "127.0.0.1");
  process.once("SIGINT", () => server.close(() => node.close().then(() => process.exit())));
  node.client.runSingleton("ticker", async ({ signal, fencingToken: token }) => {
    for (; !signal.aborted; await sleep(20)) appendFileSync("ticks", token + " " + process.pid + "\\n");
  });`;

/** Keeps as many workers as the last line of its input says. */
const PRIMARY = `
  import cluster from "node:cluster";
  import { createInterface } from "node:readline";

  if (cluster.isWorker) await import("./app.js");
  else {
    const workers = new Set();
    let count = 4;
    const scale = () => {
      while (workers.size < count) workers.add(cluster.fork());
      for (const worker of [...workers].slice(0, workers.size - count)) {
        workers.delete(worker);
        process.kill(worker.process.pid, "SIGINT");
      }
    };
    cluster.on("exit", (worker) => workers.delete(worker) && scale());
    scale();
    for await (const line of createInterface({ input: process.stdin })) {
      if (line === "reload") {
        for (const old of [...workers]) {
          const worker = cluster.fork();
          workers.add(worker);
          await new Promise((resolve) => worker.once("listening", resolve));
          workers.delete(old);
          process.kill(old.process.pid, "SIGINT");
          await new Promise((resolve) => old.once("exit", resolve));
        }
      } else {
        count = Number(line);
        scale();
      }
    }
    for (const worker of Object.values(cluster.workers)) worker.process.kill("SIGKILL");
    process.exit();
  }`;

/** The first thread runs the node, and is terminated. */
const THREADS = `
  import { once } from "node:events";
  import { isMainThread, parentPort, Worker } from "node:worker_threads";
  import { join } from "conclave";

  if (isMainThread) {
    const worker = new Worker(new URL(import.meta.url));
    await once(worker, "message");
    const node = await join({ oneHost: true });
    console.log(node.isLeader, await node.client.counter("a").add());
    await worker.terminate();
    console.log(await node.client.counter("a").add(1, { timeoutMs: 60_000 }), node.isLeader);
    await node.close();
  } else {
    await (await join({ oneHost: true })).client.counter("a").add();
    parentPort.postMessage("joined");
  }`;

/** Loads a module again and again, with a new copy of the package each time. */
const RELOADS = `
  import { cpSync } from "node:fs";
  import { setTimeout as sleep } from "node:timers/promises";
  import { pathToFileURL } from "node:url";

  const loads = [];
  async function load(number) {
    cpSync(new URL("node_modules/conclave", import.meta.url), "copy" + number, { recursive: true });
    const { defineActor, join, Rejection } = await import(pathToFileURL("copy" + number + "/dist/index.js"));
    const module = { number };
    loads.push(new WeakRef(module));
    const reject = () => {
      throw new Rejection("load " + module.number);
    };
    const cart = defineActor({ name: "cart", state: () => ({}), methods: { load: () => module.number, reject } });
    const { client } = await join({ oneHost: true, actors: [cart] });
    client.queue("mails").work(() => module.number);
    const singleton = await new Promise((resolve) =>
      client.runSingleton("mailer", ({ signal }) => (resolve(module.number), sleep(1e6, null, { signal }))),
    );
    const error = await client.actor(cart, "a").reject().catch((error) => error);
    console.log(singleton, await client.actor(cart, "a").load(), error instanceof Rejection && error.code);
  }
  for (const number of [1, 2, 3, 4]) await load(number);
  do {
    await sleep(100);
    gc();
  } while (loads[1].deref() !== undefined);
  process.exit();`;

const ONCE = `
  import { join } from "conclave";

  const node = await join({ oneHost: true }).catch((error) => void console.log(error.code, error.message));
  console.log("count", await node?.client.counter("a").add(1, { timeoutMs: 60_000 }));
  await node?.close();`;

let installed: Promise<string> | undefined;

/** Returns the project, and a new working directory in it. */
async function prepare(): Promise<{ project: string; cwd: string }> {
  const files = { "app.js": APP, "primary.js": PRIMARY, "threads.js": THREADS, "reloads.js": RELOADS, "once.js": ONCE };
  installed ??= installProject("one-host", { packages: pinned("pm2"), files });
  const project = await installed;
  const cwd = mkdtempSync(path.join(project, "run-"));
  writeFileSync(path.join(cwd, "package.json"), "{}"); // So it has data of its own.
  return { project, cwd };
}

const LOST = "the worker has not responded";

/** @throws ConclaveError `UNKNOWN_OUTCOME` */
async function call<T>(port: number, body: readonly unknown[]): Promise<T> {
  const response = await new Promise<unknown>((resolve, reject) => {
    // The primary never responds on a connection that it passed to a worker just as that worker was killed.
    const options = { port, host: "127.0.0.1", method: "POST", agent: false, signal: AbortSignal.timeout(10_000) };
    request(options, (response) => resolve(json(response)))
      .on("error", reject)
      .end(JSON.stringify(body));
  }).catch(() => ({ error: LOST }));
  const { result, error } = response as { result: T; error?: string };
  if (error !== undefined) throw new ConclaveError("UNKNOWN_OUTCOME", error);
  return result;
}

/** Returns a client whose calls go through the workers, in their order. */
function clientOf(port: number): Client {
  let last: Promise<unknown> = Promise.resolve();
  const forward =
    (method: string) =>
    (...args: unknown[]) => {
      const result = last.then(() => call(port, [method, ...args.slice(0, -1)])); // Without the options.
      last = result.catch(() => {});
      return result;
    };
  const methods = ["get", "put", "cas", "append", "delete", "increment"];
  return Object.fromEntries(methods.map((method) => [method, forward(method)])) as unknown as Client;
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

interface Deployment {
  readonly port: number;
  readonly cwd: string;
  reload(): Promise<unknown>;
  scale(count: number): Promise<unknown>;
}

/** Reloads, kills and scales the four workers of a deployment. No call of a worker may fail. */
async function checkDeployment({ port, cwd, reload, scale }: Deployment): Promise<void> {
  /** Whether each worker that has responded runs the node. */
  const workers = new Map<number, boolean>();
  const findWorkers = async (count: number, without: readonly number[] = []): Promise<number[]> => {
    for (; ; await sleep(POLL_MS)) {
      const response = await call<[number, boolean]>(port, ["who"]).catch(() => null);
      if (response !== null) workers.set(...response);
      const running = [...workers.keys()].filter(isRunning);
      const holders = running.filter((pid) => workers.get(pid));
      const isNew = !running.some((pid) => without.includes(pid));
      if (isNew && running.length === count && holders.length === 1) return [...new Set([...holders, ...running])];
    }
  };
  const readTicks = (): number[][] =>
    readFileSync(path.join(cwd, "ticks"), { encoding: "utf8", flag: "a+" })
      .split("\n")
      .slice(0, -1)
      .map((line) => line.split(" ").map(Number));
  const settle = async (load: RecordedLoad, count: number, without?: readonly number[]): Promise<number[]> => {
    const pids = await findWorkers(count, without);
    await load.untilSuccesses(CALLS);
    while (!pids.includes(readTicks().at(-1)?.[1] ?? 0)) await sleep(100);
    return pids;
  };

  await findWorkers(4);
  const { failures, successes, longestMs } = await runUnderLoad(
    { client: async () => clientOf(port) },
    async (load) => {
      let pids = await settle(load, 4);
      await reload();
      pids = await settle(load, 4, pids);
      for (const _ of [1, 2]) {
        const [holder] = pids as [number];
        process.kill(holder, "SIGKILL");
        pids = await settle(load, 4, [holder]);
      }
      await scale(1);
      await settle(load, 1);
    },
  );
  assert.equal(
    failures.filter((failure) => !failure.endsWith(LOST)),
    [],
  );
  const tokens = readTicks().map(([token = 0]) => token);
  assert.ok(
    tokens.every((token, i) => token >= (tokens[i - 1] ?? 0)),
    "the singleton never runs twice",
  );
  test.note([`${successes} calls, ${failures.length} lost with their worker, the slowest ${Math.round(longestMs)} ms`]);
}

test.slow("the workers of pm2 serve all calls through reload, kill -9 and scaling from 4 to 1", async () => {
  const { project, cwd } = await prepare();
  const [port = 0] = await freePorts(1);
  const env = { PM2_HOME: path.join(cwd, ".pm2"), PORT: `${port}`, NODE_ENV: "production" };
  const pm2 = async (...args: string[]): Promise<void> => {
    const running = new Running(process.execPath, [path.join(project, "node_modules/pm2/bin/pm2"), ...args], env, cwd);
    assert.is((await running.exited).code, 0, running.output + running.errors);
  };
  try {
    const timeouts = ["--kill-timeout", "60000", "--listen-timeout", "60000"];
    await pm2("start", path.join(project, "app.js"), "--instances", "4", ...timeouts);
    await checkDeployment({ port, cwd, reload: () => pm2("reload", "app"), scale: (n) => pm2("scale", "app", `${n}`) });
  } finally {
    await pm2("kill");
  }
});

const binary = (name: string): string => path.join(PROJECT, "node_modules", ".bin", name);
const RUNTIMES: Readonly<Record<string, Command>> = {
  Node: [process.execPath, []],
  Deno: [binary("deno"), ["run", "--allow-all"]],
  Bun: [binary("bun"), []],
};

for (const [name, [program, args]] of Object.entries(RUNTIMES)) {
  const reason =
    name === "Deno" ? "Deno can lose a connection that it passes to a busy worker, and then the worker" : null;
  test
    .skipIf(reason)
    .slow(`on ${name}, the workers of node:cluster serve all calls through reload, kill -9 and scaling`, async () => {
      const { project, cwd } = await prepare();
      const [port = 0] = await freePorts(1);
      const primary = new Running(program, [...args, path.join(project, "primary.js")], { PORT: `${port}` }, cwd);
      const send = async (line: unknown): Promise<unknown> => primary.child.stdin?.write(`${line}\n`);
      try {
        await checkDeployment({ port, cwd, reload: () => send("reload"), scale: send });
      } finally {
        primary.child.stdin?.end();
        await primary.exited;
      }
    });

  test.slow(`on ${name}, the main thread takes over from a worker thread that is terminated`, async () => {
    const { project, cwd } = await prepare();
    const output = await run(program, [...args, path.join(project, "threads.js")], cwd);
    assert.is(stripVTControlCharacters(output), "false 2\n3 true\n");
  });
}

test.slow("twenty short programs that start at once on an empty folder each count once", async () => {
  const { project, cwd } = await prepare();
  const starts = Array.from({ length: 20 }, () => run(process.execPath, [path.join(project, "once.js")], cwd));
  const expected = starts.map((_, i) => `count ${i + 1}\n`);
  assert.equal((await Promise.all(starts)).sort(), expected.sort());
});

test.slow("a reloaded package runs the new code, and the old code is collected", async () => {
  const { project, cwd } = await prepare();
  const output = await run(process.execPath, ["--expose-gc", path.join(project, "reloads.js")], cwd);
  assert.is(output, [1, 2, 3, 4].map((n) => `${n} ${n} load ${n}\n`).join(""));
});

test.run();
