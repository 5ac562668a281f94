/** Identical replicas and fixed peers: the packed package, a host for each process, a key, and lookups in the DNS. */

// @slow @full-tier @node-only @alone
// @own-process: it runs itself again in namespaces.

import { existsSync } from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { saveBackup } from "../../src/index.ts";
import { type Command, leaderOf, POLL_MS, PROJECT } from "../end-to-end/cluster.ts";
import { CALLS, checkUnderLoad } from "../end-to-end/recorded-load.ts";
import { HostCluster } from "../hosts/cluster.ts";
import { Host, hostSuite } from "../hosts/hosts.ts";
import { APP, Fleet, type Replica } from "./fleet.ts";
import { argumentsOf, binOf, DENO_REPLICA, programOf } from "./guide.ts";
import { installProject, removeAll } from "./project.ts";

/** A table with one row. A link, unlike a file, is created with its content in one step. */
const SQL = `
  import { readlinkSync, symlinkSync } from "node:fs";
  import { join } from "conclave";

  const sql = async ([text], id) => {
    if (text.startsWith("SELECT")) return [{ founder: readlinkSync("../founder") }];
    try {
      symlinkSync(id, "../founder");
    } catch (error) {
      if (error.code !== "EEXIST") throw error;
    }
  };
`;

const test = hostSuite("deployments: replicas", async () => {
  process.once("exit", removeAll);
  const files = { "app.js": APP, "replica.js": programOf("replica.js"), "claim.js": SQL + programOf("claim.js") };
  return { CONCLAVE_TEST_PROJECT: await installProject("replicas", { files }) };
});
const project = process.env["CONCLAVE_TEST_PROJECT"] ?? "";

const BOOTSTRAP = argumentsOf("npx --no-install conclave bootstrap --discover").slice(2);
const NODE: Command = [process.execPath, []];
const DENO: Command = [binOf(PROJECT, "deno"), argumentsOf(DENO_REPLICA).slice(0, -1)];
const BUN: Command = [binOf(PROJECT, "bun"), []];
/** The exit code of a process that SIGTERM has ended. */
const TERMINATED = 143;

const program = (file: string): Command => [process.execPath, [path.join(project, file)]];

function app(options: object = {}, [runtime, args]: Command = NODE): Command {
  return [
    runtime,
    [...args, path.join(project, "app.js"), JSON.stringify({ discover: "app.internal:7101", ...options })],
  ];
}

const times = <T>(count: number, start: () => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length: count }, start));

const add = (fleet: Fleet, count: number, command = app()): Promise<Replica[]> =>
  times(count, async () => fleet.serve(await fleet.start(command)));

async function stop(fleet: Fleet, replicas: readonly Replica[], code = 0): Promise<void> {
  assert.equal(
    await fleet.remove(replicas),
    replicas.map(() => code),
    replicas.map(({ running }) => running.errors).join(""),
  );
  for (const { running } of replicas) assert.not.match(running.errors, /vote|Error/, running.errors);
}

async function bootstrap(fleet: Fleet, args = BOOTSTRAP): Promise<void> {
  const { code, text } = await fleet.conclave(args);
  assert.is(code, 0, text);
}

/** Starts replicas, and founds their cluster. */
async function found(fleet: Fleet, count: number, command = app()): Promise<Replica[]> {
  const replicas = await times(count, () => fleet.start(command));
  await bootstrap(fleet);
  return Promise.all(replicas.map((replica) => fleet.serve(replica)));
}

/** Waits for a warning of a replica. */
async function warning({ running }: Replica, pattern: RegExp): Promise<string> {
  while (!pattern.test(running.errors) && !running.isOver) await sleep(POLL_MS);
  assert.match(running.errors, pattern);
  return pattern.exec(running.errors)?.[0] ?? "";
}

function noteTimes(title: string, { replicas }: Fleet, longestMs: number): void {
  const describe = (event: string): string => {
    const lines = replicas.flatMap(({ running }) => running.lines.filter(({ type }) => type === event));
    const all = lines.map(({ ms }) => Math.round(Number(ms))).sort((a, b) => a - b);
    return `${event} after ${all[0]} to ${all.at(-1)} ms, median ${all[all.length >> 1]}`;
  };
  test.note([`${title}: ${describe("joined")}; ${describe("closed")}; the slowest call ${Math.round(longestMs)} ms`]);
}

