/** Reads: they share messages, and are sent again until there is a response or their deadline has passed. */

import * as assert from "uvu/assert";
import type { Socket } from "../../src/base/environment.ts";
import { ConclaveError } from "../../src/client.ts";
import { decodeQuery } from "../../src/features/key-value/commands.ts";
import { encodePage } from "../../src/features/key-value/responses.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { encodeList } from "../../src/transport/protocol/entry.ts";
import { NO_LEADER } from "../../src/transport/protocol/leader.ts";
import { codeOf, eventually, serve } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { failing, once, scriptedError, silent, times, withFakes } from "./fakes.ts";

const STALE = { consistency: "stale" } as const;

const test = virtualSuite("client: queries");

test("reads of one turn share a message, and each gets its own response", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client();
    await Promise.all([reader.put("a", "1"), reader.put("b", "2")]);
    const [a, b, none, page] = await Promise.all([
      reader.get("a"),
      reader.get("b"),
      reader.get("c"),
      reader.list("", { limit: 1 }),
    ]);
    assert.equal([a?.value, b?.value, none], ["1", "2", null]);
    assert.equal([page.entries.length, page.more], [1, true]);
    assert.is(n1.reads.all.length, 1);
    assert.is(n1.reads.all[0]?.consistency, "linearizable");
  }));

test("reads of one turn from the same node share a message", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    await reader.put("a", "1");
    const options = [STALE, STALE, { node: "n2" }, { node: "n2" }] as const;
    const entries = await Promise.all(options.map((option) => reader.get("a", option)));
    assert.is(entries.length, 4);
    assert.equal([n1.reads.all.length, n2.reads.all.length], [1, 1]);
    assert.equal([n1.reads.all[0]?.consistency, n2.reads.all[0]?.consistency], ["stale", "linearizable"]);
  }));

test("`after` continues a list with the next page", () =>
  withFakes(async ({ client }) => {
    const reader = await client();
    await Promise.all(Array.from({ length: 5 }, (_, i) => reader.put(`k${i}`, "")));
    const keys: string[] = [];
    for (let more = true, after = ""; more;) {
      const page = await reader.list("k", { limit: 2, after });
      keys.push(...page.entries.map(({ key }) => key));
      after = keys.at(-1) ?? "";
      ({ more } = page);
    }
    assert.equal(keys, ["k0", "k1", "k2", "k3", "k4"]);
  }));

for (const code of ["NOT_LEADER", "BUSY", "UNREACHABLE"] as const) {
  test(`a read that was rejected with ${code} is sent again`, () =>
    withFakes(async ({ client, n1 }) => {
      const reader = await client({ nodes: [n1.url] });
      await reader.put("a", "1");
      n1.readScript = [failing(scriptedError(code)), failing(scriptedError(code))];
      assert.is((await reader.get("a"))?.value, "1");
      assert.is(n1.reads.all.length, 3);
    }));
}

test("a read whose link is lost is sent again", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    await reader.put("a", "1");
    n1.readScript = [once(() => {})];
    const read = reader.get("a");
    await n1.reads.first(1);
    await n1.stop();
    await n1.start();
    assert.is((await read)?.value, "1");
  }));

test("an unanswered read is sent to a new leader, although the link to the old one stays open", () =>
  withFakes(async ({ client, n1, n2, directory }) => {
    const { clock, random, network } = realEnvironment;
    const sockets: Socket[] = [];
    const reader = await client({
      directories: [directory.url],
      environment: {
        clock,
        random,
        network: {
          ...network,
          connect: (url, options, handlers) => {
            const socket = network.connect(url, options, handlers);
            sockets.push(socket);
            // As if the network had failed without closing the connection.
            return url.startsWith(n1.url) ? Object.assign(Object.create(socket), { close: () => {} }) : socket;
          },
        },
      },
    });
    await reader.put("a", "1");
    n1.readScript = [silent];
    const read = reader.get("a");
    await n1.reads.first(1);
    directory.push(n2.leading(2));
    assert.is((await read)?.value, "1");
    assert.is(n2.reads.all.length, 1);
    for (const socket of sockets) socket.terminate();
  }));

