/** The CommonJS programs of the guide to BullMQ: a script, and NestJS as process 1 of a container and under Jest. */

// @full-tier @node-only

import { spawnSync } from "node:child_process";
import { readFileSync, rmSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { PROJECT } from "../package/packed.ts";
import { PostgresServer } from "../support/postgres.ts";
import { suite } from "../support/suite.ts";
import { binOf, programOf, start } from "./guide.ts";
import { installProject, removeAll, run, writeFiles } from "./project.ts";

const { devDependencies } = JSON.parse(readFileSync(path.join(PROJECT, "package.json"), "utf8"));
const NEST = ["bullmq", "common", "core", "platform-express"].map((name) => `@nestjs/${name}`);
const SHARED = [...NEST, "@types/node", "bullmq", "pg", "reflect-metadata", "rxjs"];
const PACKAGES = {
  ...Object.fromEntries(SHARED.map((name) => [name, devDependencies[name]])),
  "@nestjs/testing": "12.6.3",
  "@types/jest": "30.0.0",
  jest: "30.5.2",
};
const LONG = { timeoutMs: 300_000 };

const OF_GUIDE = ["backend.cjs", "app.module.ts", "health.controller.ts", "app.spec.ts"];
const FILES = {
  ...Object.fromEntries(OF_GUIDE.map((file) => [file, programOf(file, "replace-bullmq")])),
  "join.spec.ts": programOf("app.spec.ts", "replace-bullmq").replace(/^setDefaultBackendFactory.*/m, ""),
  "package.json": "{}",
  "tsconfig.json": JSON.stringify({
    compilerOptions: {
      module: "nodenext",
      outDir: "dist",
      types: ["node", "jest"],
      skipLibCheck: true,
      experimentalDecorators: true,
      emitDecoratorMetadata: true,
    },
  }),
  "mail.processor.ts": `
    import { once } from "node:events";
    import { OnWorkerEvent, Processor, WorkerHost } from "@nestjs/bullmq";
    import { Job } from "bullmq";

    @Processor("mails")
    export class MailProcessor extends WorkerHost {
      async process({ name, data }: Job) {
        if (name === "long") await Promise.all([once(this.worker, "closing"), console.log("started")]);
        return "sent to " + data.to;
      }

      @OnWorkerEvent("completed")
      report() { console.log("completed"); }
    }`,
};

/** @param source replaces the guide's argument of `createBackend` */
const mainOf = (source?: string): string => `
  const { BullModule } = require("@nestjs/bullmq");
  const { join } = require("conclave");
  const { createBackend } = require("conclave/adapters/bullmq");
  const imports = [require("./dist/app.module.js").AppModule, BullModule.registerFlowProducer({ name: "flows" })];
  const url = process.env.NODE_URL;
  ${source === undefined ? "" : `require("bullmq").setDefaultBackendFactory(createBackend(${source}));`}
  require("@nestjs/core").NestFactory.create({ module: class Root {}, imports }).then(async (app) => {
    await app.enableShutdownHooks().listen(process.env.PORT, "127.0.0.1");
    await app.get("BullQueue_mails").add("long", {}).catch(({ code }) => console.log(code));
  });`;

const UNSHARE = [...(process.getuid?.() === 0 ? [] : ["--map-root-user"]), "--pid", "--kill-child", "--mount-proc"];
const NO_UNSHARE = spawnSync("unshare", [...UNSHARE, "true"]).status === 0 ? null : "unshare can't start a process 1";

const test = suite("deployments: BullMQ with NestJS");
test.after(removeAll);
let installed: Promise<string> | undefined;

async function resetProject(): Promise<string> {
  installed ??= installProject("nestjs", { packages: PACKAGES, files: FILES }).then(async (project) => {
    await run(binOf(PROJECT, "tsc"), [], project);
    return project;
  });
  const project = await installed;
  rmSync(path.join(project, ".conclave"), { recursive: true, force: true });
  return project;
}

async function startAsProcessOne(main: string) {
  const project = await resetProject();
  writeFiles(project, { "main.js": main });
  const [port, nodePort] = await freePorts(2);
  const env = { NODE_ENV: "production", PORT: `${port}`, NODE_URL: `ws://127.0.0.1:${nodePort}` };
  const running = start("unshare", [...UNSHARE, process.execPath, "main.js"], project, env);
  const { pid } = running;
  return {
    running,
    readHealth: async () => (await fetch(`http://127.0.0.1:${port}/health`)).status,
    terminate: () => process.kill(Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8"), 10)),
  };
}

async function checkStop(source?: string, code = 0): Promise<void> {
  const { running, readHealth, terminate } = await startAsProcessOne(mainOf(source));
  await running.text(/^started$/m);
  assert.is(await readHealth(), 200);
  terminate();
  assert.is((await running.exited).code, code, running.errors);
  assert.match(running.output, /^completed$/m);
  assert.not(/error/i.test(running.errors), running.errors);
}

const asProcessOne = (name: string, body: () => Promise<void>): void =>
  test.skipIf(NO_UNSHARE).slow(`as process 1, ${name}`, body, LONG);
const STOPS = "NestJS finishes its job and ends at SIGTERM";
const PEERS = 'join({ id: "a", peers: { a: url }, dataDir: ".conclave" })';

asProcessOne(`${STOPS}, on one host`, () => checkStop());
asProcessOne(`${STOPS}, with peers`, () => checkStop(`() => ${PEERS}`));
asProcessOne(`${STOPS}, as a replica`, () =>
  checkStop('() => join({ discover: [url], url, dataDir: ".conclave", claim: () => true })'),
);
asProcessOne(`${STOPS}, with PostgreSQL`, async () => {
  await using database = await PostgresServer.start();
  await checkStop(`() => join({ storage: require("conclave/postgres").postgres("${database.url}") })`);
});

for (const joining of ["join({ oneHost: true })", PEERS]) {
  asProcessOne(`${STOPS}, although it never closes its own ${joining}`, () =>
    checkStop(`${joining}.then((node) => node.client)`, 143),
  );
}

asProcessOne("a program without a listener ignores SIGTERM, as it does without a node", async () => {
  const { running } = await startAsProcessOne(`
    require("conclave").join({ oneHost: true }).then(async (node) => {
      process.kill(1);
      await node.client.put("still", "running");
      await node.close();
    });`);
  assert.is((await running.exited).code, 0, running.errors);
});

asProcessOne("NestJS is unhealthy while join fails, and still ends at SIGTERM", async () => {
  const { running, readHealth, terminate } = await startAsProcessOne(mainOf("() => join()"));
  await running.text(/^CONFIG_INVALID$/m);
  assert.is(await readHealth(), 503);
  terminate();
  assert.is((await running.exited).code, 0, running.errors);
});

test.slow(
  "Jest passes the test of the guide and finds no open handle, with a test cluster and with join",
  async () => {
    const project = await resetProject();
    const jest = [binOf(project, "jest"), "--rootDir=dist", "--detectOpenHandles", "--testTimeout=120000"];
    const running = start(process.execPath, jest, project, { NODE_OPTIONS: "--experimental-vm-modules" });
    assert.is((await running.exited).code, 0, running.errors);
    assert.match(running.errors, "2 passed, 2 total");
    assert.not(/open handle|torn down|Error/.test(running.output + running.errors), running.output + running.errors);
  },
  LONG,
);

test.slow(
  "a CommonJS script ends when it has closed its queue, with either build of the package",
  async () => {
    const project = await resetProject();
    writeFiles(project, {
      "script.js": `
      require("./backend.cjs");
      const queue = new (require("bullmq").Queue)("mails");
      queue.add("a", {}).then(({ id }) => console.log(id)).then(() => queue.close());`,
    });
    assert.is(await run(process.execPath, ["script.js"], project), "1\n");
    assert.is(await run(process.execPath, ["--no-experimental-require-module", "script.js"], project), "2\n");
  },
  LONG,
);

test.run();
