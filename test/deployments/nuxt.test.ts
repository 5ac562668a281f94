/** The Nuxt application of the guide, without any configuration for Conclave. */

// @full-tier @node-only

import { existsSync, renameSync, rmSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { createProject } from "../package/packed.ts";
import { suite } from "../support/suite.ts";
import { pinned } from "../support/tested-versions.ts";
import { binOf, post, programOf, start } from "./guide.ts";
import { installProject, removeAll, writeFiles } from "./project.ts";

const ENV = { NUXT_TELEMETRY_DISABLED: "1", HOST: "127.0.0.1" };
const LONG = { timeoutMs: 900_000 };

const mailsOf = (line: string) => ({
  "server/utils/mails.js": `export const sendMails = () => new Promise(() => console.log("${line}"));`,
});

const JOB = { "jobs/square.mjs": "export default (job) => job.data ** 2;" };

const FILES = {
  ...JOB,
  ...mailsOf("sending mails"),
  "server/utils/conclave.js": programOf("server/utils/conclave.js").replace("oneHost: true", "$&, thread: true"),
  "server/api/visits.post.js": programOf("server/api/visits.post.js"),
  "server/plugins/conclave.js": programOf("server/plugins/conclave.js"),
  "server/api/square.post.js": `
    import { pathToFileURL } from "node:url";

    export default defineEventHandler(async () => {
      const queue = (await useNode()).client.queue("numbers");
      const worker = queue.work(pathToFileURL("jobs/square.mjs"));
      return queue.result(await queue.push(7)).finally(() => worker.close());
    });`,
  "app/app.vue": "<template><p>Hello</p></template>",
  // To prerender a page, the build runs the server with its plugins.
  "nuxt.config.js": 'export default { devtools: { enabled: false }, routeRules: { "/": { prerender: true } } };',
};

const test = suite("deployments: Nuxt");
test.after(removeAll);
let installed: Promise<string> | undefined;

async function resetProject(): Promise<string> {
  installed ??= installProject("nuxt-app", { packages: pinned("nuxt") });
  const project = await installed;
  rmSync(path.join(project, ".conclave"), { recursive: true, force: true });
  writeFiles(project, FILES);
  return project;
}

async function serve(folder: string, args: readonly string[]) {
  const [port = 0] = await freePorts(1);
  return { port, running: start(process.execPath, args, folder, { ...ENV, PORT: `${port}` }) };
}

test.slow(
  "under nuxt dev, an application keeps its state through a reload, and the new code takes the singleton over",
  async () => {
    const project = await resetProject();
    const { port, running } = await serve(project, [binOf(project, "nuxt"), "dev"]);
    try {
      await running.text(/sending mails/);
      assert.is(await post(port, "/api/visits"), 1);
      writeFiles(project, mailsOf("sending letters"));
      await running.text(/sending letters/);
      assert.is(await post(port, "/api/visits"), 2);
      assert.is(await post(port, "/api/square"), 49);
      assert.not.match(running.errors, "ConclaveError");
    } finally {
      await running.kill("SIGTERM"); // It has a child process.
    }
  },
  LONG,
);

test.slow(
  "nuxt build starts no node, and its output runs the node and jobs in threads without the project",
  async () => {
    const project = await resetProject();
    const build = start(process.execPath, [binOf(project, "nuxt"), "build"], project, ENV);
    assert.is((await build.exited).code, 0, build.output + build.errors);
    assert.not(existsSync(path.join(project, ".conclave")));
    const image = createProject("image");
    renameSync(path.join(project, ".output"), path.join(image, ".output"));
    writeFiles(image, JOB);
    rmSync(project, { recursive: true });
    installed = undefined;

    for (const visits of [1, 2]) {
      const { port, running } = await serve(image, [path.join(".output", "server", "index.mjs")]);
      await Promise.all([running.text(/Listening on/), running.text(/sending mails/)]);
      assert.is(await post(port, "/api/visits"), visits);
      assert.is(await post(port, "/api/square"), 49);
      await running.kill("SIGTERM");
      assert.is((await running.exited).code, 0);
      assert.not.match(running.errors, "ConclaveError");
    }
  },
  LONG,
);

test.run();
