/** A message costs a node little before its rights are known, and the messages of one user can't occupy a node. */

// @slow

import * as assert from "uvu/assert";
import { encodeCommand, encodeQuery } from "../../../src/features/key-value/commands.ts";
import { defineActor } from "../../../src/index.ts";
import type { ByteWriter } from "../../../src/platform/codec/bytes.ts";
import { UNRESTRICTED } from "../../../src/platform/security/rights.ts";
import { join, LinkKind, linkFrame, MAX_FRAMES } from "../../../src/transport/link/frame.ts";
import { CloseCode } from "../../../src/transport/link/index.ts";
import { Kind } from "../../../src/transport/mailbox/remote.ts";
import { encodeBatch, encodeList, withPrincipal } from "../../../src/transport/protocol/entry.ts";
import { encodeCall } from "../../../src/transport/protocol/machine-calls.ts";
import { NODE_ACTOR, type NodeMessage, nodeProtocol } from "../../../src/transport/protocol/node.ts";
import { frameOf } from "../../support/peers.ts";
import { outcomeOf, secretFor, tokenFor, withSecureCluster } from "../../support/secure-cluster.ts";
import { suite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = suite("security: costs");

const ASK = { timeoutMs: 30_000 };
const EVE = tokenFor("eve", { keys: ["eve/"], actors: [""] });
const numbers = (count: number): Set<number> => new Set(Array.from({ length: count }, (_, i) => i));
const counter = defineActor({
  name: "counter",
  state: () => ({}),
  methods: { count: (_, value: object) => (value instanceof Set ? value.size : Object.keys(value).length) },
});
const queriesOf = (...queries: Uint8Array[]): NodeMessage => ({
  type: "queries",
  consistency: "stale",
  anywhere: true,
  minIndex: 0,
  queries: encodeList(queries),
});

test.virtual("a message without its right is denied before it is decoded", () =>
  withSecureCluster(1, async ({ start, system, peers }) => {
    await start("n1");
    const bytes = {
      ...nodeProtocol,
      message: { write: (writer: ByteWriter) => void writer.u8(0).shortText("change").u8(255), decode: () => null },
    };
    const sendWith = (secret: string) =>
      outcomeOf(
        system(secret)
          .ref(`${peers["n1"]}/${NODE_ACTOR}`, bytes as never)
          .ask({}, ASK),
      );
    assert.equal([await sendWith(EVE), await sendWith(secretFor({ right: "admin" }))], ["FORBIDDEN", "BAD_MESSAGE"]);
  }),
);

test.virtual("a user can't send the large sets of numbers whose hashes could collide, in any message", () =>
  withSecureCluster(1, async ({ start, system, ref, connect }) => {
    const { client } = await start("n1", { actors: [counter] });
    const eve = (await connect({ secret: EVE })).actor(counter, "1");
    const node = ref(system(EVE), "n1");
    const sendAll = (set: Set<number>) =>
      Promise.all([eve.count(set), node.ask({ type: "members", set } as never, ASK)].map(outcomeOf));
    assert.equal(await sendAll(numbers(1_000)), ["done", "done"]);
    assert.equal(await sendAll(numbers(1_025)), ["INVALID_ARGUMENT", "BAD_MESSAGE"]);
    const args = { name: "counter/", set: numbers(2_000) };
    const query = encodeCall({ name: "actors", key: "name" }, { type: "query", name: "placement", args });
    assert.is(await outcomeOf(node.ask(queriesOf(query), ASK)), "BAD_MESSAGE");
    assert.is(await client.actor(counter, "1").count(numbers(2_000)), 2_000);
  }),
);

test.virtual("a user can't send a value that has too many parts to decode quickly", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client } = await start("n1", { actors: [counter] });
    const eve = (await connect({ secret: EVE })).actor(counter, "1");
    const properties = (count: number) => Object.fromEntries([...numbers(count)].map((i) => [`p${i}`, 0]));
    const values = [properties(1_000), properties(33_000), new Array(32_000).fill(0), new Array(33_000).fill(0)];
    assert.equal(await Promise.all(values.map((value) => outcomeOf(eve.count(value)))), [
      "done",
      "INVALID_ARGUMENT",
      "done",
      "INVALID_ARGUMENT",
    ]);
    assert.is(await client.actor(counter, "1").count(properties(33_000)), 33_000);
  }),
);

