/** `npm run bench -- socket.io`: measures what many pages cost their servers, with Conclave and with Socket.IO. */

import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { get } from "node:http";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { invalidArgument } from "../../src/base/errors.ts";
import { createSecret } from "../../src/index.ts";
import { createCommand, integerOption } from "../../src/tools/cli/processes/command.ts";
import { type Processes, startProcesses } from "./compare/conclave.ts";
import { onProgress, setupText, versionOf } from "./comparison.ts";
import { failed } from "./failure.ts";
import { checkSave } from "./plan.ts";
import { freePorts } from "./ports.ts";
import { rounded } from "./samples.ts";
import { type Ask, createAsk } from "./socket.io/ask.ts";
import { type Cost, readCost, subtract, subtractIdle, sum } from "./socket.io/costs.ts";
import type { PagesFunctions, PagesOptions } from "./socket.io/pages-process.ts";
import {
  type CrowdColumn,
  crowdText,
  type Figures,
  SMALL_ROOM_SIZE,
  SYSTEMS,
  type System,
} from "./socket.io/results.ts";
import type { ServerFunctions, ServerOptions } from "./socket.io/server-process.ts";
import { buildPackage, nextFolder, runProgram, withSystems } from "./systems.ts";

const SERVER = path.join(import.meta.dirname, "socket.io", "server-process.ts");
const PAGES = path.join(import.meta.dirname, "socket.io", "pages-process.ts");
const VARIABLES = { CONCLAVE_SECRET: createSecret() };
const PROBE_INTERVAL_MS = 50;
/** Cursors move far more often than users write. */
const MOVES_PER_ROUND = 10;

const options = createCommand("npm run bench -- socket.io")
  .description("Measures what many pages cost their servers, with Conclave and with Socket.IO. It needs Linux.")
  .option("--pages <n>", "the number of pages", integerOption(10, 100_000), 1_000)
  .option("--restart-pages <n>", "the number of pages whose server restarts", integerOption(10, 100_000), 2_000)
  .option("--rounds <n>", "the broadcasts in each room", integerOption(1, 1_000), 20)
  .option(
    "--warm-up <n>",
    "the number of broadcasts in small rooms that each system sends first",
    integerOption(0, 1_000_000),
    10_000,
  )
  .option("--idle-seconds <n>", "the duration of the idle crowd; 25 s cover one heartbeat", integerOption(1, 3_600), 25)
  .option("--only <text>", 'only the setups whose names contain a text, such as "Conclave:3" or ":1"', "")
  .option("--save <file>", "also write the results to a file, as JSON")
  .parse()
  .opts();

/** The servers of one system, and a process with their pages. */
class Crowd {
  servers: readonly Ask<ServerFunctions>[] = [];
  readonly pages: Ask<PagesFunctions>;
  readonly ports: readonly number[];
  readonly #serverOptions: readonly ServerOptions[];
  readonly #pagesProcess: Processes;
  #serverProcesses: Processes | null = null;

  private constructor(serverOptions: readonly ServerOptions[], pagesProcess: Processes) {
    this.#serverOptions = serverOptions;
    this.#pagesProcess = pagesProcess;
    this.ports = serverOptions.map(({ port }) => port);
    [this.pages] = pagesProcess.children.map(createAsk<PagesFunctions>) as [Ask<PagesFunctions>];
  }

  /** Starts the processes, and warms them up with a few pages. */
  static async use<T>(system: System, count: number, pages: number, use: (crowd: Crowd) => Promise<T>): Promise<T> {
    const all = await freePorts(2 * count);
    const [ports, dataDir] = [all.slice(0, count), nextFolder()];
    const peers = Object.fromEntries(all.slice(count).map((port, i) => [`n${i}`, `ws://127.0.0.1:${port}`]));
    const serverOptions = ports.map((port, i): ServerOptions => {
      return { system, port, joinOptions: count === 1 ? { oneHost: true, dataDir } : { id: `n${i}`, peers, dataDir } };
    });
    const pagesOptions: PagesOptions = { system, ports };
    const crowd = new Crowd(serverOptions, await startProcesses(nextFolder(), PAGES, [pagesOptions]));
    return withSystems([async () => crowd], async () => {
      await crowd.restartServers();
      await crowd.pages("warmUp", (await crowd.servers[0]?.("createTokens", pages)) ?? []);
      return use(crowd);
    });
  }

  /** Kills the servers if they run, and starts them with the same data and ports. */
  async restartServers(): Promise<void> {
    await this.#serverProcesses?.stop();
    this.#serverProcesses = await startProcesses(nextFolder(), SERVER, this.#serverOptions, VARIABLES);
    this.servers = this.#serverProcesses.children.map(createAsk<ServerFunctions>);
  }

  /** Returns the index of the leader's server, or -1. */
  async findLeader(): Promise<number> {
    return (await Promise.all(this.servers.map((ask) => ask("isLeader")))).indexOf(true);
  }

