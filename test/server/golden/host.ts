/** A host of a script: its disk and settings, and the process that runs a node on it. */

import type { Environment, ListenOptions } from "../../../src/base/environment.ts";
import type { ConclaveError } from "../../../src/base/errors.ts";
import type { ClusterNode } from "../../../src/index.ts";
import { joinWithHooks } from "../../../src/join/join.ts";
import type { MemoryNetwork } from "../../../src/os/network/memory-network.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import type { Raft } from "../../../src/raft/index.ts";
import type { ProcessEvent } from "../../../src/tools/cli/output/events.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import type { Fields } from "../../raft/golden/words.ts";
import { hooksOf } from "../../support/machines.ts";
import { defineCounter } from "../../support/numbers.ts";

const PORT = 7101;
export const DISCOVER = `app:${PORT}`;
export const DATA_DIR = "/data";

/** The parts of the world that a host uses. */
interface Surroundings {
  readonly network: MemoryNetwork;
  readonly peers: Readonly<Record<string, string>>;
  host(name: string): Host;
  lookup(): Promise<string[]>;
}

interface NodeProcess {
  /** The name in the network. */
  readonly name: string;
  joined?: Promise<void>;
  /** Undefined until `join` has resolved. */
  node?: ClusterNode;
  raft?: Raft;
  handlers?: ListenOptions["handlers"];
}

export class Host {
  readonly name: string;
  readonly isReplica: boolean;
  /** The id of the last node on this host. A replica adds random characters to the name. */
  id: string;
  address: string;
  disk = new MemoryDisk();
  /** The events of all processes, oldest first. */
  readonly events: ProcessEvent[] = [];
  readonly #world: Surroundings;
  #process: NodeProcess | null = null;
  #starts = 0;
  #version = 1;
  #bonus = 0;
  #joinsThrough: readonly string[] = [];

  constructor(name: string, world: Surroundings) {
    if (!/^[nr]\d$/.test(name)) throw new Error(`"${name}" is not a node such as n1, or a replica such as r1`);
    this.name = name;
    this.id = name;
    this.isReplica = name.startsWith("r");
    this.address = `10.0.0.${name.slice(1)}`;
    this.#world = world;
  }

  get url(): string {
    return `ws://${this.address}:${PORT}`;
  }

  get isRunning(): boolean {
    return this.#process !== null;
  }

  get raft(): Raft | undefined {
    return this.#process?.raft;
  }

  configure(fields: Fields): void {
    this.#version = fields.number("version") ?? this.#version;
    this.#bonus = fields.number("bonus") ?? this.#bonus;
    this.#joinsThrough = fields.list("join") ?? this.#joinsThrough;
    const subnet = fields.number("subnet");
    if (subnet !== undefined) this.address = `10.0.${subnet}.${this.name.slice(1)}`;
    fields.end();
  }

  /** Does not wait for `join`, which may need later commands of the script. */
  start(): void {
    if (this.isRunning) throw new Error(`${this.name} runs already`);
    const process: NodeProcess = { name: `${this.name}#${++this.#starts}` };
    this.#process = process;
    const joinUrls = this.#joinsThrough.map((name) => this.#world.host(name).url);
    const options = {
      ...(this.isReplica ? { discover: DISCOVER } : { id: this.id, url: this.url, peers: this.#world.peers, joinUrls }),
      dataDir: DATA_DIR,
      environment: this.#createEnvironment(process),
      onEvent: (event: ProcessEvent) => this.#process === process && this.events.push(event),
    };
    const onStart = (raft: Raft): void => {
      process.raft = raft;
      this.id = raft.config.id;
    };
    const exit = (error: ConclaveError | null): void => {
      if (this.#process !== process) return;
      if (error !== null) this.events.push({ type: "failed", code: error.code, error: error.message });
      this.kill();
    };
    const hooks = { ...hooksOf([defineCounter(() => this.#bonus)], this.#version), onStart };
    process.joined = joinWithHooks(options, hooks).then((node) => {
      process.node = node;
      void node.stopped.then(exit);
    }, exit);
  }

  async stop(): Promise<void> {
    const process = this.#getProcess();
    await process.joined;
    await process.node?.close();
  }

  kill(): void {
    this.#world.network.breakOff(this.#getProcess().name);
    this.#process = null;
    this.disk = this.disk.kill();
  }

  async isReady(): Promise<boolean> {
    return this.#process?.node !== undefined && (await this.#whyNotReady()) === null;
  }

  /** Returns the response of `/readyz`, or null if the node is ready. */
  async #whyNotReady(): Promise<string | null> {
    const request = { host: this.address, body: "", query: new URLSearchParams(), origin: null };
    const response = await this.#process?.handlers?.["/readyz"]?.respond(request);
    const text = String(response?.body ?? "not listening").trim();
    return text === "ok" ? null : text;
  }

  async describe(): Promise<string> {
    if (this.#process === null) return "down";
    const readiness = (await this.#whyNotReady()) ?? "ready";
    if (this.#process.node === undefined) return `starting, ${readiness}`;
    const { role, state } = this.#process.node.status();
    // A voter without a leader changes between these roles at random times.
    return `${role.endsWith("candidate") ? "follower" : role}, ${state}, ${readiness}`;
  }

  #getProcess(): NodeProcess {
    if (this.#process === null) throw new Error(`${this.name} does not run`);
    return this.#process;
  }

  /** The timers of a process end with it. */
  #createEnvironment(process: NodeProcess): Environment {
    const { clock, random } = realEnvironment;
    const { connect, listen } = this.#world.network.at(process.name);
    const whileRunning = (run: () => void) => () => this.#process === process && run();
    return {
      random,
      disk: this.disk,
      clock: {
        ...clock,
        setTimer: (delayMs, run) => clock.setTimer(delayMs, whileRunning(run)),
        defer: (run) => clock.defer(whileRunning(run)),
      },
      network: {
        connect,
        listen: (options, accept) => {
          process.handlers = options.handlers;
          return listen(options, accept);
        },
      },
      resolver: this.resolver,
    };
  }

  get resolver(): NonNullable<Environment["resolver"]> {
    return {
      lookup: () => this.#world.lookup(),
      getOwnAddresses: () => [this.address],
      getHostName: () => this.name,
      getHostId: async () => null,
    };
  }
}
