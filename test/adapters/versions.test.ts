/** Adapters in a program whose packages are too old or too new. */

// @heavy @node-only
// @own-process: it changes the current folder, and needs a process that has not loaded the packages.

import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import * as path from "node:path";
import { Cron } from "croner";
import pg from "pg";
import * as assert from "uvu/assert";
import manifest from "../../package.json" with { type: "json" };
import { EXPORTS } from "../../scripts/release/entries.ts";
import { createBackend } from "../../src/adapters/bullmq.ts";
import { runInOneProcess } from "../../src/adapters/croner.ts";
import { rateLimitStore } from "../../src/adapters/fastify-rate-limit.ts";
import { oneProcessModule } from "../../src/adapters/nestjs-schedule.ts";
import { cronCoordinator } from "../../src/adapters/node-cron.ts";
import { rateLimitClient } from "../../src/adapters/rate-limiter-flexible.ts";
import { createAdapter } from "../../src/adapters/socket.io.ts";
import { openDriver } from "../../src/backends/postgres/driver.ts";
import type { Client } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { afterTest, virtualSuite } from "../support/suite.ts";
import { PEERS, PINNED_VERSIONS } from "../support/tested-versions.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = virtualSuite("adapters: versions of packages");

/** Moves the process into an empty project. Returns a function that adds an empty package, and returns its file. */
function enterProject() {
  const [project, cwd, { argv }] = [mkdtempSync(path.join(tmpdir(), "conclave-")), process.cwd(), process];
  process.chdir(project);
  process.argv = [process.execPath, path.join(project, "src/main.js")];
  afterTest(() => {
    process.chdir(cwd);
    process.argv = argv;
    rmSync(project, { recursive: true });
  });
  return (name: string, version: string, folder = name): string => {
    const file = path.join(project, "node_modules", folder, "package.json");
    mkdirSync(path.dirname(file), { recursive: true });
    writeFileSync(file, JSON.stringify({ name, version }));
    return file;
  };
}

const outcomeOf = (run: () => unknown): Promise<string> =>
  Promise.resolve()
    .then(run)
    .then(
      () => "accepted",
      ({ code, message }) => `${code} ${message}`,
    );

/** Returns the package with its lowest version by the table, as an error names them. */
const lowestOf = (name: string): string => `${name} ${PEERS.find((peer) => peer.name === name)?.lowest}`;

class Registry {
  doesExist(): boolean {
    return false;
  }
  getCronJob(): never {
    throw new Error("there is no job");
  }
}

const ADAPTERS: readonly [name: string, old: string, suitable: string, start: (client: Client) => unknown][] = [
  ["bullmq", "5.81.6", "6.0.0-beta.1", (client) => createBackend(client)],
  ["node-cron", "4.3.0", "4.10.0", cronCoordinator],
  ["@fastify/rate-limit", "9.1.0", "10.0.1", (client) => rateLimitStore(client, "shop")],
  ["rate-limiter-flexible", "2.4.2", "11.0.0", rateLimitClient],
  [
    "@nestjs/schedule",
    "3.0.4",
    "4.0.0",
    (client) => oneProcessModule({ application: "a", client, registry: Registry }),
  ],
];

test("each adapter rejects an old version of its package, and names that version and the lowest in the table", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const install = enterProject();
  for (const [name, old, suitable, start] of ADAPTERS) {
    install(name, old);
    const expected = new RegExp(`^NOT_SUPPORTED .*${lowestOf(name)} .* is ${old}`);
    assert.match(await outcomeOf(() => start(cluster.client)), expected);
    install(name, suitable);
    assert.is(await outcomeOf(() => start(cluster.client)), "accepted");
  }
});

test("without node_modules, adapters recognize an old BullMQ, croner and Socket.IO by their behaviour", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const { client } = cluster;
  enterProject();
  const factory = createBackend(client);
  assert.throws(() => Reflect.construct(factory, [{}, {}]), /needs bullmq 6/);
  const job = Object.assign(new Cron("0 3 * * *"), { name: "a", previousRuns: undefined as never });
  assert.throws(() => runInOneProcess(client, job, () => {}), new RegExp(`needs ${lowestOf("croner")} `));
  const server = { of: () => ({ adapter: { broadcast() {} } }) };
  assert.throws(
    () => createAdapter(client)({ server, _onServerSideEmit() {} }),
    new RegExp(`needs ${lowestOf("socket.io")} `),
  );
});

test("the next major version of BullMQ is rejected, and an untested minor version causes one warning", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const [install, warnings] = [enterProject(), collectWarningsStartingWith("BullMQ")];
  install("bullmq", "7.0.0");
  assert.throws(() => createBackend(cluster.client), /for BullMQ 6, and the program's version is 7.0.0/);
  for (const version of [PINNED_VERSIONS["bullmq"] ?? "", "6.100.0", "6.101.0"]) {
    install("bullmq", version);
    createBackend(cluster.client);
  }
  assert.equal(
    warnings.map((text) => text.split(" ")[1]),
    ["6.100.0"],
  );
});

test("an old copy of a package does not matter if the program has loaded a suitable copy", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const install = enterProject();
  install("bullmq", "5.0.0");
  createRequire(import.meta.url)(install("bullmq", "6.2.0", "jobs/node_modules/bullmq-6"));
  createBackend(cluster.client);
});

test.real("the storage in PostgreSQL rejects an old version of pg", async () => {
  const { Client } = pg;
  afterTest(() => Object.assign(pg, { Client }));
  Object.assign(pg, { Client: class {} });
  assert.match(
    await outcomeOf(() => openDriver("postgres://localhost/shop")),
    new RegExp(`^NOT_SUPPORTED .*${lowestOf("pg")} `),
  );
});

test("the peer dependencies accept any version, so that they never stop an installation", () => {
  assert.equal(new Set(Object.values(manifest.peerDependencies)), new Set(["*"]));
});

test("the table of versions has each adapter and the installed version of its package", () => {
  const adapters = Object.keys(EXPORTS).filter((entry) => /adapters|postgres/.test(entry));
  assert.equal(
    [...new Set(PEERS.map(({ entryPoint }) => entryPoint.replace("conclave", ".")))].sort(),
    adapters.sort(),
  );
  // The tests that need another package or version install the version that the table names.
  for (const { name, tested } of PEERS) assert.is(tested[0], PINNED_VERSIONS[name] ?? tested[0], name);
});

test.run();
