/**
 * Replaces each field of each message that a process reads before authentication: by each JSON type, by objects that
 * imitate arrays, and by extreme values. Changed bytes (`fuzz.test.ts`) hardly ever result in such well-formed input.
 */

// @heavy @every-runtime

import * as net from "node:net";
import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { ByteWriter } from "../../src/base/codec/bytes.ts";
import type { Network } from "../../src/base/environment.ts";
import { hasCode } from "../../src/base/errors.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { parseSecret } from "../../src/security/secret.ts";
import { SecretAuthenticator } from "../../src/security/secret-authenticator.ts";
import { ActorSystem } from "../../src/transport/actor-system/index.ts";
import { LinkKind, linkFrame } from "../../src/transport/link/frame.ts";
import { encodeHello, withAuthentication } from "../../src/transport/link/hello.ts";
import { CloseCode } from "../../src/transport/link/index.ts";
import { withGateway } from "../gateway/raw-browser.ts";
import { closed, connect, uncaught, upgradeFrom } from "../support/network.ts";
import { helloOf } from "../support/peers.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { afterTest, suite } from "../support/suite.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = suite("security: replaced fields");

/** The replacements as JSON, because `JSON.stringify` can't write some of them. */
const VALUES = [
  "null",
  "true",
  "0",
  '""',
  '"a"',
  "[]",
  "{}",
  "[null]",
  '["a"]',
  "[[]]",
  '{"a":"a"}',
  '{"length":40000000}',
  '{"length":1,"0":"a"}',
  '{"length":1e999}',
  '[{"length":40000000}]',
  '{"type":"Buffer","data":[1]}',
  '{"type":"Buffer","data":{"length":40000000}}',
  '{"byteLength":32}',
  '{"toString":0,"valueOf":0}',
  '{"__proto__":{"length":40000000}}',
  '{"constructor":{"name":{}}}',
  "-1",
  "-0",
  "0.5",
  "4294967296",
  "1e999",
  "9".repeat(5_000),
  '"\\ud800"',
  '"\\u0000"',
  `"${"A".repeat(9_000)}"`,
  `[${"0,".repeat(4_000)}0]`,
  `[${'"a",'.repeat(2_000)}"a"]`,
  "[".repeat(4_000) + "]".repeat(4_000),
];

/** Returns the JSON of a value, with the value itself, or one field or element at any depth, replaced or left out. */
function variantsOf(value: unknown): string[] {
  if (typeof value !== "object" || value === null) return VALUES;
  const HOLE = "the replaced field";
  const inner = Object.entries(value).flatMap(([name, field]) => {
    const withField = (other: unknown): string =>
      JSON.stringify(Object.assign(structuredClone(value), { [name]: other }));
    const [before, after] = withField(HOLE).split(`"${HOLE}"`);
    return [withField(undefined), ...variantsOf(field).map((variant) => before + variant + after)];
  });
  return [...VALUES, ...inner];
}

const ACCESS_PREFIX = "conclave-access-";
/** Has the HMAC of another token, so that no variant is valid. */
const FORGED_TOKEN = {
  ...JSON.parse(Buffer.from(secretFor({ right: "read" }).slice(ACCESS_PREFIX.length), "base64url").toString()),
  bytes: Buffer.from(parseSecret(secretFor({ right: "read" })).bytes).toString("base64url"),
};
const TOKENS = variantsOf(FORGED_TOKEN).map((json) => ACCESS_PREFIX + Buffer.from(json).toString("base64url"));
const OFFER = { nonce: "nonce", secrets: [parseSecret(SECRET).authority.id] };
const PROOF = { grants: FORGED_TOKEN.grants, mac: FORGED_TOKEN.bytes };
const HELLO = encodeHello(helloOf("client"));

/**
 * Runs an attack, and checks that it throws nothing into the process, and that nothing uses an object that imitates an
 * array. The cost of such an object depends on its `length`, and not on the size of the message.
 */
async function checkAttack(attack: () => Promise<void>): Promise<void> {
  const failedRequests = collectWarningsStartingWith("A request to Conclave has failed");
  const uses: string[] = [];
  const { parse } = JSON;
  afterTest(() => Object.assign(JSON, { parse }));
  JSON.parse = (json) => {
    if (!json.includes('"length"')) return parse(json);
    return parse(json, (_name, value) => {
      if (typeof value !== "object" || value === null || Array.isArray(value) || !("length" in value)) return value;
      // Not enumerable, because a copy of the object would count as a use.
      return Object.defineProperty(value, "length", { enumerable: false, get: () => uses.push(json) });
    });
  };
  assert.equal([await uncaught(attack), uses, failedRequests], [[], [], []]);
}

async function listen(network: Network, host: string, port: number): Promise<number> {
  const environment = {
    ...realEnvironment,
    network,
    security: createSecurity({ secret: SECRET, insecure: true }, standardClock),
  };
  const system = new ActorSystem({ environment, cluster: "test", name: "node" });
  afterTest(() => void system.close());
  return system.listen({ host, port });
}

/** Sends a hello, and then a proof if the node responds. Returns the code with which the node closes the connection. */
async function shakeHands(network: Network, hello: Uint8Array, proof = JSON.stringify(PROOF)): Promise<number> {
  const end = connect(network, "ws://node:1", 100_000);
  await end.events.first(1);
  end.socket.send(linkFrame(LinkKind.hello, 0, hello));
  await end.events.first(2);
  end.socket.send(linkFrame(LinkKind.proof, 0, Buffer.from(proof)));
  return (await closed(end)).code;
}

