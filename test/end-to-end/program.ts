/** Test programs that embed a node, or are clients of a cluster. Each runs as a process. */

import * as path from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { NodeStatus } from "../../src/transport/protocol/node.ts";
import { type Cluster, command, type LogLine, POLL_MS, Running } from "./cluster.ts";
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

/** Starts a program with a node for each id. Resolves when all nodes are admitted: until then, the cluster needs all. */
export async function startMembers(cluster: Cluster, { hasLedger = false } = {}): Promise<Program[]> {
  const members = cluster.ids.map((id) => {
    const settings: MemberSettings = { id, config: cluster.configFile, dataDir: cluster.dataDir, hasLedger };
    return cluster.own(new Program(id, "member.ts", settings));
  });
  await Promise.all(members.map((member) => member.event("ready")));
  for (const member of members)
    while ((await member.call<NodeStatus>("status")).role === "joining") await sleep(POLL_MS);
  return members;
}

/** Waits until all members have applied the current log. Returns the entries of each one's ledger. */
export async function entriesOf<T>(members: readonly Program[]): Promise<T[][]> {
  const status = (member: Program): Promise<NodeStatus> => member.call("status");
  const endIndex = Math.max(...(await Promise.all(members.map(status))).map(({ lastIndex }) => lastIndex));
  for (const member of members) while ((await status(member)).appliedIndex < endIndex) await sleep(POLL_MS);
  return Promise.all(members.map((member) => member.call<T[]>("entries")));
}
