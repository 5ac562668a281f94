/** A security option or variable that can't take effect is an error, which names a remedy and contains no secret. */

import { spawnSync } from "node:child_process";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import * as https from "node:https";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { inspect } from "node:util";
import * as assert from "uvu/assert";
import { connect as connectEtcd, type EtcdOptions } from "../../../src/adapters/etcd/index.ts";
import { type ConnectOptions, connect, type JoinOptions, join, realEnvironment } from "../../../src/index.ts";
import { createClientEnvironment } from "../../../src/platform/runtime/browser-environment.ts";
import { createSecurity } from "../../../src/platform/security/create-security.ts";
import { readKeys } from "../../../src/platform/security/key-variables.ts";
import { createAuthority, folder, hasOpenSsl } from "../../support/authority.ts";
import { KEY, keyFor } from "../../support/keyed-cluster.ts";
import { codeOf, runtime } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("security: options");

const URL_OF_NODE = "ws://127.0.0.1:1";
const PASSWORD = "a-long-password-of-my-own";
const SECRETS = [KEY.slice(-30, -5), PASSWORD, "PRIVATE KEY"];

const start = (options: Partial<JoinOptions> = {}) =>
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
  [PASSWORD, /begins with conclave-key-/],
  [`"${KEY}"`, /in quotes/],
  [`'${KEY}'`, /in quotes/],
  [`CONCLAVE_KEY=${KEY}`, /begins with conclave-key-/],
  [KEY.slice(0, -1), /incomplete/],
  [`${KEY},`, /comma/],
  [",", /comma/],
  [`${KEY},${PASSWORD}`, /begins with conclave-key-/],
  [`conclave-invitation-${Buffer.from(`{"key":"${KEY}`).toString("base64url")}`, /invitation/],
];

test("a malformed key starts no node and no client, whether it is in an option, a variable or a file", async () => {
  for (const [key, text] of MALFORMED) {
    await rejects(start({ keys: [key] }), "KEY_INVALID", text);
    // In this option, any other text is the token of another issuer.
    if (![PASSWORD, ","].includes(key)) await rejects(connect({ nodes: [URL_OF_NODE], key }), "KEY_INVALID", text);
    for (const variables of [{ CONCLAVE_KEY: key }, { CONCLAVE_KEY_FILE: fileWith("key", key) }]) {
      await withVariables(variables, async () => {
        await rejects(start(), "KEY_INVALID", text);
        await rejects(start({ insecure: true }), "KEY_INVALID", text);
        await rejects(connect({ nodes: [URL_OF_NODE] }), "KEY_INVALID", text);
        assert.throws(() => realEnvironment.security, text);
      });
    }
  }
});

test("a key file that can't be read, or that CONCLAVE_KEY would hide, is an error", async () => {
  for (const file of ["", folder, path.join(folder, "missing"), KEY]) {
    await withVariables({ CONCLAVE_KEY_FILE: file }, () => rejects(start(), "KEY_INVALID", /can't be read/));
  }
  const both = { CONCLAVE_KEY: KEY, CONCLAVE_KEY_FILE: fileWith("key", KEY) };
  await withVariables(both, () => rejects(start(), "KEY_INVALID", /both set/));
});

test("a process keeps its key when the key file can no longer be read", () =>
  withVariables({ CONCLAVE_KEY_FILE: fileWith("once", `${KEY}\n`) }, async () => {
    const { security } = realEnvironment;
    rmSync(path.join(folder, "once"));
    assert.ok(security?.verifier !== undefined && realEnvironment.security === security);
  }));

test("a key file may have CRLF and a byte order mark, in UTF-8 or UTF-16", async () => {
  const file = path.join(folder, "windows");
  for (const encoding of ["utf8", "utf16le"] as const) {
    writeFileSync(file, `\uFEFF${KEY}\r\n`, encoding);
    await withVariables({ CONCLAVE_KEY_FILE: file }, async () => assert.equal(readKeys(), [KEY]));
  }
});

test("options of a node that would have no effect are errors", async () => {
  const [keys, server, proxies] = [[KEY], createServer(), ["10.0.0.5"]];
  const cases: readonly (readonly [Partial<JoinOptions>, string, RegExp])[] = [
    [{ authenticate: async () => null }, "KEY_REQUIRED", /`authenticate` has no effect/],
    [{ authenticate: async () => null, insecure: true }, "KEY_REQUIRED", /`authenticate` has no effect/],
    [{ server, proxies }, "KEY_REQUIRED", /`proxies` has no effect/],
    [{ keys, proxies }, "INVALID_ARGUMENT", /only has an effect with a `server`/],
    [{ keys, proxies, server: https.createServer() }, "INVALID_ARGUMENT", /only has an effect with a `server`/],
    [{ keys, server, proxies, insecure: true }, "INVALID_ARGUMENT", /`proxies` has no effect/],
    [{ keys, server, proxies: ["10.0.0.0/8"] }, "INVALID_ARGUMENT", /IP addresses/],
    [{ keys, server, proxies: ["nginx"] }, "INVALID_ARGUMENT", /IP addresses/],
    [{ keys, tls: {} }, "INVALID_ARGUMENT", /names no file/],
    [{ insecure: "false" as never }, "INVALID_ARGUMENT", /insecure/],
    [{ keys: [undefined as never] }, "INVALID_ARGUMENT", /keys/],
    [{ keys: [KEY, "none"], host: "0.0.0.0" }, "KEY_REQUIRED", /Remove "none"/],
    [{ keys: ["none"], host: "0.0.0.0" }, "KEY_REQUIRED", /Set CONCLAVE_KEY/],
    [{ keys: [keyFor({ right: "read" })], server }, "LISTEN_FAILED", /key of a client/],
    [{ keys: [KEY, keyFor({ right: "read" })], insecure: true }, "LISTEN_FAILED", /key of a client/],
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
  const environment = { ...realEnvironment, security: createSecurity({ keys: [], insecure: true }) };
  for (const options of [{ keys: [KEY] }, { insecure: false }, { authenticate: async () => null }]) {
    await rejects(start({ ...options, environment }), "INVALID_ARGUMENT", /has its own `security`/);
  }
  await rejects(connect({ nodes: [URL_OF_NODE], key: KEY, environment }), "INVALID_ARGUMENT", /`key` has no effect/);
});

test("the key of a client takes effect in an environment without security", async () => {
  await using client = await connect({ nodes: [URL_OF_NODE], key: KEY, environment: { ...realEnvironment } });
  assert.match(client.accessToken({ expiresInMs: 1 }), /^conclave-access-/);
});

test("the key of a cluster is never sent as a token, and neither is an empty text", async () => {
  for (const token of [KEY, `"${KEY}"`, "", undefined as never]) {
    await rejects(connect({ nodes: [URL_OF_NODE], key: async () => token }), "KEY_INVALID", /client\.token/);
  }
  for (const key of [KEY, ""]) assert.is(await codeOf(createClientEnvironment({ key })), "KEY_INVALID");
});

test("a browser rejects the options `tls` and `insecure`", async () => {
  for (const options of [{ tls: { ca: "ca.pem" } }, { insecure: true }]) {
    assert.is(await codeOf(createClientEnvironment(options)), "INVALID_ARGUMENT");
  }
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
      [{ cert, key: readFileSync(key, "utf8") }, "KEY_INVALID", /not to its content/],
      [{ cert, key: otherKey }, "KEY_INVALID", /do not belong together/],
      [{ cert: empty, key: empty }, "KEY_INVALID", /can't be used/],
      [{ ca: empty }, "KEY_INVALID", /can't be used/],
      [{ ca: "" }, "KEY_INVALID", /can't be read/],
    ];
    for (const [tls, code, text] of cases) {
      await rejects(start({ keys: [KEY], tls }), code, text);
      await rejects(
        start({ insecure: true, tls }),
        ...(tls.requestCertificates ? UNUSED_MUTUAL : ([code, text] as const)),
      );
      await rejects(connect({ nodes: [URL_OF_NODE], key: "token", tls }), code, text);
    }
    const tls = { cert, key, ca };
    await rejects(start({ insecure: true, tls: { ...tls, requestCertificates: true } }), ...UNUSED_MUTUAL);
    await rejects(start({ keys: [KEY], tls, server: createServer() }), "INVALID_ARGUMENT", /`tls.cert` has no effect/);
  });
}

const UNUSED_MUTUAL = ["INVALID_ARGUMENT", /`tls.requestCertificates` has no effect/] as const;

const sourceOf = (file: string): string => fileURLToPath(new URL(`../../../src/${file}`, import.meta.url));

test.slow("commands that use a key end with one line if it is malformed", () => {
  const nodes = [{ id: "a", url: "ws://127.0.0.1:7101" }];
  const directories = [{ url: "ws://127.0.0.1:7100" }];
  fileWith("cluster.config.json", JSON.stringify({ cluster: "demo", nodes, directories }));
  const commands = ["node --id a", "directory", "start", "client get a", "ui", "invite", "key --read", "record a.bin"];
  for (const command of commands) {
    const args = [
      ...(runtime === "deno" ? ["run", "--allow-all"] : []),
      sourceOf("tools/cli/main.ts"),
      ...command.split(" "),
    ];
    const env = { ...process.env, CONCLAVE_KEY: `"${KEY}"`, NO_COLOR: "1" };
    const { status, stderr } = spawnSync(process.execPath, args, { cwd: folder, env, encoding: "utf8" });
    assert.match(stderr, /^.*CONCLAVE_KEY is not a valid key. It is in quotes.*\n$/, `${command}: ${stderr}`);
    assert.is(status, 1, command);
  }
});

const PERMISSION = "a program that may not read CONCLAVE_KEY does not run as if it had no key";
if (runtime !== "deno") test.skip(PERMISSION, "only Deno has this permission");
else {
  test(PERMISSION, () => {
    const args = ["run", "--allow-all", "--deny-env=CONCLAVE_KEY", sourceOf("tools/cli/main.ts"), "key", "--read"];
    assert.match(spawnSync(process.execPath, args, { encoding: "utf8" }).stderr, /Run it with --allow-env=/);
  });
}

test("an empty list of keys does not replace CONCLAVE_KEY, and a declared proxy never gets all rights", async () => {
  await withVariables({ CONCLAVE_KEY: KEY }, () => rejects(start({ keys: [] }), "KEY_INVALID", /`keys` is empty/));
  const options = { keys: [KEY, "none"], server: createServer(), proxies: ["127.0.0.1"] };
  await rejects(start(options), "INVALID_ARGUMENT", /`proxies` has no effect while "none"/);
});

test.run();
