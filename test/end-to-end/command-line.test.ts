/** The commands of `conclave` that start servers and other processes. */

import { createServer } from "node:net";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { suite } from "../support/suite.ts";
import { Cluster, JSON_LOG, type LogLine, Running, scriptCommand } from "./cluster.ts";

const test = suite("end-to-end: command line");

const SCRIPT = "conclave.ts";
const [command, script] = scriptCommand(SCRIPT);

const elected = ({ type }: LogLine): boolean => type === "leader-elected";
const listening = ({ type }: LogLine): boolean => type === "listening";
const childrenOf = ({ lines }: Running): unknown[] =>
  lines.flatMap(({ type, child }) => (type === "child-started" ? [child] : []));

/** The processes of all tests. They are stopped at the end, even if a test fails. */
const started: { readonly cluster: Cluster; readonly processes: Running[] }[] = [];

test.after(async () => {
  for (const { cluster, processes } of started) {
    await Promise.all(processes.map((one) => one.kill("SIGTERM")));
    await cluster.stop();
  }
});

/** Prepares a cluster. `run` runs a command with its configuration. */
async function prepare(nodes: number, settings: object = {}) {
  const cluster = await Cluster.prepare(nodes, settings);
  const processes: Running[] = [];
  started.push({ cluster, processes });
  const run = (...args: readonly string[]): Running => {
    const running = new Running(command, [...script, ...args, "--config", cluster.configFile, ...JSON_LOG]);
    processes.push(running);
    return running;
  };
  return { cluster, run };
}

test.slow("`start` runs every node as a process until SIGTERM", async () => {
  const { cluster, run } = await prepare(3);
  const start = run("start", "--no-repl", "--data-dir", cluster.dataDir);
  await start.line(elected);
  assert.equal(childrenOf(start).sort(), ["directory", "n1", "n2", "n3"]);
  await (await cluster.client()).put("a", "1");
  await start.kill("SIGTERM");
  assert.equal(await start.exited, { code: 0, signal: null }, start.errors);
  assert.is(start.errors, "");
  assert.is(start.lines.at(-1)?.type, "stopped");
});

test.slow("`node` and `directory` start the processes of a cluster one by one", async () => {
  const { cluster, run } = await prepare(1);
  const directory = run("directory");
  const node = run("node", "--id", "n1", "--data-dir", cluster.dataDir);
  await Promise.all([directory.line(listening), node.line(elected)]);
  await directory.line(({ type }) => type === "leader-announced");
  await node.kill("SIGTERM");
  await directory.kill("SIGTERM");
  assert.equal([(await node.exited).code, (await directory.exited).code], [0, 0]);
});

/** Prepares a cluster with two directories, the first of which runs in the process of n1. */
async function prepareWithTwoDirectories() {
  const [own, other] = await freePorts(2);
  const [first, second] = [`ws://127.0.0.1:${own}`, `ws://127.0.0.1:${other}`];
  return { first, second, ...(await prepare(2, { directories: [{ url: first, node: "n1" }, { url: second }] })) };
}

test.slow("a node runs the directory that the configuration assigns to it", async () => {
  const { cluster, first, second, run } = await prepareWithTwoDirectories();
  const start = run("start", "--no-repl", "--data-dir", cluster.dataDir);
  await start.line(elected);
  assert.equal(childrenOf(start).sort(), ["directory2", "n1", "n2"]);
  const addresses = start.lines.filter(listening).map(({ process, url }) => [process, url]);
  assert.equal(addresses.filter(([name]) => String(name).startsWith("directory")).sort(), [
    ["directory", first],
    ["directory2", second],
  ]);
  const announced = (name: string) => (line: LogLine) => line.type === "leader-announced" && line.process === name;
  await Promise.all([start.line(announced("directory")), start.line(announced("directory2"))]);
  await start.kill("SIGTERM");
  assert.equal(await start.exited, { code: 0, signal: null }, start.errors);
  const stopped = start.lines.filter(({ type }) => type === "child-exited").map(({ expected }) => expected);
  assert.equal(stopped, [true, true, true]);
});

test.slow(
  "`start` fails if the port of a node is in use, even if the directory in its process has started",
  async () => {
    const { cluster, run } = await prepareWithTwoDirectories();
    const port = Number(new URL(cluster.urls.get("n1") ?? "").port);
    const blocker = createServer((socket) => socket.destroy());
    await new Promise<void>((resolve) => blocker.listen(port, "127.0.0.1", resolve));
    blocker.unref();
    const start = run("start", "--no-repl", "--data-dir", cluster.dataDir);
    assert.equal(await start.exited, { code: 1, signal: null });
    assert.match(start.errors, new RegExp(`^ADDRESS_IN_USE n1 did not start: .*Port ${port} .*\\n$`));
    await new Promise((resolve) => blocker.close(resolve));
  },
);

test.slow("`directory` starts the first directory that does not run in the process of a node", async () => {
  const { cluster, second, run } = await prepareWithTwoDirectories();
  const directory = run("directory");
  const { url, process: name } = await directory.line(listening);
  assert.equal([url, name], [second, "directory2"]);
  await directory.kill("SIGTERM");

  const withoutOthers = await prepare(1, { directories: [{ url: cluster.directoryUrl, node: "n1" }] });
  const failed = withoutOthers.run("directory");
  assert.is((await failed.exited).code, 1);
  assert.match(failed.errors, /^INVALID_ARGUMENT Nodes run all directories of .*--url: ws:.*\n$/);
});

test.slow("a node does not start if the port of the directory in its process is in use", async () => {
  const { cluster, run } = await prepareWithTwoDirectories();
  const first = run("node", "--id", "n1", "--data-dir", cluster.dataDir);
  await first.line(({ type, process: name }) => type === "listening" && name === "n1");
  const second = run("node", "--id", "n1", "--data-dir", path.join(cluster.folder, "other"));
  assert.is((await second.exited).code, 1);
  assert.match(second.errors, /^ADDRESS_IN_USE directory: Port \d+ .*\n$/);
  assert.not(second.lines.some(({ process: name }) => name === "n1"));
});

test.run();
