/** The programs in `scripts/`, as users run them. */

// @heavy @long

import { once } from "node:events";
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { NO_SIGNALS } from "../support/platform.ts";
import { suite } from "../support/suite.ts";
import {
  Cluster,
  JSON_LOG,
  LONG_TIMEOUTS,
  type LogLine,
  leaderOf,
  Running,
  scriptCommand,
  withCluster,
} from "./cluster.ts";

const test = suite("end-to-end: scripts");

const isNode = !("Deno" in globalThis) && !("Bun" in globalThis);
// The slow tests take minutes, so Deno and Bun run only the quick ones.
if (!isNode) Object.assign(test, { slow: () => {}, full: () => {} });

/** Returns false also for a zombie: a process that has ended, but was not reaped yet. */
const isAlive = (pid: number): boolean => {
  try {
    process.kill(pid, 0);
    return !existsSync(`/proc/${pid}/stat`) || !readFileSync(`/proc/${pid}/stat`, "utf8").includes(") Z ");
  } catch {
    return false;
  }
};

const elected = ({ type }: LogLine): boolean => type === "leader-elected";

/** The processes of all tests. They are stopped at the end, even if a test fails. */
const started: { readonly cluster: Cluster; readonly launcher: Running }[] = [];

test.after(async () => {
  for (const { cluster, launcher } of started) {
    await launcher.kill("SIGTERM");
    await cluster.stop();
  }
});

/** Runs `start-cluster`. */
async function launch(nodes: number, args: readonly string[] = []) {
  const cluster = await Cluster.prepare(nodes);
  const [runtime, script] = scriptCommand("start-cluster.ts");
  const all = [...script, "--config", cluster.configFile, "--data-dir", cluster.dataDir, ...JSON_LOG, ...args];
  const launcher = new Running(runtime, all);
  started.push({ cluster, launcher });
  return { cluster, launcher };
}

/** Returns the process ids of the children, which the log contains. */
const childrenOf = (launcher: Running): number[] =>
  launcher.lines.flatMap(({ type, pid }) => (type === "child-started" && typeof pid === "number" ? [pid] : []));

/** Polls until a process has ended: only its parent gets an event. */
async function untilEnded(pid: number): Promise<void> {
  while (isAlive(pid)) await new Promise((resolve) => setTimeout(resolve, 20));
}

/** The log as a user sees it. */
const PRETTY_LOG = ["--log-format", "pretty", "--log-level", "info"];

/** Returns the output without the log. */
const resultsOf = ({ output }: Running): string => output.replace(/^\d\d:.*\n/gm, "");

test.skipIf(NO_SIGNALS)("start-cluster elects a leader, runs piped commands, and SIGTERM stops it all", async () => {
  const { launcher } = await launch(4);
  launcher.child.stdin?.end("put a 1\nkill leader\nleader\nget a");
  await launcher.line(({ key }) => key === "a");
  const [put, killed, leader, got] = launcher.lines.filter(({ time }) => time === undefined);
  assert.is(put?.["revision"], 1);
  assert.is(killed?.process, launcher.lines.find(elected)?.process);
  assert.match(String(leader?.["id"]), /^n\d$/);
  assert.is.not(leader?.["id"], killed?.process);
  assert.equal(got, { key: "a", value: 1, revision: 1 });
  const children = childrenOf(launcher);
  assert.is(children.length, 5);
  await launcher.kill("SIGTERM");
  assert.equal(await launcher.exited, { code: 0, signal: null });
  assert.equal(children.filter(isAlive), []);
  assert.ok(launcher.lines.some(({ type, process: name }) => type === "stopped" && name === "cluster"));
});

test.slow("start-cluster runs piped commands until `quit`, and exits with 1 if one of them has failed", async () => {
  const { launcher } = await launch(4, PRETTY_LOG);
  const lines = ["put a 1", "kill leader", "kill leader", "bogus", "restart", "get a", "quit", "put a 2"];
  launcher.child.stdin?.write(`${lines.join("\r\n")}\r\n`);
  assert.equal(await launcher.exited, { code: 1, signal: null });
  assert.match(resultsOf(launcher), /\nok, revision 1\nkilled n.*\nkilled n.*\nrestarted n\d, n\d\n1\n$/);
  assert.match(launcher.errors, /^INVALID_ARGUMENT Line 4: Unknown command "bogus".*\n$/);
});