const offering = (offer: string): Uint8Array => withAuthentication(HELLO, Buffer.from(offer));

test.virtual("a node rejects each variant of an offer and of a proof as a wrong secret", ({ network }) =>
  checkAttack(async () => {
    await listen(network.at("node"), "node", 1);
    const attacker = network.at("attacker");
    for (const offer of variantsOf(OFFER)) {
      assert.is(await shakeHands(attacker, offering(offer)), CloseCode.wrongSecret, offer);
    }
    for (const proof of variantsOf(PROOF)) {
      assert.is(await shakeHands(attacker, HELLO, proof), CloseCode.wrongSecret, proof);
    }
  }),
);

test.virtual(
  "a gateway rejects each variant of a token as a wrong secret",
  withGateway(({ greet }) =>
    checkAttack(async () => {
      for (const token of TOKENS) assert.is(await greet(token), "WRONG_SECRET", token);
    }),
  ),
);

test.virtual("a node rejects each variant of a hello without an internal error", ({ network }) =>
  checkAttack(async () => {
    await listen(network.at("node"), "node", 1);
    const strings = ["", " ".repeat(255), "ws://[", '{"length":40000000}', "é".repeat(255), "a".repeat(15_000)];
    const numbers = [1, 4, 8, 24].flatMap((length) => [Buffer.alloc(length), Buffer.alloc(length, 0xff)]);
    const rejections = [
      CloseCode.protocolError,
      CloseCode.wrongProtocol,
      CloseCode.wrongCluster,
      CloseCode.wrongSecret,
    ];
    // Includes tags that no field has yet. A later field replaces an earlier field with the same tag.
    for (let tag = 0; tag < 20; tag++) {
      for (const value of [...strings.map((text) => Buffer.from(text)), ...numbers]) {
        const hello = new ByteWriter().raw(HELLO).u8(tag).u16(value.byteLength).raw(value).finish();
        const code = await shakeHands(network.at("attacker"), hello);
        assert.ok(rejections.includes(code as never), `code ${code} for field ${tag}: ${value.toString("hex", 0, 30)}`);
      }
    }
  }),
);

test("a client rejects each variant of a node's response as a wrong secret", () =>
  checkAttack(async () => {
    const client = new SecretAuthenticator({ secrets: [parseSecret(SECRET)] });
    const exchange = { dialerHello: HELLO, acceptorHello: HELLO, certificate: null };
    const statement = { secret: OFFER.secrets[0], nonce: "nonce", certificate: null };
    const response = { statement: JSON.stringify(statement), signature: Buffer.alloc(64, 1).toString("base64url") };
    const withStatements = variantsOf(statement).map((json) => JSON.stringify({ ...response, statement: json }));
    for (const json of [...variantsOf(response), ...withStatements]) {
      const error = await client.prove(Buffer.from(json), exchange).catch((thrown) => thrown);
      assert.ok(hasCode(error, "WRONG_SECRET"), `${error} for ${json}`);
    }
  }));

/** Returns the status of the response; 0 if the connection is closed without one. */
function sendRequest(port: number, path: string, headers: Readonly<Record<string, string>>): Promise<number> {
  const lines = Object.entries({ host: "localhost", ...headers }).map(([name, value]) => `${name}: ${value}\r\n`);
  const socket = net.connect(port, "127.0.0.1").on("error", () => {});
  socket.write(`GET ${path} HTTP/1.1\r\n${lines.join("")}\r\n`);
  return new Promise<number>((resolve) => {
    socket.once("data", (chunk) => resolve(Number(String(chunk).split(" ")[1]))).once("close", () => resolve(0));
  }).finally(() => socket.destroy());
}

test("/metrics rejects each variant of a token", () =>
  checkAttack(async () => {
    const port = await listen(realEnvironment.network, "127.0.0.1", 0);
    for (const token of TOKENS) {
      assert.is(await sendRequest(port, "/metrics", { authorization: `Bearer ${token}` }), 401, token);
    }
  }));

test.slow("a node handles each variant of the path and of the headers that it reads without an internal error", () =>
  checkAttack(async () => {
    const port = await listen(realEnvironment.network, "127.0.0.1", 0);
    const upgrade = upgradeFrom();
    const names = [
      ...Object.keys(upgrade),
      "host",
      "origin",
      "authorization",
      "content-length",
      "expect",
      "x-forwarded-for",
      "x-forwarded-host",
      "sec-websocket-protocol",
      "sec-websocket-extensions",
      "__proto__",
      "constructor",
    ];
    const repeated = [",", " ,", "/", "%", "%e4%b8%80", "[", ":", "a.", "1.1.1.1,"].map((part) => part.repeat(1_500));
    const values = ["", ...VALUES, ...repeated, ...repeated.map((text) => `http://xn--${text}`)];
    for (const value of values) {
      for (const path of [`/${value}`, `/metrics?${value}`])
        assert.is.not(await sendRequest(port, path, {}), 500, path);
      for (const name of names) {
        const statuses = [
          await sendRequest(port, "/", { ...upgrade, [name]: value }),
          await sendRequest(port, "/metrics", { [name]: value }),
        ];
        assert.ok(!statuses.includes(500) && statuses[1] !== 200, `${statuses} for ${name}: ${value}`);
      }
    }
  }),
);

test.run();
