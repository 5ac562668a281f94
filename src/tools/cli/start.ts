/** `conclave start`: starts a whole cluster on this computer, each node as a process of its own, and a REPL. */

import * as path from "node:path";
import type { Command } from "commander";
import { type Config, readConfig } from "../../config/index.ts";
import { readDataDir } from "../../join/data-dir.ts";
import { DemoLog } from "./demo/events.ts";
import { Remedies } from "./demo/remedies.ts";
import type { DemoSession } from "./demo/session.ts";
import { widthOfStream, wrap, wrapError } from "./output/layout.ts";
import { type LogEntry, logEntry } from "./output/log.ts";
import { DEMO_CONFIG, precompileNode, prepareDataDirs, writeDemoConfig } from "./prepare.ts";
import { TYPED_CLIENT } from "./processes/child.ts";
import { CONFIG_FILE, CONFIG_OPTION, DATA_DIR_OPTION, directoryName } from "./processes/cluster.ts";
import { fail, failWrapped, onStop } from "./processes/command.ts";
import { useCompileCache } from "./processes/compile-cache.ts";
import { LOG_FORMAT_OPTION, LOG_LEVEL_OPTION } from "./processes/server.ts";
import { Supervisor } from "./processes/supervisor.ts";
import { readLines, waitForLines } from "./repl/input.ts";

const loadSession = () => import("./demo/session.ts");

export const define = (command: Command) =>
  command
    .description(
      "Starts a whole cluster on this computer, with a REPL on a terminal, or with one command per line from a " +
        `pipe. Creates ${CONFIG_FILE} if it is missing.`,
    )
    .addOption(CONFIG_OPTION)
    .addOption(DATA_DIR_OPTION)
    .option("--fresh", "delete the data of all nodes first", false)
    .option("--no-repl", "only show logs, and read no commands")
    .addOption(LOG_FORMAT_OPTION)
    .addOption(LOG_LEVEL_OPTION);

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  let session: DemoSession | null = null;
  const write = (text: string): void => {
    if (session?.repl) session.repl.print(text);
    else process.stdout.write(`${text}\n`);
  };
  const show = (text: string): void => write(wrap(text, widthOfStream(process.stdout)));
  const stopping = new AbortController();
  const { signal } = stopping;
  const log = new DemoLog(values);
  const onLog = (entry: LogEntry): void => {
    const line = log.format(remedies.explainEntry(entry), signal.aborted, widthOfStream(process.stdout));
    if (line !== null) write(line);
  };
  const supervisor = new Supervisor(onLog);
  const remedies = new Remedies(clientCommand(values.config), () => supervisor.nodes);
  const failToStart = (error: unknown): never => failWrapped(remedies.explain(error), wrapError);

  const stop = async (): Promise<void> => {
    if (signal.aborted) return;
    stopping.abort();
    onLog(logEntry("cluster", { type: "stopping" }));
    await session?.close();
    await supervisor.stop();
    onLog(logEntry("cluster", { type: "stopped" }));
    process.exit(session?.hasFailed ? 1 : 0);
  };
  onStop(() => void stop().catch(fail));

  const configFile = values.config ?? CONFIG_FILE;
  if (values.config === undefined && (await writeDemoConfig(configFile))) {
    const { nodes } = DEMO_CONFIG;
    process.stderr.write(`Created ${configFile} for a cluster of ${nodes.length} nodes on this computer.\n`);
  }
  const config = await readConfig(configFile).catch(failToStart);
  const dataDir = await readDataDir(values.dataDir, config.nodes[0]?.id ?? "").catch(failToStart);
  const dataDirs = config.nodes.map(({ id }) => path.join(dataDir, id));
  await prepareDataDirs(dataDirs, { clear: values.fresh }).catch(failToStart);
  useCompileCache();
  const precompiled = precompileNode();
  if (precompiled !== null) await Promise.all([precompiled, loadSession()]);
  if (signal.aborted) return;
  const started = startAll(supervisor, config, ["--config", configFile], ["--data-dir", dataDir]);
  if (values.logFormat === "pretty")
    show(`Starting ${supervisor.names.join(", ")}. --log-level debug shows every step.\n`);
  try {
    await started;
  } catch (error) {
    if (signal.aborted) return; // `stop` ends the process.
    if (supervisor.wasInterrupted) return stop();
    await supervisor.stop();
    failToStart(error);
  }
  if (signal.aborted) return;

  const input = values.repl ? findInput() : "none";
  const isJson = values.logFormat === "json" && input !== "repl";
  // A log in JSON has no link to the live page, so only a command needs the client.
  const lines = input !== "pipe" ? null : isJson ? await waitForLines(signal) : readLines(signal);
  if (isJson && lines === null) return;
  // Loads the client only now, while the nodes wait for their election timeouts and leave the processors idle.
  const { openSession } = await loadSession();
  session = await openSession({ config, supervisor, remedies, dataDir, signal });
  const pageUrl = isJson ? null : await session.servePage();
  if (input !== "none") await session.waitForLeader(input);
  if (signal.aborted) return;
  if (pageUrl !== null) show(`\nWatch the cluster in the browser: ${pageUrl}`);
  if (input === "repl") {
    show('The cluster is running. Type "help", or try: put greeting hello\n');
    await session.runRepl();
    return stop();
  }
  if (lines !== null && (await session.runPipe(lines, isJson))) return stop();
  if (isJson || signal.aborted) return;
  const connect = `To connect a client, run this in another terminal: ${remedies.clientCommand}`;
  show(`The cluster runs until you press Ctrl-C. ${connect}`);
}

/** Returns where commands come from. A terminal whose output is redirected gives none, because it shows no REPL. */
function findInput(): "repl" | "pipe" | "none" {
  if (process.stdin.isTTY !== true) return "pipe";
  return process.stdout.isTTY === true ? "repl" : "none";
}

/** Returns the shell command that connects a client to the demo. */
function clientCommand(configFile: string | undefined): string {
  const quoted = configFile !== undefined && /\s/.test(configFile) ? `"${configFile}"` : configFile;
  return quoted === undefined ? TYPED_CLIENT : `${TYPED_CLIENT} --config ${quoted}`;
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