test.slow("start-cluster keeps running after the end of its input, and says how to connect a client", async () => {
  const { cluster, launcher } = await launch(1, PRETTY_LOG);
  launcher.child.stdin?.write("put a 1\n");
  await launcher.text(/ok, revision 1/);
  launcher.child.stdin?.end("incr n\n".repeat(1_200));
  await launcher.text(/^1200\n.*node scripts\/client\.ts --config .*cluster\.config\.json/ms);
  assert.is((await (await cluster.client()).get("a"))?.value, 1);
  await launcher.kill("SIGTERM");
  assert.equal([await launcher.exited, launcher.errors], [{ code: 0, signal: null }, ""]);
});

test.slow("Ctrl-C stops start-cluster during a piped `watch`, and no further command runs", async () => {
  const { launcher } = await launch(1, PRETTY_LOG);
  launcher.child.stdin?.end("put a 1\nwatch --from 1\nbogus\n");
  await launcher.text(/ok, revision 1\n.*^put a/ms);
  await launcher.kill("SIGINT");
  assert.equal([await launcher.exited, launcher.errors], [{ code: 0, signal: null }, ""]);
});

test.slow("a closed output ends a piped `watch`, and the remaining commands run", async () => {
  await withCluster(1, async (cluster) => {
    const client = cluster.run("client.ts", []);
    client.closeOutput();
    client.child.stdin?.end("put a 1\nwatch --from 1\nleader --watch\nput a 2\n");
    assert.equal(await once(client.child, "exit"), [0, null]);
    assert.is((await (await cluster.client()).get("a"))?.value, 2);
  });
});

test.slow("if start-cluster is killed, its children end within two seconds", async () => {
  const { launcher } = await launch(3);
  await launcher.line(elected);
  const children = childrenOf(launcher);
  const killed = performance.now();
  await launcher.kill("SIGKILL");
  await Promise.all(children.map(untilEnded));
  const tookMs = performance.now() - killed;
  assert.ok(tookMs < 2_000, `it took ${tookMs} ms`);
});

test.slow("SIGTERM stops start-cluster while its processes are still starting", async () => {
  const { launcher } = await launch(3);
  await launcher.line(({ type }) => type === "child-started");
  await launcher.kill("SIGTERM");
  assert.equal(await launcher.exited, { code: 0, signal: null }, launcher.errors);
  assert.is(launcher.errors, "");
  assert.equal(childrenOf(launcher).filter(isAlive), []);
  assert.is(launcher.lines.at(-1)?.type, "stopped");
  assert.equal(
    launcher.lines.filter(({ type, expected }) => type === "child-exited" && expected !== true),
    [],
    "no process ended unexpectedly",
  );
});

test.slow("start-cluster stops all processes if Ctrl-C reaches one of its children first", async () => {
  const { launcher } = await launch(3);
  const { pid } = await launcher.line(({ type }) => type === "child-started");
  process.kill(Number(pid), "SIGINT");
  assert.equal(await launcher.exited, { code: 0, signal: null }, launcher.errors);
  assert.is(launcher.errors, "");
  assert.equal(childrenOf(launcher).filter(isAlive), []);
  assert.is(launcher.lines.at(-1)?.type, "stopped");
});

test.slow("start-cluster reports a child that ends unexpectedly, and does not restart it", async () => {
  const { launcher } = await launch(3);
  await launcher.line(elected);
  const { pid } = await launcher.line(({ type, child }) => type === "child-started" && child === "n2");
  process.kill(Number(pid), "SIGKILL");
  const report = await launcher.line(({ type, child }) => type === "child-exited" && child === "n2");
  assert.is(report["expected"], false);
  assert.is(report["signal"], "SIGKILL");
  assert.is(launcher.lines.filter(({ type, child }) => type === "child-started" && child === "n2").length, 1);
  await launcher.kill("SIGTERM");
});

test.slow("start-cluster keeps the data of the previous run, unless it is started with --fresh", async () => {
  const { cluster, launcher: first } = await launch(1);
  await first.line(elected);
  await (await cluster.client()).put("kept", "yes");
  await first.kill("SIGTERM");

  const restart = async (args: readonly string[], value: string | undefined): Promise<void> => {
    const run = cluster.run("start-cluster.ts", ["--data-dir", cluster.dataDir, ...JSON_LOG, ...args]);
    started.push({ cluster, launcher: run });
    await run.line(elected);
    const client = await cluster.client();
    assert.is((await client.get("kept"))?.value, value);
    await run.kill("SIGTERM");
  };
  await restart([], "yes");
  await restart(["--fresh"], undefined);
});

