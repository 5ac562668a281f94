/** `conclave start`: starts a whole cluster on this computer, each node as a process of its own, and a prompt. */

import * as path from "node:path";
import type { Command } from "commander";
import type { Client } from "../../client.ts";
import { type Config, readConfig } from "../../platform/config/index.ts";
import { standardClock } from "../../platform/runtime/clock.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import { type LogEntry, logEntry, type Repl, startRepl } from "./console/index.ts";
import { failureCommands } from "./demo/commands.ts";
import { DemoLog } from "./demo/events.ts";
import { logsCommand } from "./demo/logs.ts";
import type { LocalServer } from "./page/local-server.ts";
import { DEMO_CONFIG, prepareDataDirs, writeDemoConfig } from "./prepare.ts";
import { CONFIG_FILE, CONFIG_OPTION, DATA_DIR_OPTION, directoryName } from "./processes/cluster.ts";
import { fail, onStop } from "./processes/command.ts";
import { LOG_FORMAT_OPTION, LOG_LEVEL_OPTION } from "./processes/server.ts";
import { Supervisor } from "./processes/supervisor.ts";

export const define = (command: Command) =>
  command
    .description(`Starts a whole cluster on this computer, with a prompt. Creates ${CONFIG_FILE} if it is missing.`)
    .addOption(CONFIG_OPTION)
    .addOption(DATA_DIR_OPTION)
    .option("--fresh", "delete the data of all nodes first", false)
    .option("--no-prompt", "only show logs, also on a terminal")
    .addOption(LOG_FORMAT_OPTION)
    .addOption(LOG_LEVEL_OPTION);

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const hasPrompt = process.stdin.isTTY === true && process.stdout.isTTY === true && values.prompt;
  let repl: Repl | null = null;
  let client: Client | null = null;
  let page: LocalServer | null = null;
  const show = (text: string): void => {
    if (repl !== null) repl.print(text);
    else process.stdout.write(`${text}\n`);
  };
  let isStopping = false;
  const log = new DemoLog(values);
  const onLog = (entry: LogEntry): void => {
    const line = log.format(entry, isStopping);
    if (line !== null) show(line);
  };
  const supervisor = new Supervisor(onLog);

  const stop = async (): Promise<void> => {
    if (isStopping) return;
    isStopping = true;
    onLog(logEntry("cluster", { type: "stopping" }));
    repl?.close();
    await page?.close();
    await client?.close();
    await supervisor.stop();
    onLog(logEntry("cluster", { type: "stopped" }));
    process.exit(0);
  };
  onStop(() => void stop().catch(fail));

  const configFile = values.config ?? CONFIG_FILE;
  if (values.config === undefined && (await writeDemoConfig(configFile))) {
    const { nodes } = DEMO_CONFIG;
    process.stderr.write(`Created ${configFile} for a cluster of ${nodes.length} nodes on this computer.\n`);
  }
  const config = await readConfig(configFile);
  const dataDirs = config.nodes.map(({ id }) => path.join(values.dataDir, id));
  await prepareDataDirs(dataDirs, { clear: values.fresh });
  if (isStopping) return;
  const started = startAll(supervisor, config, ["--config", configFile], ["--data-dir", values.dataDir]);
  if (values.logFormat === "pretty")
    show(`Starting ${supervisor.names.join(", ")}. --log-level debug shows every step.\n`);
  // The client and the page are loaded while the nodes start, because the first election does not need them.
  const loading = Promise.all([import("./processes/connect.ts"), import("./page/server.ts")]);
  try {
    await started;
  } catch (error) {
    if (isStopping) return; // `stop` ends the process.
    if (supervisor.wasInterrupted) return stop();
    await supervisor.stop();
    fail(error);
  }
  if (isStopping) return;
  if (values.logFormat === "json" && !hasPrompt) return;
  const [{ connectToCluster }, { serveLivePage }] = await loading;
  client = await connectToCluster(config);
  const urls = config.nodes.map(({ url }) => url);
  page = await serveLivePage({ client, urls, supervisor });
  // The prompt appears after the first election. Without a leader, it appears when this call times out.
  if (hasPrompt) await client.cluster.members().catch(() => {});
  if (isStopping) return;
  show(`\nWatch the cluster in the browser: ${page.url}`);
  if (!hasPrompt) return;
  show('The cluster is running. Type "help" for a list of commands, or try: put greeting hello\n');
  repl = startRepl({
    context: {
      client,
      clock: standardClock,
      disk: realEnvironment.disk,
      nodes: config.nodes.map(({ id }) => id),
      isPaused: (name) => supervisor.isPaused(name),
    },
    extraCommands: [...failureCommands(supervisor), logsCommand(values.dataDir)],
    processes: [...supervisor.names, "leader"],
  });
  await repl.closed;
  repl = null;
  await stop();
}

/** Starts all nodes, and the directories that are not part of a node's process. @throws ConclaveError */
async function startAll(
  supervisor: Supervisor,
  config: Config,
  configArgs: readonly string[],
  dataArgs: readonly string[],
): Promise<void> {
  const directories = config.directories
    .filter(({ node }) => node === undefined)
    .map(({ url }) => supervisor.start(directoryName(config, url), "directory", [...configArgs, "--url", url]));
  const nodes = config.nodes.map(({ id }) => supervisor.start(id, "node", [...configArgs, ...dataArgs, "--id", id]));
  const results = await Promise.allSettled([...directories, ...nodes]);
  for (const result of results) if (result.status === "rejected") throw result.reason;
}
