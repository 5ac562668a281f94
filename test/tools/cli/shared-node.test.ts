/** `status` and the live page name the storage, the holder and the connected processes. */

// @heavy
// @own-process: it changes the name of the process.

import { mkdtempSync, realpathSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { stripVTControlCharacters } from "node:util";
import pg from "pg";
import * as assert from "uvu/assert";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { type Client, connect, join, type SharedNodeStatus } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { serveLivePage } from "../../../src/tools/cli/page/server.ts";
import { CLUSTER_COMMANDS } from "../../../src/tools/cli/repl/cluster-commands.ts";
import { NO_BROWSER, withBrowser } from "../../support/browser.ts";
import { eventually } from "../../support/network.ts";
import { sharedPostgres } from "../../support/postgres.ts";
import { suite } from "../../support/suite.ts";

const test = suite("command line: a shared node");
const getServer = sharedPostgres(test);
const folder = realpathSync(mkdtempSync(path.join(os.tmpdir(), "conclave-")));
test.after(() => rmSync(folder, { recursive: true, force: true }));

const OWN_NAME = `${realEnvironment.processName}`;

async function connectAs(dataDir: string, name: string): Promise<Client> {
  Object.assign(realEnvironment, { processName: name });
  const client = await connect({ dataDir });
  Object.assign(realEnvironment, { processName: OWN_NAME });
  await client.get("key");
  return client;
}

/** Returns the text of the command `status`, and `sharedNode` of its JSON. */
async function runStatus(client: Client): Promise<{ text: string; sharedNode: SharedNodeStatus | undefined }> {
  const lines: string[] = [];
  const { clock, disk } = realEnvironment;
  const context = { client, clock, disk, nodes: [], signal: new AbortController().signal };
  const command = CLUSTER_COMMANDS.find(({ name }) => name === "status");
  const args = { words: [], options: new Map() };
  const result = await command?.run(args, { ...context, print: (line) => lines.push(line) });
  return { text: lines.join("\n"), sharedNode: (result as { sharedNode?: SharedNodeStatus }[])[0]?.sharedNode };
}

test("on one host, status names the folder, the holder and each process while it is connected", async () => {
  const dataDir = path.join(folder, "names");
  await using node = await join({ oneHost: true, dataDir, thread: false });
  await using other = await connectAs(dataDir, `\u001b[2J\n${"x".repeat(500)}`);
  const { text } = await runStatus(node.client);
  assert.match(OWN_NAME, new RegExp(`, pid ${process.pid}, \\S+\\.ts$`));
  assert.match(text, `The data is in ${path.join(dataDir, "one-host")}.\nThe node runs in ${OWN_NAME}.`);
  assert.match(stripVTControlCharacters(text), /^\\x1b\[2J\\nx{195}… +\d{4}-/m);
  await other.close();
  await eventually("one process", async () => (await runStatus(node.client)).sharedNode?.processCount === 1);
});

test.slow("status lists the 100 oldest processes, and counts the others", async () => {
  const dataDir = path.join(folder, "many");
  await using node = await join({ oneHost: true, dataDir });
  const clients: Client[] = [];
  for (let i = 1; i <= 101; i++) clients.push(await connectAs(dataDir, `worker ${i}`));
  const { text, sharedNode } = await runStatus(node.client);
  await Promise.all(clients.map((client) => client.close()));
  assert.equal([sharedNode?.holder, sharedNode?.processCount], [OWN_NAME, 102]);
  assert.match(text, /\nworker 99 .*\nand 2 more$/);
});

test.slow("with PostgreSQL, status names the database without its password, and follows a takeover", async () => {
  const url = new URL((await getServer()).url);
  assert.ok(url.password);
  const storage = `PostgreSQL at ${url.host}${url.pathname}, schema "conclave"`;
  await using first = await join({ storage: postgres(url.href) });
  const environment = { ...realEnvironment, processName: "next" };
  await using next = await join({ storage: postgres(new pg.Pool({ connectionString: url.href })), environment });
  const read = async (): Promise<unknown[]> => {
    await next.client.get("key", { timeoutMs: 60_000 });
    const { sharedNode } = await runStatus(next.client);
    return [sharedNode?.storage, sharedNode?.holder, sharedNode?.processes.map(({ name }) => name)];
  };
  assert.equal(await read(), [storage, OWN_NAME, [OWN_NAME, "next"]]);
  await first.close();
  assert.equal(await read(), [storage, "next", ["next"]]);
});

test.skipIf(NO_BROWSER).slow("the live page names the folder and the holder, and shows names as text", async () => {
  const dataDir = path.join(folder, "page");
  await using node = await join({ oneHost: true, dataDir });
  await using client = await connectAs(dataDir, "<b>worker</b>");
  const server = await serveLivePage({ client, urls: [`${node.client.leader?.url}`], supervisor: null });
  try {
    await withBrowser(async (browser) => {
      const page = await browser.newPage();
      await page.goto(`${server.url}#members`);
      await page.getByText(`${path.join(dataDir, "one-host")}. The node runs in ${OWN_NAME}.`).waitFor();
      await page.getByRole("row", { name: "<b>worker</b> client" }).waitFor();
      assert.not.ok(await page.getByRole("button", { name: "Remove" }).isVisible());
    });
  } finally {
    await server.close();
  }
});

test.run();
