/** Each accepted connection needs a secret, the loopback interface, a certificate or `insecure`. */

// @heavy

import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { createServer } from "node:http";
import { type AddressInfo, connect as connectTcp, type NetConnectOpts } from "node:net";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { standardClock } from "../../src/base/async/clock.ts";
import type { Network } from "../../src/base/environment.ts";
import { connect, type FixedHostsOptions, join } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { admit, type Channel } from "../../src/security/admission.ts";
import { WITHOUT_SECRETS } from "../../src/security/authenticator.ts";
import type { SecurityOptions } from "../../src/security/create-security.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { SECURITY_DEFAULTS } from "../../src/security/security.ts";
import { createAuthority, folder, hasOpenSsl } from "../support/authority.ts";
import { codeOf } from "../support/network.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("security: admission");

const OTHER_HOST: Channel = {
  address: "192.0.2.1",
  isLoopback: false,
  isFromProxy: false,
  isForwarded: false,
  tls: "none",
  isTrusted: false,
};
const CHANNELS: Readonly<Record<string, Channel>> = {
  loopback: { ...OTHER_HOST, address: "127.0.0.1", isLoopback: true },
  forwarded: { ...OTHER_HOST, address: "127.0.0.1", isLoopback: true, isForwarded: true },
  unix: { ...OTHER_HOST, address: null },
  proxy: { ...OTHER_HOST, isFromProxy: true },
  plain: OTHER_HOST,
  tls: { ...OTHER_HOST, tls: "server" },
  mutual: { ...OTHER_HOST, tls: "mutual" },
};

/** Returns the names of the channels that are admitted, with a star if they need no secret. */
async function admitted(options: SecurityOptions): Promise<string> {
  const security = createSecurity(options, standardClock);
  const nothing = new Uint8Array(0);
  const exchange = { dialerHello: nothing, acceptorHello: nothing, certificate: null };
  const names: string[] = [];
  for (const [name, channel] of Object.entries(CHANNELS)) {
    const admission = admit(security, channel);
    if (admission.type !== "admitted") continue;
    const identified = admission.verifier.identify(nothing, nothing, exchange);
    names.push(
      await identified.then(
        () => `${name}*`,
        () => name,
      ),
    );
  }
  return names.join(" ");
}

test("only loopback and `insecure` admit a connection without a secret", async () => {
  const all = Object.keys(CHANNELS);
  for (const secrets of [[], ["none"], [SECRET, "none"]]) {
    assert.is(await admitted({ secret: secrets }), "loopback*");
    assert.is(await admitted({ secret: secrets, insecure: true }), all.map((name) => `${name}*`).join(" "));
  }
  assert.is(await admitted({ secret: SECRET }), "loopback forwarded proxy tls mutual");
  assert.is(await admitted({ secret: SECRET, insecure: true }), all.join(" "));
});

test("a process without the secret of the cluster admits no connection", async () => {
  assert.is(await admitted({ secret: [secretFor({ right: "admin" }), "none"], insecure: true }), "");
  for (const channel of Object.values(CHANNELS)) {
    assert.is(admit({ ...SECURITY_DEFAULTS, authenticator: WITHOUT_SECRETS }, channel).type, "forbidden");
  }
});

const MUTUAL = 'mutual TLS admits no connection without a certificate, also with "none" among the secrets';
if (!hasOpenSsl) test.skip(MUTUAL, "needs the command openssl");
else {
  test(MUTUAL, async () => {
    const tls = { ...createAuthority("mutual")("a"), requestCertificates: true };
    for (const secrets of [[], [SECRET, "none"]]) assert.is(await admitted({ secret: secrets, tls }), "mutual*");
    assert.is(await admitted({ secret: SECRET, tls }), "mutual");
    const [port = 0] = await freePorts(1);
    const url = `wss://127.0.0.1:${port}`;
    await using _node = await join({ id: "a", peers: { a: url }, dataDir: path.join(folder, "mutual"), tls });
    await using unauthenticated = await connect({ nodes: [url], tls: { ca: tls.ca ?? "" } });
    const failed = new Promise((resolve) => unauthenticated.on("link-failed", () => resolve("rejected")));
    assert.is(await Promise.race([failed, unauthenticated.get("a", { timeoutMs: 20_000 })]), "rejected");
    await using client = await connect({ nodes: [url], tls: { ...tls, requestCertificates: false } });
    assert.is(await client.get("a", { timeoutMs: 20_000 }), null);
  });
}

const PEERS = { a: "ws://127.0.0.1:7001" };

test.virtual(
  "a node without a secret closes a link from another host, also if its network has accepted it",
  async () => {
    const real = realEnvironment.network;
    const network: Network = {
      connect: real.connect,
      listen: (options, accept) =>
        real.listen(options, (socket) => accept(Object.assign(socket, { channel: OTHER_HOST }))),
    };
    await using _node = await join({
      id: "a",
      peers: PEERS,
      dataDir: "/a",
      environment: { ...realEnvironment, network },
    });
    await using client = await connect({ nodes: [PEERS.a] });
    assert.is(await codeOf(client.put("a", "1")), "SECRET_REQUIRED");
  },
);

