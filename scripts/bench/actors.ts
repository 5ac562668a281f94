/** `npm run bench:actors`: measures virtual actors in a cluster of real processes. */

import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { Option } from "commander";
import { type Client, connect, defineActor } from "../../src/client.ts";
import { type Config, readConfig } from "../../src/platform/config/index.ts";
import { table } from "../../src/tools/cli/console/text.ts";
import { createCommand, fail, integer } from "../../src/tools/cli/processes/command.ts";
import { connectToCluster } from "../../src/tools/cli/processes/connect.ts";
import { BenchCluster } from "./cluster.ts";
import { grouped, onProgress, setupText } from "./comparison.ts";
import { runCallers } from "./load/callers.ts";
import { checkSave } from "./plan.ts";
import { report } from "./ratios.ts";
import { median } from "./samples.ts";
import { runProgram, withSystems } from "./systems.ts";
import { measureTransfers } from "./transfers/measure.ts";
import { usageOf } from "./usage.ts";

const values = createCommand("npm run bench:actors --")
  .description("Measures virtual actors on this computer, with three nodes and up to four processes that run them.")
  .addOption(
    new Option(
      "--only <part>",
      "only transfers between rows, the calls per second, small changes of a large state, the time without responses after a kill, or actors that sleep",
    ).choices(["transfers", "speed", "changes", "failures", "sleeping"]),
  )
  .option("--seconds <n>", "the duration of each measurement of speed", integer(1, 1_000), 3)
  .option("--rounds <n>", "how often the transfers are measured, and their actor is moved", integer(1, 1_000), 5)
  .option(
    "--warm-up <n>",
    "the number of transfers with which one caller warms a bank up",
    integer(0, 1_000_000),
    5_000,
  )
  .option("--save <file>", "also write the results of the transfers to a file, as JSON")
  .option("--failures <n>", "how often a process with 10,000 awake actors is killed", integer(1, 1_000), 5)
  .option("--sleeping <n>", "the number of actors that sleep", integer(1, 100_000_000), 1_000_000)
  // Internal options for the child processes that run actors: the cluster's configuration, and their `idleAfterMs`.
  .addOption(new Option("--executor <file>").hideHelp())
  .addOption(new Option("--idle <ms>").default("600000").hideHelp())
  .parse()
  .opts();

const MAX_PROCESSES = 4;
const MANY = 100_000;
const AWAKE = 10_000;
const CONNECTIONS = 10;
const OUTSTANDING = 50;
const MIB = 1_024 * 1_024;

const counter = defineActor({
  name: "counter",
  state: () => ({ sum: 0 }),
  methods: { add: ({ state }) => ++state.sum, sum: ({ state }) => state.sum, process: () => process.pid },
  idleAfterMs: Number(values.idle),
});

const noteOf = (i: number) => ({ author: `user ${i}`, text: Math.random().toString(36).repeat(3) });
const notes = () => Array.from({ length: 1_900 }, (_, i) => [`note ${i}`, noteOf(i)] as const);

/** Each of the four parts has about 125 KB. */
const createLarge = () => ({
  object: Object.fromEntries(notes()),
  array: notes().map(([, note]) => note),
  map: new Map(notes()),
  text: JSON.stringify(notes()).slice(0, 125_000),
});

const CHANGES: Readonly<Record<string, (state: ReturnType<typeof createLarge>, i: number) => unknown>> = {
  "a field of an object": ({ object }, i) => Object.assign(object, { [`note ${i}`]: noteOf(i) }),
  "push and shift": ({ array }, i) => array.push(noteOf(i)) && array.shift(),
  "an entry of a Map": ({ map }, i) => map.delete(`note ${i}`) && map.set(`note ${i}`, noteOf(i)),
  "a word within a text": (state, i) =>
    Object.assign(state, { text: `${state.text.slice(0, 500 * i)}word ${state.text.slice(500 * i)}` }),
};

const large = defineActor({
  name: "large",
  state: createLarge,
  methods: { change: ({ state }, kind: string, i: number) => void CHANGES[kind]?.(state, i) },
});

type Method = "add" | "sum" | "process";

/** A cluster, the processes that run actors, and the clients that call the actors. */
class ActorBench {
  readonly #cluster: BenchCluster;
  readonly config: Config;
  readonly clients: readonly Client[];
  readonly processes: ChildProcess[] = [];

