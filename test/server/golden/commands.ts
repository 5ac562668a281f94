/** The commands of the scripts. README.md describes them. */

import { machineOf } from "../../../src/features/machines.ts";
import { bootstrap, type Client } from "../../../src/index.ts";
import { resolveDataDir } from "../../../src/join/data-dir.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { bootstrapNode } from "../../../src/server/membership/bootstrap.ts";
import { VERSION } from "../../../src/server/version.ts";
import { describeEvent } from "../../../src/tools/cli/output/events.ts";
import { CLIENT_COMMANDS, runCommand } from "../../../src/tools/cli/repl/commands.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { Fields, milliseconds, none, one, oneOrMore, required, two, wholeNumber } from "../../raft/golden/words.ts";
import { defineCounter } from "../../support/numbers.ts";
import { sleep } from "../../support/virtual-time.ts";
import { DATA_DIR, DISCOVER, type Host } from "./host.ts";
import type { World } from "./world.ts";

type Command = (world: World, words: readonly string[]) => void | Promise<void>;

const POLL_MS = 100;
const MAX_UNTIL_MS = 90_000;

const counter = defineCounter();

const getHosts = (world: World, names: readonly string[]): Host[] => oneOrMore(names).map((name) => world.host(name));

/** Applies the settings among the words to the hosts among them, and returns these hosts. */
function configure(world: World, words: readonly string[]): Host[] {
  const settings = words.filter((word) => word.includes("="));
  const names = words.filter((word) => !word.includes("="));
  const hosts = getHosts(world, names);
  for (const host of hosts) host.configure(new Fields(settings));
  return hosts;
}

async function describeCluster(world: World): Promise<string> {
  const lines = await Promise.all(world.hosts.map(async (host) => `${host.name}: ${await host.describe()}`));
  const learners = world.listMembers("learners");
  return [...lines, `voters: ${world.listMembers("voters") || "none"}${learners && `, learners: ${learners}`}`].join(
    "\n",
  );
}

async function isMet(world: World, [condition, ...names]: readonly string[]): Promise<boolean> {
  if (condition === "voters" || condition === "learners") return world.listMembers(condition) === names.join(" ");
  if (condition !== "ready") throw new Error(`unknown condition "${condition}"`);
  return (await Promise.all(getHosts(world, names).map((host) => host.isReady()))).every(Boolean);
}

const readStale = (client: Client): Promise<unknown> =>
  client.machine(counter).value(undefined, { consistency: "stale" });

/** The commands after which the nodes get time to react. */
export const ACTIONS: Readonly<Record<string, Command>> = {
  start(world, words) {
    const hosts = configure(world, words);
    if (world.configured.length === 0) world.configured = hosts;
    for (const host of hosts) host.start();
  },
  async stop(world, words) {
    await Promise.all(getHosts(world, words).map((host) => host.stop()));
  },
  async restart(world, words) {
    const names = words.filter((word) => !word.includes("="));
    await Promise.all(getHosts(world, names).map((host) => host.stop()));
    for (const host of configure(world, words)) host.start();
  },
  kill(world, words) {
    for (const host of getHosts(world, words)) host.kill();
  },
  isolate(world, words) {
    const isolated = getHosts(world, words);
    const others = world.hosts.filter((host) => !isolated.includes(host)).map(({ name }) => name);
    for (const { name } of isolated) for (const other of [...others, "client"]) world.network.cut(name, other);
  },
  heal(world, words) {
    none(words);
    world.network.heal();
  },
  bootstrap(world, words) {
    const { id, isReplica, disk, resolver } = world.host(words.length === 0 ? "r1" : one(words));
    const environment = { ...realEnvironment, disk, resolver };
    if (isReplica) return bootstrap({ discover: DISCOVER, environment });
    const dataDir = resolveDataDir(DATA_DIR, id);
    return bootstrapNode({
      environment,
      machine: machineOf({}),
      cluster: "conclave",
      id,
      members: world.configured,
      dataDir,
    });
  },
  lead: (world, words) => world.withClient(({ cluster }) => cluster.transferLeadership(world.host(one(words)).id)),
  async add(world, words) {
    const amount = wholeNumber(one(words));
    world.transcript.write(await world.call((client) => client.machine(counter).add(amount)));
  },
  async operator(world, words) {
    const typed = words.map((word) => world.hosts.find(({ name }) => name === word)?.id ?? word);
    const { signal } = new AbortController();
    const context = {
      ...realEnvironment,
      disk: new MemoryDisk(["/backups"]),
      nodes: [],
      signal,
      print: (text: string) => world.transcript.write(text),
    };
    const run = (client: Client) =>
      runCommand(CLIENT_COMMANDS, { words: typed }, { ...context, client }).then(() => "");
    world.transcript.write(await world.call(run));
  },
};

export const COMMANDS: Readonly<Record<string, Command>> = {
  ...ACTIONS,
  peers(world, words) {
    world.configured = getHosts(world, words);
  },
  set: (world, words) => void configure(world, words),
  wipe(world, words) {
    for (const host of getHosts(world, words)) {
      if (host.isRunning) throw new Error(`${host.name} still runs`);
      host.disk = new MemoryDisk();
    }
  },
  wait(_world, words) {
    const time = one(words);
    return sleep(/^\d+s$/.test(time) ? 1_000 * wholeNumber(time.slice(0, -1)) : milliseconds(time));
  },
  async until(world, words) {
    for (let waitedMs = 0; !(await isMet(world, words)); waitedMs += POLL_MS) {
      if (waitedMs >= MAX_UNTIL_MS) throw new Error(`the condition is not met:\n${await describeCluster(world)}`);
      await sleep(POLL_MS);
    }
  },
  async read(world, names) {
    if (names.length === 0) world.transcript.write(await world.call((client) => client.machine(counter).value()));
    for (const name of names) world.transcript.write(`${name}: ${await world.call(readStale, [world.host(name)])}`);
  },
  async status(world, words) {
    none(words);
    world.transcript.write(await describeCluster(world));
  },
  explain(world, words) {
    const text =
      words.length === 0 ? required(world.transcript.lastError?.message, "error") : describeLast(world, words);
    world.transcript.write(text.replaceAll(VERSION, "VERSION").replaceAll(". ", ".\n"));
  },
};

function describeLast(world: World, words: readonly string[]): string {
  const [name, type] = two(words);
  const event = world.host(name).events.findLast((each) => each.type === type);
  return describeEvent(required(event, type)).text;
}
