/** Processes with a secret of their own that try to do more than it allows, with messages that no client of Conclave sends. */

// @heavy

import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { standardClock } from "../../src/base/async/clock.ts";
import { ByteWriter } from "../../src/base/codec/bytes.ts";
import { DEFAULT_LIMITS } from "../../src/base/limits.ts";
import { startDirectory } from "../../src/directory/start.ts";
import { encodeCommand } from "../../src/features/key-value/commands.ts";
import { KeyValueMachine } from "../../src/features/key-value/machine.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { logIndex, term } from "../../src/raft/index.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { DIRECTORY_ACTOR, type DirectoryMessage, directoryProtocol } from "../../src/transport/protocol/directory.ts";
import { encodeBatch, encodeList } from "../../src/transport/protocol/entry.ts";
import type { NodeMessage, NodeResponse } from "../../src/transport/protocol/node.ts";
import { encodeMessage } from "../../src/transport/protocol/raft-codec.ts";
import { type Target, writeTarget } from "../../src/transport/protocol/target.ts";
import { CONTEXT } from "../machine/apply-context.ts";
import { codeOf } from "../support/network.ts";
import { withNodes } from "../support/nodes.ts";
import { SECRET, secretFor, tokenFor, uncheckedSecurityOf } from "../support/secrets.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: client secrets");

const ASK = { timeoutMs: 60_000 };
const RIGHTS = ["read", "write", "admin"] as const;

const MAX_TERM = { term: term(Number.MAX_SAFE_INTEGER), lastLogIndex: logIndex(1_000), lastLogTerm: term(1_000) };
const VOTE = encodeMessage({ type: "request-vote", isPreVote: false, isTransfer: true, ...MAX_TERM });

const MESSAGES_OF_NODES: readonly NodeMessage[] = [
  { type: "raft", packed: VOTE },
  { type: "recognized" },
  { type: "unrecognized" },
  { type: "join", id: "n9", url: "ws://127.0.0.9:1", incarnation: "x", wasMember: false, isInOwnLog: false },
  { type: "am-i-a-member" },
  { type: "not-a-member", index: 1_000 },
  { type: "peers", peers: [] },
  { type: "disk-full", isFull: true },
  { type: "clocks", readings: [] },
  { type: "service-state", state: "serving" },
  { type: "state-digest", index: 1, digest: "x" },
];

test("a process with a client secret can't act as a node, whatever it says in its hello", () =>
  withNodes({ nodes: 2, secret: SECRET }, async (cluster) => {
    const nodes = await Promise.all(["n1", "n2"].map((id) => cluster.start(id)));
    await nodes[0]?.client.put("a", "1");
    const url = cluster.peers["n2"] ?? "";
    for (const right of RIGHTS) {
      for (const hello of [{}, { name: "n2" }, { name: "n2", url }, { name: "n3", url: "ws://127.0.0.9:1" }]) {
        const system = cluster.system({ secret: secretFor({ right }), ...hello });
        const node = cluster.ref(system, "n1");
        for (const message of MESSAGES_OF_NODES) {
          node.tell(message);
          assert.is(await codeOf(node.ask(message, ASK)), "FORBIDDEN", `${message.type} with ${right}`);
        }
      }
    }
    await nodes[0]?.client.put("a", "2");
    for (const node of nodes) {
      assert.ok(node.status().term < 100);
      assert.not(node.status().isDiskFull);
      assert.equal(Object.values(node.status().links), [true], "the links between the nodes stay");
    }
    assert.is((await nodes[0]?.client.cluster.members())?.length, 2);
  }));

test("a node with the secret of a client does not start, and says which secret it needs", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start }) => {
    const starting = start("n1", { secret: [secretFor({ right: "admin" })] });
    assert.is(await codeOf(starting), "LISTEN_FAILED");
  }));

test("a process with a client secret can't register at a directory, or claim to be the leader", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ system }) => {
    const [port = 0] = await freePorts(1);
    const url = `ws://127.0.0.1:${port}`;
    const directory = await startDirectory({
      environment: { ...realEnvironment, security: createSecurity({ secret: SECRET }, standardClock) },
      cluster: "conclave",
      url,
      host: "127.0.0.1",
      port,
      members: [{ id: "n1", url: "ws://127.0.0.9:1" }],
      allowedOrigins: [],
      limits: DEFAULT_LIMITS,
      onEvent: () => {},
    });
    const own = { url: "ws://127.0.0.9:1" };
    const messages: DirectoryMessage[] = [
      { type: "register", name: "n1", ...own },
      { type: "register", name: "other", ...own },
      { type: "claim", term: 1_000, id: "n1", ...own },
      { type: "members", index: 1_000, members: [{ name: "n1", ...own }] },
      { type: "resign", term: 1, id: "n1" },
    ];
    for (const right of RIGHTS) {
      const ref = system({ secret: secretFor({ right }), name: "n1", ...own }).ref(
        `${url}/${DIRECTORY_ACTOR}`,
        directoryProtocol,
      );
      for (const message of messages) assert.is(await codeOf(ref.ask(message, ASK)), "FORBIDDEN", message.type);
      assert.equal(await ref.ask({ type: "list" }, ASK), { type: "members", members: [] });
      assert.equal(await ref.ask({ type: "subscribe" }, ASK), { type: "leader", view: { term: 0, leader: null } });
    }
    await directory.close();
  }));