const fleetTest = (name: string, body: (fleet: Fleet) => Promise<void>): void =>
  test.slow(name, async () => {
    await using cluster = new HostCluster(0);
    const fleet = new Fleet(cluster, project);
    await fleet.serveName();
    await body(fleet);
  });

fleetTest("the program of the guide is founded once, and deployed without a failed call", async (fleet) => {
  const first = await times(3, () => fleet.start(program("replica.js")));
  await bootstrap(fleet);
  const second = await fleet.conclave(BOOTSTRAP);
  assert.is.not(second.code, 0);
  assert.match(second.text, /belongs to a cluster already/);
  const client = await fleet.connect();
  await fleet.untilVoters(client, 3);
  for (const [i, { host }] of first.entries()) {
    const visit = (): Promise<Response> => fetch(`http://${host.address}:3000`).catch(() => sleep(POLL_MS).then(visit));
    assert.is(await (await visit()).text(), `${i + 1}\n`);
  }
  assert.ok(first.every(({ cwd }) => existsSync(path.join(cwd, ".conclave", "replica"))));
  const status = await fleet.conclave(["client", "--url", "ws://app.internal:7101", "status"]);
  for (const { host } of first) assert.match(status.text, `${host.name}-`);

  await add(fleet, 1);
  const longestMs = await checkUnderLoad(fleet, async (load) => {
    // A rolling deployment that adds a replica first, one that stops one first, and blue/green.
    for (const old of first) {
      if (fleet.listed.size === 3) await add(fleet, 1);
      await stop(fleet, [old]);
    }
    for (const old of [...fleet.listed]) {
      await stop(fleet, [old]);
      await add(fleet, 1);
    }
    await load.untilSuccesses(CALLS);
    const blue = [...fleet.listed];
    await add(fleet, 3);
    await stop(fleet, blue);
    await fleet.untilVoters(client, 3);
  });
  assert.is(await client.counter("visits").add(), 4);
  noteTimes("deployments", fleet, longestMs);
});

fleetTest("no call fails while replicas scale to 1, 3, 20, 3 and 1, and the last is replaced", async (fleet) => {
  await found(fleet, 1);
  const client = await fleet.connect();
  const longestMs = await checkUnderLoad(fleet, async (load) => {
    const settle = async (voters: number): Promise<void> => {
      await fleet.untilVoters(client, voters);
      await load.untilSuccesses(CALLS);
    };
    await add(fleet, 2);
    await settle(3);
    // In groups, because they all share the processors of one host.
    for (const count of [4, 4, 4, 4]) await add(fleet, count, app({ thread: false }));
    await add(fleet, 1);
    await settle(5);
    await stop(fleet, [...fleet.listed].slice(0, -3)); // The oldest, and so all voters.
    await settle(3);
    await stop(fleet, [...fleet.listed].slice(0, -1));
    await settle(1);
    const last = [...fleet.listed];
    await add(fleet, 1);
    await stop(fleet, last);
    await settle(1);
  });
  noteTimes("scaling", fleet, longestMs);
});

fleetTest("Node, Deno and Bun replace a killed voter, and leave at SIGTERM without a listener", async (fleet) => {
  const [first] = await found(fleet, 1);
  const client = await fleet.connect();
  const longestMs = await checkUnderLoad(fleet, async (load) => {
    const others = (await Promise.all([DENO, BUN].map((runtime) => add(fleet, 1, app({}, runtime))))).flat();
    await fleet.untilVoters(client, 3);
    await add(fleet, 1);
    await fleet.remove(first ? [first] : [], "SIGKILL"); // It leads.
    await fleet.untilVoters(client, 3);
    await load.untilSuccesses(CALLS);
    await stop(fleet, others);
    for (const runtime of [NODE, DENO, BUN]) {
      const command = app({ hasListener: false }, runtime);
      // The kernel spares process 1 a signal that it does not handle. Below a shell, the program has another id.
      const belowShell: Command = ["sh", ["-c", '"$@"; exit $?', "sh", ...command.flat()]];
      const replicas = (await Promise.all([command, belowShell].map((one) => add(fleet, 1, one)))).flat();
      await fleet.untilVoters(client, 3);
      await stop(fleet, replicas, TERMINATED);
      await fleet.untilVoters(client, 1);
    }
  });
  noteTimes("runtimes", fleet, longestMs);
});

