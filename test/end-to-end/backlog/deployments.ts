/** The deployments in which the tests keep a backlog. Each node is a process, and the clients are in the test. */

import { randomUUID } from "node:crypto";
import { mkdtempSync, readdirSync, rmSync, statSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { type Client, connect } from "../../../src/index.ts";
import { isPayloadFile } from "../../../src/storage/payload-format.ts";
import type { PostgresServer } from "../../support/postgres.ts";
import { Cluster, leaderOf, type Running, untilAdmitted, untilMembers } from "../cluster.ts";
import { Program } from "../program.ts";
import type { SharedNodeSettings } from "../programs/shared-node.ts";
import { JOBS, LONG } from "./backlog.ts";

const MIB = 1_024 * 1_024;

export interface Deployment extends AsyncDisposable {
  /** A folder that is removed at the end. */
  readonly folder: string;
  readonly crashes: Crashes;
  connect(): Promise<Client>;
  /** Kills the process that leads. Returns a function that starts it again. */
  kill(): Promise<() => Promise<unknown>>;
  /** Kills all nodes, and starts a new cluster from a backup. */
  restore(file: string): Promise<void>;
  /** Returns the size of the payload files of all nodes. */
  getStoredBytes(): Promise<number>;
}

/** Returns the paths of the payload files in and below a folder, oldest first. */
export const payloadFilesIn = (folder: string): string[] =>
  readdirSync(folder, { recursive: true, encoding: "utf8" })
    .filter((name) => isPayloadFile(path.basename(name)))
    .map((name) => path.join(folder, name))
    .sort();

const payloadBytesIn = (folder: string): number =>
  payloadFilesIn(folder).reduce((sum, file) => sum + (statSync(file, { throwIfNoEntry: false })?.size ?? 0), 0);

/** Rejects if a process that the test has not killed ends, because the test would otherwise wait for its time limit. */
export class Crashes {
  readonly #first = Promise.withResolvers<never>();

  watch<R extends Running>(running: R): R {
    void running.exited.then(({ signal }) => {
      if (signal !== "SIGKILL") this.#first.reject(new Error(`A node has ended:\n${running.errors}`));
    });
    return running;
  }

  guard(body: () => Promise<void>): Promise<void> {
    return Promise.race([body(), this.#first.promise]);
  }
}

/** Nodes that run `conclave node`. Their small log gives about 20 payload files. */
export class Nodes implements Deployment {
  readonly cluster: Cluster;
  readonly crashes = new Crashes();
  readonly folder: string;

  private constructor(cluster: Cluster) {
    this.cluster = cluster;
    this.folder = cluster.folder;
    for (const node of cluster.nodes.values()) this.crashes.watch(node);
  }

  static async start(count: number, settings: object = {}): Promise<Nodes> {
    const maxLogBytes = Math.min(64 * MIB, 300 * JOBS);
    const cluster = await Cluster.start(count, { limits: { maxLogBytes }, ...settings });
    await untilAdmitted(cluster);
    return new Nodes(cluster);
  }

  connect(): Promise<Client> {
    return this.cluster.client(LONG);
  }

  async startNode(id: string, args: readonly string[] = []): Promise<Running> {
    return this.crashes.watch(await this.cluster.startNode(id, args));
  }

  async kill(): Promise<() => Promise<unknown>> {
    await using client = await this.connect();
    await client.get("leader");
    const id = await leaderOf(client);
    await this.cluster.node(id).kill("SIGKILL");
    return () => this.startNode(id);
  }

  async restore(file: string): Promise<void> {
    const { ids, nodes, dataDir } = this.cluster;
    await Promise.all([...nodes.values()].map((node) => node.kill("SIGKILL")));
    rmSync(dataDir, { recursive: true });
    await Promise.all(ids.map((id, i) => this.startNode(id, i === 0 ? ["--restore", file] : [])));
    await using client = await this.connect();
    await untilMembers(client, (members) => members.filter(({ role }) => role === "voter").length === ids.length);
  }

  async getStoredBytes(): Promise<number> {
    return payloadBytesIn(this.cluster.dataDir);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.cluster.stop();
  }
}

/** A program that calls `join` with `oneHost`, or with PostgreSQL. Its small quota gives several payload files. */
export class SharedNode implements Deployment {
  readonly crashes = new Crashes();
  readonly folder = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
  readonly #server: PostgresServer | undefined;
  readonly #clients: Client[] = [];
  #place: SharedNodeSettings["place"];
  #program: Program | undefined;

  private constructor(server?: PostgresServer) {
    this.#server = server;
    this.#place = this.#createPlace();
  }

  static async start(server?: PostgresServer): Promise<SharedNode> {
    const node = new SharedNode(server);
    await node.#start();
    return node;
  }

  async connect(): Promise<Client> {
    const place = this.#place;
    const where = "url" in place ? { storage: postgres(place.url, { schema: place.schema }) } : place;
    const client = await connect({ ...where, ...LONG });
    this.#clients.push(client);
    return client;
  }

  async kill(): Promise<() => Promise<unknown>> {
    await this.#program?.kill("SIGKILL");
    return () => this.#start();
  }

  async restore(file: string): Promise<void> {
    await this.kill();
    this.#place = this.#createPlace();
    await this.#start({ restore: file });
  }

  async getStoredBytes(): Promise<number> {
    if ("dataDir" in this.#place) return payloadBytesIn(this.#place.dataDir);
    const { schema } = this.#place;
    const rows = await this.#server?.sql(
      `SELECT sum(length(bytes)) FROM ${schema}.blocks WHERE file NOT IN
         (SELECT id FROM ${schema}.files WHERE name NOT LIKE '%payloads-%')`,
    );
    return Number(rows?.[0]?.["sum"]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()));
    await this.kill();
    rmSync(this.folder, { recursive: true, force: true });
  }

  #createPlace(): SharedNodeSettings["place"] {
    const name = `data_${randomUUID().slice(0, 8)}`;
    return this.#server ? { url: this.#server.url, schema: name } : { dataDir: path.join(this.folder, name) };
  }

  async #start(options: Pick<SharedNodeSettings, "restore"> = {}): Promise<void> {
    const settings = { place: this.#place, quotaBytes: Math.max(4 * MIB, 1_000 * JOBS), ...options };
    this.#program = this.crashes.watch(new Program("node", "shared-node.ts", settings));
    await this.#program.event("started");
  }
}
