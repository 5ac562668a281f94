/** The application of the guide to NestJS, NestJS as process 1 of a container, and a CommonJS script with BullMQ. */

// @full-tier @node-only @other-packages

import { spawnSync } from "node:child_process";
import { readFileSync, rmSync } from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { io } from "socket.io-client";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { POLL_MS } from "../end-to-end/cluster.ts";
import { PROJECT } from "../package/packed.ts";
import { PostgresServer } from "../support/postgres.ts";
import { afterTest, suite } from "../support/suite.ts";
import { pinned } from "../support/tested-versions.ts";
import { binOf, programOf, quote, readGuide, start } from "./guide.ts";
import { installProject, removeAll, run, writeFiles } from "./project.ts";

const GUIDE = "move-a-nestjs-application";
const NEST = [
  "bullmq",
  "cache-manager",
  "common",
  "core",
  "platform-express",
  "platform-socket.io",
  "testing",
  "throttler",
  "websockets",
];
const OTHERS = ["@types/jest", "@types/node", "bullmq", "cache-manager", "jest", "pg", "reflect-metadata", "rxjs"];
const PINNED = pinned(...NEST.map((name) => `@nestjs/${name}`), ...OTHERS);
const PACKAGES = process.env["CONCLAVE_TEST_NEWEST"]
  ? Object.fromEntries(Object.keys(PINNED).map((name) => [name, "latest"]))
  : PINNED;
/** The guide keeps Keyv at a version that `cache-manager` supports. */
const [, KEYV = ""] = quote("npm install keyv@", "\n", readGuide(GUIDE)).split("@");
const LONG = { timeoutMs: 300_000 };

const MODULES = ["conclave.module.ts", "app.module.ts", "throttler.storage.ts", "health.controller.ts", "main.ts"];
const ofGuide = (file: string): string => programOf(file, GUIDE);
const FILES = {
  ...Object.fromEntries([...MODULES, "app.spec.ts"].map((file) => [file, ofGuide(file)])),
  "backend.cjs": programOf("backend.cjs", "replace-bullmq"),
  "join.spec.ts": ofGuide("app.spec.ts").replace(/^ *\.overrideProvider.*/m, ""),
  "package.json": "{}",
  "tsconfig.json": JSON.stringify({
    compilerOptions: {
      module: "nodenext",
      outDir: "dist",
      strict: true,
      isolatedModules: true,
      types: ["node", "jest"],
      skipLibCheck: true,
      experimentalDecorators: true,
      emitDecoratorMetadata: true,
    },
  }),
  "shop.module.ts": `
    import { once } from "node:events";
    import { BullModule, InjectQueue, OnWorkerEvent, Processor, WorkerHost } from "@nestjs/bullmq";
    import { type Cache, CACHE_MANAGER } from "@nestjs/cache-manager";
    import { Controller, Get, Inject, Module, Param } from "@nestjs/common";
    import { Throttle } from "@nestjs/throttler";
    import { WebSocketGateway, WebSocketServer } from "@nestjs/websockets";
    import { Job, Queue } from "bullmq";
    import { Server, Socket } from "socket.io";

    @WebSocketGateway()
    class Gateway {
      @WebSocketServer() server!: Server;
      async handleConnection(socket: Socket) {
        await socket.join(String(socket.handshake.query.room));
        socket.emit("joined");
      }
    }

    @Processor("mails")
    class MailProcessor extends WorkerHost {
      constructor(private gateway: Gateway, @Inject(CACHE_MANAGER) private cache: Cache) { super(); }

      async process({ name, data }: Job) {
        if (name === "long") await Promise.all([once(this.worker, "closing"), console.log("started")]);
        await this.cache.set("last", name);
        this.gateway.server.to(data.to).emit("sent", name);
        return "sent to " + data.to;
      }

      @OnWorkerEvent("completed")
      report() { console.log("completed"); }
    }

    @Controller()
    class ShopController {
      constructor(@InjectQueue("mails") private mails: Queue, @Inject(CACHE_MANAGER) private cache: Cache) {}

      @Get("add/:name")
      async add(@Param("name") name: string) { return (await this.mails.add(name, { to: "ann" })).id; }

      @Get("cached/:key/:value")
      read(@Param("key") key: string, @Param("value") value: string) { return this.cache.wrap(key, () => value); }

      @Get("clear")
      clear() { return this.cache.clear(); }

      @Get("login")
      @Throttle({ default: { limit: 3, ttl: 600_000, blockDuration: 9_000_000 } })
      login() {}

      @Get("search")
      @Throttle({ default: { limit: 1, ttl: 600_000, blockDuration: 0 } })
      search() {}
    }

    @Module({
      imports: [BullModule.registerQueue({ name: "mails" }), BullModule.registerFlowProducer({ name: "flows" })],
      controllers: [ShopController],
      providers: [Gateway, MailProcessor],
    })
    export class ShopModule {}`,
};

