/** The program of the front page in real processes, which are deployed again and again while they are busy. */

// @full-tier @node-only @alone

import { mkdirSync, readFileSync, symlinkSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { postgres } from "../../src/backends/postgres/index.ts";
import { type Client, connect } from "../../src/index.ts";
import { DatabaseProxy } from "../backends/postgres/proxy.ts";
import { PROJECT, type Running } from "../end-to-end/cluster.ts";
import { build, createProject } from "../package/packed.ts";
import { eventually } from "../support/network.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { afterTest, suite } from "../support/suite.ts";
import { collectWarningsStartingWith, SLOW_START } from "../support/warnings.ts";
import { start } from "./guide.ts";
import { removeAll, writeFiles } from "./project.ts";

const test = suite("deployments: rolling");
test.after(removeAll);
const getServer = sharedPostgres(test);

const RELEASES = 10;
const PROCESSES = [0, 1, 2];
/** `docker stop` kills a process after this time. */
const STOP_MS = 10_000;

const [SINGLETON = "", QUEUE = ""] = Array.from(
  readFileSync(path.join(PROJECT, "README.md"), "utf8").matchAll(/^```js\n([\s\S]*?)^```$/gm),
  ([, code]) => code,
);

/** Each job is slow enough to be running at SIGTERM. It calls an actor, and publishes the actor's count. */
const BUSY = `
  node.client.queue("busy").work(async ({ id }) => {
    console.log("started", id);
    await sleep(200);
    await node.client.publish("counts", await node.client.actor(tally, "all").add());
  }, { concurrency: 10 });`;

const programOf = (options: string): string => `
  import { defineActor } from "conclave";
  import { postgres } from "conclave/postgres";
  const tally = defineActor({ name: "tally", state: () => ({ count: 0 }), methods: { add: ({ state }) => ++state.count } });
  ${SINGLETON.replace("await join()", `await join({ ...${options}, actors: [tally] })`).replace(
    "console.log(`process",
    (line) => `${QUEUE}${BUSY}\n${line}`,
  )}`;

interface Deployment {
  /** The source code of the options of `join` for one process. */
  optionsOf(index: number): string;
  connect(): Promise<Client>;
  /** Set if a new process needs the port of the old process, and so starts after it. Resolves when it is ready. */
  whenReady?(index: number): Promise<void>;
  /** Cuts some processes off from their cluster, and returns them. */
  isolate(processes: readonly Running[], leader: string): readonly Running[];
}

/** Pauses all processes except one, and returns that one. */
function pauseOthers(processes: readonly Running[], index: number): Running[] {
  for (const running of processes.toSpliced(index, 1)) running.pause();
  return processes.slice(index, index + 1);
}

const DEPLOYMENTS: Record<string, (site: string) => Promise<Deployment>> = {
  "one host": async (site) => {
    const dataDir = path.join(site, "data");
    return {
      optionsOf: () => JSON.stringify({ oneHost: true, dataDir }),
      connect: () => connect({ dataDir }),
      isolate: (processes) => pauseOthers(processes, 1),
    };
  },
  "three nodes": async (site) => {
    const ports = await freePorts(PROCESSES.length);
    const peers = Object.fromEntries(ports.map((port, i) => [`n${i}`, `ws://127.0.0.1:${port}`]));
    const isReady = async (i: number): Promise<boolean> =>
      (await fetch(`http://127.0.0.1:${ports[i]}/readyz`).catch(() => null))?.ok === true;
    return {
      optionsOf: (i) => JSON.stringify({ id: `n${i}`, peers, dataDir: path.join(site, "data") }),
      connect: () => connect({ nodes: Object.values(peers) }),
      whenReady: (i) => eventually("a ready node", () => isReady(i)),
      isolate: (processes, leader) => pauseOthers(processes, Number(leader.slice(1))),
    };
  },
  PostgreSQL: async (site) => {
    const proxy = await DatabaseProxy.start((await getServer()).url);
    afterTest(() => proxy[Symbol.asyncDispose]());
    const options = { schema: path.basename(site).replaceAll("-", "_") };
    return {
      optionsOf: () => `{ storage: postgres("${proxy.url}", ${JSON.stringify(options)}) }`,
      connect: () => connect({ storage: postgres(proxy.url, options) }),
      isolate: (processes) => {
        proxy.silence();
        return processes;
      },
    };
  },
};

