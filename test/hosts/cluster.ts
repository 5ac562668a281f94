/** Clusters as they run in Kubernetes: a host for each node, names in place of addresses, and a secret. */

import { readFileSync } from "node:fs";
import * as https from "node:https";
import { type Client, createSecret } from "../../src/index.ts";
import { Cluster, type Command, JSON_LOG, type Running, scriptCommand } from "../end-to-end/cluster.ts";
import { Host } from "./hosts.ts";

/** The time that Kubernetes waits between SIGTERM and SIGKILL. */
const GRACE_MS = 30_000;
const PROBE_MS = 200;
const PORT = 7101;

export const urlOf = (name: string): string => `ws://${name}:${PORT}`;

export class HostCluster extends Cluster {
  readonly secret = createSecret();
  readonly #hosts = new Map<string, Host>();

  /** Configures the nodes n1, n2 and so on, and no directory. Starts nothing. */
  constructor(size: number, settings: object = {}) {
    const ids = Array.from({ length: size }, (_, i) => `n${i + 1}`);
    const nodes = ids.map((id) => ({ id, url: urlOf(id), host: "0.0.0.0" }));
    super("", ids.map(urlOf), { directories: [], nodes, ...settings });
  }

  /** Returns the host with a name, which is created if it does not exist. */
  host(name: string): Host {
    const host = this.#hosts.get(name) ?? new Host(name);
    this.#hosts.set(name, host);
    return host;
  }

  /** Runs a program on a host, with the secret of the cluster. */
  runOn(host: Host, command: Command, env: Readonly<Record<string, string>> = {}, cwd?: string): Running {
    return this.own(host.run(command, { CONCLAVE_SECRET: this.secret, ...env }, cwd));
  }

  /** Runs a command of `conclave` on the host of a node. */
  #runCommand(command: string, id: string, args: readonly string[] = []): Running {
    const [runtime, script] = scriptCommand("conclave.ts");
    const options = ["--id", id, "--config", this.configFile, "--data-dir", this.dataDir];
    return this.runOn(this.host(id), [runtime, [...script, command, ...options, ...args]]);
  }

  /** Resolves when the readiness probe of the node succeeds. */
  override async startNode(id: string, args: readonly string[] = []): Promise<Running> {
    const node = this.#runCommand("node", id, [...JSON_LOG, ...args]);
    this.nodes.set(id, node);
    await node.line(({ type }) => type === "listening");
    await untilReady(node, this.host(id).name);
    return node;
  }

  /** Starts these nodes, and resolves when the cluster has a leader. */
  async startNodes(ids = this.ids): Promise<void> {
    await Promise.all(ids.map((id) => this.startNode(id)));
    await (await this.client()).put("started", "", { timeoutMs: 20_000 });
  }

  /** Runs `conclave bootstrap`, so that the first start does not need all nodes. */
  async bootstrap(id: string): Promise<void> {
    const { code } = await this.#runCommand("bootstrap", id).exited;
    if (code !== 0) throw new Error(`the bootstrap of ${id} has failed with exit code ${code}`);
  }

  /** Stops a node as Kubernetes does. @returns its exit code; null if it was killed */
  async terminate(id: string): Promise<number | null> {
    const timer = setTimeout(() => this.kill(id), GRACE_MS);
    return signal(this.node(id), "SIGTERM").finally(() => clearTimeout(timer));
  }

  /** Ends a node as a power failure does. */
  async kill(id: string): Promise<void> {
    await signal(this.node(id), "SIGKILL");
  }

  /** Connects to the first nodes of the cluster, with the default options of users. */
  override client(): Promise<Client> {
    return this.connect({ nodes: [...this.urls.values()], secret: this.secret });
  }
}

/** Returns the last descendant of a process. */
function programIn(pid: number): number {
  const [child] = readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").split(" ");
  return child ? programIn(Number(child)) : pid;
}

/**
 * Sends a signal to the program on a host, and returns its exit code. The process that the test has started is an
 * ancestor of the program, and ignores signals.
 */
export async function signal(running: Running, name: NodeJS.Signals): Promise<number | null> {
  if (!running.isOver) process.kill(programIn(running.pid), name);
  return (await running.exited).code;
}

/** Waits until the readiness probe of a program succeeds. */
export async function untilReady(running: Running, host: string): Promise<void> {
  while (!(await isReady(host))) {
    if (running.isOver) throw new Error(`the program has ended before it was ready:\n${running.errors}`);
    await new Promise((resolve) => setTimeout(resolve, PROBE_MS));
  }
}

/** Makes the request of a readiness probe, which does not check the certificate. */
function isReady(name: string): Promise<boolean> {
  return new Promise((resolve) => {
    const request = https.get(
      `https://${name}:${PORT}/readyz`,
      { rejectUnauthorized: false, agent: false },
      (response) => {
        response.resume();
        resolve(response.statusCode === 200);
      },
    );
    request.once("error", () => resolve(false));
  });
}
