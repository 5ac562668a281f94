/** The servers of the chat example, with the options of `join` that the guide to load balancers has for a deployment. */

import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { createSecret } from "../../../src/index.ts";
import { quote, start } from "../../deployments/guide.ts";
import { writeFiles } from "../../deployments/project.ts";
import { command, type LogLine, POLL_MS, PROJECT, type Running } from "../../end-to-end/cluster.ts";
import type { Host } from "../hosts.ts";
import { type Nginx, PORT, PUBLIC_URL, type Site } from "./site.ts";

export interface Deployment {
  /** The beginning of the row in the guide's table. Without a row, the options are those of the guide's program. */
  readonly row?: string;
  readonly layout: "hosts" | "ports" | "workers";
}

export const DISCOVER_NAME = "app.internal";
const DISCOVER = `discover: "${DISCOVER_NAME}:7101"`;
const COMMAND_LINE = "node_modules/conclave/dist/cli/main.js";
export const SLOTS = [0, 1, 2];

/** Makes a server print its status after each change. */
const PRINT_STATUS = `
let printed;
setInterval(() => {
  const proven = Object.values(node.status().health).filter((health) => health === "proven").length;
  const line = JSON.stringify({ type: "status", pid: process.pid, isLeader: node.isLeader, proven });
  if (server.listening && line !== printed) console.log((printed = line));
}, ${POLL_MS}).unref();
`;

/** The primary of `node:cluster`, which starts a worker for each line of its input. */
const PRIMARY = `
import cluster from "node:cluster";
import { createInterface } from "node:readline";

const print = (type, worker, more) => console.log(JSON.stringify({ type, pid: worker.process.pid, ...more }));
cluster.setupPrimary({ exec: "server.mjs" });
cluster.on("exit", (worker, code) => print("exit", worker, { code }));
createInterface({ input: process.stdin }).on("line", () => print("fork", cluster.fork()));
`;

interface ServerProcess {
  readonly pid: number;
  /** The process itself, or the primary of a worker. */
  readonly output: Running;
  /** Resolves with the exit code. */
  readonly exited: Promise<unknown>;
}

export class Servers {
  readonly secret = createSecret();
  readonly #site: Site;
  readonly #deployment: Deployment;
  readonly #folder: string;
  readonly #databaseUrl: string;
  readonly #processes = new Map<number, ServerProcess>();
  readonly #outputs: Running[] = [];
  #primary: Running | undefined;