/** Creates the folder of all releases, which has the built package. */
async function createSite(name: string): Promise<string> {
  const site = createProject(name.replaceAll(" ", "-").toLowerCase());
  mkdirSync(path.join(site, "node_modules"));
  symlinkSync(path.dirname(await build()), path.join(site, "node_modules", "conclave"));
  return site;
}

/** Starts a process in the folder of its release. */
function startRelease(site: string, deployment: Deployment, release: number, index: number): Running {
  const folder = path.join(site, `release-${release}`);
  writeFiles(folder, { "package.json": "{}", [`${index}.mjs`]: programOf(deployment.optionsOf(index)) });
  return start(process.execPath, [`${index}.mjs`], folder, { NODE_ENV: "production" });
}

/** Starts the first release. Processes that share a node start in order, so that the first of them runs the node. */
async function startAll(site: string, deployment: Deployment): Promise<Running[]> {
  const processes: Running[] = [];
  for (const index of PROCESSES) {
    processes.push(startRelease(site, deployment, 0, index));
    if (deployment.whenReady === undefined) await processes[index]?.text(/waits for its turn/);
  }
  for (const running of processes) await running.text(/waits for its turn/);
  return processes;
}

const numbersUpTo = (last: number): number[] => Array.from({ length: last }, (_, i) => i + 1);

for (const [name, create] of Object.entries(DEPLOYMENTS)) {
  test.slow(
    `ten rolling deployments on ${name} repeat no job, lose no message, and cause no warning`,
    async () => {
      const site = await createSite(`rolling ${name}`);
      const deployment = await create(site);
      const all = await startAll(site, deployment);
      const warnings = collectWarningsStartingWith("");
      await using client = await deployment.connect();
      const [counts, beats]: [number[], number[]] = [[], []];
      await client.subscribe<number>("counts", (count) => counts.push(count));
      await client.subscribe<number>("beats", (beat) => beats.push(beat));
      const sent: Promise<unknown>[] = [];
      const timer = setInterval(() => {
        sent.push(Promise.all([client.publish("beats", sent.length + 1), client.queue("busy").push(null)]));
      }, 20);
      afterTest(() => clearInterval(timer));

      for (let i = 0; i < RELEASES * PROCESSES.length; i++) {
        const [old, index] = [all[i] as Running, i % PROCESSES.length];
        if (deployment.whenReady !== undefined) await old.kill("SIGTERM");
        const next = startRelease(site, deployment, 1 + Math.floor(i / PROCESSES.length), index);
        all.push(next);
        await Promise.all([next.text(/waits for its turn/), deployment.whenReady?.(index)]);
        await old.kill("SIGTERM");
      }

      clearInterval(timer);
      await Promise.all(sent);
      await eventually("the end of all jobs", async () => {
        const { waiting, active, delayed } = await client.queue("busy").getJobCounts();
        return waiting + active + delayed === 0;
      });
      await client.publish("beats", sent.length + 1); // Arrives after all earlier messages.
      await eventually("the last message", () => beats.at(-1) === sent.length + 1);
      await Promise.any(all.slice(-PROCESSES.length).map((running) => running.text(/^tick/m)));
      await client.close();
      await Promise.all(all.map((running) => running.kill("SIGTERM")));

      assert.equal([all.map(({ errors }) => errors.replace(SLOW_START, "")).join(""), warnings], ["", []]);
      for (const { exited } of all) assert.is((await exited).code, 0);
      const started = all.flatMap(({ output }) => output.match(/^started .*/gm) ?? []);
      assert.equal([started.length, new Set(started).size], [sent.length, sent.length]);
      assert.equal(beats, numbersUpTo(sent.length + 1));
      assert.equal(
        counts.toSorted((a, b) => a - b),
        numbersUpTo(sent.length),
      );
    },
    { timeoutMs: 600_000 },
  );

  test.slow(`a busy process that can't reach its cluster on ${name} exits before Docker would kill it`, async () => {
    const site = await createSite(`isolated ${name}`);
    const deployment = await create(site);
    const processes = await startAll(site, deployment);
    await using client = await deployment.connect();
    await client.queue("busy").pushBulk(numbersUpTo(1_000).map((data) => ({ data })));
    await Promise.all(processes.map((running) => running.text(/^started/m)));
    const stop = async (running: Running): Promise<void> => {
      const timer = setTimeout(() => void running.kill("SIGKILL"), STOP_MS);
      await running.kill("SIGTERM");
      clearTimeout(timer);
      assert.is((await running.exited).code, 0, running.errors);
    };
    await Promise.all(deployment.isolate(processes, client.leader?.id ?? "").map(stop));
  });
}

test.run();
