/** A node in a worker thread. Each thread loads the sources, so a test checks several things with one. */

// @long

import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import * as path from "node:path";
import { Worker } from "node:worker_threads";
import * as assert from "uvu/assert";
import { ConclaveError, createSecret, type FixedHostsOptions, join, type LogEvent } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { threads } from "../../src/os/thread/start.ts";
import { codeOf, Events, runtime } from "../support/network.ts";
import { IS_WINDOWS } from "../support/platform.ts";
import { afterTest, suite } from "../support/suite.ts";
import { Tape } from "../support/tape.ts";
import { choosePorts } from "../support/virtual-time.ts";

const test = suite("join: thread");

const SOURCES = new URL("../../src/", import.meta.url).href;
const LONG = { timeoutMs: 60_000 };

async function createOptions(): Promise<FixedHostsOptions & { readonly url: string }> {
  const dataDir = mkdtempSync(path.join(tmpdir(), "conclave-thread-"));
  afterTest(() => rmSync(dataDir, { recursive: true, force: true }));
  const url = `ws://127.0.0.1:${await choosePorts(1)}`;
  return { id: "a", url, peers: { a: url }, dataDir, thread: true };
}

const evalFlags = (flags: readonly string[]): string[] =>
  ({ node: [...flags, "--input-type=module", "-e"], deno: ["eval"], bun: ["-e"] })[runtime];

/** Blocks this thread until a program has ended. Returns its output. */
function runBlocking(program: string, flags: readonly string[] = [], env: object = {}): string {
  const args = [...evalFlags(flags), program];
  return execFileSync(process.execPath, args, { encoding: "utf8", env: { ...process.env, ...env } });
}

/** Calls a function with the next worker that is started. */
function onNextWorker(use: (worker: Worker) => void): void {
  const { prototype } = Worker;
  const { on } = prototype;
  const restore = (): void => void Object.assign(prototype, { on });
  afterTest(restore);
  prototype.on = function (this: Worker, ...args: Parameters<Worker["on"]>) {
    if (args[0] === "error") {
      restore();
      use(this);
    }
    return on.apply(this, args);
  } as Worker["on"];
}

const errorOf = (promise: Promise<unknown>): Promise<ConclaveError> =>
  promise.then(
    () => assert.unreachable("it has not failed") as never,
    (error: ConclaveError) => error,
  );

test("a node responds to another process while its program is blocked, and the status shows that at once", async () => {
  const options = await createOptions();
  await using node = await join(options);
  await node.client.put("a", "1", LONG);
  assert.ok(node.isLeader);
  const before = node.status();
  runBlocking(`
    import { connect } from "${SOURCES}client.ts";
    const client = await connect({ nodes: ["${options.url}"], timeoutMs: 20_000 });
    await client.put("a", "2");
    await client.close();`);
  assert.ok(node.status().appliedIndex > before.appliedIndex);
  assert.equal([node.isLeader, node.status().term], [true, before.term]);
  assert.is((await node.client.get("a", LONG))?.value, "2");
  await node.close();
  assert.equal([await node.stopped, node.status().role], [null, "stopped"]);
});

test("a node in a thread calls the functions of its program, and its client needs no reachable URL", async () => {
  const { url, ...options } = await createOptions();
  const events = new Events<LogEvent>();
  await using node = await join({
    ...options,
    peers: { a: url.replace("ws://127.0.0.1", "wss://unknown.invalid") },
    host: "127.0.0.1",
    secret: [createSecret()],
    onEvent: (event) => events.add(event),
  });
  await node.client.put("a", "1", LONG);
  const { level, message } = await events.when("its election", ({ type }) => type === "leader-elected");
  assert.equal([level, message], ["info", "leader of term 1, elected by a"]);
});

test("errors of a start in a thread keep their class, code and cause, and leave the data directory free", async () => {
  const options = await createOptions();
  const first = await join({ ...options, thread: false });
  const other = { ...options, dataDir: path.join(options.dataDir, "other") };
  const error = await errorOf(join(other));
  assert.instance(error, ConclaveError);
  assert.match(`${error.code}: ${error.message}`, /^ADDRESS_IN_USE: .*This process uses it itself/);
  assert.is(((error.cause as Error).cause as { code: string }).code, "EADDRINUSE");
  await first.close();
  await (await join({ ...other, thread: false })).close();
});

test("a node in a thread locks its data directory, and a failure reaches `stopped` and the warnings", async () => {
  const options = await createOptions();
  await (await join({ ...options, thread: false })).close();
  const warned = once(process, "warning") as Promise<[Error]>;
  await using node = await join({ ...options, restore: path.join(options.dataDir, "unused.backup") });
  const [{ name, message }] = await warned;
  assert.match(`${name}: ${message}`, /^ConclaveWarning: .*unused.backup is not restored/);
  assert.is(await codeOf(join({ ...options, thread: false })), "DATA_LOCKED");
  // Moves the folder, because deleting it would fail if the thread created a file in the meantime.
  renameSync(path.join(options.dataDir, "a"), path.join(options.dataDir, "moved"));
  const error = await node.stopped;
  assert.instance(error, ConclaveError);
  assert.match(error?.message ?? "", options.dataDir);
  assert.is(node.status().failure?.code, error?.code);
});