test.virtual("a user who floods a node with pings loses its connection", () =>
  withSecureCluster(1, async ({ start, open }) => {
    await start("n1");
    const closeCodeAfter = async (pings: number): Promise<number | undefined> => {
      const { socket, end } = await open(tokenFor("eve", {}), "n1");
      for (let i = 0; i < pings; i += MAX_FRAMES)
        socket.send(join(new Array(MAX_FRAMES).fill(linkFrame(LinkKind.ping))));
      await sleep(100);
      return end.events.all.flatMap((event) => (event.type === "close" ? [event.closing.code] : []))[0];
    };
    // The node breaks the connection, because the flood continues after the close frame.
    assert.equal([await closeCodeAfter(10_000), await closeCodeAfter(400_000)], [undefined, CloseCode.abnormal]);
  }),
);

test.virtual("denied requests with long names, over many links, add little to the log", () =>
  withSecureCluster(1, async ({ start, system, ref }) => {
    const denials: object[] = [];
    await start("n1", { onEvent: (event) => event.type === "access-denied" && denials.push(event) });
    const query = queriesOf(encodeQuery({ op: "get", key: "x".repeat(10_000) }));
    for (let i = 0; i < 40; i++) {
      const node = ref(system(tokenFor(`${i}`, {})), "n1");
      for (let j = 0; j < 8; j++) assert.is(await outcomeOf(node.ask(query, ASK)), "FORBIDDEN");
    }
    assert.is(denials.length, 100);
    assert.ok(JSON.stringify(denials).length < 50_000);
  }),
);

test.virtual("a client can't state the sender of its commands", () =>
  withSecureCluster(1, async ({ start, system, ref }) => {
    await (await start("n1")).client.put("a", "ready");
    const node = ref(system(secretFor({ right: "write" })), "n1");
    const opened = await node.ask({ type: "open-session", secret: "" }, ASK);
    const commands = [encodeCommand({ op: "put", key: "eve/a", value: "1" })];
    const session = opened.type === "session" ? opened.session : 0;
    const batch = encodeBatch({ type: "commands", session, floor: 1, first: 1, commands });
    const forged = withPrincipal(batch, { ...UNRESTRICTED, caller: "ann" });
    assert.is(await outcomeOf(node.ask({ type: "commands", batch: forged }, ASK)), "BAD_MESSAGE");
    assert.is(await outcomeOf(node.ask({ type: "commands", batch }, ASK)), "done");
  }),
);

test.virtual("a user who ignores that it has to wait loses its connection, and gets one again later", () =>
  withSecureCluster(1, async ({ start, system, ref }) => {
    await (await start("n1")).client.put("a", "ready");
    const node = ref(system(EVE), "n1");
    const commands = [encodeCommand({ op: "put", key: "eve/a", value: new Uint8Array(4e6) })];
    const batch = encodeBatch({ type: "commands", session: 0, floor: 1, first: 1, commands });
    const outcomes = new Set<string>();
    while (!outcomes.has("UNREACHABLE")) outcomes.add(await outcomeOf(node.ask({ type: "commands", batch }, ASK)));
    assert.equal([...outcomes], ["FORBIDDEN", "BUSY", "UNREACHABLE"]);
    assert.is(await outcomeOf(node.ask({ type: "members" }, ASK)), "UNREACHABLE");
    await sleep(10_000);
    assert.is(await outcomeOf(node.ask({ type: "members" }, ASK)), "done");
  }),
);

test.virtual("the messages that users have begun to send in parts count toward the buffers of all users", () =>
  withSecureCluster(1, async ({ start, open }) => {
    await start("n1");
    const links = await Promise.all(Array.from({ length: 10 }, (_, i) => open(tokenFor(`${i}`, {}), "n1")));
    for (const { socket } of links) socket.send(frameOf({ kind: Kind.ask, hasMore: true, correlation: 8_000_000 }));
    await sleep(100);
    const closed = links.filter(({ end }) => end.events.all.some(({ type }) => type === "close"));
    assert.ok(closed.length >= 2 && closed.length < links.length, `${closed.length} links were closed`);
  }),
);

test.run();
