/** The errors of etcd's HTTP API, in the formats of etcd 3.4 and 3.6. The test responds to the requests. */

import { once } from "node:events";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { Readable } from "node:stream";
import * as assert from "uvu/assert";
import { connect, type EtcdClient } from "../../../src/backends/etcd/index.ts";
import { HttpClient, HttpFailure } from "../../../src/os/network/http.ts";
import { whenAborted } from "../../features/clients.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";

const test = virtualSuite("etcd: HTTP API");

interface Received {
  readonly path: string;
  readonly token: string | undefined;
}

/** Runs a test with a client whose HTTP requests get the response that `respond` returns, or none if that is null. */
async function withServer(
  respond: (request: Received) => string | null,
  body: (client: EtcdClient, received: Received[]) => Promise<void>,
): Promise<void> {
  const received: Received[] = [];
  const { post } = HttpClient.prototype;
  HttpClient.prototype.post = async (url, { headers, signal }) => {
    const request = { path: url.pathname.replace("/v3/", ""), token: headers["authorization"] };
    received.push(request);
    await sleep(1);
    const text = respond(request);
    if (text !== null) return Object.assign(Readable.from([Buffer.from(text)]), { headers: {} }) as IncomingMessage;
    await whenAborted(signal);
    throw new HttpFailure(new Error("The request was aborted."), true);
  };
  try {
    const options = { nodes: ["http://127.0.0.1:2379"], timeoutMs: 500, user: { name: "ann", password: "a" } };
    await using client = await connect(options);
    await body(client, received);
  } finally {
    HttpClient.prototype.post = post;
  }
}

/** The code and message of an error, and the codes that a write and a read fail with. */
const ERRORS = [
  [8, "etcdserver: mvcc: database space exceeded", "DISK_FULL", "DISK_FULL"],
  [8, "etcdserver: too many requests", "BUSY", "BUSY"],
  [3, "etcdserver: request is too large", "TOO_LARGE", "TOO_LARGE"],
  [7, "etcdserver: permission denied", "FORBIDDEN", "FORBIDDEN"],
  [14, "etcdserver: no leader", "NO_LEADER", "NO_LEADER"],
  [14, "etcdserver: request timed out, possibly due to previous leader failure", "UNKNOWN_OUTCOME", "TIMEOUT"],
  [5, "Not Found", "UNKNOWN_OUTCOME", "TIMEOUT"],
  [5, "etcdserver: requested lease not found", "LOST", "LOST"],
  [2, "an error of a later version", "UNKNOWN_OUTCOME", "TIMEOUT"],
] as const;

for (const [version, format] of [
  ["3.4", (code: number, message: string) => ({ error: message, message, code })],
  ["3.6", (code: number, message: string) => ({ code, message, details: [] })],
] as const) {
  test(`errors of etcd ${version} have the right code, and a write that may have taken effect is sent once`, async () => {
    for (const [code, message, forWrite, forRead] of ERRORS) {
      const respond = ({ path }: Received): string =>
        JSON.stringify(path === "auth/authenticate" ? { token: "t" } : format(code, message));
      await withServer(respond, async (client, received) => {
        assert.is(await codeOf(client.put("k", "v")), forWrite, message);
        const puts = received.filter(({ path }) => path === "kv/put");
        assert.ok(forWrite === "NO_LEADER" ? puts.length > 1 : puts.length === 1, message);
        assert.is(await codeOf(client.get("k")), forRead, message);
      });
    }
  });
}

test("a write is uncertain if another server responds in place of etcd, such as a proxy", () =>
  withServer(
    ({ path }) => (path === "auth/authenticate" ? '{"token":"t"}' : "<html>502 Bad Gateway</html>"),
    async (client) => {
      const error = await client.put("k", "v").catch((reason) => reason);
      assert.is(error.code, "UNKNOWN_OUTCOME");
      assert.match(error.message, "502 Bad Gateway");
    },
  ));

test("the first lease of a client warns of a version of etcd that can end leases too early", async () => {
  const warnings = collectWarningsStartingWith("etcd ");
  for (const version of ["3.4.30", "3.4.31", "3.5.12", "3.5.13", "3.6.0"]) {
    // One response serves all requests.
    const responses = [{ response_range: { kvs: [{ key: "aw==", create_revision: "1" }] } }];
    const respond = (): string => JSON.stringify({ header: {}, token: "t", TTL: "10", responses, version });
    await withServer(respond, async (client, received) => {
      for (let i = 0; i < 2; i++) await (await client.lease()).release();
      assert.is(received.filter(({ path }) => path === "maintenance/status").length, 1);
    });
  }
  assert.equal(
    warnings.map((text) => text.split(" ")[1]),
    ["3.4.30", "3.5.12"],
  );
});

test("a transaction with an aborted signal does not wait for the one before it", () =>
  withServer(
    ({ path }) => (path === "auth/authenticate" ? '{"token":"t"}' : null),
    async (client) => {
      const before = codeOf(client.increment("k", 1, { timeoutMs: 20_000 }));
      assert.is(await codeOf(client.increment("k", 1, { signal: AbortSignal.abort() })), "ABORTED");
      await before;
    },
  ));

