/** A security option or variable that can't take effect is an error, which names a remedy and contains no secret. */

import { spawnSync } from "node:child_process";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { inspect } from "node:util";
import * as assert from "uvu/assert";
import { connect as connectEtcd, type EtcdOptions } from "../../src/backends/etcd/index.ts";
import { standardClock } from "../../src/base/async/clock.ts";
import { type ConnectOptions, connect, type FixedHostsOptions, join } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { readSecrets } from "../../src/security/secret-variables.ts";
import { createAuthority, folder, hasOpenSsl } from "../support/authority.ts";
import { runtime } from "../support/network.ts";
import { SECRET, secretFor, tokenFor } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: options");

const URL_OF_NODE = "ws://127.0.0.1:1";
const PASSWORD = "a-long-password-of-my-own";
const SECRETS = [SECRET.slice(-30, -5), PASSWORD, "PRIVATE SECRET"];

const start = (options: Partial<FixedHostsOptions> = {}) =>
  join({ id: "a", peers: { a: URL_OF_NODE }, dataDir: path.join(folder, "data"), ...options });

async function rejects(starting: Promise<{ close(): Promise<void> }>, code: string, text: RegExp): Promise<void> {
  const error = await starting.then(
    (started) => started.close().then(() => assert.unreachable(`it starts, and does not fail with ${text}`)),
    (reason) => reason,
  );
  assert.match(error.message, text);
  assert.is(error.code, code, error.message);
  for (const secret of SECRETS) assert.not(inspect(error).includes(secret), `${text} contains a secret`);
}

async function withVariables(variables: Readonly<Record<string, string>>, body: () => Promise<void>): Promise<void> {
  Object.assign(process.env, variables);
  try {
    await body();
  } finally {
    for (const name of Object.keys(variables)) delete process.env[name];
  }
}

function fileWith(name: string, text: string): string {
  writeFileSync(path.join(folder, name), text);
  return path.join(folder, name);
}

const MALFORMED: readonly (readonly [string, RegExp])[] = [
  ["", /is empty/],
  [" \n", /is empty/],
  [PASSWORD, /begins with conclave-secret-/],
  ['""', /is empty/],
  ["none,", /comma/],
  [`CONCLAVE_SECRET=${SECRET}`, /begins with conclave-secret-/],
  [SECRET.slice(0, -1), /incomplete/],
  [`${SECRET},`, /comma/],
  [",", /comma/],
  [`${SECRET},${PASSWORD}`, /begins with conclave-secret-/],
];

test("a malformed secret starts no node and no client, whether it is in an option, a variable or a file", async () => {
  for (const [secret, text] of MALFORMED) {
    await rejects(start({ secret }), "SECRET_INVALID", text);
    await rejects(connect({ nodes: [URL_OF_NODE], secret }), "SECRET_INVALID", text);
    for (const variables of [{ CONCLAVE_SECRET: secret }, { CONCLAVE_SECRET_FILE: fileWith("secret", secret) }]) {
      await withVariables(variables, async () => {
        await rejects(start(), "SECRET_INVALID", text);
        await rejects(start({ insecure: true }), "SECRET_INVALID", text);
        await rejects(connect({ nodes: [URL_OF_NODE] }), "SECRET_INVALID", text);
        assert.throws(() => realEnvironment.security, text);
      });
    }
  }
});

