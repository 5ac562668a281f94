/** A cluster whose nodes are embedded in test programs, and programs that are its clients. Each runs as a process. */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { freePorts } from "../../scripts/bench/ports.ts";
import { type Client, type ConnectOptions, connect } from "../../src/client.ts";
import type { NodeStatus } from "../../src/transport/protocol/node.ts";
import { command, type LogLine, MAX_START_MS, POLL_MS, Running } from "./cluster.ts";
import type { MemberSettings } from "./programs/member.ts";

/** A process that runs one of the programs in `programs/`. */
export class Program extends Running {
  readonly name: string;
  #calls = 0;

  constructor(name: string, file: string, settings: object, env: Readonly<Record<string, string>> = {}) {
    const [runtime, args] = command(path.resolve(import.meta.dirname, "programs", file));
    super(runtime, [...args, JSON.stringify(settings)], env);
    this.name = name;
    this.child.stdin?.on("error", () => {}); // The program may have ended.
  }

  /** Calls a function of the program. @throws Error if the function fails, or if the program ends */
  async call<T = unknown>(name: string, args: unknown = null): Promise<T> {
    const call = ++this.#calls;
    const from = this.lines.length;
    this.child.stdin?.write(`${JSON.stringify({ call, name, args })}\n`);
    const { value, error } = await this.line((line) => line.type === "result" && line["call"] === call, from);
    if (error !== undefined) throw new Error(`${this.name}: ${name}: ${error}`);
    return value as T;
  }

  /** Waits for the first event of this type, from the line `from` on. */
  event(type: string, from = 0): Promise<LogLine> {
    return this.line((line) => line.type === type, from);
  }

  /** Calls the listener for each event as soon as it arrives. */
  onEvent(listener: (event: LogLine) => void): void {
    if (this.child.stdout === null) throw new Error("no pipe");
    createInterface({ input: this.child.stdout }).on("line", (text) => listener(JSON.parse(text)));
  }

  /** Returns the events of this type so far. */
  events(type: string): LogLine[] {
    return this.lines.filter((line) => line.type === type);
  }
}

/** Starts programs that share a configuration and a data folder. */
export class EmbeddedCluster {
  readonly folder = mkdtempSync(path.join(os.tmpdir(), "conclave-embedded-"));
  readonly urls: ReadonlyMap<string, string>;
  readonly #config: object;
  readonly #programs = new Set<Program>();
  readonly #clients: Client[] = [];

  private constructor([directoryPort, ...ports]: readonly number[], settings: object) {
    this.urls = new Map(ports.map((port, i) => [`n${i + 1}`, `ws://127.0.0.1:${port}`]));
    const nodes = [...this.urls].map(([id, url]) => ({ id, url }));
    // This directory does not run: the cluster works without it.
    const directories = [{ url: `ws://127.0.0.1:${directoryPort}` }];
    this.#config = { cluster: "embedded", directories, nodes, ...settings };
  }

  /** Reserves ports, but starts nothing. @param settings further settings of the configuration */
  static async prepare(nodes: number, settings: object = {}): Promise<EmbeddedCluster> {
    return new EmbeddedCluster(await freePorts(nodes + 1), settings);
  }

  startProgram(name: string, file: string, settings: object, env: Readonly<Record<string, string>> = {}): Program {
    const program = new Program(name, file, settings, env);
    this.#programs.add(program);
    return program;
  }

  /** Starts a program with a node. Resolves when the node runs, or when the program has ended. */
  async #startMember(id: string, hasLedger: boolean): Promise<Program> {
    const settings: MemberSettings = { id, config: this.#config, dataDir: this.folder, hasLedger };
    const program = this.startProgram(id, "member.ts", settings);
    await Promise.race([program.event("ready"), program.exited]);
    return program;
  }

  /** Resolves when all nodes are admitted. Until then, a new cluster needs every one of them. */
  async startMembers({ hasLedger = false } = {}): Promise<Program[]> {
    const members = await Promise.all([...this.urls.keys()].map((id) => this.#startMember(id, hasLedger)));
    for (const member of members)
      while ((await member.call<NodeStatus>("status")).role === "joining") await sleep(POLL_MS);
    return members;
  }

  async client(options: Partial<ConnectOptions> = {}): Promise<Client> {
    const client = await connect({ nodes: [...this.urls.values()], timeoutMs: MAX_START_MS, ...options });
    this.#clients.push(client);
    return client;
  }

  /** Kills all programs, and removes the data. */
  async stop(): Promise<void> {
    await Promise.all([...this.#programs].map((program) => program.kill("SIGKILL")));
    await Promise.all(this.#clients.map((client) => client.close()));
    rmSync(this.folder, { recursive: true, force: true });
  }
}

/** Runs a test with an embedded cluster, and stops all of its programs afterwards. */
export async function withEmbeddedCluster(
  nodes: number,
  body: (cluster: EmbeddedCluster) => Promise<void>,
  settings: object = {},
): Promise<void> {
  const cluster = await EmbeddedCluster.prepare(nodes, settings);
  try {
    await body(cluster);
  } finally {
    await cluster.stop();
  }
}

/** Waits until all members have applied the current log. Returns the entries of each one's ledger. */
export async function entriesOf<T>(members: readonly Program[]): Promise<T[][]> {
  const status = (member: Program): Promise<NodeStatus> => member.call("status");
  const endIndex = Math.max(...(await Promise.all(members.map(status))).map(({ lastIndex }) => lastIndex));
  for (const member of members) while ((await status(member)).appliedIndex < endIndex) await sleep(POLL_MS);
  return Promise.all(members.map((member) => member.call<T[]>("entries")));
}