test("an error of a proxy in JSON is neither a result nor final", async () => {
  const errors = ['{"message":"no upstream"}', '{"code":503}', '{"error":{"code":502}}', '{"error":null}', "null"];
  const learner = '{"code":9,"message":"etcdserver: rpc not supported for learner"}';
  for (const error of [...errors, learner]) {
    const responses = ['{"token":"t"}', error, '{"header":{"revision":"7"},"kvs":[{"key":"aw==","value":"dg=="}]}'];
    await withServer(
      () => responses.shift() ?? null,
      async (client) => assert.is((await client.get("k", { timeoutMs: 20_000 }))?.value, "v", error),
    );
  }
});

test("a watch continues after etcd was too busy to accept it", () => {
  const event = '{"result":{"events":[{"kv":{"key":"aw==","value":"dg==","mod_revision":"2"}}]}}';
  const responses = ['{"token":"t"}', '{"error":{"grpc_code":8,"message":"etcdserver: too many requests"}}', event];
  return withServer(
    () => responses.shift() ?? null,
    async (client) => {
      const changes = client.watchPrefix("k", { fromRevision: 1 });
      assert.is((await changes.next()).value?.revision, 2);
      await changes.return?.();
    },
  );
});

test("a client gets a new token when etcd no longer accepts the old one", () => {
  let tokens = 0;
  const respond = ({ path, token }: Received): string => {
    if (path === "auth/authenticate") return JSON.stringify({ token: `t${++tokens}` });
    if (token === "t1") return JSON.stringify({ code: 16, message: "etcdserver: invalid auth token" });
    return JSON.stringify({ header: { revision: "7" } });
  };
  return withServer(respond, async (client, received) => {
    assert.equal(await client.put("k", "v"), { revision: 7 });
    assert.equal(
      received.map(({ path, token }) => [path, token]),
      [
        ["auth/authenticate", undefined],
        ["kv/put", "t1"],
        ["auth/authenticate", undefined],
        ["kv/put", "t2"],
      ],
    );
  });
});

test("a client with a user asks for a token when the users of etcd are enabled", () => {
  let hasUsers = false;
  const respond = ({ path, token }: Received): string => {
    if (path === "auth/authenticate" && !hasUsers) return JSON.stringify({ code: 9, message: "not enabled" });
    if (path === "auth/authenticate") return JSON.stringify({ token: "t" });
    const isRejected = hasUsers && token === undefined;
    return JSON.stringify(
      isRejected ? { code: 3, message: "etcdserver: user name is empty" } : { header: { revision: "7" } },
    );
  };
  return withServer(respond, async (client) => {
    assert.equal(await client.put("k", "v"), { revision: 7 });
    hasUsers = true;
    assert.equal(await Promise.all([client.get("a"), client.get("b"), client.get("c")]), [null, null, null]);
  });
});

test("a call ends at its own deadline also while the client waits for a token", () =>
  withServer(
    () => null,
    async (client) => {
      const first = codeOf(client.get("k"));
      assert.is(await codeOf(client.get("k", { timeoutMs: 50 })), "TIMEOUT");
      assert.is(await codeOf(client.get("k", { signal: AbortSignal.timeout(50) })), "ABORTED");
      assert.is(await Promise.race([first, "open"]), "open");
      assert.is(await first, "TIMEOUT");
    },
  ));

test.real("calls that time out together at a silent member switch to the next member only once", async () => {
  const isSilent = [false, false];
  const received: number[] = [];
  const servers = isSilent.map((_, i) =>
    createServer((request, response) => {
      received.push(i);
      request.resume().once("end", () => isSilent[i] || response.end('{"header":{"revision":"7"}}'));
    }).listen(0, "127.0.0.1"),
  );
  await Promise.all(servers.map((server) => once(server, "listening")));
  const nodes = servers.map((server) => `http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const client = await connect({ nodes, timeoutMs: 4_000 });
  await client.get("k");
  isSilent[received[0] ?? 0] = true;
  assert.equal(await Promise.all(["a", "b"].map((key) => client.get(key))), [null, null]);
  await client.close();
  for (const server of servers) server.close().closeAllConnections();
});

test.real("a write is sent once if a connection that was used before closes in place of the response", async () => {
  let count = 0;
  const server = createServer((request, response) => {
    request.resume().once("end", () => (++count === 3 ? response.destroy() : response.end('{"header":{}}')));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  await using client = await connect({ nodes: [`http://127.0.0.1:${(server.address() as AddressInfo).port}`] });
  try {
    for (const key of ["a", "b"]) await client.get(key);
    assert.equal([await codeOf(client.put("k", "v")), count], ["UNKNOWN_OUTCOME", 3]);
  } finally {
    server.close().closeAllConnections();
  }
});

test("a watch gets a new token when etcd no longer accepts the old one", () => {
  let tokens = 0;
  const respond = ({ path, token }: Received): string => {
    if (path === "auth/authenticate") return JSON.stringify({ token: `t${++tokens}` });
    const reason = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    return JSON.stringify({ result: token === "t1" ? { canceled: true, cancel_reason: reason } : { created: true } });
  };
  return withServer(respond, async (client, received) => {
    const changes = client.watchPrefix("k", { fromRevision: 1 });
    const next = changes.next();
    await eventually("a watch with the new token", () =>
      received.some(({ path, token }) => path === "watch" && token === "t2"),
    );
    await changes.return?.();
    await next;
  });
});

test.run();
