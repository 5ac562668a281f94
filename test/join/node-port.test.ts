/** A node whose URL leads to the option `server`. */

import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type Server } from "node:http";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { postgres } from "../../src/backends/postgres/index.ts";
import { type ClusterNode, join } from "../../src/index.ts";
import { sharedPostgres } from "../support/postgres.ts";
import { SECRET } from "../support/secrets.ts";
import { afterTest, suite } from "../support/suite.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = suite("join: the port of the node");
const getPostgres = sharedPostgres(test);
const root = mkdtempSync(path.join(os.tmpdir(), "conclave-port-"));
test.after(() => rmSync(root, { recursive: true, force: true }));

const PROBLEM = 'The URL of this node leads to "server"';
const EXPLANATION = /leads to "server".* a second port .* PostgreSQL/;
const storage = postgres("postgres://127.0.0.1:1/unused");

async function setUp() {
  const [port = 0] = await freePorts(1);
  const server = createServer();
  afterTest(() => void server.close());
  const start = (options: object): Promise<ClusterNode> => join({ server, secret: SECRET, ...options });
  return { port, server, start };
}

const createFolder = (): string => mkdtempSync(path.join(root, "d"));
const withPeers = (url: string): object => ({ id: "a", peers: { a: url }, dataDir: createFolder() });

/** Returns the options of each deployment whose node has this URL. */
const listDeployments = (url: string): object[] => [
  withPeers(url),
  { ...withPeers("ws://127.0.0.1:1"), url },
  { id: "a", config: { cluster: "demo", nodes: [{ id: "a", url }] }, dataDir: createFolder() },
  { discover: url, host: "127.0.0.1", dataDir: createFolder() },
  { storage, url },
];

async function assertRejected(joining: Promise<ClusterNode>, server: Server): Promise<void> {
  const error = await joining.then(
    (node) => node.close(),
    (reason) => reason,
  );
  assert.match(String(error), EXPLANATION, String(error));
  assert.equal([error.code, server.listenerCount("upgrade")], ["INVALID_ARGUMENT", 0]);
}

test("join rejects a URL with the path of the gateway, and names a second port and PostgreSQL", async () => {
  const { port, server, start } = await setUp();
  for (const options of listDeployments(`ws://127.0.0.1:${port}/conclave`))
    await assertRejected(start(options), server);
  await assertRejected(start({ ...withPeers(`ws://127.0.0.1:${port}/live`), path: "/live" }), server);
});

test("join rejects the port on which the server listens", async () => {
  for (const host of [undefined, "127.0.0.1"]) {
    const { port, server, start } = await setUp();
    await once(server.listen(port, host), "listening");
    const all = [...listDeployments(`ws://127.0.0.1:${port}`), withPeers(`ws://localhost:${port}`), { storage, port }];
    for (const options of all) await assertRejected(start(options), server);
  }
});

test("join rejects the port on which the server begins to listen during the call", async () => {
  const { port, server, start } = await setUp();
  server.listen(port, "localhost");
  await assertRejected(start(withPeers(`ws://localhost:${port}`)), server);
});

test("a server that tries the port of the node after join gets its error with the explanation, and a warning", async () => {
  const { port, server, start } = await setUp();
  const warnings = collectWarningsStartingWith(PROBLEM);
  await using _node = await start(withPeers(`ws://127.0.0.1:${port}`));
  const [error] = await once(server.listen(port, "127.0.0.1"), "error");
  assert.is(error.code, "EADDRINUSE");
  assert.match(error.cause?.message ?? "", EXPLANATION);
  assert.is(warnings.length, 1);
});

test.slow(
  "with PostgreSQL, a process that does not run the node warns if its server gets the port of the node",
  async () => {
    const shared = postgres((await getPostgres()).url, { schema: "node_port" });
    await using _holder = await join({ storage: shared, secret: SECRET });
    const { port, server, start } = await setUp();
    const warnings = collectWarningsStartingWith(PROBLEM);
    await using _node = await start({ storage: shared, port });
    await once(server.listen(port), "listening");
    assert.is(warnings.length, 1);
  },
);

test("a node can have another path", async () => {
  const { port, server, start } = await setUp();
  await once(server.listen(0, "127.0.0.1"), "listening");
  await using node = await start(withPeers(`ws://127.0.0.1:${port}/node`));
  await node.client.put("a", "1", { timeoutMs: 60_000 });
});

test.run();
