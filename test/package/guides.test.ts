/**
 * The JavaScript programs of the guides run with the packages that they import, and end without an error. Programs in TypeScript, and
 * complete ones that end by themselves, are run by `reference.test.ts`.
 */

// @node-only @long

import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { globSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { EtcdCluster, NO_ETCD } from "../../scripts/bench/etcd-cluster.ts";
import { freePorts } from "../../scripts/bench/ports.ts";
import { connect as connectBrowser } from "../../src/browser.ts";
import { createSecret, join } from "../../src/index.ts";
import type { TlsFiles } from "../../src/security/encryption.ts";
import { POLL_MS, PROJECT, Running } from "../end-to-end/cluster.ts";
import { NO_BROWSER, withBrowser } from "../support/browser.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { PostgresServer } from "../support/postgres.ts";
import { suite } from "../support/suite.ts";
import { OLD_ETCD, SLOW_START } from "../support/warnings.ts";
import { ENDING_PROGRAM } from "./from-sources.ts";
import { build, removeAll, SKIP_REASON } from "./packed.ts";

const test = suite("package: guides");

interface Program {
  /** The first words of the code block, which has to exist. */
  readonly begin: string;
  /** The part of the reader's program that the guide does not show. */
  readonly before?: string;
  readonly after?: string;
  /** The first output of a program that does not reach its last line. */
  readonly ready?: RegExp;
  /** Fails unless the running program does what the guide says. */
  readonly check?: (url: string, running: Running) => Promise<void>;
}

const countVisits = async (url: string): Promise<void> => {
  for (const count of [1, 2]) {
    const response = await fetch(`${url}/visits`, { method: "POST" });
    assert.is(await response.json(), count);
  }
};

/** Checks that a program passes requests and WebSockets to its node. */
async function reachSharedNode(url: string): Promise<void> {
  assert.is(await (await fetch(`${url}/conclave/livez`)).text(), "ok\n");
  const socket = new WebSocket(`${url.replace("http", "ws")}/conclave`);
  await once(socket, "open");
  socket.close();
}

const useSharedServer = (url: string): Promise<void> => countVisits(url).then(() => reachSharedNode(url));

async function clickInBrowser(url: string): Promise<void> {
  assert.match(await (await fetch(url)).text(), "<button>");
  if (NO_BROWSER !== null) return;
  await withBrowser(async (browser) => {
    const pages = [await browser.newPage(), await browser.newPage()];
    for (const page of pages) {
      await page.goto(url.replace("127.0.0.1", "localhost"));
      await page.waitForFunction('document.querySelector("button").onclick !== null');
    }
    await pages[0]?.click("button");
    for (const page of pages)
      for (const text of ["1 clicks", "connected", "Welcome"]) await page.getByText(text).waitFor();
  });
}

const BROWSER_GUIDE = "src/guides/how-to/connect-a-browser.md";
/** The first line of a block that continues the script of a guide's page. */
const IN_PAGE = "// In the page\n";

const STREAM_GUIDE = "src/guides/how-to/stream-from-a-job.md";

/** Lets the script of the guide follow a job of its user, and a job of another user. */
async function followStreams(url: string): Promise<void> {
  if (NO_BROWSER !== null) return;
  await withBrowser(async (browser) => {
    const page = await browser.newPage();
    await page.goto(url);
    await page.addScriptTag({ content: String(programsOf(STREAM_GUIDE).find((code) => code.startsWith(IN_PAGE))) });
    const follow = (id: string) =>
      page.evaluate(`new Promise((end) => follow("${id}", (how) => end([how, ...answers])))`);
    assert.equal(await follow("of-bob"), ["missing"]);
    assert.equal(await follow("of-ann"), ["completed", ["answer", "Hello, ann"]]);
  });
}

/** The program with `createGateway`. */
const GATEWAY = "gateway.mjs";

/** The program around the changed lines in a guide. */
const CLIENT = `
  import { join } from "conclave";
  const node = await join({ id: "a", peers: { a: "ws://127.0.0.1:7101" }, dataDir: "data" });
  const { client } = node;`;

/** The program around a transaction. */
const MAILS = `
  import { join } from "conclave";
  import { postgres } from "conclave/postgres";
  import pg from "pg";
  const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
  await pool.query("CREATE TABLE orders (id serial, email text)");
  const mails = (await join({ storage: postgres(process.env.DATABASE_URL) })).client.queue("mails");
  mails.work(({ data }) => console.log("mail to", data.to));`;

/** Express returns its server before that listens. */
const UNTIL_LISTENING = `if (!server.listening) await new Promise((resolve) => server.once("listening", resolve));`;

const PROGRAMS: Readonly<Record<string, readonly Program[]>> = {
  // test/join/one-host.test.ts runs the first program of the front page.
  "README.md": [
    { begin: "const mails", before: CLIENT, check: (_url, running) => running.text(/^sending an invoice$/m) },
    { begin: "await node.client.withLock", before: CLIENT, check: (_url, running) => running.text(/^invoice 1$/m) },
    {
      begin: 'import { defineActor, join } from "conclave";',
      check: (_url, running) => running.text(/^heard hello$/m),
    },
  ],
  [STREAM_GUIDE]: [
    {
      begin: "const tokens",
      before: `${CLIENT}
        const [turn, messages, askModel] = [1, ["a", "b"], (messages) => messages];
        await client.queue("questions").push(null);
        client.queue("questions").work(async (job) => {`,
      after: `console.log(tokens.join("")); });`,
      check: (_url, running) => running.text(/^ab$/m),
    },
    {
      begin: 'import { once } from "node:events"',
      before: `
        import { createServer } from "node:http";
        import { join } from "conclave";
        const questions = (await join()).client.queue("questions");
        questions.work((job) => job.stream("answer", ["Hello, ", job.data.user]));
        for (const user of ["ann", "bob"]) await questions.push({ user }, { id: "of-" + user });`,
      after: `
        let requests = 0;
        const server = createServer(({ url }, response) => {
          const { id, after } = Object.fromEntries(new URLSearchParams(url.split("?")[1]));
          if (id === undefined) response.end();
          else if (++requests === 1) response.writeHead(502).end();
          else sendStreams(response, "ann", id, after);
        }).listen(3000, "127.0.0.1");
        ${UNTIL_LISTENING}`,
      check: followStreams,
    },
  ],
  "src/guides/how-to/run-a-singleton.md": [{ begin: "// singleton.mjs", ready: /^process \d+ polls$/m }],
  "src/guides/how-to/replace-pg-boss.md": [
    { begin: "// reports.mjs", check: (_url, running) => running.text(/^report for 7$/m) },
  ],
  "src/guides/how-to/run-cron-jobs.md": [
    { begin: "// cron.mjs", check: (_url, running) => running.text(/^process \d+ sends the report$/m) },
    {
      begin: 'import cron from "node-cron";',
      before: `${CLIENT}
        const sendReport = () => console.log("sent");`,
      after: `await [...cron.getTasks().values()][0].execute();`,
      check: (_url, running) => running.text(/^sent$/m),
    },
  ],
  "src/guides/how-to/replace-redis.md": [
    {
      begin: "// sockets.mjs",
      after: `console.log((await io.fetchSockets()).length);`,
      check: (_url, running) => running.text(/^0$/m),
    },
    {
      begin: "// server.mjs",
      after: UNTIL_LISTENING,
      check: async (url) => assert.is((await fetch(url)).headers.get("x-ratelimit-remaining"), "99"),
    },
  ],
  "src/guides/how-to/monitor-a-cluster.md": [
    {
      begin: 'import { createServer } from "node:http"',
      after: 'await client.queue("mails").push(1);',
      check: async (url) => assert.match(await (await fetch(url)).text(), 'queue="mails"'),
    },
    { begin: 'import pino from "pino"', check: (_url, running) => running.text(/"type":"leader-elected".*"msg":"/) },
    {
      begin: 'import { context, trace } from "@opentelemetry/api"',
      before: `
        import { BasicTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-base";
        import { join } from "conclave";
        const exporter = { export: (spans) => spans.forEach(({ name }) => console.log(name)), shutdown: async () => {} };
        const provider = new BasicTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] });`,
      after: `
        trace.setGlobalTracerProvider(provider);
        const node = await join({ id: "a", peers: { a: "ws://127.0.0.1:7101" }, dataDir: "data" });
        await node.client.put("greeting", "hello");`,
      check: (_url, running) => running.text(/^apply put\nput$/m),
    },
  ],
  "src/guides/how-to/use-a-web-framework.md": [
    { begin: 'import express from "express"', after: UNTIL_LISTENING, check: useSharedServer },
    { begin: 'import Fastify from "fastify"', check: useSharedServer },
  ],
  [BROWSER_GUIDE]: [{ begin: "// server.mjs", after: UNTIL_LISTENING, check: clickInBrowser }],
  "src/guides/how-to/run-on-one-host.md": [
    { begin: 'import { join } from "conclave";\n\nconst node = await join({ oneHost' },
    {
      begin: 'import { connect } from "conclave";',
      before: 'import { join } from "conclave";\nawait join({ oneHost: true });',
    },
  ],
  "src/guides/how-to/back-up-and-restore.md": [{ begin: 'import { join } from "conclave";' }],
  "src/guides/how-to/use-etcd.md": [
    {
      begin: 'import { connect } from "conclave/etcd";',
      ready: /^hello\nthis process sends/m,
    },
    {
      begin: "const client = await connect({\n  nodes",
      before: `
        import { connect } from "conclave/etcd";
        process.env.ETCD_PASSWORD = "secret";`,
      after: `console.log((await client.increment("visits")).value);`,
      check: (_url, running) => running.text(/^1$/m),
    },
  ],
  "src/guides/how-to/use-postgresql.md": [
    {
      begin: 'import { join } from "conclave";\nimport { postgres } from "conclave/postgres";\n\nconst node',
      check: (_url, running) => running.text(/^start number 1$/m),
    },
    {
      begin: 'import { createServer } from "node:http";',
      before: `
        import { connect, createSecret } from "conclave";
        Object.assign(process.env, { CONCLAVE_SECRET: createSecret(), POD_IP: "127.0.0.1" });`,
      after: `
        const other = await connect({ nodes: ["ws://127.0.0.1:7101"] });
        await other.put("from", "outside", { timeoutMs: 60_000 });
        await other.close();
        // This replica would warn if it could not use the direct link.
        const replica = await join({ storage: postgres(process.env.DATABASE_URL) });
        await replica.client.put("from", "a replica", { timeoutMs: 60_000 });
        await replica.close();`,
      check: countVisits,
    },
  ],
  "src/guides/how-to/add-a-job-in-a-transaction.md": [
    { begin: "// orders.mjs", check: (_url, running) => running.text(/^mail to ann/m) },
    { begin: "import { drizzle }", before: MAILS, check: (_url, running) => running.text(/^mail to bob/m) },
  ],
  "src/guides/how-to/give-users-tokens.md": [
    {
      begin: "// On the server",
      before: `
        import express from "express";
        import { join } from "conclave";
        import { connect } from "conclave/browser";
        globalThis.location = new URL("http://127.0.0.1:3000/");
        const app = express();
        app.use((request, response, next) => {
          request.user = { id: "ann", rooms: ["lobby", ""] };
          next();
        });
        const server = app.listen(3000, "127.0.0.1");
        const node = await join({ oneHost: true, server });
        await node.client.put("news/1", "hello");`,
      after: `
        const client = await connect({ accessToken: async () => (await fetch("/token")).text() });
        console.log((await client.get("news/1")).value);
        console.log((await client.get("users/bob/name").catch((error) => error)).code);
        console.log((await client.actor("room", "other").read().catch((error) => error)).code);`,
      check: (_url, running) => running.text(/^hello\nFORBIDDEN\nFORBIDDEN$/m),
    },
  ],
  "src/guides/how-to/secure-a-cluster.md": [
    {
      begin: "const node = await join({ id, peers, dataDir, tls",
      before: `
        import { createSecret, join } from "conclave";
        process.env.CONCLAVE_SECRET = createSecret();
        const [id, peers, dataDir] = ["a", { a: "ws://127.0.0.1:3000" }, "data"];`,
      after: `await node.client.put("greeting", "hello");`,
    },
  ],
};

/** The tests in test/deployments run the programs that begin with their file name. */
const NAMED_FILE = /^\/\/ \S+\.(c?js|test\.mjs)\n/;

const codeBlocksOf = (text: string, language: string): string[] =>
  [...text.matchAll(new RegExp(`^\`\`\`${language}\\n([\\s\\S]*?)^\`\`\`$`, "gm"))].map(([, code = ""]) => code);

/** Returns the program after the changes that a diff shows. */
const changedCodeOf = (diff: string): string => diff.replaceAll(/^-.*\n/gm, "").replaceAll(/^[+ ]/gm, "");

function programsOf(guide: string): string[] {
  const text = readFileSync(path.join(PROJECT, guide), "utf8");
  return [...codeBlocksOf(text, "js"), ...codeBlocksOf(text, "diff").map(changedCodeOf)];
}

test("every JavaScript program in a guide is tested", () => {
  const guides = globSync("src/**/*.md", { cwd: PROJECT }).map((file) => file.replaceAll("\\", "/"));
  // Each tutorial has a test of its own, which follows all its steps.
  for (const guide of guides.filter((file) => !file.includes("/tutorials/"))) {
    const isTested = (code: string, all: readonly string[]): boolean =>
      NAMED_FILE.test(code) ||
      ENDING_PROGRAM.test(code) ||
      code.startsWith(IN_PAGE) ||
      code.startsWith(`// ${GATEWAY}\n`) ||
      code.includes("createRedisBackend") || // See test/adapters/bullmq/switch.test.ts.
      all.some((other) => other.includes(`"./${/^\/\/ (\S+)\n/.exec(code)?.[1]}"`)) || // Another program loads it.
      (PROGRAMS[guide] ?? []).some(({ begin }) => code.startsWith(begin));
    const untested = programsOf(guide).filter((code, _, all) => !isTested(code, all));
    assert.equal(untested, [], `${guide} has a program that no test runs: ${untested[0]}`);
  }
});

if (SKIP_REASON === null) {
  test.after(removeAll);

  for (const [guide, programs] of Object.entries(PROGRAMS)) {
    const blocks = programsOf(guide);
    for (const { begin, before = "", after = "", ready = /^ready$/m, check } of programs) {
      if (guide.includes("etcd") && NO_ETCD !== null) {
        test.skipSlow(`the program in ${guide} that begins with ${begin} runs`, NO_ETCD);
        continue;
      }
      test.slow(
        `the program in ${guide} that begins with \`${begin.split("\n").at(-1)}\` runs, and stops without an error`,
        async () => {
          const code = blocks.find((block) => block.startsWith(begin));
          assert.ok(code, "the guide has this program");
          // Beside the built package, which loads much faster than the sources, and finds the project's packages.
          const cwd = mkdtempSync(path.join(await build(), "..", "program-"));
          // A web server whose node has a port too needs two ports.
          const [port, nodePort = port] = await freePorts(code.includes("3000") && code.includes("7101") ? 2 : 1);
          if (code.includes("cert.pem")) createCertificate(cwd);
          const [page] = codeBlocksOf(readFileSync(path.join(PROJECT, guide), "utf8"), "html");
          const script = blocks.filter((block) => block.startsWith(IN_PAGE)).join("");
          if (page !== undefined)
            writeFileSync(path.join(cwd, "index.html"), page.replace("</script>", `${script}</script>`));
          const etcd = code.includes(":2379") ? await startEtcd(code, cwd) : null;
          const program = `${before}\n${code}\n${after}\nconsole.log("ready");`
            .replaceAll(/\b3000\b/g, `${port}`)
            .replaceAll(/\b7101\b/g, `${nodePort}`)
            .replaceAll(/https?:\/\/10\.0\.0\.\d:2379/g, `${etcd?.urls[0]}`)
            .replaceAll("await join()", "await join({ oneHost: true })") // Otherwise it warns in a container.
            .replaceAll("await join({ actors", "await join({ oneHost: true, actors")
            .replaceAll('fetch("/', `fetch("http://127.0.0.1:${port}/`);
          const file = path.join(cwd, "program.mjs");
          writeFileSync(file, `process.chdir(import.meta.dirname);\n${program}`);
          await using database = program.includes("DATABASE_URL") ? await PostgresServer.start() : null;
          // The search for the data of a project ends at the home folder.
          const env = { HOME: cwd, USERPROFILE: cwd, ...(database === null ? {} : { DATABASE_URL: database.url }) };
          const running = new Running(process.execPath, [file], env);
          try {
            await running.text(ready);
            await check?.(`http://127.0.0.1:${port}`, running);
            await running.kill("SIGTERM");
            const { code: exitCode } = await running.exited;
            const errors = running.errors.replace(SLOW_START, "").replace(OLD_ETCD, "");
            assert.equal([code.includes("SIGTERM") ? exitCode : 0, errors], [0, ""]);
          } finally {
            await running.kill("SIGKILL");
            await etcd?.close();
          }
        },
        { timeoutMs: 600_000 }, // The first test builds the package.
      );
    }
  }

  test.slow(
    `${GATEWAY} serves a page without a node of its own, and is ready only while it reaches the cluster`,
    useGateway,
    { timeoutMs: 600_000 },
  );
} else test.skipSlow("the JavaScript programs of the guides run", SKIP_REASON);

async function useGateway(): Promise<void> {
  const code = programsOf(BROWSER_GUIDE).find((block) => block.startsWith(`// ${GATEWAY}\n`));
  assert.ok(code, "the guide has this program");
  const cwd = mkdtempSync(path.join(await build(), "..", "program-"));
  const [port, nodePort] = await freePorts(2);
  const [secret, nodeUrl] = [createSecret(), `ws://127.0.0.1:${nodePort}`];
  const echo = defineOpenActor({
    name: "echo",
    state: () => ({}),
    methods: { say: ({ caller }, text: string) => `${caller}: ${text}` },
  });
  await using node = await join({
    id: "a",
    peers: { a: nodeUrl },
    dataDir: cwd,
    secret,
    actors: [echo],
    thread: false,
  });
  writeFileSync(path.join(cwd, GATEWAY), code.replace("ws://10.0.0.1:7101", nodeUrl).replace("3000", `${port}`));
  const running = new Running(process.execPath, [GATEWAY], { CONCLAVE_SECRET: secret }, cwd);
  const untilStatus = async (expected: number): Promise<void> => {
    const readStatus = () =>
      fetch(`http://127.0.0.1:${port}/readyz`).then(
        ({ status }) => status,
        () => null,
      );
    while ((await readStatus()) !== expected) {
      assert.not(running.isOver, running.errors);
      await sleep(POLL_MS);
    }
  };
  const accessToken = node.client.accessToken({ subject: "ann", allow: { actors: ["echo/a"] }, expiresInMs: 600_000 });
  try {
    await untilStatus(200);
    const page = await connectBrowser({ nodes: [`ws://127.0.0.1:${port}/conclave`], accessToken });
    const text = "x".repeat(100_000); // Larger than the limit of the server for one message.
    const response = await page
      .actor<typeof echo>("echo", "a")
      .say(text)
      .finally(() => page.close());
    assert.ok(response === `ann: ${text}`, "the response has the caller and the whole text");
    await node.close();
    await untilStatus(503);
  } finally {
    await running.kill("SIGKILL");
  }
}

/** Starts an etcd with the certificate and the user of a program, if it has them. */
async function startEtcd(code: string, cwd: string): Promise<EtcdCluster> {
  if (!code.includes("user:")) return EtcdCluster.start(1);
  const [cert, key, ca] = ["cert.pem", "key.pem", "ca.pem"].map((file) => path.join(cwd, file));
  const etcd = await EtcdCluster.start(1, { cert, key, ca } as TlsFiles);
  await etcd.requireUser("shop", "secret", "shop/");
  return etcd;
}

/** Writes a certificate for this host, which is its own authority. */
function createCertificate(cwd: string): void {
  const names = ["-subj", "/O=test", "-addext", "subjectAltName=IP:127.0.0.1"];
  const files = ["-keyout", "key.pem", "-out", "cert.pem"];
  const curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"];
  const { status, stderr } = spawnSync("openssl", ["req", "-x509", ...curve, ...files, ...names], { cwd });
  assert.is(status, 0, String(stderr));
  writeFileSync(path.join(cwd, "ca.pem"), readFileSync(path.join(cwd, "cert.pem")));
}

test.run();
