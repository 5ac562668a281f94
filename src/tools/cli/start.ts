/** `conclave start`: starts a whole cluster on this computer, each node as a process of its own, and a prompt. */

import * as path from "node:path";
import type { Command } from "commander";
import type { Client } from "../../client.ts";
import { type Config, readConfig } from "../../platform/config/index.ts";
import { standardClock } from "../../platform/runtime/clock.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import {
  type ConsoleCommand,
  formatLog,
  type LogEntry,
  logEntry,
  ownIdentity,
  type Repl,
  startRepl,
} from "./console/index.ts";
import type { LocalServer } from "./page/local-server.ts";
import { serveLivePage } from "./page/server.ts";
import { DEMO_CONFIG, prepareDataDirs, writeDemoConfig } from "./prepare.ts";
import { CONFIG_FILE, CONFIG_OPTION, DATA_DIR_OPTION, directoryName } from "./processes/cluster.ts";
import { fail, onStop } from "./processes/command.ts";
import { connectToCluster } from "./processes/connect.ts";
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
  const onLog = (entry: LogEntry): void => {
    if (isStopping && entry.event.type === "quorum-lost") return; // The last node to stop loses the others.
    const line = formatLog(values, entry);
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
  try {
    await startAll(supervisor, config, ["--config", configFile], ["--data-dir", values.dataDir]);
  } catch (error) {
    if (isStopping) return; // `stop` ends the process.
    if (supervisor.wasInterrupted) return stop();
    await supervisor.stop();
    fail(error);
  }
  if (isStopping) return;
  if (values.logFormat === "json" && !hasPrompt) return;
  client = await connectToCluster(config);
  const urls = config.nodes.map(({ url }) => url);
  page = await serveLivePage({ client, urls, supervisor });
  show(`\nWatch the cluster in the browser: ${page.url}`);
  if (!hasPrompt) return;
  await client.cluster.members().catch(() => {}); // The prompt appears after the first election, or without a leader after a while.
  if (isStopping) return;
  show('The cluster is running. Type "help" for a list of commands, or try: put greeting hello\n');
  repl = startRepl({
    context: {
      client,
      identity: ownIdentity(),
      clock: standardClock,
      disk: realEnvironment.disk,
      nodes: config.nodes.map(({ id }) => id),
      isPaused: (name) => supervisor.isPaused(name),
    },
    extraCommands: processCommands(supervisor),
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

/** Commands for experiments with failures. */
function processCommands(supervisor: Supervisor): ConsoleCommand[] {
  const processCommand = (
    name: "kill" | "restart" | "pause" | "resume" | "isolate" | "reconnect",
    help: string,
    done: (process: string) => string,
  ): ConsoleCommand => ({
    name,
    usage: `${name} NODE`,
    help,
    words: [1, 1],
    run: async ({ words: [target = ""] }, { client, print, signal }) => {
      if (target === "leader" && client.leader === null) await client.cluster.members({ signal }); // Waits for a leader.
      const process = target === "leader" ? (client.leader?.id ?? "") : target;
      await supervisor[name](process);
      print(done(process));
      return { process };
    },
  });
  return [
    processCommand(
      "kill",
      'kill a process as a crash would; NODE can also be "leader" or "directory"',
      (name) => `killed ${name}; "restart ${name}" starts it again`,
    ),
    { ...processCommand("restart", "start a killed process again", (name) => `restarted ${name}`), aliases: ["start"] },
    processCommand(
      "pause",
      "stop a process for a while, as an overloaded computer would",
      (name) => `paused ${name}; "resume ${name}" continues it`,
    ),
    processCommand("resume", "continue a paused process", (name) => `resumed ${name}`),
    processCommand(
      "isolate",
      "break the links between a node and all others; clients still reach it",
      (name) => `isolated ${name}; "reconnect ${name}" ends that`,
    ),
    processCommand("reconnect", "connect an isolated node with the others again", (name) => `reconnected ${name}`),
  ];
}
