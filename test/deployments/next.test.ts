/** The Next.js application of the guide, with both bundlers and without any configuration for Conclave. */

// @full-tier @node-only

import { cpSync, existsSync, rmSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { createProject } from "../package/packed.ts";
import { suite } from "../support/suite.ts";
import { pinned } from "../support/tested-versions.ts";
import { deploy, OPTIONS } from "./blue-green.ts";
import { binOf, post, programOf, start } from "./guide.ts";
import { installProject, removeAll, writeFiles } from "./project.ts";

const PACKAGES = pinned("next", "react", "react-dom");
const ENV = { NEXT_TELEMETRY_DISABLED: "1", HOSTNAME: "127.0.0.1" };
const LONG = { timeoutMs: 600_000 };

const definitionsOf = (code: string): string => `
  import { defineActor, Rejection } from "conclave";

  const refuse = () => { throw new Rejection("${code}"); };
  export const clerk = defineActor({ name: "clerk", state: () => ({}), methods: { ask: refuse } });`;

/** Starts work when it is imported, and so also in the build. */
const SHOP = `
  import { ConclaveError, Rejection } from "conclave";
  import { client } from "./conclave.js";
  import { clerk } from "./definitions.js";

  client.runSingleton("shop" + process.pid, () => new Promise(() => console.log("the shop is open")));

  export async function check() {
    const codeOf = (type) => (error) => (error instanceof type ? error.code : String(error));
    await client.put("text", "text");
    return [
      await client.increment("text").catch(codeOf(ConclaveError)),
      await client.actor(clerk, "ann").ask().catch(codeOf(Rejection)),
    ].join();
  }`;

const pageOf = (first: string): string => `
  import { redirect } from "next/navigation";
  import { connection } from "next/server";
  import { check } from "../lib/shop.js";

  async function act() {
    "use server";
    redirect("/?" + (await check()));
  }

  export default async function Page() {
    ${first}
    return <form action={act}>{await check()}</form>;
  }`;

const FILES = {
  "lib/conclave.js": `import { clerk } from "./definitions.js";
    ${programOf("lib/conclave.js").replace("oneHost: true", "$&, actors: [clerk]")}`,
  "app/visits/route.js": programOf("app/visits/route.js"),
  "instrumentation.js": programOf("instrumentation.js"),
  "lib/mails.js": 'export const sendMails = () => new Promise(() => console.log("sending mails"));',
  "lib/definitions.js": definitionsOf("SOLD_OUT"),
  "lib/shop.js": SHOP,
  "app/layout.js": "export default ({ children }) => <html><body>{children}</body></html>;",
  "app/page.js": pageOf("await connection();"),
  "app/check/route.js": `
    import { check } from "../../lib/shop.js";
    export const POST = async () => Response.json(await check());`,
  "next.config.js": 'export default { output: "standalone" };',
};

const test = suite("deployments: Next.js");
test.after(removeAll);
let installed: Promise<string> | undefined;

async function resetProject(): Promise<string> {
  installed ??= installProject("next", { packages: PACKAGES });
  const project = await installed;
  for (const name of [".next", ".conclave"]) rmSync(path.join(project, name), { recursive: true, force: true });
  writeFiles(project, FILES);
  return project;
}

async function serve(project: string, args: readonly string[]) {
  const [port = 0] = await freePorts(1);
  const env = { ...ENV, PORT: `${port}`, DATA_DIR: path.join(project, ".conclave") };
  const running = start(process.execPath, args, project, env);
  await running.text(/Ready in/);
  return { port, running };
}

async function build(project: string, bundler: string) {
  const running = start(process.execPath, [binOf(project, "next"), "build", bundler], project, ENV);
  return { ...(await running.exited), output: running.output + running.errors };
}

/** Checks the errors in a route handler, a server component and a server action, each of which may have its own copy. */
async function checkErrors(port: number, code: string): Promise<void> {
  const expected = `NOT_A_NUMBER,${code}`;
  assert.is(await post(port, "/check"), expected);
  const url = `http://127.0.0.1:${port}/`;
  const page = await (await fetch(url)).text();
  assert.match(page, expected);
  const body = new FormData();
  body.set(/\$ACTION_ID_\w+/.exec(page)?.[0] ?? "", "");
  const { headers } = await fetch(url, { method: "POST", body, redirect: "manual" });
  assert.is(headers.get("location"), `/?${expected}`);
}

for (const bundler of ["--turbopack", "--webpack"]) {
  test.slow(
    `with ${bundler}, an application keeps its state through hot reload, a build, next start and standalone output`,
    async () => {
      const project = await resetProject();
      const next = binOf(project, "next");
      const dev = await serve(project, [next, "dev", bundler, "--hostname", "127.0.0.1"]);
      try {
        assert.is(await post(dev.port, "/visits"), 1);
        await checkErrors(dev.port, "SOLD_OUT");
        writeFiles(project, { "lib/definitions.js": definitionsOf("CLOSED_TODAY") });
        while (!String(await post(dev.port, "/check")).includes("CLOSED_TODAY"));
        await checkErrors(dev.port, "CLOSED_TODAY");
        assert.is(await post(dev.port, "/visits"), 2);

        const { code, output } = await build(project, bundler);
        assert.is(code, 0, output);
        assert.not.match(output, /sending mails|the shop is open|warning/i);
        assert.not(existsSync(path.join(project, ".next", "standalone", ".conclave")));
        assert.is(await post(dev.port, "/visits"), 3);
        assert.equal(dev.running.output.match(/sending mails/g), ["sending mails"]);
        // Not ConclaveWarning: on a busy host, the bundler blocks the event loop for long enough to cause one.
        assert.not(/ConclaveError|node_modules.conclave/.test(dev.running.errors), dev.running.errors);
      } finally {
        await dev.running.kill("SIGTERM"); // It has a child process.
      }

      const first = await serve(project, [next, "start", "--hostname", "127.0.0.1"]);
      assert.is(await post(first.port, "/visits"), 4);
      await first.running.text(/sending mails/);
      const second = await serve(project, [path.join(".next", "standalone", "server.js")]);
      assert.is(await post(second.port, "/visits"), 5);
      await checkErrors(first.port, "CLOSED_TODAY");
      assert.not.match(second.running.output, /sending mails/);
      await first.running.kill("SIGTERM");
      await second.running.text(/sending mails/);
      await checkErrors(second.port, "CLOSED_TODAY");
      assert.is(await post(second.port, "/visits"), 6);
      await second.running.kill("SIGTERM");
    },
    LONG,
  );
}

test.slow(
  "a page that calls the client during the build fails with the remedy, and the build creates no data directory",
  async () => {
    const project = await resetProject();
    writeFiles(project, { "app/page.js": pageOf("") });
    const { code, output } = await build(project, "--turbopack");
    assert.is(code, 1);
    assert.match(output, "await connection()");
    assert.not(existsSync(path.join(project, ".conclave")));
  },
  LONG,
);

const BULLMQ_FILES = {
  "lib/queues.js": programOf("lib/queues.js", "replace-bullmq"),
  "instrumentation.js": programOf("instrumentation.js", "replace-bullmq"),
  "app/layout.js": FILES["app/layout.js"],
  "app/page.js": `
    import { connection } from "next/server";
    import { mails } from "../lib/queues.js";

    export default async function Page() {
      await connection();
      return (await mails.add("welcome", { to: "page" })).id;
    }`,
  "app/mail/route.js": `
    import { QueueEvents } from "bullmq";
    import { mails } from "../../lib/queues.js";

    export async function POST() {
      const events = new QueueEvents("mails", { connection: {} });
      const job = await mails.add("welcome", { to: "route" });
      await job.waitUntilFinished(events).finally(() => events.close());
      return Response.json(job.id);
    }`,
};

for (const bundler of ["--turbopack", "--webpack"]) {
  test.slow(
    `with ${bundler}, BullMQ's jobs from routes and pages reach the worker, under next dev and next start`,
    async () => {
      const packages = { ...PACKAGES, ...pinned("bullmq", "ioredis") };
      const project = await installProject(`bullmq${bundler}`, { packages, files: BULLMQ_FILES });
      const check = async (command: readonly string[], nextId: string): Promise<void> => {
        const { port, running } = await serve(project, [binOf(project, "next"), ...command, "--hostname", "127.0.0.1"]);
        try {
          assert.is(await post(port, "/mail"), nextId);
          assert.ok((await fetch(`http://127.0.0.1:${port}/`)).ok);
          await running.text(/mail to route.*mail to page/s);
          assert.not.match(running.errors, /ECONNREFUSED|ConclaveError/);
        } finally {
          await running.kill("SIGTERM");
        }
      };
      const { code, output } = await build(project, bundler);
      assert.is(code, 0, output);
      assert.not.match(output, /ECONNREFUSED|Conclave(Error|Warning)/);
      assert.not(existsSync(path.join(project, ".conclave")));
      await check(["start"], "1");
      await check(["dev", bundler], "3");
    },
    LONG,
  );
}

const REPLICA = `
  import { join } from "conclave";

  export const { client } = await (globalThis.node ??= join({ ...${OPTIONS}, thread: !process.env.NEXT_MANUAL_SIG_HANDLE }));
  console.log("joined");`;

async function buildReplica(files: Readonly<Record<string, string>> = {}): Promise<string> {
  const project = await resetProject();
  writeFiles(project, { "lib/conclave.js": REPLICA, ...files });
  const { code, output } = await build(project, "--turbopack");
  assert.is(code, 0, output);
  return project;
}

async function checkDeployment(project: string, args: readonly string[], extraEnv = {}): Promise<void> {
  const ports = await freePorts(3);
  const { blue, checkHandOver } = await deploy(project, 3, (env) =>
    start(process.execPath, args, project, { ...ENV, ...env, ...extraEnv, PORT: `${ports.pop()}` }),
  );
  await Promise.all(blue.map((running) => running.kill("SIGTERM")));
  await checkHandOver();
}

test.slow(
  "replicas under next start give their votes away: with a thread, or with NEXT_MANUAL_SIG_HANDLE",
  async () => {
    const project = await buildReplica();
    const args = [binOf(project, "next"), "start", "--hostname", "127.0.0.1"];
    await checkDeployment(project, args);
    await checkDeployment(project, args, { NEXT_MANUAL_SIG_HANDLE: "true" });
  },
  LONG,
);

test.slow(
  "replicas in a copy of the standalone output give their votes away, with the configuration of the guide",
  async () => {
    const project = await buildReplica({ "next.config.js": programOf("next.config.js") });
    const image = createProject("image");
    cpSync(path.join(project, ".next", "standalone"), image, { recursive: true, verbatimSymlinks: true });
    await checkDeployment(project, [path.join(image, "server.js")]);
  },
  LONG,
);

test.run();
