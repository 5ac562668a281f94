/** Jobs that run once, with clients in this process, and one in a process that is killed. */

import { spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { type Client, connect, join } from "../../../src/index.ts";
import { testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../support/network.ts";
import { RUNTIME_ARGUMENTS } from "../../support/runtime.ts";
import { virtualSuite } from "../../support/suite.ts";
import { choosePorts } from "../../support/virtual-time.ts";
import { isolate } from "../clients.ts";

const REMEMBER = { rememberMs: 86_400_000 };

const test = virtualSuite("features: once");

/** Runs a test with two clients of a node that listens on a port of this host. */
async function withClients(body: (first: Client, second: Client, url: string) => Promise<void>): Promise<void> {
  const dataDir = mkdtempSync(path.join(os.tmpdir(), "conclave-once-"));
  const [port] = await choosePorts(1);
  const url = `ws://127.0.0.1:${port}`;
  const node = await join({ id: "a", peers: { a: url }, dataDir });
  const clients = await Promise.all([connect({ nodes: [url] }), connect({ nodes: [url] })]);
  try {
    await body(...clients, url);
  } finally {
    await Promise.all(clients.map((client) => client.close()));
    await node.close();
    rmSync(dataDir, { recursive: true });
  }
}

test("a job whose caller aborts it counts as not done", () =>
  withClients(async (first, second) => {
    const controller = new AbortController();
    const { signal } = controller;
    const aborted = first.runOnce(
      "report",
      (job) => {
        controller.abort();
        assert.ok(job.signal.aborted);
      },
      { ...REMEMBER, signal },
    );
    assert.is(await codeOf(aborted), "ABORTED");
    assert.is(await second.runOnce("report", () => {}, REMEMBER), true);
  }));

test("an invalid name or time is rejected before the job runs", () =>
  withClients(async (first) => {
    const run = (): void => assert.unreachable("the job runs");
    for (const rememberMs of [0, -1, Number.NaN, Date.UTC(2030, 0)]) {
      assert.is(await codeOf(first.runOnce("report", run, { rememberMs })), "INVALID_ARGUMENT");
    }
    assert.is(await codeOf(first.runOnce("report", run, { ...REMEMBER, ttlMs: 1 })), "INVALID_ARGUMENT");
    for (const options of [undefined, { ttlMs: 1_000 }]) {
      const message = await first.runOnce("report", run, options as never).catch((error: Error) => error.message);
      assert.match(String(message), '"rememberMs"');
    }
    for (const name of ["", undefined])
      assert.is(await codeOf(first.runOnce(name as string, run, REMEMBER)), "INVALID_ARGUMENT");
  }));

test.real("another client runs the job again if the process that runs it is killed", () =>
  withClients(async (first, _second, url) => {
    const program = path.join(import.meta.dirname, "program.ts");
    const args = [...RUNTIME_ARGUMENTS, program, url];
    const child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "inherit"] });
    await new Promise((resolve) => void child.stdout.once("data", resolve));
    let isKilled = false;
    const call = first.runOnce("report", () => assert.ok(isKilled, "the first process no longer runs it"), REMEMBER);
    isKilled = child.kill("SIGKILL");
    assert.is(await call, true);
  }),
);

test("a caller that loses its connection before its run is recorded gets false, like all but one", async () => {
  await using cluster = await testCluster();
  const { id: leader } = await cluster.leader();
  const follower = cluster.ids.find((id) => id !== leader) ?? "";
  let other: Promise<boolean> | null = null;
  const job = (): void => {
    isolate(cluster, follower);
    other = cluster.client.runOnce("report", () => {}, REMEMBER).finally(() => cluster.heal());
  };
  const first = await cluster.node(follower).client.runOnce("report", job, { ...REMEMBER, ttlMs: 500 });
  assert.equal([first, await other], [false, true]);
});

test.run();
