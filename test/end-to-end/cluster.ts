/**
 * Clusters of real processes. They run the scripts that users run, on free ports and in a temporary folder. program.ts
 * starts programs in such a cluster, and test/hosts/cluster.ts gives each process a host.
 */

import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { freePorts } from "../../scripts/bench/ports.ts";
import { type Client, type ConnectOptions, connect, type MemberView } from "../../src/client.ts";

export const PROJECT = path.join(import.meta.dirname, "..", "..");
const runtimeArguments = "Deno" in globalThis ? ["run", "--allow-all"] : [];

/** A program and its first arguments. */
export type Command = readonly [program: string, args: readonly string[]];

/** Returns the command that runs a program on the runtime of this test. */
export const command = (file: string, ...args: readonly string[]): Command => [
  process.execPath,
  [...runtimeArguments, file, ...args],
];

/** Returns the command that runs a script of the repository. */
export const scriptCommand = (script: string): Command => command(path.join(PROJECT, "scripts", script));

/** Options for a log with all events, as JSON. */
export const JSON_LOG = ["--log-format", "json", "--log-level", "debug"];

/** A log line as JSON: `process`, `type`, and the event's own fields. */
export type LogLine = Readonly<Record<string, unknown>> & { readonly process: string; readonly type: string };

/** A child process. Tests can wait for its output, of which each line that starts with `{` is an event in JSON. */
export class Running {
  readonly child: ChildProcess;
  readonly lines: LogLine[] = [];
  readonly exited: Promise<{ readonly code: number | null; readonly signal: string | null }>;
  output = "";
  errors = "";
  /** Closes the reading end of the output, as `| head` does. */
  readonly closeOutput: () => void;
  readonly #waiting = new Set<() => void>();
  #over = false;
  #guard: ChildProcess | null = null;

  constructor(command: string, args: readonly string[], env: Readonly<Record<string, string>> = {}, cwd = ".") {
    this.child = spawn(command, args, { cwd, stdio: ["pipe", "pipe", "pipe"], env: { ...process.env, ...env } });
    const { stdout, stderr } = this.child;
    if (stdout === null || stderr === null) throw new Error("no pipes");
    const lines = createInterface({ input: stdout });
    lines.on("line", (line) => {
      this.output += `${line}\n`;
      if (line.startsWith("{")) this.lines.push(JSON.parse(line));
      this.#wake();
    });
    this.closeOutput = () => {
      stdout.destroy();
      lines.close();
    };
    stderr.on("data", (chunk) => {
      this.errors += String(chunk);
    });
    const allLinesRead = new Promise<void>((resolve) => void lines.once("close", resolve));
    this.exited = new Promise((resolve) => {
      this.child.once("close", async (code, signal) => {
        await allLinesRead; // On Deno, the last lines arrive after `close`.
        this.#over = true;
        resolve({ code, signal });
        this.#wake();
      });
    });
  }

  get isOver(): boolean {
    return this.#over;
  }

  get pid(): number {
    return this.child.pid ?? 0;
  }

  /** Waits for the first matching line, from the line `from` on. Fails if the process ends before. */
  line(matches: (line: LogLine) => boolean, from = 0): Promise<LogLine> {
    return this.#until(() => this.lines.slice(from).find(matches));
  }

  /** Waits until the output matches. Fails if the process ends before. */
  async text(matches: RegExp): Promise<void> {
    await this.#until(() => matches.exec(this.output) ?? undefined);
  }

  async #until<T>(find: () => T | undefined): Promise<T> {
    for (;;) {
      const found = find();
      if (found !== undefined) return found;
      if (this.#over) throw new Error(`the process ended without the expected output:\n${this.output}${this.errors}`);
      await new Promise<void>((resolve) => this.#waiting.add(resolve));
    }
  }

  async kill(signal: NodeJS.Signals): Promise<void> {
    this.child.kill(signal);
    await this.exited;
  }

  /** Stops the process with SIGSTOP. If the test is killed before `resume`, a shell kills it: it would stay otherwise. */
  pause(): void {
    const guard = spawn("sh", ["-c", `read -r word || kill -KILL ${this.pid}`], {
      stdio: ["pipe", "ignore", "ignore"],
    });
    this.#guard = guard;
    void this.exited.then(() => this.#endGuard());
    process.kill(this.pid, "SIGSTOP");
  }

  resume(): void {
    process.kill(this.pid, "SIGCONT");
    this.#endGuard();
  }

  #endGuard(): void {
    this.#guard?.stdin?.end("resumed\n");
    this.#guard = null;
  }

  #wake(): void {
    for (const resolve of this.#waiting) resolve();
    this.#waiting.clear();
  }
}

/** The first call waits until all processes have started, which takes seconds on a busy host. */
export const MAX_START_MS = 60_000;

/** The time between two checks of a condition. Without it, the test would take the processors from the nodes. */
export const POLL_MS = 20;

/** Settings for tests that wait for the election timeout in real time. */
const SHORT_TIMEOUTS = { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600 };

/** Settings for tests that an unplanned election would fail: longer than a busy host delays heartbeats. */
export const LONG_TIMEOUTS = { electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 4_000 };

/** Settings that keep the timeouts of the product. */
export const DEFAULT_TIMEOUTS = { electionTimeoutMinMs: undefined, electionTimeoutMaxMs: undefined };

/** A directory and nodes that tests start and kill separately. */
export class Cluster {
  readonly folder = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
  readonly configFile = path.join(this.folder, "cluster.config.json");
  readonly dataDir = path.join(this.folder, "data");
  readonly nodes = new Map<string, Running>();
  readonly ids: readonly string[];
  readonly urls: ReadonlyMap<string, string>;
  readonly directoryUrl: string;
  directory: Running | null = null;
  readonly #processes: Running[] = [];
  readonly #clients: Client[] = [];