const PUT = encodeCommand({ op: "put", key: "a", value: "changed" });
const target = (changes: Partial<Target>): Uint8Array =>
  writeTarget(new ByteWriter(), { type: "command", machine: "", name: "put", keys: ["a"], ...changes }).finish();

/** Sends queries, and returns the code of the error or the type of the response. */
const outcomeOf = (response: Promise<NodeResponse>): Promise<string> =>
  response.then(
    ({ type }) => type,
    (error) => error.code ?? `${error}`,
  );

test("a process with a read secret can't change anything with commands that it sends as queries", () =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    const { client } = await cluster.start("n1");
    await client.put("a", "1");
    const lock = await client.lock("l");
    const node = cluster.ref(cluster.system({ secret: secretFor({ right: "read" }) }), "n1");
    const batch = encodeBatch({ type: "commands", session: 1, floor: 1, first: 1, commands: [PUT] });
    const release = target({ machine: "locks", name: "release", keys: [""] });
    const calls = [PUT, batch, release, target({ type: "changes" }), new Uint8Array(3)];
    for (const [i, call] of calls.entries()) {
      const options = { type: "queries", consistency: "linearizable", anywhere: false, minIndex: 0 } as const;
      await outcomeOf(node.ask({ ...options, queries: encodeList([call]) }, ASK));
      await outcomeOf(node.ask({ type: "poll", id: i, waitMs: 10, query: call }, ASK));
    }
    const forbidden: NodeMessage[] = [
      { type: "commands", batch },
      { type: "open-session", secret: "" },
      { type: "keep-session", session: 1, secret: "" },
      { type: "renew-lease", id: "a" },
      { type: "compare" },
      { type: "take-snapshot" },
      { type: "read-snapshot", index: 1, offset: 0 },
      { type: "release-snapshot", index: 1 },
      { type: "revoke-secret", id: "x" },
    ];
    for (const message of forbidden) assert.is(await codeOf(node.ask(message, ASK)), "FORBIDDEN", message.type);
    assert.is((await client.get("a"))?.value, "1");
    assert.ok(lock.isHeld);
    await lock.release();
  }));

test("the key-value store rejects a command whose rights were checked for another machine", () => {
  const store = new KeyValueMachine();
  const empty = [...store.snapshot()];
  store.apply(Buffer.concat([target({ machine: "locks" }), PUT.subarray(target({}).byteLength)]), CONTEXT);
  assert.equal([...store.snapshot()], empty);
  store.apply(PUT, CONTEXT);
  assert.not.equal([...store.snapshot()], empty);
});

test.virtual("programs leave connections for administrators", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, system, ref, peers }) => {
    const nodes = Object.entries(peers).map(([id, url]) => ({ id, url }));
    const config = { cluster: "conclave", nodes, limits: { maxConnections: 40 } };
    await (await start("n1", { config })).client.put("a", "1");
    const connectWith = (secret: string) => outcomeOf(ref(system({ secret }), "n1").ask({ type: "members" }, ASK));
    let count = 0;
    while ((await connectWith(secretFor({ right: "write" }))) === "members") count++;
    assert.is(count, 34);
    assert.equal([await connectWith(secretFor({ right: "admin" })), await connectWith(SECRET)], ["members", "members"]);
  }),
);

test.virtual("a node rejects a token in place of a secret, also a token of an administrator", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    await start("n1");
    const admin = await connect({ secret: secretFor({ right: "admin" }) });
    const allow = { keys: ["a"], topics: ["a"], actors: ["room/"] };
    for (const token of [tokenFor("eve", allow), tokenFor("eve", {}), admin.accessToken({ allow, expiresInMs: 1e6 })]) {
      const client = await connect({ environment: { ...realEnvironment, security: uncheckedSecurityOf(token) } });
      const { code, message } = await client.get("a").then(
        () => assert.unreachable() as never,
        (error) => error,
      );
      assert.is(code, "WRONG_SECRET");
      assert.match(message, "an access token is not a secret");
    }
  }),
);

test.run();