test("a secret file that can't be read, or that CONCLAVE_SECRET would hide, is an error", async () => {
  for (const file of ["", folder, path.join(folder, "missing"), SECRET]) {
    await withVariables({ CONCLAVE_SECRET_FILE: file }, () => rejects(start(), "SECRET_INVALID", /can't be read/));
  }
  const both = { CONCLAVE_SECRET: SECRET, CONCLAVE_SECRET_FILE: fileWith("secret", SECRET) };
  await withVariables(both, () => rejects(start(), "SECRET_INVALID", /both set/));
});

test("a process keeps its secret when the secret file can no longer be read", () =>
  withVariables({ CONCLAVE_SECRET_FILE: fileWith("once", `${SECRET}\n`) }, async () => {
    const { security } = realEnvironment;
    rmSync(path.join(folder, "once"));
    assert.ok(security?.verifier !== undefined && realEnvironment.security === security);
  }));

test("a secret file may have CRLF and a byte order mark, in UTF-8 or UTF-16", async () => {
  const file = path.join(folder, "windows");
  for (const encoding of ["utf8", "utf16le"] as const) {
    writeFileSync(file, `\uFEFF${SECRET}\r\n`, encoding);
    await withVariables({ CONCLAVE_SECRET_FILE: file }, async () => assert.equal(readSecrets(), [SECRET]));
  }
});

test("options of a node that would have no effect are errors", async () => {
  const [secret, server, proxies] = [SECRET, createServer(), ["10.0.0.5"]];
  const cases: readonly (readonly [Partial<FixedHostsOptions>, string, RegExp])[] = [
    [{ secret, authenticate: async () => null }, "INVALID_ARGUMENT", /"authenticate" .* without "server"/],
    [{ server, authenticate: async () => null }, "SECRET_REQUIRED", /"server" needs the secret/],
    [{ server, proxies }, "SECRET_REQUIRED", /`proxies` has no effect/],
    [{ secret, proxies }, "INVALID_ARGUMENT", /only has an effect with a `server`/],
    [{ secret, server, proxies: ["10.0.0.0/33"] }, "INVALID_ARGUMENT", /IP addresses/],
    [{ secret, server, proxies: ["nginx"] }, "INVALID_ARGUMENT", /IP addresses/],
    [{ secret, tls: {} }, "INVALID_ARGUMENT", /names no file/],
    [{ insecure: "false" as never }, "INVALID_ARGUMENT", /insecure/],
    [{ secret: [undefined as never] }, "INVALID_ARGUMENT", /"secret"/],
    [{ secret: [SECRET, "none"], host: "0.0.0.0" }, "SECRET_REQUIRED", /Remove "none"/],
    [{ secret: ["none"], host: "0.0.0.0" }, "SECRET_REQUIRED", /Set CONCLAVE_SECRET/],
    [{ secret: [secretFor({ right: "read" })], server }, "SECRET_REQUIRED", /secret of a client/],
    [{ secret: [SECRET, "none"], server }, "SECRET_REQUIRED", /"server" needs the secret/],
    [{ server }, "SECRET_REQUIRED", /"server" needs the secret/],
    [{ secret: [SECRET, secretFor({ right: "read" })], insecure: true }, "LISTEN_FAILED", /secret of a client/],
  ];
  for (const [options, code, text] of cases) await rejects(start(options), code, text);
});

test("an allowed origin that no browser sends is an error", async () => {
  const nodes = [{ id: "a", url: URL_OF_NODE }];
  for (const origin of ["*", "example.org", "https://example.org/", "https://*.example.org", "https://a.org:443"]) {
    const config = { cluster: "demo", nodes, allowedOrigins: ["https://a.org:8443", "app://local", origin] };
    await rejects(join({ id: "a", config, dataDir: folder }), "CONFIG_INVALID", /allowedOrigins\[2\]/);
  }
});

test("security options beside an environment with its own security are errors", async () => {
  const environment = { ...realEnvironment, security: createSecurity({ secret: [], insecure: true }, standardClock) };
  for (const options of [{ secret: SECRET }, { insecure: false }]) {
    await rejects(start({ ...options, environment }), "INVALID_ARGUMENT", /has its own `security`/);
  }
  await rejects(
    connect({ nodes: [URL_OF_NODE], secret: SECRET, environment }),
    "INVALID_ARGUMENT",
    /`secret` has no effect/,
  );
});

test("the secret of a client takes effect in an environment without security", async () => {
  await using client = await connect({ nodes: [URL_OF_NODE], secret: SECRET, environment: { ...realEnvironment } });
  assert.match(client.accessToken({ expiresInMs: 1 }), /^conclave-access-/);
});

test("a token starts no node and no client of a program, and the error names the client for pages", async () => {
  const token = tokenFor("ann", { keys: ["a"] });
  const remedy = /"conclave\/browser"/;
  await rejects(start({ secret: [SECRET, token] }), "SECRET_INVALID", remedy);
  await rejects(connect({ nodes: [URL_OF_NODE], secret: token }), "SECRET_INVALID", remedy);
  await rejects(connect({ nodes: [URL_OF_NODE], accessToken: token } as ConnectOptions), "INVALID_ARGUMENT", remedy);
});

test("credentials for etcd that would have no effect are errors", async () => {
  const nodes = ["https://127.0.0.1:1"];
  const cases: readonly (readonly [EtcdOptions, RegExp])[] = [
    [{ nodes: [...nodes, "http://127.0.0.1:2"], tls: { ca: "ca.pem" } }, /Write https/],
    [{ nodes: [`http://ann:${PASSWORD}@127.0.0.1:1`] }, /Pass it as `user`/],
    [{ nodes, user: { name: "", password: PASSWORD } }, /not empty/],
    [{ nodes, tls: { cert: "cert.pem" } }, /need each other/],
  ];
  for (const [options, text] of cases) await rejects(connectEtcd(options), "INVALID_ARGUMENT", text);
});

const CERTIFICATES = "certificates that can't be used, or would not be, are errors";
if (!hasOpenSsl) test.skip(CERTIFICATES, "needs the command openssl");
else {
  test(CERTIFICATES, async () => {
    const create = createAuthority("authority");
    const [{ cert = "", key = "", ca = "" }, { key: otherKey = "" }] = [create("a"), create("b")];
    const empty = fileWith("empty.pem", "");
    const cases: readonly (readonly [NonNullable<ConnectOptions["tls"]>, string, RegExp])[] = [
      [{ cert }, "INVALID_ARGUMENT", /need each other/],
      [{ key, ca }, "INVALID_ARGUMENT", /need each other/],
      [{ cert, key, requestCertificates: true }, "INVALID_ARGUMENT", /Mutual TLS needs/],
      [{ ca, requestCertificates: true }, "INVALID_ARGUMENT", /Mutual TLS needs/],
      [{ cert, key: readFileSync(key, "utf8") }, "SECRET_INVALID", /not to its content/],
      [{ cert, key: otherKey }, "SECRET_INVALID", /do not belong together/],
      [{ cert: empty, key: empty }, "SECRET_INVALID", /can't be used/],
      [{ ca: empty }, "SECRET_INVALID", /can't be used/],
      [{ ca: "" }, "SECRET_INVALID", /can't be read/],
    ];
    for (const [tls, code, text] of cases) {
      await rejects(start({ secret: SECRET, tls }), code, text);
      await rejects(
        start({ insecure: true, tls }),
        ...(tls.requestCertificates ? UNUSED_MUTUAL : ([code, text] as const)),
      );
      await rejects(connect({ nodes: [URL_OF_NODE], secret: SECRET, tls }), code, text);
    }
    const tls = { cert, key, ca };
    await rejects(start({ insecure: true, tls: { ...tls, requestCertificates: true } }), ...UNUSED_MUTUAL);
  });
}

const UNUSED_MUTUAL = ["INVALID_ARGUMENT", /`tls.requestCertificates` has no effect/] as const;

const sourceOf = (file: string): string => fileURLToPath(new URL(`../../src/${file}`, import.meta.url));

test.slow("commands that use a secret end with one line if it is malformed", () => {
  const nodes = [{ id: "a", url: "ws://127.0.0.1:7101" }];
  const directories = [{ url: "ws://127.0.0.1:7100" }];
  fileWith("cluster.config.json", JSON.stringify({ cluster: "demo", nodes, directories }));
  const commands = ["node --id a", "directory", "start", "client get a", "ui", "secret --read"];
  for (const command of commands) {
    const args = [
      ...(runtime === "deno" ? ["run", "--allow-all"] : []),
      sourceOf("tools/cli/main.ts"),
      ...command.split(" "),
    ];
    const env = { ...process.env, CONCLAVE_SECRET: SECRET.slice(0, -1), NO_COLOR: "1" };
    const { status, stderr } = spawnSync(process.execPath, args, { cwd: folder, env, encoding: "utf8" });
    assert.match(stderr, /^.*CONCLAVE_SECRET is not a valid secret. It is incomplete.*\n$/, `${command}: ${stderr}`);
    assert.is(status, 1, command);
  }
});

const PERMISSION = "a program that may not read CONCLAVE_SECRET does not run as if it had no secret";
if (runtime !== "deno") test.skip(PERMISSION, "only Deno has this permission");
else {
  test(PERMISSION, () => {
    const args = [
      "run",
      "--allow-all",
      "--deny-env=CONCLAVE_SECRET",
      sourceOf("tools/cli/main.ts"),
      "secret",
      "--read",
    ];
    assert.match(spawnSync(process.execPath, args, { encoding: "utf8" }).stderr, /Run it with --allow-env=/);
  });
}

test("an empty list of secrets does not replace CONCLAVE_SECRET, and a declared proxy never gets all rights", async () => {
  await withVariables({ CONCLAVE_SECRET: SECRET }, () =>
    rejects(start({ secret: [] }), "SECRET_INVALID", /`secret` is empty/),
  );
  const options = { secret: [SECRET, "none"], server: createServer(), proxies: ["127.0.0.1"] };
  await rejects(start(options), "INVALID_ARGUMENT", /`proxies` has no effect while "none"/);
});

test.run();