for (const args of [[], ["--fresh"]]) {
  const addTest = args.includes("--fresh") ? test.slow : test.full;
  addTest(
    `start-cluster ${args.join(" ")} fails with one line if another cluster uses the data, and changes nothing`,
    async () => {
      const { cluster, launcher } = await launch(3);
      await launcher.line(elected);
      const client = await cluster.client();
      await client.put("kept", "yes");
      // The data of n1 is not locked now, but still belongs to the running cluster.
      const { pid } = await launcher.line(({ type, child }) => type === "child-started" && child === "n1");
      process.kill(Number(pid), "SIGKILL");
      await launcher.line(({ type, child }) => type === "child-exited" && child === "n1");
      const before = filesIn(cluster.dataDir);

      const second = cluster.run("start-cluster.ts", ["--data-dir", cluster.dataDir, ...JSON_LOG, ...args]);
      started.push({ cluster, launcher: second });
      assert.is((await second.exited).code, 1);
      assert.match(second.errors, /^DATA_LOCKED .*\n$/);
      assert.equal(second.lines, [], "no process was started");
      assert.equal(filesIn(cluster.dataDir), before);
      assert.is((await client.get("kept"))?.value, "yes");
      await launcher.kill("SIGTERM");
    },
  );
}

/** Returns the names of all data files, except locks and the files that the running n2 and n3 create at any time. */
const filesIn = (folder: string): string[] =>
  readdirSync(folder, { recursive: true, encoding: "utf8" })
    .filter((file) => !/^(lock|observed)|\.new$/.test(path.basename(file)) && !/^n[23].snapshot-/.test(file))
    .sort();

async function runToEnd(script: string, args: readonly string[], input = ""): Promise<Running> {
  const [command, rest] = scriptCommand(script);
  const running = new Running(command, [...rest, ...args]);
  running.child.stdin?.end(input);
  await running.exited;
  return running;
}

test.slow("each script reports a mistake in the configuration on one line, and exits with 1", async () => {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
  const file = path.join(folder, "c.json");
  writeFileSync(file, '{"cluster":"x","directories":[{"url":"ws://127.0.0.1:1"}],"nodes":[],"nodez":[]}');
  for (const script of ["start-cluster.ts", "start-node.ts", "start-directory.ts", "client.ts"]) {
    const { errors, exited } = await runToEnd(script, ["--config", file]);
    assert.is((await exited).code, 1, script);
    assert.match(errors, /^CONFIG_INVALID .*c\.json: line 1: \S+: .*\n$/, script);
  }
  const missing = await runToEnd("start-cluster.ts", ["--config", path.join(folder, "none.json")]);
  assert.match(missing.errors, /^CONFIG_INVALID .*none\.json: there is no such file.*\n$/);
  const relative = await runToEnd("start-cluster.ts", ["--config", "none.json"]);
  assert.ok(relative.errors.startsWith(`CONFIG_INVALID ${path.resolve("none.json")}: there is`), relative.errors);
  const aFolder = await runToEnd("start-cluster.ts", ["--config", folder]);
  assert.is(aFolder.errors, `CONFIG_INVALID ${folder}: this is a folder: name the file in it with --config\n`);
  rmSync(folder, { recursive: true });
});

