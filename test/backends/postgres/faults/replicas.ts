/**
 * Processes that run `program.ts`. Each one reaches the database through a proxy of its own. Unless it has a port, it
 * runs in a network namespace without any interface, where the system allows that.
 */

import { spawnSync } from "node:child_process";
import * as path from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { freePorts } from "../../../../scripts/bench/ports.ts";
import { ConclaveError } from "../../../../src/client.ts";
import { createSecret } from "../../../../src/index.ts";
import { type Command, command, type LogLine, POLL_MS, Running } from "../../../end-to-end/cluster.ts";
import { afterTest } from "../../../support/suite.ts";
import { DatabaseProxy } from "../proxy.ts";
import type { Method, Settings } from "./program.ts";

const PROGRAM = path.join(import.meta.dirname, "program.ts");
const REPLICAS = 3;
const SECRET = createSecret();
const ISOLATE = ["--map-current-user", "--net"];

export const canIsolate = (): boolean => spawnSync("unshare", [...ISOLATE, "true"]).status === 0;

export interface ReplicaSettings extends Pick<Settings, "ttlMs" | "hasThread"> {
  readonly hasDirectLinks?: boolean | undefined;
}

async function commandOf(proxy: DatabaseProxy, { hasDirectLinks, ...given }: ReplicaSettings): Promise<Command> {
  const run = (settings: Settings): Command => command(PROGRAM, JSON.stringify(settings));
  if (hasDirectLinks) {
    const [port] = await freePorts(1);
    return run({ ...given, url: proxy.url, direct: { secret: SECRET, host: "127.0.0.1", port } });
  }
  if (!canIsolate()) return run({ ...given, url: proxy.url });
  return ["unshare", [...ISOLATE, ...run({ ...given, url: await proxy.listenLocally() }).flat()]];
}

interface Responder {
  readonly result?: unknown;
  readonly error?: Pick<ConclaveError, "code" | "message">;
}

export class Replica extends Running {
  readonly proxy: DatabaseProxy;
  /** Whether the test has ended it. */
  isEnded = false;
  readonly #calls = new Map<number, (response: Responder) => void>();
  #lastId = 0;

  constructor(proxy: DatabaseProxy, program: Command) {
    super(...program);
    this.proxy = proxy;
    this.child.stdin?.on("error", () => {}); // It has ended.
    createInterface({ input: this.child.stdout as NodeJS.ReadableStream }).on("line", (line) => {
      if (!line.startsWith("[")) return;
      const [id, response] = JSON.parse(line) as [number, Responder];
      this.#calls.get(id)?.(response);
    });
    void this.exited.then(() => {
      for (const end of this.#calls.values()) end({ error: { code: "UNKNOWN_OUTCOME", message: "It has ended." } });
    });
  }

  /** A frozen process makes the call when it continues. @throws ConclaveError as its client does */
  async call<T>(method: Method, ...args: unknown[]): Promise<T> {
    if (this.isEnded || this.isOver) throw new ConclaveError("CLOSED", "It has ended.");
    const id = ++this.#lastId;
    this.child.stdin?.write(`${JSON.stringify([id, method, ...args])}\n`);
    const { result, error } = await new Promise<Responder>((resolve) => this.#calls.set(id, resolve));
    this.#calls.delete(id);
    if (error !== undefined) throw new ConclaveError(error.code, error.message);
    return result as T;
  }

  signal(name: "SIGSTOP" | "SIGCONT"): void {
    process.kill(this.pid, name);
  }

  /** With SIGTERM, it closes its node. */
  end(signal: "SIGKILL" | "SIGTERM"): Promise<void> {
    this.isEnded = true;
    return this.kill(signal);
  }
}

export class Replicas implements AsyncDisposable {
  /** The replicas that get calls. A new one takes the position of the one that it replaces. */
  readonly current: Replica[] = [];
  /** Rejects when a replica stops, or ends by itself. */
  readonly failed: Promise<never>;
  readonly #all: Replica[] = [];
  readonly #settings: ReplicaSettings;
  #url: string;
  #fail: (error: Error) => void = () => {};

  private constructor(url: string, settings: ReplicaSettings) {
    this.#url = url;
    this.#settings = settings;
    this.failed = new Promise((_, reject) => (this.#fail = reject));
    this.failed.catch(() => {});
  }

  static async start(url: string, settings: ReplicaSettings): Promise<Replicas> {
    const replicas = new Replicas(url, settings);
    replicas.current.push(...(await Promise.all(Array.from({ length: REPLICAS }, () => replicas.#start()))));
    return replicas;
  }

  /** Starts a new replica in the place of another one, which it does not end. */
  async replace(old: Replica): Promise<void> {
    this.current[this.current.indexOf(old)] = await this.#start();
  }

  /** Waits until exactly one replica says that it runs the node. */
  async findHolder(): Promise<{ holder: Replica; others: Replica[] }> {
    for (; ; await sleep(POLL_MS)) {
      const running = this.current.filter(({ isEnded }) => !isEnded);
      const isLeader = await Promise.all(running.map((replica) => replica.call<boolean>("isLeader")));
      const [holder, second] = running.filter((_, i) => isLeader[i]);
      if (holder && !second) return { holder, others: running.filter((replica) => replica !== holder) };
    }
  }

  /** Leads the new connections of these replicas, and those of later ones, to another database. */
  redirect(url: string, replicas: readonly Replica[] = this.current): void {
    this.#url = url;
    for (const { proxy } of replicas) proxy.redirect(url);
  }

  /** Returns the events of a type, from all replicas that were ever started. */
  eventsOf<Fields>(type: string): (LogLine & Fields)[] {
    return this.#all.flatMap(({ lines }) => lines.filter((line) => line.type === type) as (LogLine & Fields)[]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#all.map((replica) => replica.end("SIGKILL")));
  }

  async #start(): Promise<Replica> {
    const proxy = await DatabaseProxy.start(this.#url);
    const replica = new Replica(proxy, await commandOf(proxy, this.#settings));
    this.#all.push(replica);
    // Not earlier: the database may still have a session of a process that has ended.
    afterTest(() => void replica.end("SIGKILL").then(() => replica.proxy[Symbol.asyncDispose]()));
    void replica.exited.then(({ code, signal }) => {
      const isExpected = replica.isEnded && (code === 0 || signal === "SIGKILL");
      if (!isExpected) this.#fail(new Error(`A replica has ended with ${code ?? signal}:\n${replica.errors}`));
    });
    await replica.line(({ type }) => type === "joined");
    replica
      .line(({ type }) => type === "stopped")
      .then(
        ({ code, message }) => this.#fail(new Error(`A replica has stopped: ${code} ${message}`)),
        () => {},
      );
    return replica;
  }
}
