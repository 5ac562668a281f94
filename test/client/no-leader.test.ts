/** The message of the error `NO_LEADER`, for each reason why a client finds no leader. */

import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import * as assert from "uvu/assert";
import { createSearch, stepSearch } from "../../src/client/leader-search.ts";
import { noLeaderError } from "../../src/client/no-leader.ts";
import type { ConnectOptions } from "../../src/index.ts";
import { NO_LEADER } from "../../src/transport/protocol/leader.ts";
import { CERTIFICATE } from "../support/certificate.ts";
import { suite } from "../support/suite.ts";
import { type Fakes, withFakes } from "./fakes.ts";

const test = suite("client: no leader");

const START_NODES = "Check these URLs, and that the nodes run.";
const START_MAJORITY =
  "A leader needs a majority of the nodes, and a new cluster needs all of them. Start the nodes that are down.";

/** Fails a read after the attempt to connect to the URL has failed, and returns the message without its first words. */
async function messageOf({ client }: Fakes, url: string, options: ConnectOptions = {}): Promise<string> {
  const lost = await client({ nodes: [url], ...options });
  await new Promise<void>((resolve) => void lost.on("link-failed", () => resolve()));
  return failRead(lost);
}

async function failRead(client: Awaited<ReturnType<Fakes["client"]>>): Promise<string> {
  const { code, message } = await client.get("a", { timeoutMs: 50 }).then(
    () => assert.unreachable("a read without a leader returns a value"),
    (error) => error,
  );
  assert.is(code, "NO_LEADER");
  const start = "No leader was found within 50 ms. Tried ";
  assert.is(message.slice(0, start.length), start);
  return message.slice(start.length);
}

test("NO_LEADER says that nothing listens at an address", () =>
  withFakes(async (fakes) => {
    const { unusedUrl } = fakes;
    assert.is(await messageOf(fakes, unusedUrl), `${unusedUrl}: nothing listens there (ECONNREFUSED). ${START_NODES}`);
  }));

test("NO_LEADER says that a host name has no address", () =>
  withFakes(async (fakes) => {
    const url = "ws://conclave.invalid:7101";
    assert.match(await messageOf(fakes, url), `${url}: the host name has no address (`);
  }));

test("NO_LEADER names both clusters if the node belongs to another one", () =>
  withFakes(async (fakes) => {
    const { url } = fakes.n1;
    const reason = "n1 belongs to cluster test, client to shop: correct the URL or `cluster`";
    assert.is(await messageOf(fakes, url, { cluster: "shop" }), `${url}: ${reason}. ${START_NODES}`);
  }));

test("NO_LEADER says how to trust a certificate, and which addresses need wss:// or ws://", () =>
  withFakes(async (fakes) => {
    const server = createServer(CERTIFICATE);
    await new Promise<void>((resolve) => void server.listen(0, "127.0.0.1", resolve));
    const { port } = server.address() as AddressInfo;
    try {
      assert.match(
        await messageOf(fakes, `wss://127.0.0.1:${port}`),
        "the certificate is not trusted (DEPTH_ZERO_SELF_SIGNED_CERT). Set NODE_EXTRA_CA_CERTS",
      );
      assert.match(await messageOf(fakes, `ws://127.0.0.1:${port}`), "If it uses TLS, write wss:// for ws://");
      assert.match(
        await messageOf(fakes, fakes.n1.url.replace("ws:", "wss:")),
        "does not use TLS. Write ws:// for wss://",
      );
    } finally {
      server.close();
    }
  }));

test("NO_LEADER tells to start a majority of the nodes if a directory or a node is reached but knows no leader", () =>
  withFakes(async (fakes) => {
    const { client, directory, n1 } = fakes;
    directory.view = NO_LEADER;
    directory.members = [];
    n1.view = NO_LEADER;
    for (const [actor, options] of [
      [directory, { directories: [directory.url] }],
      [n1, { nodes: [n1.url] }],
    ] as const) {
      const lost = await client(options);
      await actor.subscribed.first(1);
      assert.is(await failRead(lost), `${actor.url}: it knows no leader. ${START_MAJORITY}`);
    }
  }));

test("NO_LEADER does not tell to start nodes if the client has a link to each of them", () => {
  const search = createSearch([], ["a", "b"], null);
  for (const url of ["a", "b"])
    stepSearch(search, { type: "link-up", url, name: url }, { nowMs: 0, random: 0, openSinceMs: 0 });
  const { message } = noLeaderError(1, search, true);
  assert.match(message, "These nodes run.");
  assert.not.match(message, "Start");
});

test("a revocation is final although a directory, which knows no revocations, accepts the client", () => {
  const search = createSearch(["d"], [], null);
  for (const event of [
    { type: "link-up", url: "d", name: "d" },
    { type: "report", from: "d", view: { term: 1, leader: { id: "n1", url: "n" } } },
    { type: "link-failed", url: "n", closing: { code: 4010, reason: "the secret was revoked", byUs: false } },
  ] as const)
    stepSearch(search, event, { nowMs: 0, random: 0, openSinceMs: 0 });
  const { code, message, details } = noLeaderError(1, search, true);
  assert.equal([code, details["isFinal"]], ["SECRET_EXPIRED", true]);
  assert.match(message, "d: the last known leader is n1; n: the secret was revoked");
});

test.run();