test("start-node reports an unusable data directory on one line, and exits with 1", async () => {
  const cluster = await Cluster.prepare(1);
  const args = ["--config", cluster.configFile, "--id", "n1", "--data-dir", cluster.configFile];
  const { errors, exited } = await runToEnd("start-node.ts", args);
  assert.is((await exited).code, 1);
  assert.match(errors, /^DISK_FAILED The data directory .* can't be used: E[A-Z]+[^\n]*\n$/);
  await cluster.stop();
});

test.slow("each script reports an unknown option on one line, and exits with 1", async () => {
  for (const script of ["start-cluster.ts", "start-node.ts", "start-directory.ts", "client.ts"]) {
    const { errors, exited } = await runToEnd(script, ["--bogus"]);
    assert.is((await exited).code, 1, script);
    assert.match(errors, /^INVALID_ARGUMENT .*--bogus.*--help.*\n$/, script);
  }
});

test.slow("start-node reports a port in use on one line, with the port and the node", async () => {
  await withCluster(1, async (cluster) => {
    const port = new URL(cluster.urls.get("n1") ?? "").port;
    const other = path.join(cluster.folder, "other");
    const args = ["--config", cluster.configFile, "--id", "n1", "--data-dir", other];
    const { errors, exited } = await runToEnd("start-node.ts", args);
    assert.is((await exited).code, 1);
    assert.match(errors, new RegExp(`^ADDRESS_IN_USE n1: Port ${port} .*\\n$`));
  });
});

test.slow("start-node fails if another process uses the data directory, and names the id of this process", async () => {
  await withCluster(1, async (cluster) => {
    const args = ["--config", cluster.configFile, "--id", "n1", "--data-dir", cluster.dataDir];
    const { errors, exited } = await runToEnd("start-node.ts", args);
    assert.is((await exited).code, 1);
    assert.match(errors, /^DATA_LOCKED .*\n$/);
    assert.match(errors, String(cluster.node("n1").pid));
  });
});

test.slow("client.ts runs a command from its arguments, or one per line from a pipe", async () => {
  await withCluster(3, async (cluster) => {
    const client = (args: readonly string[], input?: string): Promise<Running> =>
      runToEnd("client.ts", ["--config", cluster.configFile, ...args], input);
    assert.match((await client(["put", "greeting", "hello world"])).output, "ok, revision 1");
    assert.match((await client(["get", "greeting"])).output, "hello world\n");

    const json = await client(["--json", "get", "greeting"]);
    assert.equal(JSON.parse(json.output), { key: "greeting", value: "hello world", revision: 1 });

    const wrong = await client(["incr", "greeting"]);
    assert.is((await wrong.exited).code, 1);
    assert.match(wrong.errors, /^NOT_A_NUMBER /);

    const piped = await client([], 'put a "1 2"\nincr n 5\nincr n x\nput a "1\nget a\nlist\n');
    assert.is((await piped.exited).code, 1, "one of the lines has failed");
    assert.match(piped.output, /ok, revision 2\n5\n1 2\n/);
    assert.match(
      piped.errors,
      /^INVALID_ARGUMENT Line 3: BY has to be an integer, not "x"\.\nINVALID_ARGUMENT Line 4: The quote " is not closed.*\n$/,
    );

    const leader = await client(["--json", "leader"]);
    assert.ok(cluster.ids.includes(JSON.parse(leader.output).id));
    assert.is(JSON.parse((await client(["--json", "status"])).output).length, 3);
    assert.match((await client(["bench", "200"])).output, /^200 puts, \d+ per second/);
  });
});

test.slow("`client.ts --json watch` prints one change per line, until Ctrl-C", async () => {
  await withCluster(1, async (cluster) => {
    const writer = await cluster.client();
    await writer.put("a", "1");
    const watching = cluster.run("client.ts", ["--json", "watch", "a", "--from", "1"]);
    await watching.text(/revision/);
    await writer.delete("a");
    await watching.text(/delete/);
    await watching.kill("SIGINT");
    assert.equal(await watching.exited, { code: 130, signal: null });
    assert.is(
      watching.output,
      '{"type":"put","key":"a","value":"1","revision":1}\n{"type":"delete","key":"a","revision":2}\n',
    );
  });
});

for (const [signal, exitCode] of [
  ["SIGINT", 130],
  ["SIGTERM", 143],
] as const) {
  test.slow(`${signal} ends client.ts even if its pipe contains more commands`, async () => {
    await withCluster(1, async (cluster) => {
      const client = cluster.run("client.ts", []);
      client.child.stdin?.write(`put a 1\nleader --watch\n${"put a 2\n".repeat(1_000)}`);
      await client.text(/ok, revision 1\n.*leader: n1/s);
      await client.kill(signal);
      assert.equal(await client.exited, { code: exitCode, signal: null });
      assert.is(client.errors, "");
      assert.is((await (await cluster.client()).get("a"))?.value, 1, "no further command ran");
    });
  });

  test.slow(`${signal} ends client.ts while it waits for the next line of a pipe`, async () => {
    await withCluster(1, async (cluster) => {
      const client = cluster.run("client.ts", []);
      client.child.stdin?.write("put a 1\n");
      await client.text(/ok, revision 1\n/);
      await client.kill(signal);
      assert.equal(await client.exited, { code: exitCode, signal: null });
    });
  });
}

test.slow("a follower that receives SIGTERM stops without causing an election", async () => {
  await withCluster(
    3,
    async (cluster) => {
      const client = await cluster.client();
      await client.put("k", "1");
      const leader = await leaderOf(client);
      const follower = cluster.ids.find((id) => id !== leader) ?? "";
      await cluster.node(follower).kill("SIGTERM");
      await client.put("k", "2");
      assert.is(client.leader?.id, leader);
    },
    LONG_TIMEOUTS,
  );
});

test.run();
