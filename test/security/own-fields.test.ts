/** Listeners and dialers in a process whose `Object.prototype` is polluted. */

// @heavy
// @own-process: it changes `Object.prototype`.

import { once } from "node:events";
import { createServer, get, IncomingMessage } from "node:http";
import * as https from "node:https";
import * as net from "node:net";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { environmentOf } from "../../src/join/environment.ts";
import { configOfSettings } from "../../src/join/options.ts";
import { channelOf } from "../../src/os/network/exposure.ts";
import { network } from "../../src/os/network/network.ts";
import { acceptOn } from "../../src/os/network/shared-server.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { CERTIFICATE_NAME } from "../../src/security/encryption.ts";
import { readSecretVariables } from "../../src/security/secret-variables.ts";
import {
  closed,
  closeServers,
  connect,
  LISTEN,
  NO_BROWSERS,
  serve,
  statusOf,
  upgradeFrom,
} from "../support/network.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { afterTest, suite } from "../support/suite.ts";

const test = suite("security: inherited fields");

const security = createSecurity({ secret: SECRET, insecure: true }, standardClock);
const handler = { right: "read", respond: () => ({ body: "" }) } as const;

function pollute(fields: object): void {
  for (const [name, value] of Object.entries(fields)) {
    Object.defineProperty(Object.prototype, name, { value, writable: true, configurable: true });
    afterTest(() => void Reflect.deleteProperty(Object.prototype, name));
  }
}

test("an inherited header does not authorize a request", async () => {
  const { listener } = await serve({ security, handlers: { "/": handler } });
  pollute({ authorization: `Bearer ${secretFor({ right: "read" })}` });
  assert.is(await statusOf(listener.port, {}), 401);
});

for (const fields of [
  { host: "localhost" },
  { encrypted: true },
  { allowsAnyHost: true },
  { url: "ws://evil.example" },
]) {
  test(`an inherited ${Object.keys(fields)} does not let the name of another web site pass`, async () => {
    const { listener } = await serve({ handlers: { "/": handler } });
    pollute(fields);
    assert.is(await statusOf(listener.port, { host: "evil.example" }), 403);
  });
}

for (const fields of [{ isTrusted: true }, { security: { allowsNoSecret: true, isInsecure: true } }]) {
  test(`an inherited ${Object.keys(fields)} does not admit a proxy to a process without a secret`, async () => {
    const { listener } = await serve();
    pollute(fields);
    assert.is(await statusOf(listener.port, { ...upgradeFrom(), via: "proxy" }), 403);
  });
}

test("an inherited address does not turn a Unix socket into loopback", async () => {
  const server = createServer();
  const shared = acceptOn(server, "/node", NO_BROWSERS);
  server.on("request", shared.handleRequest);
  const listener = await shared.listen({ ...LISTEN, handlers: { "/page": handler } }, () => {});
  afterTest(() => void listener.close().then(() => server.close()));
  const socketPath = path.join(process.platform === "win32" ? "\\\\.\\pipe" : os.tmpdir(), `conclave-${process.pid}`);
  await once(server.listen(socketPath), "listening");
  pollute({ address: "127.0.0.1" });
  const [response] = await once(get({ socketPath, path: "/node/page" }), "response");
  assert.is(response.resume().statusCode, 403);
});

test("an inherited address does not become the address of a peer that has reset its connection", async () => {
  const server = net.createServer({ pauseOnConnect: true });
  afterTest(() => void server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const client = net.connect((server.address() as net.AddressInfo).port, "127.0.0.1");
  const [[socket]] = await Promise.all([once(server, "connection"), once(client, "connect")]);
  afterTest(() => socket.destroy());
  await once(client.resetAndDestroy(), "close");
  pollute({ address: "127.0.0.2" });
  assert.is.not(channelOf(new IncomingMessage(socket), undefined).address, "127.0.0.2");
});

test("inherited TLS options do not make a dialer trust a server", async () => {
  const server = https.createServer({ ...security?.encryption?.certificate }, (_request, response) => response.end());
  afterTest(() => void server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  pollute({ ca: security?.encryption?.authorities, servername: CERTIFICATE_NAME, rejectUnauthorized: false });
  const { reason } = await closed(connect(network, `wss://127.0.0.1:${(server.address() as net.AddressInfo).port}`));
  assert.match(reason, "not trusted");
});

test("an inherited variable is not the secret of the process", () => {
  const before = readSecretVariables();
  pollute({ CONCLAVE_SECRET: SECRET, CONCLAVE_SECRET_FILE: "secret" });
  assert.equal(readSecretVariables(), before);
});

test("a configuration inherits no allowed origins", () => {
  const allowedOrigins = ["https://evil.example"];
  pollute({ allowedOrigins, config: { allowedOrigins } });
  assert.equal(configOfSettings({}).allowedOrigins, []);
});

test("inherited options do not weaken the security of a node", () => {
  pollute({ insecure: true, proxies: ["192.0.2.1"], security: { allowsNoSecret: true } });
  const own = environmentOf({ secret: SECRET }).security;
  assert.equal([own?.isInsecure, own?.allowsNoSecret, own?.encryption?.allowsPlainText], [false, false, false]);
});

test("an environment keeps the security that it inherits from another environment", () => {
  const environment = Object.create({ ...realEnvironment, security });
  assert.is(environmentOf({ environment }).security, security);
});

test.after(closeServers);
test.run();