  /** Copies the chat into a project that has the package at `built`. */
  constructor(site: Site, deployment: Deployment, folder: string, built: string, databaseUrl: string) {
    this.#site = site;
    this.#deployment = deployment;
    this.#folder = folder;
    this.#databaseUrl = databaseUrl;
    cpSync(path.join(PROJECT, "scripts/examples/chat"), folder, { recursive: true });
    mkdirSync(path.join(folder, "node_modules"));
    symlinkSync(built, path.join(folder, "node_modules/conclave"));
    symlinkSync(path.join(PROJECT, "node_modules/valibot"), path.join(folder, "node_modules/valibot"));
    const read = (file: string): string =>
      readFileSync(path.join(folder, file), "utf8")
        .replace("../../../src/index.ts", "conclave")
        .replace("../../../src/client.ts", "conclave/client")
        .replace("../../../dist", "node_modules/conclave/dist");
    const server = read("server.mjs").replace("oneHost: true, dataDir: DATA_DIR", this.#findOptions());
    writeFiles(folder, {
      "server.mjs": `import { postgres } from "conclave/postgres";\n${server}${PRINT_STATUS}`,
      "room.mjs": read("room.mjs"),
      "user.mjs": read("user.mjs"),
      // The users of these tests write as fast as the room responds.
      "limit.mjs": read("limit.mjs").replace(/MAX_CALLS = \d+/, "MAX_CALLS = Infinity"),
      "routes.mjs": read("routes.mjs"),
      "primary.mjs": PRIMARY,
    });
  }

  /** The addresses and ports at which the servers listen. */
  get addresses(): string[] {
    return [...new Set(SLOTS.map((slot) => this.#addressOf(slot)))];
  }

  /** The warnings and errors of all processes so far. */
  get errors(): string {
    return this.#outputs.map(({ errors }) => errors).join("");
  }

  get #areReplicas(): boolean {
    return this.#deployment.row === undefined;
  }

  async startAll(): Promise<void> {
    for (const slot of SLOTS) await this.#launch(slot);
    if (this.#areReplicas) await this.#bootstrap();
    for (const slot of SLOTS) await this.#untilReady(slot);
  }

  /** Replaces the servers one by one, as the guide says. A new replica has no data. */
  async deploy(afterEach: () => Promise<void>): Promise<void> {
    for (const slot of SLOTS) {
      assert.is(await this.#stop(slot, "SIGTERM"), 0, "the exit code after SIGTERM");
      if (this.#areReplicas) rmSync(this.#cwdOf(slot), { recursive: true });
      await this.#start(slot);
      // The guide waits 15 s for this.
      if (this.#areReplicas) await this.#find(({ isLeader, proven }) => isLeader === true && proven === SLOTS.length);
      await afterEach();
    }
  }

  /** Returns the slot of the leader, or of the process that runs the shared node. */
  findLeader(): Promise<number> {
    return this.#find(({ isLeader }) => isLeader === true);
  }

  /** Kills a server, and starts it again. Calls `between` before, between and after these steps. */
  async crash(slot: number, between: () => Promise<void>): Promise<void> {
    await between();
    await this.#stop(slot, "SIGKILL");
    await between();
    await this.#start(slot);
    await between();
  }

  /** Runs the guide's command with the public URL, and on the host of a server, where a forwarded port ends. */
  async checkCommandLine(visitor: Host, { certificateFile }: Nginx): Promise<void> {
    const env = { CONCLAVE_SECRET: this.secret, NODE_EXTRA_CA_CERTS: certificateFile };
    const check = async (host: Host, url: string): Promise<void> => {
      assert.match(this.#site.guide, `--url ${url}`);
      const status = start(...host.enter(command(COMMAND_LINE, "client", "--url", url, "status")), this.#folder, env);
      assert.is((await status.exited).code, 0, status.output + status.errors);
      assert.match(status.output, / leader /);
    };
    await Promise.all([check(visitor, PUBLIC_URL), check(this.#hostOf(0), `ws://127.0.0.1:${PORT}/conclave`)]);
  }

  async close(): Promise<void> {
    await Promise.all([...this.#processes.keys()].map((slot) => this.#stop(slot, "SIGKILL").catch(() => {})));
  }

  #findOptions(): string {
    const { row } = this.#deployment;
    const { guide } = this.#site;
    const options =
      row === undefined ? quote(DISCOVER, " })", guide) : quote(`| ${row}`, "` |\n", guide).split("| `")[1];
    assert.ok(options);
    return options;
  }

  #processOf(slot: number): ServerProcess {
    const running = this.#processes.get(slot);
    assert.ok(running, `server ${slot} runs`);
    return running;
  }

  #hostOf(slot: number): Host {
    const { servers } = this.#site;
    return (this.#deployment.layout === "hosts" && servers[slot]) || servers[0];
  }

  #portOf(slot: number): number {
    return this.#deployment.layout === "ports" ? PORT + slot : PORT;
  }

  #addressOf(slot: number): string {
    return `${this.#hostOf(slot).address}:${this.#portOf(slot)}`;
  }

  #cwdOf(slot: number): string {
    return this.#deployment.layout === "hosts" ? path.join(this.#folder, `host-${slot}`) : this.#folder;
  }

  #run(slot: number, file: string, ...args: string[]): Running {
    const host = this.#hostOf(slot);
    const env = {
      NODE_ENV: "production",
      DATA_DIR: path.join(this.#cwdOf(slot), ".conclave"),
      CONCLAVE_SECRET: this.secret,
      PROXIES: this.#site.proxy.address,
      HOST: "0.0.0.0",
      PORT: String(this.#portOf(slot)),
      NODE_ID: host.name,
      POD_IP: host.address,
      DATABASE_URL: this.#databaseUrl,
    };
    const cwd = this.#cwdOf(slot);
    writeFiles(cwd, { "package.json": "{}" });
    const running = start(...host.enter(command(path.join(this.#folder, file), ...args)), cwd, env);
    this.#outputs.push(running);
    return running;
  }

  async #start(slot: number): Promise<void> {
    await this.#launch(slot);
    await this.#untilReady(slot);
  }

  async #launch(slot: number): Promise<void> {
    if (this.#deployment.layout !== "workers") {
      const output = this.#run(slot, "server.mjs");
      this.#processes.set(slot, { pid: output.pid, output, exited: output.exited.then(({ code }) => code) });
      return;
    }
    this.#primary ??= this.#run(slot, "primary.mjs");
    const output = this.#primary;
    output.child.stdin?.write("\n");
    const { pid } = await output.line(({ type }) => type === "fork", output.lines.length);
    const exited = output.line((line) => line.type === "exit" && line["pid"] === pid).then(({ code }) => code);
    this.#processes.set(slot, { pid: Number(pid), output, exited });
  }

  /** Repeats the command, because it fails until the replicas listen. */
  async #bootstrap(): Promise<void> {
    const discover = this.#findOptions().split('"')[1] ?? "";
    const bootstrap = () => this.#run(0, COMMAND_LINE, "bootstrap", "--discover", discover);
    while ((await bootstrap().exited).code !== 0) this.#outputs.pop();
  }

  async #untilReady(slot: number): Promise<void> {
    const { pid, output } = this.#processOf(slot);
    await output.line((line) => line.type === "status" && line["pid"] === pid);
    const isReady = async (): Promise<boolean> => {
      const response = await fetch(`http://${this.#addressOf(slot)}/conclave/readyz`);
      return (await response.text()) === "ok\n";
    };
    while (!(await isReady())) await sleep(POLL_MS);
  }

  /** Waits until the latest status of a running server matches. @returns its slot */
  async #find(matches: (status: LogLine) => boolean): Promise<number> {
    for (;;) {
      for (const [slot, { pid, output }] of this.#processes) {
        const status = output.lines.findLast((line) => line.type === "status" && line["pid"] === pid);
        if (status !== undefined && matches(status)) return slot;
      }
      await sleep(POLL_MS);
    }
  }

  async #stop(slot: number, signal: NodeJS.Signals): Promise<unknown> {
    const { pid, exited } = this.#processOf(slot);
    this.#processes.delete(slot);
    process.kill(pid, signal);
    return exited;
  }
}