  /** @param urls those of the nodes n1, n2 and so on */
  protected constructor(directoryUrl: string, urls: readonly string[], settings: object) {
    this.urls = new Map(urls.map((url, i) => [`n${i + 1}`, url]));
    this.ids = [...this.urls.keys()];
    this.directoryUrl = directoryUrl;
    const nodes = [...this.urls].map(([id, url]) => ({ id, url }));
    const config = {
      cluster: "test",
      directories: [{ url: this.directoryUrl }],
      nodes,
      ...SHORT_TIMEOUTS,
      ...settings,
    };
    writeFileSync(this.configFile, JSON.stringify(config));
  }

  /** Reserves ports and writes the configuration, but starts nothing. */
  static async prepare(nodes: number, settings: object = {}): Promise<Cluster> {
    const [directoryUrl = "", ...urls] = (await freePorts(nodes + 1)).map((port) => `ws://127.0.0.1:${port}`);
    return new Cluster(directoryUrl, urls, settings);
  }

  /** Resolves when all processes listen. */
  static async start(nodes: number, settings: object = {}): Promise<Cluster> {
    const cluster = await Cluster.prepare(nodes, settings);
    await Promise.all([cluster.startDirectory(), ...cluster.ids.map((id) => cluster.startNode(id))]);
    return cluster;
  }

  async startDirectory(): Promise<void> {
    this.directory = this.run("start-directory.ts", [...JSON_LOG]);
    await this.directory.line(({ type }) => type === "listening");
  }

  /** Resolves when the node listens. */
  async startNode(id: string, args: readonly string[] = [], command?: Command): Promise<Running> {
    const node = this.launchNode(id, args, command);
    await node.line(({ type }) => type === "listening");
    return node;
  }

  /** @param command the program, which may be that of another release */
  launchNode(id: string, args: readonly string[], command: Command = scriptCommand("start-node.ts")): Running {
    const node = this.run(command, ["--id", id, "--data-dir", this.dataDir, ...JSON_LOG, ...args]);
    this.nodes.set(id, node);
    return node;
  }

  /** Runs a script, or another command, with this cluster's configuration. */
  run(script: string | Command, args: readonly string[]): Running {
    const [runtime, rest] = typeof script === "string" ? scriptCommand(script) : script;
    return this.own(new Running(runtime, [...rest, "--config", this.configFile, ...args]));
  }

  /** Lets `stop` kill a process. */
  own<T extends Running>(running: T): T {
    this.#processes.push(running);
    return running;
  }

  node(id: string): Running {
    const node = this.nodes.get(id);
    if (node === undefined) throw new Error(`${id} was not started`);
    return node;
  }

  client(options: { readonly timeoutMs?: number } = {}): Promise<Client> {
    const urls = { directories: [this.directoryUrl], nodes: [...this.urls.values()] };
    return this.connect({ ...urls, timeoutMs: MAX_START_MS, ...options });
  }

  /** Returns a client that `stop` closes. */
  async connect(options: ConnectOptions): Promise<Client> {
    const client = await connect(options);
    this.#clients.push(client);
    return client;
  }

  /** Closes all clients, kills all processes, and removes the data. */
  async stop(): Promise<void> {
    for (const client of this.#clients) client.work.giveUp(); // A test can leave a lock or a job behind.
    await Promise.all(this.#clients.map((client) => client.close()));
    const all = [...this.#processes, ...this.nodes.values()];
    await Promise.all(all.map((running) => running.kill("SIGKILL")));
    rmSync(this.folder, { recursive: true, force: true });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

/** Waits for a leader that matches. Returns its id. */
export function leaderOf(client: Client, matches: (id: string) => boolean = () => true): Promise<string> {
  return new Promise((resolve) => {
    const off = client.on("leader", (leader) => {
      if (leader === null || !matches(leader.id)) return;
      queueMicrotask(() => off());
      resolve(leader.id);
    });
  });
}

/** Polls the members until they match. */
export async function untilMembers(
  client: Client,
  matches: (members: readonly MemberView[]) => boolean,
): Promise<readonly MemberView[]> {
  for (;;) {
    const members = await client.cluster.members();
    if (matches(members)) return members;
    await sleep(POLL_MS);
  }
}

/** Waits until all nodes are admitted. Until then, a new cluster needs every one of them. */
export async function untilAdmitted(cluster: Cluster): Promise<void> {
  const client = await cluster.client();
  for (;;) {
    const reports = await client.cluster.status();
    const admitted = reports.filter((report) => !("error" in report) && report.role !== "joining");
    if (admitted.length === cluster.ids.length) return client.close();
    await sleep(POLL_MS);
  }
}

/** Runs a test with a cluster that can lose any minority of its nodes, and stops it afterwards. */
export async function withCluster(
  nodes: number,
  body: (cluster: Cluster) => Promise<void>,
  settings: object = {},
): Promise<void> {
  await using cluster = await Cluster.start(nodes, settings);
  if (nodes > 1) await untilAdmitted(cluster);
  await body(cluster);
}