  /** Returns the costs of each server, followed by those of the pages. */
  readCosts(): Cost[] {
    return [...(this.#serverProcesses?.pids ?? []), ...this.#pagesProcess.pids].map(readCost);
  }

  async readCostsWithoutGarbage(): Promise<Cost[]> {
    await Promise.all(this.servers.map((ask) => ask("collectGarbage")));
    return this.readCosts();
  }

  async measure(work: () => Promise<unknown>): Promise<Cost[]> {
    const before = this.readCosts();
    await work();
    return subtract(this.readCosts(), before);
  }

  async stop(): Promise<void> {
    await Promise.all([this.#pagesProcess.stop(), this.#serverProcesses?.stop()]);
  }
}

async function measureCosts(crowd: Crowd): Promise<Pick<CrowdColumn, "all" | "leader">> {
  const { pages, rounds, warmUp, idleSeconds } = options;
  const leaderIndex = await crowd.findLeader();
  const [all, leader]: [Figures, Figures] = [{}, {}];
  const add = (name: keyof Figures, costs: readonly Cost[], key: keyof Cost, divisor: number): void => {
    const shares = costs.slice(0, -1).map((cost) => cost[key] / divisor);
    all[name] = rounded(sum(shares), 2);
    leader[name] = rounded(shares[leaderIndex] ?? 0, 2);
  };

  // Most pages are at a follower.
  const port = crowd.ports.find((_, i) => i !== leaderIndex) ?? crowd.ports[0] ?? 0;
  all.answer_round_trips = await crowd.pages("countRoundTrips", "hello", port);
  all.room_round_trips = await crowd.pages("countRoundTrips", "enter", port);

  const empty = await crowd.readCostsWithoutGarbage();
  const withoutPages = await crowd.measure(() => sleep(idleSeconds * 200));
  const connecting = await crowd.measure(() => crowd.pages("connect"));
  add("connection_cpu_ms", subtractIdle(connecting, withoutPages), "cpuUs", pages * 1_000);
  add("page_kib", subtract(await crowd.readCostsWithoutGarbage(), empty), "memoryKiB", pages);
  const idle = await crowd.measure(() => sleep(idleSeconds * 1_000));
  add("idle_cpu_us", subtractIdle(idle, withoutPages), "cpuUs", pages * idleSeconds);

  await crowd.pages("enterSmallRooms");
  await crowd.pages("broadcast", "small", Math.ceil((warmUp * SMALL_ROOM_SIZE) / pages));
  all.missing = 0;
  for (const rooms of ["large", "small"] as const) {
    await crowd.pages("broadcast", rooms, 3);
    let deliveries = 0;
    const broadcasting = await crowd.measure(async () => {
      deliveries = await crowd.pages("broadcast", rooms, rounds);
    });
    const costs = subtractIdle(broadcasting, idle);
    add(`${rooms}_cpu_us`, costs, "cpuUs", deliveries);
    const written = sum(costs.slice(0, -1).map(({ writtenBytes }) => writtenBytes));
    all[`${rooms}_bytes`] = rounded((written - (costs.at(-1)?.readBytes ?? 0)) / deliveries, 2);
    all.missing += rounds * pages - deliveries;
  }

  await crowd.pages("moveCursors", MOVES_PER_ROUND * rounds);
  let moved = { deliveries: 0, expected: 0 };
  const moving = await crowd.measure(async () => {
    moved = await crowd.pages("moveCursors", MOVES_PER_ROUND * rounds);
  });
  add("volatile_cpu_us", subtractIdle(moving, idle), "cpuUs", moved.deliveries);
  all.missing += moved.expected - moved.deliveries;

  const { returned } = await crowd.pages("getCounts");
  if (returned > 0) onProgress(`The figures are disturbed, because ${returned} pages had a gap.`);
  if (leaderIndex !== (await crowd.findLeader()))
    onProgress("The figures are disturbed, because the leader has changed.");
  return crowd.servers.length === 1 ? { all } : { all, leader };
}

/** Sends HTTP requests, each on a new connection, until the signal is aborted. Returns the longest wait. */
async function probe(port: number | undefined, signal: AbortSignal): Promise<number> {
  let longestMs = 0;
  do {
    const startMs = performance.now();
    const [response] = await once(get({ host: "127.0.0.1", port, agent: false }), "response");
    response.resume();
    longestMs = Math.max(longestMs, performance.now() - startMs);
    await sleep(PROBE_INTERVAL_MS);
  } while (!signal.aborted);
  return longestMs;
}

async function measureRestart(crowd: Crowd): Promise<Figures> {
  await crowd.pages("connect");
  const killedMs = performance.now();
  const getSeconds = (): number => rounded((performance.now() - killedMs) / 1_000, 1);
  await crowd.restartServers();
  const start_s = getSeconds();
  const back = new AbortController();
  const returning = crowd.pages("waitForReturns").finally(() => back.abort());
  const [back_s, longestMs] = await Promise.all([returning.then(getSeconds), probe(crowd.ports[0], back.signal)]);
  const deliveries = await crowd.pages("broadcast", "large", 1);
  const { returned, logins } = await crowd.pages("getCounts");
  if (Math.min(returned, deliveries) < options.restartPages) {
    throw failed(`After ${back_s} s, ${returned} pages are back, and ${deliveries} pages receive a broadcast.`);
  }
  return { start_s, back_s, http_wait_ms: Math.round(longestMs), logins };
}

await runProgram(async () => {
  const { pages, restartPages, only, save } = options;
  if (process.platform !== "linux") throw invalidArgument("This benchmark needs Linux, because it reads /proc.");
  if (save !== undefined) checkSave(save);
  buildPackage();
  const columns: CrowdColumn[] = [];
  for (const servers of [1, 3]) {
    for (const system of SYSTEMS.filter((name) => `${name}:${servers}`.includes(only))) {
      onProgress(`${system}:${servers}`);
      const costs = await Crowd.use(system, servers, pages, measureCosts);
      const restart = servers === 1 ? await Crowd.use(system, servers, restartPages, measureRestart) : {};
      columns.push({ system, servers, ...costs, all: { ...costs.all, ...restart } });
    }
  }
  const results = { setup: setupText([versionOf("socket.io")]), pages, restart_pages: restartPages, columns };
  console.log(crowdText(results));
  if (save !== undefined) writeFileSync(save, `${JSON.stringify(results, null, 2)}\n`);
});