test("a read without a response ends with TIMEOUT, or with NO_LEADER if there is no leader", () =>
  withFakes(async ({ client, n1, unusedUrl }) => {
    const reader = await client({ nodes: [n1.url] });
    await reader.put("a", "1");
    n1.readScript = [silent];
    assert.is(await codeOf(reader.get("a", { timeoutMs: 50 })), "TIMEOUT");
    const lost = await client({ nodes: [unusedUrl] });
    assert.is(await codeOf(lost.get("a", { timeoutMs: 50 })), "NO_LEADER");
  }));

test("a signal aborts a read before and after it was sent", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    await reader.put("a", "1");
    assert.is(await codeOf(reader.get("a", { signal: AbortSignal.abort() })), "ABORTED");
    n1.readScript = [silent];
    for (const options of [{}, STALE]) {
      const abort = new AbortController();
      const sent = n1.reads.all.length;
      const read = codeOf(reader.get("a", { ...options, signal: abort.signal }));
      await n1.reads.first(sent + 1);
      abort.abort();
      assert.is(await read, "ABORTED");
    }
  }));

test("a read above `maxCalls` is rejected with BUSY", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url], maxCalls: 1 });
    const open = reader.get("a");
    assert.is(await codeOf(reader.get("b")), "BUSY");
    await open;
    await reader.get("b");
  }));

test("a stale read is sent to the leader if there is one, and to another node otherwise", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client({ nodes: [n2.url, n1.url] });
    await reader.put("a", "1");
    assert.is((await reader.get("a", STALE))?.value, "1");
    assert.equal(
      n1.reads.all.map(({ consistency }) => consistency),
      ["stale"],
    );
    for (const node of [n1, n2]) node.push({ term: 2, leader: null });
    await eventually("the leader to be forgotten", () => reader.leader === null);
    assert.is((await reader.get("a", STALE))?.value, "1");
  }));

test("a stale read is sent to another node if the first one hangs", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client({ nodes: [n1.url, n2.url] });
    await reader.put("a", "1");
    n1.readScript = [silent];
    assert.is((await reader.get("a", { ...STALE, timeoutMs: 4_000 }))?.value, "1");
    assert.is(n2.reads.all.length, 1);
  }));

/** Runs a test with the URL of a server that accepts connections and never responds. */
async function withSilentServer(body: (url: string) => Promise<void>): Promise<void> {
  const { url, listener } = await serve();
  await body(url);
  await listener.close();
}

test("a stale read is sent to another node if the first one accepts the connection and does not respond", () =>
  withFakes(({ client, n1 }) =>
    withSilentServer(async (url) => {
      n1.view = { term: 0, leader: null };
      const reader = await client({ nodes: [url, n1.url] });
      assert.is(await reader.get("a", { ...STALE, timeoutMs: 2_000 }), null);
    }),
  ));

test("a read from a certain node is sent to its new URL if the old one does not respond", () =>
  withFakes(({ client, n2, directory }) =>
    withSilentServer(async (url) => {
      directory.members = [url, n2.url].map((one) => ({ name: "n2", url: one }));
      directory.view = n2.view = n2.leading(1);
      const reader = await client();
      await reader.put("a", "1");
      assert.is((await reader.get("a", { ...STALE, node: "n2", timeoutMs: 2_000 }))?.value, "1");
    }),
  ));

test("a node that was asked for the leader still serves a read after another one was found to lead", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    for (const fake of [directory, n1, n2]) fake.view = NO_LEADER;
    const reader = await client();
    const asked = Promise.withResolvers<() => void>();
    n2.readScript = [once((read, responder) => asked.resolve(() => n2.serve(read, responder)))];
    const entry = reader.get("a", { ...STALE, node: "n2" });
    const [respond] = await Promise.all([asked.promise, n2.subscribed.first(1)]);
    directory.push(n1.leading(1));
    await reader.put("b", "1");
    respond();
    await entry;
    assert.is(n2.reads.all.length, 1);
  }));

