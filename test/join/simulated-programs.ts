/** Programs that call `join` or `connect` with default options, each in a process of the simulator's engine. */

import { type Client, type ClusterNode, connect, defineActor, join, type NodeEvent } from "../../src/index.ts";
import { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { SimulatedNetwork } from "../simulator/engine/network.ts";
import { Prng } from "../simulator/engine/prng.ts";
import { Process } from "../simulator/engine/process.ts";
import { Scheduler } from "../simulator/engine/scheduler.ts";

export interface Program {
  readonly process: Process;
  readonly client: Client;
  /** Null if the program is only a client. */
  readonly node: ClusterNode | null;
}

/** Blocks of the event loop. */
export interface Blocks {
  readonly blockMs: number;
  /** The shortest and the longest time between two blocks. */
  readonly gapMs: readonly [min: number, max: number];
  /** The time before the first block. Default: random. */
  readonly startMs?: number;
}

export const room = defineActor({
  name: "room",
  idleAfterMs: 3_600_000,
  state: () => ({}),
  methods: { enter: ({ signal }) => void rooms.add(signal) },
});
const rooms = new Set<AbortSignal>();

const MAX_WAIT_MS = 60_000;
const ACCURATE_CLOCKS = { min: 1, max: 1 };

export class Programs {
  readonly events: (NodeEvent & { readonly id: string })[] = [];
  readonly network: SimulatedNetwork;
  /** The shortest and the longest flush. */
  flushMs: readonly [min: number, max: number] = [0.2, 1];
  readonly #scheduler = new Scheduler();
  readonly #prng: Prng;
  readonly #peers: Record<string, string>;
  readonly #disks = new Map<string, MemoryDisk>();
  readonly #programs = new Map<string, Program>();

  constructor(nodes: number, seed: number) {
    this.#prng = new Prng(seed);
    this.network = new SimulatedNetwork(this.#scheduler, this.#prng.fork());
    const ids = Array.from({ length: nodes }, (_, i) => `n${i + 1}`);
    this.#peers = Object.fromEntries(ids.map((id) => [id, `ws://${id}:7101`]));
  }

  /** Starts the nodes, and waits until they accept a write. */
  static async start(nodes: number, seed: number): Promise<Programs> {
    const programs = new Programs(nodes, seed);
    const started = await programs.wait(Promise.all(Object.keys(programs.#peers).map((id) => programs.join(id))));
    await programs.wait(Promise.all(started.map(({ client }) => client.put("started", "yes"))));
    return programs;
  }

  get nowMs(): number {
    return this.#scheduler.nowMs;
  }

  get all(): Program[] {
    return [...this.#programs.values()].filter(({ process }) => process.isAlive);
  }

  get leader(): Program | undefined {
    return this.all.find(({ node }) => node?.isLeader === true);
  }

  get elections(): number {
    return this.events.filter(({ type }) => type === "leader-elected").length;
  }

  async join(id: string, options: { readonly url?: string; readonly joinUrls?: string[] } = {}): Promise<Program> {
    const process = this.#createProcess(id);
    const node = await join({
      ...options,
      id,
      peers: this.#peers,
      dataDir: "/",
      actors: [room],
      environment: process.environment,
      secret: ["none"],
      maxCloseMs: 0, // The work of `holdEverything` lasts until it is aborted.
      onEvent: (event) => void this.events.push({ ...event, id }),
    });
    return this.#add({ process, node, client: node.client });
  }

  async connect(id: string, options: { readonly ttlMs?: number } = {}): Promise<Program> {
    const process = this.#createProcess(id);
    const client = await connect({ ...options, nodes: Object.values(this.#peers), environment: process.environment });
    return this.#add({ process, node: null, client });
  }

  /** Runs all processes for a time. */
  run(ms: number): Promise<void> {
    return this.#scheduler.run(this.nowMs + ms);
  }

  /** Runs all processes until the condition holds, and returns the time that this took. */
  async until(condition: () => boolean): Promise<number> {
    const startMs = this.nowMs;
    while (!condition()) {
      if (this.nowMs - startMs > MAX_WAIT_MS) throw new Error(`${condition} did not become true.`);
      await this.run(1);
    }
    return this.nowMs - startMs;
  }

  /** Runs all processes until the promise has settled. */
  async wait<T>(promise: Promise<T>): Promise<T> {
    let hasSettled = false;
    void Promise.allSettled([promise]).then(() => (hasSettled = true));
    await this.until(() => hasSettled);
    return promise;
  }

  setRoundTrip(ms: number): void {
    const hosts = [...this.#programs.keys()];
    for (const from of hosts) {
      for (const to of hosts) if (from !== to) this.network.slowDown(from, to, { delayMs: ms / 2 });
    }
  }

  /** Blocks a process again and again. */
  block({ process }: Program, { blockMs, gapMs, startMs = this.#prng.between(0, blockMs + gapMs[1]) }: Blocks): void {
    const block = (): void => {
      process.pause(blockMs);
      this.#scheduler.schedule(blockMs + this.#prng.between(...gapMs), "fault", process, block);
    };
    this.#scheduler.schedule(startMs, "fault", process, block);
  }

  /** Acquires one of everything that a client can hold. Returns the names of what is lost, as that happens. */
  async holdEverything({ client, process: { name } }: Program, observer: Program): Promise<Set<string>> {
    const lost = new Set<string>();
    const watch = (what: string, signal: AbortSignal): Promise<unknown> =>
      new Promise((resolve) => signal.addEventListener("abort", () => resolve(lost.add(what))));
    const acquire = async (): Promise<void> => {
      const lock = await client.lock(name);
      void watch("lock", lock.signal).then(lock.release);
      void watch("election", (await client.elect(name)).signal);
      await new Promise<void>((started) => {
        void client.runSingleton(`singleton of ${name}`, ({ signal }) => {
          started();
          return watch("singleton", signal);
        });
      });
      await client.queue(name).push("job");
      await new Promise<void>((started) => {
        client.queue(name).work(({ signal }) => {
          started();
          return watch("job", signal);
        });
      });
      rooms.clear();
      await client.actor(room, name).enter();
      for (const signal of rooms) void watch("actor", signal);
      const { revision } = await client.put(name, "", { lease: await client.lease() });
      void (async () => {
        for await (const _ of observer.client.watchPrefix(name, { fromRevision: revision + 1 })) lost.add("key");
      })().catch(() => {});
      await client.presence(name, { value: name });
      await observer.client.presence(name, { onChange: ({ type }) => type === "left" && lost.add("presence") });
    };
    await this.wait(acquire());
    return lost;
  }

  #createProcess(name: string): Process {
    const memoryDisk = this.#disks.get(name)?.crash() ?? new MemoryDisk();
    this.#disks.set(name, memoryDisk);
    const options = { name, memoryDisk, clockRates: ACCURATE_CLOCKS, getSyncMs: () => this.flushMs };
    return new Process(this.#scheduler, this.network, this.#prng.fork(), options);
  }

  #add(program: Program): Program {
    this.#programs.set(program.process.name, program);
    return program;
  }
}