test("a crash of the thread stops the node, frees its port and data directory, and loses no write", async () => {
  const options = await createOptions();
  let crash = (): void => {};
  onNextWorker((worker) => {
    crash = () => worker.postMessage(null);
  });
  await using node = await join({ ...options, onEvent: () => {} });
  await node.client.put("a", "1", LONG);
  crash();
  const error = await node.stopped;
  assert.match(`${error?.code}: ${error?.message}`, /^ACTOR_FAILED: The thread of the node has ended/);
  assert.equal([node.isLeader, node.status().failure?.code], [false, "ACTOR_FAILED"]);
  await using _again = await join({ ...options, thread: false });
  assert.is((await node.client.get("a", LONG))?.value, "1");
});

test.slow("on one host, a new process gets its responses while the program of the holder is blocked", async () => {
  threads.isDefault = true;
  afterTest(() => {
    threads.isDefault = false;
  });
  const options = { oneHost: true, dataDir: (await createOptions()).dataDir };
  await using holder = await join(options);
  await holder.client.counter("calls").add(1, LONG);
  const output = runBlocking(`
    import { join } from "${SOURCES}index.ts";
    const node = await join(${JSON.stringify(options)});
    console.log(String(await node.client.counter("calls").add(1, ${JSON.stringify(LONG)})));
    await node.close();`);
  assert.is(output.trim(), "2");
});

test("a node that can't have a thread runs on that of its program, unless `thread` is true", async () => {
  threads.isDefault = true;
  afterTest(() => {
    threads.isDefault = false;
  });
  const endEarly = (): void => onNextWorker((worker) => queueMicrotask(() => void worker.terminate()));
  const cases: readonly (readonly [RegExp, Partial<FixedHostsOptions>, (() => void)?])[] = [
    [/"machine" needs/, { machine: () => new Tape() }],
    [/"environment" needs/, { environment: realEnvironment }],
    [/it has exited/, {}, endEarly],
  ];
  for (const [reason, given, prepare] of cases) {
    const options = { ...(await createOptions()), ...given };
    prepare?.();
    const error = await errorOf(join(options));
    assert.is(error.code, "INVALID_ARGUMENT");
    assert.match(error.message, reason);
    prepare?.();
    await using node = await join({ ...options, thread: undefined });
    await node.client.put("a", "1", LONG);
  }
});

test.slow(
  "a thread has the secrets and the heap limit of its process, loads none of its modules, and ends with it",
  async () => {
    const { thread: _, ...options } = await createOptions();
    const log = (text: string): string =>
      `--import=data:text/javascript,(await(import('node:fs'))).writeSync(1,'${text},')`;
    const output = runBlocking(
      `import { Worker } from "node:worker_threads";
    import { join } from "${SOURCES}index.ts";
    const { postMessage } = Worker.prototype;
    let hasThread = false;
    Worker.prototype.postMessage = function (message) { hasThread = true; postMessage.call(this, message); };
    const node = await join(${JSON.stringify(options)});
    await node.client.put("a", "1", { timeoutMs: 60_000 });
    // With a secret, a page requires TLS: 426.
    const { status } = await fetch("${options.url.replace("ws:", "http:")}/metrics");
    console.log([hasThread, status, node.status().quotaBytes].join());
    process.exit();`,
      [log("flag")],
      {
        CONCLAVE_SECRET: createSecret(),
        NODE_OPTIONS: runtime === "node" ? `${log("variable")} --max-old-space-size=64` : "",
      },
    );
    if (runtime === "node") assert.is(output, "variable,flag,true,426,10485760\n");
    else assert.match(output, /^true,426,/);
  },
);

test.skipIf(IS_WINDOWS ? "Windows has no /dev/stdin" : null).slow("the file of the secret may be a pipe", async () => {
  const program = `import { join } from "${SOURCES}index.ts";
    const node = await join(${JSON.stringify(await createOptions())});
    await node.client.put("a", "1", { timeoutMs: 60_000 });
    console.log("written");
    process.exit();`;
  const args = ["-c", 'echo "$KEY" | "$@"', "sh", process.execPath, ...evalFlags([]), program];
  const env = { ...process.env, KEY: createSecret(), CONCLAVE_SECRET_FILE: "/dev/stdin" };
  assert.is(execFileSync("sh", args, { encoding: "utf8", env }), "written\n");
});

test.run();