test("a stale read with `node` is sent only to that node", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    await reader.put("a", "1");
    await reader.get("a", { ...STALE, node: "n2" });
    assert.equal([n1.reads.all.length, n2.reads.all.length], [0, 1]);
    n2.readScript = [silent];
    assert.is(await codeOf(reader.get("a", { ...STALE, node: "n2", timeoutMs: 50 })), "TIMEOUT");
    assert.is(n1.reads.all.length, 0);
  }));

test("a stale read with `node` waits until the caller's deadline, even for a month", () =>
  withFakes(async ({ client, n2 }) => {
    const reader = await client();
    await reader.put("a", "1");
    const open: (() => void)[] = [];
    n2.readScript = [
      times(
        1_000,
        (_read, responder) => void open.push(() => responder.ok({ type: "results", index: 0, results: PAGE })),
      ),
    ];
    const read = reader.get("a", { ...STALE, node: "n2", timeoutMs: 30 * 24 * 3_600_000 });
    await n2.reads.first(1);
    await reader.put("b", "1"); // A few turns of the event loop.
    await new Promise<void>((resolve) => setTimeout(resolve, 50));
    assert.is(n2.reads.all.length, 1, "it was sent once");
    for (const respond of open) respond();
    assert.is(await read, null);
  }));

test("lease reads are sent to the leader, separately from other reads", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    await reader.put("a", "1");
    const LEASE = { consistency: "lease" } as const;
    const found = await Promise.all([reader.get("a", LEASE), reader.get("b", LEASE), reader.get("a")]);
    assert.equal(
      found.map((entry) => entry?.value),
      ["1", undefined, "1"],
    );
    assert.equal(
      n1.reads.all.map(({ consistency, anywhere, queries }) => [consistency, anywhere, queries.length]),
      [
        ["lease", false, 2],
        ["linearizable", false, 1],
      ],
    );
    assert.is(n2.reads.all.length, 0);
  }));

test("a lease read that the leader rejects is sent to the next leader", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    await reader.put("a", "1");
    n1.readScript = [failing(scriptedError("NOT_LEADER"))];
    const read = reader.get("a", { consistency: "lease" });
    await n1.reads.first(1);
    for (const node of [n1, n2]) node.push(n2.leading(2));
    assert.is((await read)?.value, "1");
    assert.equal(
      n2.reads.all.map(({ consistency }) => consistency),
      ["lease"],
    );
  }));

for (const consistency of ["linearizable", "lease"] as const) {
  test(`a ${consistency} read with \`node\` is sent only to that node, which may ask the leader`, () =>
    withFakes(async ({ client, n1, n2 }) => {
      const reader = await client();
      await reader.put("a", "1");
      assert.is((await reader.get("a", { consistency, node: "n2" }))?.value, "1");
      assert.equal(
        n2.reads.all.map((read) => [read.consistency, read.anywhere]),
        [[consistency, true]],
      );
      for (const code of ["NOT_LEADER", "BUSY", "UNREACHABLE"] as const)
        n2.readScript.push(failing(scriptedError(code)));
      assert.is((await reader.get("a", { consistency, node: "n2" }))?.value, "1");
      assert.equal([n1.reads.all.length, n2.reads.all.length], [0, 5]);
      assert.is(reader.leader?.id, "n1", "the errors of a follower do not affect the leader");
    }));
}

test("a read with `node` is sent again after that node has restarted", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    await reader.put("a", "1");
    n2.readScript = [once(() => {})];
    const read = reader.get("a", { node: "n2" });
    await n2.reads.first(1);
    await n2.stop();
    await n2.start();
    assert.is((await read)?.value, "1");
    assert.is(n1.reads.all.length, 0);
  }));

