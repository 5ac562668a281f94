/** Clusters as they run in Kubernetes: a host for each node, names in place of addresses, and a secret. */

import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import * as https from "node:https";
import * as os from "node:os";
import * as path from "node:path";
import { type Client, connect, createSecret } from "../../src/index.ts";
import { JSON_LOG, type Running, SHORT_TIMEOUTS, scriptCommand } from "../end-to-end/cluster.ts";
import { Host } from "./hosts.ts";

/** The time that Kubernetes waits between SIGTERM and SIGKILL. */
const GRACE_MS = 30_000;
const PROBE_MS = 200;
const PORT = 7101;

export const urlOf = (name: string): string => `ws://${name}:${PORT}`;

export class HostCluster {
  readonly ids: readonly string[];
  readonly nodes = new Map<string, Running>();
  readonly #hosts = new Map<string, Host>();
  readonly #folder = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
  readonly #configFile = path.join(this.#folder, "cluster.config.json");
  readonly #secret = createSecret();
  readonly #clients: Client[] = [];

  /** Configures the nodes n1, n2 and so on, but starts nothing. */
  constructor(size: number, settings: object = SHORT_TIMEOUTS) {
    this.ids = Array.from({ length: size }, (_, i) => `n${i + 1}`);
    const nodes = this.ids.map((id) => ({ id, url: urlOf(id), host: "0.0.0.0" }));
    writeFileSync(this.#configFile, JSON.stringify({ cluster: "test", nodes, ...settings }));
  }

  /** Returns the host of a node, which is created if it does not exist. */
  host(id: string): Host {
    const host = this.#hosts.get(id) ?? new Host(id);
    this.#hosts.set(id, host);
    return host;
  }

  node(id: string): Running {
    const node = this.nodes.get(id);
    if (node === undefined) throw new Error(`${id} was not started`);
    return node;
  }

  /** Starts a node, and resolves when its readiness probe succeeds. */
  async start(id: string, args: readonly string[] = []): Promise<Running> {
    const host = this.host(id);
    const node = this.#run("node", id, [...JSON_LOG, ...args]);
    this.nodes.set(id, node);
    await node.line(({ type }) => type === "listening");
    while (!(await isReady(host.name))) await new Promise((resolve) => setTimeout(resolve, PROBE_MS));
    return node;
  }

  /** Runs `conclave bootstrap`, so that the first start does not need all nodes. */
  async bootstrap(id: string): Promise<void> {
    const { code } = await this.#run("bootstrap", id).exited;
    if (code !== 0) throw new Error(`the bootstrap of ${id} has failed with exit code ${code}`);
  }

  /** Runs a command of `conclave` on the host of a node. */
  #run(command: string, id: string, args: readonly string[] = []): Running {
    const [runtime, script] = scriptCommand("conclave.ts");
    const options = ["--id", id, "--config", this.#configFile, "--data-dir", path.join(this.#folder, "data")];
    return this.host(id).run([runtime, [...script, command, ...options, ...args]], { CONCLAVE_SECRET: this.#secret });
  }

  /** Stops a node as Kubernetes does. @returns its exit code; null if it was killed */
  async stop(id: string): Promise<number | null> {
    const node = this.node(id);
    signal(node, "SIGTERM");
    const timer = setTimeout(() => signal(node, "SIGKILL"), GRACE_MS);
    const { code } = await node.exited;
    clearTimeout(timer);
    return code;
  }

  /** Ends a node as a power failure does. */
  async kill(id: string): Promise<void> {
    signal(this.node(id), "SIGKILL");
    await this.node(id).exited;
  }

  /** Connects to the first nodes of the cluster, with the default options of users. */
  async client(): Promise<Client> {
    const client = await connect({ nodes: this.ids.map(urlOf), secret: this.#secret });
    this.#clients.push(client);
    return client;
  }

  /** Resolves when the cluster has a leader. */
  async untilLed(): Promise<void> {
    const client = await this.client();
    await client.put("started", "", { timeoutMs: 20_000 });
  }

  /** Closes all clients, and kills all nodes. */
  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()));
    await Promise.all([...this.nodes.values()].map((node) => node.kill("SIGKILL")));
  }
}

/** Sends a signal to the program on a host. The process that the test has started is its parent, and ignores signals. */
function signal({ pid, isOver }: Running, name: NodeJS.Signals): void {
  if (isOver) return;
  const [child] = readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").split(" ");
  process.kill(Number(child), name);
}

/** Makes the request of a readiness probe, which does not check the certificate. */
export function isReady(name: string): Promise<boolean> {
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

/** Runs a test with a cluster whose nodes the test starts. */
export async function withIdleHosts(size: number, body: (cluster: HostCluster) => Promise<void>): Promise<void> {
  const cluster = new HostCluster(size);
  try {
    await body(cluster);
  } finally {
    await cluster.close();
  }
}

/** Runs a test with a cluster that has a leader. */
export const withHosts = (size: number, body: (cluster: HostCluster) => Promise<void>): Promise<void> =>
  withIdleHosts(size, async (cluster) => {
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    await cluster.untilLed();
    await body(cluster);
  });
