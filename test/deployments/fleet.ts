/** Like Kubernetes, gives each program a host and an empty disk, lists it under a name, and probes it. */

import { mkdtempSync } from "node:fs";
import { request } from "node:http";
import * as path from "node:path";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, ConclaveError, type ConnectOptions } from "../../src/index.ts";
import { type Command, type Running, untilMembers } from "../end-to-end/cluster.ts";
import { type HostCluster, signal, untilReady } from "../hosts/cluster.ts";
import { Host } from "../hosts/hosts.ts";
import { serveName } from "../hosts/name-server.ts";
import { binOf } from "./guide.ts";

const PROBE_MS = 200;
/** For each replica, because each of them handles every write, on the processors of this host. */
const CALL_PAUSE_MS = 10;
const METHODS = ["get", "put", "cas", "append", "delete", "increment"] as const;

/** Makes the call that each request names. Its first argument has the options of `join`. */
export const APP = `
  import { createServer } from "node:http";
  import process from "node:process";
  import { json } from "node:stream/consumers";
  import { join } from "conclave";

  const log = (type, fields) => console.log(JSON.stringify({ type, ...fields }));
  const { hasListener = true, ...options } = JSON.parse(process.argv[2]);
  const server = createServer(async (request, response) => {
    if (request.method !== "POST") return response.writeHead(404).end();
    const [method, ...args] = await json(request);
    const call = node.client[method](...args);
    const body = await call.then((result) => ({ result }), (e) => ({ error: e.code + " " + e.message }));
    response.end(JSON.stringify(body));
  }).listen(3000);
  const startMs = performance.now();
  const node = await join(options);
  node.stopped.then((error) => error && log("stopped", { code: error.code }));
  if (hasListener) {
    process.once("SIGTERM", async () => {
      const stopMs = performance.now();
      await node.client.counter("stops").add();
      server.close();
      await node.close();
      log("closed", { ms: performance.now() - stopMs });
    });
  }
  log("joined", { ms: performance.now() - startMs });`;

export interface Replica {
  readonly host: Host;
  readonly cwd: string;
  readonly running: Running;
  /** Its calls in progress. */
  readonly calls: Set<Promise<unknown>>;
}

/** Adds a name and a load balancer to a `HostCluster` without fixed nodes. */
export class Fleet {
  /** All that were started. */
  readonly replicas: Replica[] = [];
  /** The replicas that the name lists. */
  readonly listed = new Set<Replica>();
  /** The replicas that get calls. */
  readonly serving = new Set<Replica>();
  readonly #project: string;
  readonly #cluster: HostCluster;
  #clients = 0;

  constructor(cluster: HostCluster, project: string) {
    this.#cluster = cluster;
    this.#project = project;
  }

  /** Starts the name server. */
  async serveName(): Promise<void> {
    await serveName("app.internal", () => [...this.listed].map(({ host }) => host.address));
  }

  /** Starts a program on a new host, or in the place of an earlier one. */
  launch(command: Command, place: Partial<Pick<Replica, "host" | "cwd">> = {}): Replica {
    const { host = new Host(`app-${this.replicas.length + 1}`), cwd = mkdtempSync(path.join(this.#project, "disk-")) } =
      place;
    const running = this.#cluster.runOn(host, command, { NODE_ENV: "production", NO_COLOR: "1" }, cwd);
    const replica = { host, cwd, running, calls: new Set<Promise<unknown>>() };
    this.replicas.push(replica);
    this.listed.add(replica);
    return replica;
  }

  /** Starts a program, and resolves when its readiness probe succeeds. */
  async start(command: Command): Promise<Replica> {
    const replica = this.launch(command);
    await untilReady(replica.running, replica.host.address);
    return replica;
  }

  /** Sends calls to a replica that runs `APP`, from when its `join` has resolved. */
  async serve(replica: Replica): Promise<Replica> {
    await replica.running.line(({ type }) => type === "joined");
    this.serving.add(replica);
    return replica;
  }

  /** Sends a signal after the last call, and waits for the end of the program. @returns its exit code */
  async signal(replica: Replica, name: NodeJS.Signals): Promise<number | null> {
    this.serving.delete(replica);
    await Promise.allSettled(replica.calls);
    const code = await signal(replica.running, name);
    this.listed.delete(replica);
    return code;
  }

  /** Ends replicas at the same time, and removes their hosts. @returns their exit codes */
  remove(replicas: Iterable<Replica>, name: NodeJS.Signals = "SIGTERM"): Promise<(number | null)[]> {
    return Promise.all([...replicas].map((one) => this.signal(one, name).finally(() => one.host.unplug())));
  }

  /** Runs `conclave` on a host that is not a replica. */
  async conclave(args: readonly string[]): Promise<{ code: number | null; text: string }> {
    const command: Command = [process.execPath, [binOf(this.#project, "conclave"), ...args]];
    const running = this.#cluster.runOn(new Host("operator"), command, { NO_COLOR: "1" }, this.#project);
    return { ...(await running.exited), text: running.output + running.errors };
  }

  connect(options: ConnectOptions = {}): Promise<Client> {
    return this.#cluster.connect({ nodes: ["ws://app.internal:7101"], secret: this.#cluster.secret, ...options });
  }

  /** Waits until the members are the listed replicas, and this many of them vote. @returns the voters */
  async untilVoters(client: Client, count: number): Promise<Replica[]> {
    const find = (url: string): Replica[] =>
      [...this.listed].filter(({ host }) => [host.address, host.name].includes(new URL(url).hostname));
    const members = await untilMembers(
      client,
      (all) =>
        all.length === this.listed.size &&
        all.every(({ url, role }) => find(url).length === 1 && ["voter", "learner"].includes(role)) &&
        all.filter(({ role }) => role === "voter").length === count,
    );
    return members.filter(({ role }) => role === "voter").flatMap(({ url }) => find(url));
  }

  /** Returns a client for the load. Every fourth one connects by the name; the others call the replicas that serve. */
  async client(): Promise<Client> {
    const direct = this.#clients++ % 4 === 0 ? await this.connect() : null;
    let last: Promise<unknown> = Promise.resolve();
    const forward =
      (method: (typeof METHODS)[number]) =>
      (...args: unknown[]) => {
        const result = last.then(() =>
          direct === null
            ? this.#call([method, ...args.slice(0, -1)]) // Without the options.
            : Reflect.apply(direct[method], direct, args),
        );
        last = result.catch(() => {}).then(() => sleep(CALL_PAUSE_MS * this.listed.size));
        return result;
      };
    return Object.fromEntries(METHODS.map((method) => [method, forward(method)])) as unknown as Client;
  }

  async #call(body: readonly unknown[]): Promise<unknown> {
    const replica = [...this.serving][Math.floor(Math.random() * this.serving.size)];
    if (replica === undefined) return sleep(PROBE_MS).then(() => this.#call(body));
    const call = new Promise<unknown>((resolve, reject) => {
      const options = { host: replica.host.address, port: 3000, method: "POST", agent: false };
      request(options, (response) => resolve(json(response)))
        .on("error", reject)
        .end(JSON.stringify(body));
    });
    replica.calls.add(call);
    const { result, error } = (await call.finally(() => replica.calls.delete(call))) as Record<string, unknown>;
    if (error !== undefined) throw new ConclaveError("UNKNOWN_OUTCOME", `${replica.host.name}: ${error}`);
    return result;
  }
}