/** Returns an application without the guide's module, whose backend gets its client from `source`. */
const mainOf = (source: string): string => `
  const { BullModule } = require("@nestjs/bullmq");
  const { Worker, setDefaultBackendFactory } = require("bullmq");
  const { join } = require("conclave");
  const url = process.env.NODE_URL;
  setDefaultBackendFactory(require("conclave/adapters/bullmq").createBackend(${source}));
  const imports = [
    BullModule.forRoot({ connection: {} }),
    BullModule.registerQueue({ name: "mails" }),
    BullModule.registerFlowProducer({ name: "flows" }),
  ];
  const run = () => new Promise((resolve) => worker.once("closing", resolve) && console.log("started"));
  const worker = new Worker("mails", run, { connection: {} }).on("completed", () => console.log("completed"));
  class Root { onApplicationShutdown() { return worker.close(); } }
  require("@nestjs/core").NestFactory.create({ module: Root, imports }).then(async (app) => {
    await app.enableShutdownHooks().listen(0, "127.0.0.1");
    await app.get("BullQueue_mails").add("long", {}).catch(({ code }) => console.log(code));
  });`;

const UNSHARE = [...(process.getuid?.() === 0 ? [] : ["--map-root-user"]), "--pid", "--kill-child", "--mount-proc"];
const NO_UNSHARE = spawnSync("unshare", [...UNSHARE, "true"]).status === 0 ? null : "unshare can't start a process 1";

const test = suite("deployments: NestJS");
test.after(removeAll);
let installed: Promise<string> | undefined;

async function resetProject(): Promise<string> {
  installed ??= installProject("nestjs", { packages: { ...PACKAGES, keyv: KEYV }, files: FILES }).then(
    async (project) => {
      await run(binOf(PROJECT, "tsc"), [], project);
      return project;
    },
  );
  const project = await installed;
  rmSync(path.join(project, ".conclave"), { recursive: true, force: true });
  return project;
}

const productionOf = (project: string) => ({ NODE_ENV: "production", DATA_DIR: path.join(project, ".conclave") });

/** Starts a process of the guide's application. */
async function startApplication(project: string) {
  const [port] = await freePorts(1);
  const running = start(process.execPath, ["dist/main.js"], project, { ...productionOf(project), PORT: `${port}` });
  const url = `http://127.0.0.1:${port}`;
  const get = (route: string): Promise<Response> => fetch(`${url}/${route}`);
  await running.text(/successfully started/);
  // NestJS logs that line before it listens.
  while (!(await get("health").catch(() => null))) await sleep(POLL_MS);
  return { running, url, get, read: async (route: string) => (await get(route)).text() };
}

/** Joins a room. @returns a function that waits for the next event "sent" */
async function joinRoom(url: string, room: string): Promise<() => Promise<unknown>> {
  const socket = io(url, { query: { room }, forceNew: true, reconnection: false });
  afterTest(() => void socket.close());
  const next = (event: string) => new Promise((resolve) => socket.once(event, resolve));
  await next("joined");
  return () => next("sent");
}

