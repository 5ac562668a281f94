/** The package and the front page's demo on Node for Windows. */

// @full-tier @node-only

import { cpSync, globSync, readdirSync, readFileSync, renameSync, symlinkSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { Cluster, type LogLine, leaderOf, PROJECT, untilAdmitted, untilMembers } from "../../end-to-end/cluster.ts";
import { CALLS, checkUnderLoad } from "../../end-to-end/recorded-load.ts";
import { createProject } from "../../package/packed.ts";
import { suite } from "../../support/suite.ts";
import { installProject, removeAll } from "../project.ts";
import { NO_WINE, Wine, windowsPath } from "./wine.ts";

const tests = suite("deployments: Windows");
const test = tests.skipIf(NO_WINE).slow;

/** The front page's program, which also counts its starts as the leader. */
const SINGLETON = `
import { join } from "conclave";

const node = await join();
console.log(JSON.stringify({ type: "joined", platform: process.platform }));
await node.client.runSingleton("mailer", async ({ signal }) => {
  console.log(JSON.stringify({ type: "leading", starts: await node.client.counter("starts").add() }));
  await new Promise((resolve) => signal.addEventListener("abort", resolve));
});
`;

let installed: Promise<readonly [Wine, string]> | null = null;
/** @returns Wine, and a project with the package. Its path has a space, as that of many users of Windows */
const install = (): Promise<readonly [Wine, string]> =>
  (installed ??= Promise.all([Wine.install(), installProject("my shop", { files: { "app.js": SINGLETON } })]));

const clusters: Cluster[] = [];
tests.after(async () => {
  for (const cluster of clusters) await cluster.stop();
  (await installed)?.[0].stop();
  removeAll();
});

async function prepare(settings: object = {}): Promise<Cluster> {
  const cluster = await Cluster.prepare(3, settings);
  clusters.push(cluster);
  return cluster;
}

const is =
  (type: string) =>
  (line: LogLine): boolean =>
    line.type === type;

test("a cluster survives kills, catches up from a snapshot, and is restored from a backup", async () => {
  const [wine, project] = await install();
  const main = path.join(project, "node_modules", "conclave", "dist", "cli", "main.js");
  const cluster = await prepare({ directories: [], limits: { maxLogBytes: 32_768 } });
  // As Windows PowerShell writes it.
  writeFileSync(cluster.configFile, `\uFEFF${readFileSync(cluster.configFile, "utf8")}\r\n`, "utf16le");
  const start = (id: string, ...args: string[]) => cluster.startNode(id, args, wine.command(main, "node"));
  await Promise.all(cluster.ids.map((id) => start(id)));
  const client = await cluster.client();
  const untilAllVote = async (): Promise<void> => {
    await untilMembers(client, (members) => members.filter(({ role }) => role === "voter").length === 3);
    await untilAdmitted(cluster);
  };
  await untilAllVote();

  await checkUnderLoad(cluster, async (load) => {
    for (let round = 0; round < 2; round++) {
      const killed = await leaderOf(client);
      await cluster.node(killed).kill("SIGKILL");
      await load.untilSuccesses(CALLS);
      const reports = await client.cluster.status();
      const index = Math.max(...reports.map((report) => ("error" in report ? 0 : report.lastIndex)));
      const others = cluster.ids.filter((id) => id !== killed).map((id) => cluster.node(id));
      const isPast = (line: LogLine): boolean => line.type === "compacted" && Number(line["through"]) > index;
      await Promise.all(others.map((other) => other.line(isPast)));
      await (await start(killed)).line(is("snapshot-installed"));
      await load.untilSuccesses(CALLS);
    }
  });
  assert.not(readdirSync(path.join(cluster.dataDir, "n1")).includes("wal-0000000001.log"), "old segments are deleted");

  const backups = path.join(cluster.folder, "my backups");
  for (const value of ["old", "saved"]) {
    await client.put("key", value);
    const backup = cluster.run(wine.command(main, "backup"), ["--to", windowsPath(backups), "--keep", "1"]);
    assert.is((await backup.exited).code, 0, backup.output + backup.errors);
  }
  const [file = "", ...older] = readdirSync(backups);
  assert.equal(older, []);
  await client.put("key", "lost");

  for (const id of cluster.ids) {
    await cluster.node(id).kill("SIGINT");
    assert.ok(cluster.node(id).lines.some(is("stopped")), `Ctrl-C stops ${id} in order`);
  }
  renameSync(cluster.dataDir, `${cluster.dataDir}.old`);
  await Promise.all(cluster.ids.map((id) => start(id, "--restore", windowsPath(path.join(backups, file)))));
  await untilAllVote();
  assert.is((await client.get("key"))?.value, "saved");
});

test("processes share one node with join(), and one takes over when the other is killed", async () => {
  const [wine, project] = await install();
  const start = () => wine.start(path.join(project, "app.js"));
  let leader = start();
  assert.is((await leader.line(is("joined")))["platform"], "win32");
  for (let starts = 1; starts <= 3; starts++) {
    assert.is((await leader.line(is("leading")))["starts"], starts);
    const next = start();
    await next.line(is("joined"));
    assert.not(next.lines.some(is("leading")));
    await leader.kill("SIGKILL");
    leader = next;
  }
  await leader.kill("SIGKILL");
});

/** Types in the REPL of the demo, which needs a terminal. */
const TYPIST = `
Object.assign(process.stdout, { isTTY: true });
Object.assign(process.stdin, { isTTY: true }).push(
  ["put greeting hello", "pause n1", "kill n1", "restart n1", "get greeting", "quit", ""].join("\\r\\n"),
);
process.argv[1] = process.argv[1].replace("type.cjs", "start-cluster.ts");
import(require("node:url").pathToFileURL(process.argv[1]));
`;

test("the demo runs from a checkout with CRLF, and stops its processes in order", async () => {
  const [wine] = await install();
  const checkout = createProject("my checkout");
  for (const name of ["package.json", "scripts", "src"]) {
    cpSync(path.join(PROJECT, name), path.join(checkout, name), { recursive: true });
  }
  for (const name of globSync("**/*.{ts,mts,mjs,json}", { cwd: checkout })) {
    const file = path.join(checkout, name);
    writeFileSync(file, readFileSync(file, "utf8").replaceAll("\n", "\r\n"));
  }
  symlinkSync(path.join(PROJECT, "node_modules"), path.join(checkout, "node_modules"));
  const typist = path.join(checkout, "scripts", "type.cjs");
  writeFileSync(typist, TYPIST);
  const { configFile } = await prepare();
  const demo = wine.start(typist, ["--config", windowsPath(configFile), "--log-level", "debug"], checkout);
  assert.is((await demo.exited).code, 0, demo.output + demo.errors);
  for (const text of [/Windows can't pause a process/, /killed n1/, /restarted n1/, /Jhello$/m]) {
    assert.match(demo.output, text);
  }
  for (const name of ["n1", "n2", "n3", "directory"]) assert.match(demo.output, new RegExp(`${name} +stopped`));
});

tests.run();