test.virtual(
  "a node without a secret rejects the proof of a secret, and does not grant all rights in its place",
  async () => {
    await using _node = await join({ id: "a", peers: PEERS, dataDir: "/a" });
    const authenticator = { offer: () => new Uint8Array(0), prove: async () => Buffer.from('{"grants":[],"mac":""}') };
    const environment = { ...realEnvironment, security: { ...SECURITY_DEFAULTS, authenticator } };
    await using client = await connect({ nodes: [PEERS.a], environment });
    assert.is(await codeOf(client.put("a", "1")), "WRONG_SECRET");
  },
);

const UPGRADE = [
  "Upgrade: websocket",
  "Connection: Upgrade",
  "Sec-WebSocket-Version: 13",
  "Sec-WebSocket-Protocol: conclave",
  "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
];

/** Returns the HTTP status of a WebSocket, of a page that requires a right, and of one that requires none. */
async function statusesAt(
  address: NetConnectOpts,
  headers: readonly string[] = [],
  host = "localhost",
  base = "",
): Promise<number[]> {
  const statusOf = async (page: string, own: readonly string[] = []): Promise<number> => {
    const socket = connectTcp(address).on("error", () => {});
    socket.write([`GET ${base + page || "/"} HTTP/1.1`, `Host: ${host}`, ...own, ...headers, "", ""].join("\r\n"));
    const [response] = await once(socket, "data");
    socket.destroy();
    return Number(String(response).split(" ")[1]);
  };
  return [await statusOf("", UPGRADE), await statusOf("/metrics"), await statusOf("/livez")];
}

/** Starts a node, and returns its port. */
async function startNode(options: Partial<FixedHostsOptions>) {
  const [port = 0] = await freePorts(1);
  const peers = { a: `ws://127.0.0.1:${port}` };
  const node = await join({ id: "a", peers, dataDir: mkdtempSync(`${folder}/data-`), ...options });
  return { node, address: { host: "127.0.0.1", port }, [Symbol.asyncDispose]: node.close };
}

test("a gateway without TLS rejects links from Unix sockets and web pages, but serves health checks", async () => {
  const server = createServer((request, response) => node.handleRequest(request, response) || response.end());
  afterTest(() => void server.close());
  await using started = await startNode({ server, secret: SECRET });
  const { node } = started;
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  // The program responds to the request for the metrics.
  const check = async (address: NetConnectOpts, status: number): Promise<void> =>
    assert.equal(await statusesAt(address, [], "evil.test", "/conclave"), [status, 200, 200]);
  await check({ host: "127.0.0.1", port }, 101);
  assert.is(
    (await statusesAt({ host: "127.0.0.1", port }, ["Origin: http://localhost"], "localhost", "/conclave"))[0],
    403,
  );
  if (process.platform === "win32") return;
  await new Promise((resolve) => server.close(resolve));
  await once(server.listen(path.join(folder, "socket")), "listening");
  await check({ path: path.join(folder, "socket") }, 426);
});

test("a node without a secret rejects a local proxy", async () => {
  await using started = await startNode({});
  assert.equal(await statusesAt(started.address, ["X-Forwarded-For: 192.0.2.1"]), [403, 403, 403]);
});

const REBOUND = [403, 403, 200];
const OPEN = [101, 200, 200];

test("a node and a directory without a secret accept only host names that no other web site controls", async () => {
  const [port = 0, directoryPort = 0] = await freePorts(2);
  const config = {
    cluster: "demo",
    nodes: [{ id: "a", url: `ws://a.test:${port}`, host: "127.0.0.1" }],
    directories: [{ url: `ws://directory.test:${directoryPort}`, host: "127.0.0.1", node: "a" }],
    allowedOrigins: ["https://app.test", "null"],
  };
  const { network } = realEnvironment;
  const connect: Network["connect"] = (url, ...rest) => network.connect(url.replace(/\w+\.test/, "127.0.0.1"), ...rest);
  const environment = { ...realEnvironment, network: { ...network, connect } };
  await using _node = await join({ id: "a", config, dataDir: path.join(folder, "names"), environment });
  for (const [at, own, other] of [
    [port, "a.test", "directory.test"],
    [directoryPort, "directory.test", "a.test"],
  ] as const) {
    const statusesFor = (host: string) => statusesAt({ host: "127.0.0.1", port: at }, [], host);
    for (const host of [`${own}:${at}`, "LOCALHOST", "app.localhost:1", "127.0.0.1:1", "[::1]:1", "app.test"]) {
      assert.equal(await statusesFor(host), OPEN, host);
    }
    for (const host of [other, `x.${own}`, "localhost.evil.test", "127.0.0.1.evil.test", "notlocalhost", "null", "["]) {
      assert.equal(await statusesFor(host), REBOUND, host);
    }
  }
});

test("the name in a request matters while a node accepts connections without a secret", async () => {
  for (const [options, statuses] of [
    [{}, REBOUND],
    [{ secret: [SECRET, "none"] }, REBOUND],
    [{ insecure: true }, [101, 403, 200]],
  ] as const) {
    await using started = await startNode(options);
    const { address } = started;
    assert.equal(await statusesAt(address, [], "evil.test"), statuses);
    // A page gets no link, even from the host that it connects to.
    assert.equal(await statusesAt(address, ["Origin: http://evil.test"], "evil.test"), [403, ...statuses.slice(1)]);
  }
});

test.run();