test.slow(
  "two processes of the guide's application share the cache and the limits",
  async () => {
    const project = await resetProject();
    const [one, other] = [await startApplication(project), await startApplication(project)];
    assert.equal([await one.read("cached/a/first"), await other.read("cached/a/second")], ["first", "first"]);
    await other.get("clear");
    assert.is(await one.read("cached/a/third"), "third");

    const logins = await Promise.all([one, other, one, other, one, other].map(({ get }) => get("login")));
    assert.equal(logins.map(({ status }) => status).sort(), [200, 200, 200, 429, 429, 429]);
    const waitOf = (response: Response): number => Number(response.headers.get("retry-after"));
    assert.ok(waitOf(await one.get("login")) > 600, "the block lasts longer than the window");
    assert.is((await one.get("search")).status, 200);
    const rejected = await other.get("search");
    assert.equal([rejected.status, waitOf(rejected) > 0 && waitOf(rejected) <= 600], [429, true]);
  },
  LONG,
);

test.slow(
  "a stopped process of the guide's application finishes its job, which reaches a room in the process that continues",
  async () => {
    const project = await resetProject();
    const stopped = await startApplication(project);
    await stopped.get("add/long");
    await stopped.running.text(/^started$/m);
    const other = await startApplication(project);
    const nextMail = await joinRoom(other.url, "ann");
    assert.is((await Promise.all([nextMail(), stopped.running.kill("SIGTERM")]))[0], "long");
    assert.match(stopped.running.output, /^completed$/m);
    assert.is(await other.read("cached/last/none"), "long");
    assert.equal(await Promise.all([nextMail(), other.read("add/short")]), ["short", "2"]);
    assert.is((await other.get("health")).status, 200);
    await other.running.kill("SIGTERM");
    for (const { running } of [stopped, other]) assert.not(/error/i.test(running.errors), running.errors);
  },
  LONG,
);

async function startAsProcessOne(main: string) {
  const project = await resetProject();
  writeFiles(project, { "main.js": main });
  const [nodePort] = await freePorts(1);
  const env = { ...productionOf(project), NODE_URL: `ws://127.0.0.1:${nodePort}` };
  const running = start("unshare", [...UNSHARE, process.execPath, "main.js"], project, env);
  const { pid } = running;
  return {
    running,
    terminate: () => process.kill(Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8"), 10)),
  };
}

async function checkStop(source: string, code = 0): Promise<void> {
  const { running, terminate } = await startAsProcessOne(mainOf(source));
  await running.text(/^started$/m);
  terminate();
  assert.is((await running.exited).code, code, running.errors);
  assert.match(running.output, /^completed$/m);
  assert.not(/error/i.test(running.errors), running.errors);
}

const asProcessOne = (name: string, body: () => Promise<void>): void =>
  test.skipIf(NO_UNSHARE).slow(`as process 1, ${name}`, body, LONG);
const STOPS = "NestJS finishes its job and ends at SIGTERM";
const ONE_HOST = "join({ oneHost: true, dataDir: process.env.DATA_DIR })";
const PEERS = 'join({ id: "a", peers: { a: url }, dataDir: process.env.DATA_DIR })';

asProcessOne(`${STOPS}, on one host`, () => checkStop(`() => ${ONE_HOST}`));
asProcessOne(`${STOPS}, with peers`, () => checkStop(`() => ${PEERS}`));
asProcessOne(`${STOPS}, as a replica`, () =>
  checkStop('() => join({ discover: [url], url, dataDir: ".conclave", claim: () => true })'),
);
asProcessOne(`${STOPS}, with PostgreSQL`, async () => {
  await using database = await PostgresServer.start();
  await checkStop(`() => join({ storage: require("conclave/postgres").postgres("${database.url}") })`);
});

for (const joining of [ONE_HOST, PEERS]) {
  asProcessOne(`${STOPS}, although it never closes its own ${joining}`, () =>
    checkStop(`${joining}.then((node) => node.client)`, 143),
  );
}

asProcessOne("a program without a listener ignores SIGTERM, as it does without a node", async () => {
  const { running } = await startAsProcessOne(`
    require("conclave").${ONE_HOST}.then(async (node) => {
      process.kill(1);
      await node.client.put("still", "running");
      await node.close();
    });`);
  assert.is((await running.exited).code, 0, running.errors);
});

asProcessOne("NestJS ends at SIGTERM while the backend's join fails", async () => {
  const { running, terminate } = await startAsProcessOne(mainOf("() => join()"));
  await running.text(/^CONFIG_INVALID$/m);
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
