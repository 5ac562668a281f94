/** `npm run bench:relay`: compares the reads of programs through relays with reads over a direct link to the leader. */

import { once } from "node:events";
import * as path from "node:path";
import { type Client, connect, createSecret } from "../../src/index.ts";
import { portOf } from "../../src/platform/config/index.ts";
import type { Network } from "../../src/platform/runtime/environment.ts";
import { realEnvironment } from "../../src/platform/runtime/real-environment.ts";
import { createSecurity } from "../../src/platform/security/create-security.ts";
import { createCommand, integer } from "../../src/tools/cli/processes/command.ts";
import { type Processes, startProcesses } from "./compare/conclave.ts";

import { freePorts } from "./ports.ts";
import { PostgresServer } from "./postgres-server.ts";
import { markdown } from "./ratios.ts";
import { median } from "./samples.ts";
import { nextFolder, runProgram, withSystems } from "./systems.ts";
import { usageOf } from "./usage.ts";

const PROGRAM = path.join(import.meta.dirname, "relay", "web-process.ts");
const SECRET = createSecret();
const CLOSED_PORT = "ws://127.0.0.1:1";
const ROUND_MS = 1_000;

const { rounds } = createCommand("npm run bench:relay --")
  .description("Measures reads through a relay in each deployment. It needs the programs of PostgreSQL.")
  .option("--rounds <n>", "the rounds of one second for each route, after as many for the warm-up", integer(1, 100), 7)
  .parse()
  .opts();

interface Route {
  readonly name: string;
  readonly client: Client;
  readonly pids: readonly number[];
}

interface Deployment extends Pick<Processes, "stop"> {
  readonly routes: readonly Route[];
}

/** @param optionsOf returns the options of a process, given a free port for each process */
async function deploy(name: string, optionsOf: (i: number, ports: readonly number[]) => object): Promise<Deployment> {
  const all = await freePorts(6);
  const [ports, webPorts] = [all.slice(0, 3), all.slice(3)];
  const options = webPorts.map((webPort, i) => ({ ...optionsOf(i, ports), webPort }));
  const { children, pids, stop } = await startProcesses(nextFolder(), PROGRAM, options, { CONCLAVE_SECRET: SECRET });
  const leads = await Promise.all(children.map(async (child) => child.send({}) && (await once(child, "message"))[0]));
  const [leader, other] = [leads.indexOf(true), leads.indexOf(false)];
  const urls = {
    ...(options.some((one) => "peers" in one) && {
      "the leader's port (direct)": `ws://127.0.0.1:${ports[leader]}`,
      "a follower's port": `ws://127.0.0.1:${ports[other]}`,
    }),
    "`server` of the leader": `ws://127.0.0.1:${webPorts[leader]}/conclave`,
    "`server` of another process": `ws://127.0.0.1:${webPorts[other]}/conclave`,
  };
  const { clock, random, network } = realEnvironment;
  const security = createSecurity({ secret: SECRET });
  const routes = Object.entries(urls).map(async ([route, url]) => {
    // The client reaches only its URL, as in a tunnel.
    const dial: Network["connect"] = (to, ...rest) =>
      network.connect(portOf(to) === portOf(url) ? to : CLOSED_PORT, ...rest);
    const environment = { clock, random, network: { ...network, connect: dial }, security };
    const client = await connect({ nodes: [url], environment, timeoutMs: 60_000 });
    return { name: `${name}: ${route}`, client, pids };
  });
  return { routes: await Promise.all(routes), stop };
}

const cpuMsOf = async (pids: readonly number[]): Promise<number> =>
  (await Promise.all(pids.map(usageOf))).reduce((sum, { cpuMs }) => sum + cpuMs, 0);

async function measureRound({ client, pids }: Route, callers: number) {
  const beforeMs = await cpuMsOf(pids);
  const endMs = performance.now() + ROUND_MS;
  let calls = 0;
  const call = async (): Promise<void> => {
    for (; performance.now() < endMs; calls++) await client.get("key");
  };
  await Promise.all(Array.from({ length: callers }, call));
  return { rate: (1_000 * calls) / ROUND_MS, cpuUs: (1_000 * ((await cpuMsOf(pids)) - beforeMs)) / calls };
}

/** The routes take turns, so that other work on the host affects them equally. */
async function measure(routes: readonly Route[], callers: number): Promise<string[][]> {
  const results = routes.map((): Awaited<ReturnType<typeof measureRound>>[] => []);
  for (let round = 0; round < 2 * rounds; round++) {
    for (const [i, route] of routes.entries()) results[i]?.push(await measureRound(route, callers));
  }
  const medians = results.map((all) => {
    const warm = all.slice(rounds);
    return { rate: median(warm.map(({ rate }) => rate)), cpuUs: median(warm.map(({ cpuUs }) => cpuUs)) };
  });
  return medians.map(({ rate, cpuUs }, i) => [
    `${routes[i]?.name}`,
    `${callers}`,
    rate.toFixed(),
    `${(rate / (medians[0]?.rate ?? 1)).toFixed(2)} x`,
    cpuUs.toFixed(),
  ]);
}

await runProgram(async () => {
  await using database = await PostgresServer.start();
  const [ofNodes, ofHost] = [nextFolder(), nextFolder()];
  const peersOf = (ports: readonly number[]) =>
    Object.fromEntries(ports.map((port, i) => [`n${i}`, `ws://127.0.0.1:${port}`]));
  const deployments = [
    () => deploy("3 nodes", (i, ports) => ({ id: `n${i}`, peers: peersOf(ports), dataDir: ofNodes })),
    () => deploy("one host", () => ({ oneHost: true, dataDir: ofHost })),
    () =>
      deploy("PostgreSQL, direct links", (i, ports) => ({
        database: database.url,
        schema: "a",
        host: "127.0.0.1",
        port: ports[i],
      })),
    () => deploy("PostgreSQL", () => ({ database: database.url, schema: "b" })),
  ];
  await withSystems(deployments, async (started) => {
    const routes = started.flatMap((one) => one.routes);
    const rows = [...(await measure(routes, 1)), ...(await measure(routes, 64))];
    console.log(markdown([["the client dials", "callers", "reads per s", "against direct", "servers µs"], ...rows]));
    await Promise.all(routes.map(({ client }) => client.close()));
  });
});