  private constructor(cluster: BenchCluster, config: Config, clients: readonly Client[]) {
    this.#cluster = cluster;
    this.config = config;
    this.clients = clients;
  }

  static async start(folder: string): Promise<ActorBench> {
    const cluster = new BenchCluster({ nodes: 3, folder, onFailure: fail });
    await cluster.start();
    const config = await readConfig(cluster.config);
    const clients = await Promise.all(Array.from({ length: CONNECTIONS }, () => connectToCluster(config)));
    return new ActorBench(cluster, config, clients);
  }

  get nodes(): readonly number[] {
    return this.#cluster.ids.map((id) => Number(this.#cluster.pid(id)));
  }

  /** Starts another process that runs actors. */
  async addProcess(idleAfterMs = 600_000): Promise<void> {
    const child = fork(import.meta.filename, ["--executor", this.#cluster.config, "--idle", `${idleAfterMs}`]);
    await once(child, "message");
    this.processes.push(child);
  }

  call(method: Method, id: number, connection = id): Promise<number> {
    return (this.clients[connection % CONNECTIONS] as Client).actor(counter, String(id))[method]();
  }

  /**
   * Calls a method of each actor from the id `from` up to, but not including, `to`. Returns the results in that order.
   */
  async callAll(method: Method, from: number, to: number): Promise<number[]> {
    const results: number[] = [];
    let next = from;
    const callNext = async (): Promise<void> => {
      for (let id = next++; id < to; id = next++) results[id - from] = await this.call(method, id);
    };
    await Promise.all(Array.from({ length: CONNECTIONS * OUTSTANDING }, callNext));
    return results;
  }

  async stop(): Promise<void> {
    for (const child of this.processes) child.kill("SIGKILL");
    await Promise.all(this.clients.map((client) => client.close()));
    await this.#cluster.stop();
  }
}

/** Measures calls per second: with and without a save, to one actor and to many, and with 1 to 4 executors. */
async function measureSpeed(bench: ActorBench, seconds: number): Promise<string> {
  const rows: string[][] = [];
  while (bench.processes.length < MAX_PROCESSES) {
    await bench.addProcess();
    const processes = `${bench.processes.length}`;
    for (const count of [1, MANY]) {
      for (const method of ["sum", "add"] as const) {
        onProgress(`${processes} processes, ${grouped(count)} actors, ${method}`);
        const run = (durationMs: number) => {
          const endMs = performance.now() + durationMs;
          const call = async (connection: number): Promise<void> =>
            void (await bench.call(method, Math.floor(Math.random() * count), connection));
          const callers = { connections: CONNECTIONS, outstanding: OUTSTANDING };
          return runCallers({ ...callers, call, shouldContinue: (nowMs) => nowMs < endMs });
        };
        await run(1_000 * seconds);
        const { ops, p50_ms, p99_ms } = await run(1_000 * seconds);
        const isSaved = method === "add" ? "yes" : "no";
        rows.push([processes, grouped(count), isSaved, grouped(ops), p50_ms.toFixed(1), p99_ms.toFixed(1)]);
      }
    }
  }
  return table([["processes", "actors", "saved", "calls/s", "p50 ms", "p99 ms"], ...rows]);
}

/** Measures the bytes that each node writes for a small change of an actor with 500 KB, and the time of that call. */
async function measureChanges(bench: ActorBench): Promise<string> {
  await bench.addProcess();
  const actor = (bench.clients[0] as Client).actor(large, "1");
  // Counts only the log, because a snapshot would add the whole actor to whichever row is being measured.
  const written = (): number => bytesIn(path.join(folder, "data"), "wal-") / bench.nodes.length;
  const count = 30;
  const rows: string[][] = [];
  for (const kind of Object.keys(CHANGES)) {
    for (let i = 0; i < 5; i++) await actor.change(kind, count + i);
    const [before, startMs] = [written(), performance.now()];
    for (let i = 0; i < count; i++) await actor.change(kind, i);
    const ms = (performance.now() - startMs) / count;
    rows.push([kind, grouped((written() - before) / count), ms.toFixed(1)]);
  }
  return table([["change of 500 KB", "bytes in each log", "ms"], ...rows]);
}

/** Kills a process that runs `AWAKE` actors, and measures the time until all of them have responded again. */
async function measureFailures(bench: ActorBench, times: number): Promise<string> {
  const pausesMs: number[] = [];
  await bench.addProcess();
  for (let i = 1; i <= times; i++) {
    await bench.addProcess();
    const [killed] = bench.processes;
    const actors = await untilBalanced(bench, killed?.pid);
    bench.processes.shift()?.kill("SIGKILL");
    const startMs = performance.now();
    await Promise.all(actors.map((id) => bench.call("sum", id)));
    pausesMs.push(performance.now() - startMs);
    onProgress(`failure ${i} of ${times}: ${grouped(pausesMs.at(-1) ?? 0)} ms`);
  }
  return table([
    ["killed with 10,000 awake actors", "all respond after, median ms", "longest ms"],
    [`${times} times`, grouped(median(pausesMs)), grouped(Math.max(...pausesMs))],
  ]);
}

/** Waits until a process runs about half of the actors, and returns `AWAKE` of them. */
async function untilBalanced(bench: ActorBench, pid: number | undefined): Promise<readonly number[]> {
  for (;;) {
    const processes = await bench.callAll("process", 0, 3 * AWAKE);
    const actors = [...processes.keys()].filter((id) => processes[id] === pid).slice(0, AWAKE);
    if (actors.length === AWAKE && new Set(processes).size === bench.processes.length) return actors;
  }
}

/** Creates many actors that sleep, and measures their memory, their files, and the time to wake one. */
async function measureSleeping(bench: ActorBench, count: number): Promise<string> {
  await bench.addProcess(1_000);
  const startMs = performance.now();
  for (let created = 0; created < count; created += MANY) {
    const to = Math.min(created + MANY, count);
    await bench.callAll("add", created, to);
    onProgress(`${grouped(to)} actors`);
  }
  const seconds = (performance.now() - startMs) / 1_000;
  const memory = await Promise.all(bench.nodes.map(async (pid) => (await usageOf(pid)).residentBytes / MIB));
  const wakeMs = performance.now();
  const woken = 1_000;
  for (let i = 0; i < woken; i++) await bench.call("sum", Math.floor(Math.random() * count));
  const bytes = bytesIn(path.join(folder, "data")) / bench.nodes.length;
  return table([
    ["sleeping actors", "created in s", "MiB in memory of each node", "MiB on each disk", "ms to wake one"],
    [
      grouped(count),
      grouped(seconds),
      memory.map((mib) => grouped(mib)).join(", "),
      grouped(bytes / MIB),
      ((performance.now() - wakeMs) / woken).toFixed(2),
    ],
  ]);
}

/** Returns the size of the files in a folder, without the zeros that the log has preallocated. */
const bytesIn = (directory: string, prefix = ""): number =>
  readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && entry.name.startsWith(prefix))
    .map(({ parentPath, name }) => readFileSync(path.join(parentPath, name)).findLastIndex((byte) => byte !== 0) + 1)
    .reduce((sum, bytes) => sum + bytes, 0);

const folder = path.join(os.tmpdir(), `conclave-bench-actors-${process.pid}`);

/** Runs actors in a child process, until the parent ends. */
async function runExecutor(file: string): Promise<void> {
  const { nodes, directories, cluster } = await readConfig(file);
  const [first] = directories;
  await connect({
    cluster,
    directories: first ? [first.url] : [],
    nodes: nodes.map(({ url }) => url),
    actors: [counter, large],
  });
  process.once("disconnect", () => process.exit());
  process.send?.("ready");
}

async function main(): Promise<void> {
  if (values.save !== undefined) checkSave(values.save);
  const isChosen = (part: string): boolean => (values.only ?? part) === part;
  if (isChosen("transfers")) report(setupText([]), await measureTransfers(values), values);
  else console.log(setupText([]));
  const measurements = {
    speed: (bench: ActorBench) => measureSpeed(bench, values.seconds),
    changes: measureChanges,
    failures: (bench: ActorBench) => measureFailures(bench, values.failures),
    sleeping: (bench: ActorBench) => measureSleeping(bench, values.sleeping),
  };
  for (const [name, measure] of Object.entries(measurements)) {
    if (!isChosen(name)) continue;
    const text = await withSystems([() => ActorBench.start(folder)], ([bench]) => measure(bench as ActorBench));
    console.log(`\n${text}`);
  }
}

if (values.executor === undefined) await runProgram(main);
else await runExecutor(values.executor).catch(fail);
