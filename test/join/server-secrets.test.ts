/** Programs that reach a cluster with a secret through the HTTP servers of other programs. */

// @heavy

import { mkdtempSync, rmSync } from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import * as os from "node:os";
import * as path from "node:path";
import * as tls from "node:tls";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { type ClusterNode, connect, createSecret, type FixedHostsOptions, join } from "../../src/index.ts";
import { CERTIFICATE } from "../support/certificate.ts";
import { eventually, runtime } from "../support/network.ts";
import { codeAfterRejection } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";

const test = suite("embed: servers and secrets");

const SECRET = createSecret();

/** Runs a test with two nodes, and the URLs of their gateways. */
async function withServers(
  createServer: () => http.Server,
  options: Partial<FixedHostsOptions>,
  body: (nodes: readonly ClusterNode[], urls: readonly string[]) => Promise<void>,
): Promise<void> {
  const dataDir = mkdtempSync(path.join(os.tmpdir(), "conclave-servers-"));
  const allPorts = await freePorts(4);
  const ports = allPorts.slice(2);
  const servers = ports.map(() => createServer());
  const scheme = servers[0] instanceof https.Server ? "wss" : "ws";
  const urls = ports.map((port) => `${scheme}://localhost:${port}/conclave`);
  const peers = Object.fromEntries(allPorts.slice(0, 2).map((port, i) => [`n${i + 1}`, `ws://127.0.0.1:${port}`]));
  const nodes: ClusterNode[] = [];
  try {
    for (const [i, server] of servers.entries()) {
      await new Promise<void>((resolve) => void server.listen(ports[i], resolve));
      nodes.push(await join({ id: `n${i + 1}`, peers, dataDir, server, secret: SECRET, ...options }));
    }
    await eventually("a leader", () => nodes.some(({ isLeader }) => isLeader));
    await body(nodes, urls);
  } finally {
    await Promise.all(nodes.map((node) => node.close()));
    for (const server of servers) server.close();
    rmSync(dataDir, { recursive: true });
  }
}

const HTTPS = "a program connects through HTTPS servers whose certificates are not from the cluster";
if (runtime === "bun" || tls.setDefaultCACertificates === undefined)
  test.skip(HTTPS, "this runtime can't trust the certificate of the test");
else {
  test(HTTPS, async () => {
    const before = tls.getCACertificates("default");
    tls.setDefaultCACertificates([...before, CERTIFICATE.cert]);
    try {
      await withServers(
        () => https.createServer(CERTIFICATE),
        {},
        async ([node], urls) => {
          await node?.client.put("a", "1", { timeoutMs: 60_000 });
          await using client = await connect({ nodes: urls, secret: SECRET, timeoutMs: 60_000 });
          assert.is((await client.get("a"))?.value, "1");
        },
      );
    } finally {
      tls.setDefaultCACertificates(before);
    }
  });
}

test("a program connects through HTTP servers if `insecure` allows plain text, and still needs a secret", () =>
  withServers(
    () => http.createServer(),
    { insecure: true },
    async ([node], urls) => {
      await node?.client.put("a", "1", { timeoutMs: 60_000 });
      await using client = await connect({ nodes: urls, secret: SECRET, insecure: true, timeoutMs: 60_000 });
      assert.is((await client.get("a"))?.value, "1");
      await using other = await connect({ nodes: urls });
      assert.is(await codeAfterRejection(other), "SECRET_REQUIRED");
    },
  ));

test.run();