fleetTest("a cluster is forced after the loss of a majority, and restored after that of all disks", async (fleet) => {
  await found(fleet, 5);
  const client = await fleet.connect();
  const voters = await fleet.untilVoters(client, 5);
  const before = await client.lock("report");
  await client.put("greeting", "hello");
  const survivors = voters.slice(0, 2); // With the leader, which has all writes.
  await fleet.remove(voters.slice(2), "SIGKILL");
  const empty = fleet.launch(app());
  const pattern = /conclave bootstrap [^"]* --force-new-cluster [^"]+/;
  const commands = await Promise.all([...survivors, empty].map((replica) => warning(replica, pattern)));
  assert.is(new Set(commands).size, 1, `all name the same replica: ${commands}`);
  assert.is.not((await fleet.conclave(BOOTSTRAP)).code, 0);
  const args = commands[0]?.split(" ").slice(1) ?? [];
  assert.equal(args.slice(0, -1), [...BOOTSTRAP, "--force-new-cluster"]);
  await bootstrap(fleet, args);
  const old = survivors.filter(({ host }) => !args.at(-1)?.startsWith(`${host.name}-`));
  for (const { running } of old) await running.line(({ code }) => code === "WRONG_CLUSTER");
  await fleet.remove(old, "SIGKILL");
  await add(fleet, 1);
  await fleet.untilVoters(client, 3);
  assert.is((await client.get("greeting"))?.value, "hello");
  const forced = await (await fleet.connect()).lock("report");
  assert.ok(forced.fencingToken > before.fencingToken && !before.isHeld);

  const restore = path.join(project, "shop.backup");
  await saveBackup(client, restore);
  await fleet.remove(fleet.listed, "SIGKILL");
  await found(fleet, 3, app({ restore }));
  await fleet.untilVoters(client, 3);
  assert.is((await client.get("greeting"))?.value, "hello");
  const restored = await (await fleet.connect()).lock("report");
  assert.ok(restored.fencingToken > forced.fencingToken && !forced.isHeld);
});

fleetTest("replicas with the claim of the guide found one cluster without a command", async (fleet) => {
  const replicas = await times(3, () => fleet.start(program("claim.js")));
  const client = await fleet.connect();
  await fleet.untilVoters(client, 3);
  await fleet.remove(replicas.slice(0, 2));
  await fleet.untilVoters(client, 1);
});

fleetTest("fixed peers grow from 1 to 3, restart and lose their leader without a failed call", async (fleet) => {
  const peers = { a: "ws://a:7101", b: "ws://b:7101", c: "ws://c:7101" };
  const hosts = Object.keys(peers).map((id) => new Host(id));
  const dataDir = path.join(project, "data-of-peers"); // Each node has a subfolder.
  const start = (place: Pick<Replica, "host">, known: object = peers): Promise<Replica> => {
    const options = { discover: undefined, id: place.host.name, peers: known, dataDir };
    return fleet.serve(fleet.launch(app(options), place));
  };
  const first = await start({ host: hosts[0] as Host }, { a: peers.a });
  const client = await fleet.connect();
  const longestMs = await checkUnderLoad(fleet, async (load) => {
    await Promise.all(hosts.slice(1).map((host) => start({ host })));
    await fleet.untilVoters(client, 3);
    assert.is(await fleet.signal(first, "SIGTERM"), 0);
    await start(first);
    await load.untilSuccesses(CALLS);
    const id = await leaderOf(client);
    await fleet.remove(
      [...fleet.listed].filter(({ host }) => host.name === id),
      "SIGKILL",
    );
  });
  noteTimes("fixed peers", fleet, longestMs);
});

test.run();