test("a stale read is sent to another node if the first one has stopped", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const reader = await client();
    await reader.put("a", "1");
    n1.readScript = [times(100_000, (_read, responder) => responder.fail(scriptedError("UNREACHABLE")))];
    assert.is((await reader.get("a", { consistency: "stale" }))?.value, "1");
    assert.equal([n1.reads.all.length, n2.reads.all.length], [1, 1]);
  }));

test("a read from an unknown node ends with TIMEOUT", () =>
  withFakes(async ({ client }) => {
    const reader = await client();
    await reader.put("a", "1");
    assert.is(await codeOf(reader.get("a", { node: "n9", timeoutMs: 50 })), "TIMEOUT");
  }));

/** A list with one empty page. */
const PAGE = encodeList([encodePage({ entries: [], more: false, revision: 0 })]);

for (const [what, results] of [
  ["malformed results", Uint8Array.of(9, 9)],
  ["too few results", encodeList([])],
  ["a malformed page", encodeList([Uint8Array.of(0, 9, 9, 9, 9)])],
] as const) {
  for (const options of [{}, STALE]) {
    test(`a ${"consistency" in options ? "stale" : "linearizable"} read whose response has ${what} ends with BAD_MESSAGE`, () =>
      withFakes(async ({ client, n1 }) => {
        const reader = await client({ nodes: [n1.url] });
        await reader.put("a", "1");
        n1.readScript = [
          times(Number.POSITIVE_INFINITY, (_read, responder) => responder.ok({ type: "results", index: 0, results })),
        ];
        assert.is(await codeOf(reader.get("a", { ...options, timeoutMs: 1_000 })), "BAD_MESSAGE");
        n1.readScript = [];
        assert.is((await reader.get("a"))?.value, "1");
      }));
  }
}

test("a query on which the state machine fails ends with MACHINE_FAILED", () =>
  withFakes(async ({ client, n1 }) => {
    const reader = await client({ nodes: [n1.url] });
    await reader.put("a", "1");
    n1.readScript = [
      times(Number.POSITIVE_INFINITY, (_read, responder) => responder.fail(scriptedError("MACHINE_FAILED"))),
    ];
    for (const options of [{}, STALE]) {
      assert.is(await codeOf(reader.get("a", { ...options, timeoutMs: 1_000 })), "MACHINE_FAILED");
    }
  }));

for (const consistency of ["linearizable", "stale"] as const) {
  test(`other ${consistency} queries of the same message succeed if the state machine fails on one of them`, () =>
    withFakes(async ({ client, n1 }) => {
      const reader = await client();
      for (const key of ["a", "b", "c"]) await reader.put(key, key);
      const isBad = (query: Uint8Array): boolean => decodeQuery(query).op === "list";
      n1.readScript = [
        (read, responder) => {
          if (!read.queries.some(isBad)) return n1.serve(read, responder);
          responder.fail(scriptedError("MACHINE_FAILED"));
          return true;
        },
      ];
      const how = { consistency };
      const calls = [reader.get("a", how), reader.get("b", how), reader.list("", how), reader.get("c", how)];
      const outcomes = await Promise.all(
        calls.map((call) =>
          call.then(
            (found) => found,
            (error: unknown) => error,
          ),
        ),
      );
      const codes = outcomes.map((outcome) => (outcome instanceof ConclaveError ? outcome.code : "ok"));
      assert.equal(codes, ["ok", "ok", "MACHINE_FAILED", "ok"]);
    }));
}

test("large values that are read in one turn arrive although they do not fit into one message", () =>
  withNodes({ nodes: 1 }, async (cluster) => {
    await cluster.startServers();
    const client = await cluster.connect({ timeoutMs: 10_000 });
    const keys = Array.from({ length: 12 }, (_, i) => `k${i}`);
    await Promise.all(keys.map((key) => client.put(key, "x".repeat(1_000_000))));
    for (const options of [STALE, {}]) {
      const entries = await Promise.all(keys.map((key) => client.get(key, options)));
      assert.equal(
        entries.map((entry) => String(entry?.value).length),
        keys.map(() => 1_000_000),
      );
    }
  }));

test.run();
