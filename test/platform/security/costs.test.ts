/** A message costs a node little before its rights are known, and the messages of one user can't occupy a node. */

import * as assert from "uvu/assert";
import { encodeCommand, encodeQuery } from "../../../src/features/key-value/payloads.ts";
import { defineMachine } from "../../../src/index.ts";
import { ByteWriter } from "../../../src/platform/codec/bytes.ts";
import { standardClock } from "../../../src/platform/runtime/clock.ts";
import { UNRESTRICTED } from "../../../src/platform/security/rights.ts";
import { join, LinkKind, linkFrame, MAX_FRAMES } from "../../../src/transport/link/frame.ts";
import { CloseCode } from "../../../src/transport/link/index.ts";
import { encodeBatch, encodeList, withPrincipal } from "../../../src/transport/protocol/entry.ts";
import { encodeCall } from "../../../src/transport/protocol/machine-calls.ts";
import { NODE_ACTOR, type NodeMessage, nodeProtocol } from "../../../src/transport/protocol/node.ts";
import { writeTarget } from "../../../src/transport/protocol/target.ts";
import { eventually } from "../../support/network.ts";
import { ask, outcomeOf, secretFor, tokenFor, withSecureCluster } from "../../support/secure-cluster.ts";
import { suite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = suite("security: costs");

const ASK = { timeoutMs: 30_000 };
const EVE = tokenFor("eve", { keys: ["eve/"], sets: [""], topics: [""] });
const numbers = (count: number): Set<number> => new Set(Array.from({ length: count }, (_, i) => i));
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
    const sets = defineMachine({
      name: "sets",
      version: 1,
      state: () => ({}),
      commands: { count: (_, set: Set<number>) => set.size },
    });
    const { client } = await start("n1", { machines: [sets] });
    const eve = await connect({ secret: EVE });
    const node = ref(system(EVE), "n1");
    const heard: number[] = [];
    await client.subscribe<Set<number>>("a", ({ size }) => heard.push(size));
    const sendAll = (set: Set<number>) =>
      Promise.all(
        [eve.machine(sets).count(set), node.ask({ type: "members", set } as never, ASK), eve.publish("a", set)].map(
          outcomeOf,
        ),
      );
    assert.equal(await sendAll(numbers(1_024)), ["done", "done", "done"]);
    assert.equal(await sendAll(numbers(1_025)), ["BAD_CALL", "BAD_MESSAGE", "INVALID_ARGUMENT"]);
    assert.is(await client.machine(sets).count(numbers(2_000)), 2_000);
    assert.equal(heard, [1_024]);
  }),
);

test.virtual("a user can't send a value that has too many parts to decode quickly", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const commands = { count: (_: object, value: object) => Object.keys(value).length };
    const sets = defineMachine({ name: "sets", version: 1, state: () => ({}), commands });
    const { client } = await start("n1", { machines: [sets] });
    const eve = (await connect({ secret: EVE })).machine(sets);
    const properties = (count: number) => Object.fromEntries([...numbers(count)].map((i) => [`p${i}`, 0]));
    const values = [properties(32_000), properties(33_000), new Array(250_000).fill(0), new Array(270_000).fill(0)];
    assert.equal(await Promise.all(values.map((value) => outcomeOf(eve.count(value)))), [
      "done",
      "BAD_CALL",
      "done",
      "BAD_CALL",
    ]);
    assert.is(await client.machine(sets).count(properties(33_000)), 33_000);
  }),
);

test.virtual("a user can't send a batch that takes long to check or to apply, and its client splits one", () =>
  withSecureCluster(1, async ({ start, system, ref, connect }) => {
    await (await start("n1")).client.put("a", "ready");
    const node = ref(system(EVE), "n1");
    const opened = await node.ask({ type: "open-session", secret: "" }, ASK);
    const session = opened.type === "session" ? opened.session : 0;
    const send = (count: number, command: Uint8Array): Promise<string> => {
      const batch = encodeBatch({
        type: "commands",
        session,
        floor: 1,
        first: 1,
        commands: new Array(count).fill(command),
      });
      return outcomeOf(node.ask({ type: "commands", batch }, ASK));
    };
    const named = (args: unknown) => encodeCall({ name: "sets" }, { type: "command", name: "count", args });
    assert.equal([await send(129, named(0)), await send(128, named(0))], ["TOO_LARGE", "done"]);
    const large = named(new Uint8Array(40_000));
    assert.equal([await send(2, large), await send(1, large)], ["TOO_LARGE", "done"]);
    const get = (count: number): Promise<string> => {
      const query = writeTarget(new ByteWriter(), {
        type: "query",
        machine: "",
        name: "get",
        keys: new Array(512).fill("eve/"),
      });
      return outcomeOf(node.ask(queriesOf(...new Array(count).fill(query.finish())), ASK));
    };
    assert.equal([await get(5), await get(4)], ["BAD_MESSAGE", "done"]);

    const eve = await connect({ secret: EVE });
    const then = [...numbers(100)].map((i) => ({ put: `eve/${i}`, value: "1" }));
    await Promise.all(Array.from({ length: 30 }, () => eve.transaction({ then })));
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
    assert.equal([await closeCodeAfter(10_000), await closeCodeAfter(400_000)], [undefined, CloseCode.tryAgainLater]);
  }),
);

test.virtual("denied requests with long names, over many links, add little to the log", () =>
  withSecureCluster(1, async ({ start, system, ref }) => {
    const denials: object[] = [];
    await start("n1", { onEvent: (event) => event.type === "access-denied" && denials.push(event) });
    const query = queriesOf(encodeQuery({ op: "get", key: "x".repeat(100_000) }));
    for (let i = 0; i < 20; i++) assert.is(await outcomeOf(ref(system(EVE), "n1").ask(query, ASK)), "FORBIDDEN");
    assert.is(denials.length, 5);
    assert.ok(JSON.stringify(denials).length < 2_500);
  }),
);

test.virtual("a client can't state the sender of its commands", () =>
  withSecureCluster(1, async ({ start, system, ref }) => {
    await (await start("n1")).client.put("a", "ready");
    const node = ref(system(EVE), "n1");
    const opened = await node.ask({ type: "open-session", secret: "" }, ASK);
    const commands = [encodeCommand({ op: "put", key: "eve/a", value: "1" })];
    const session = opened.type === "session" ? opened.session : 0;
    const batch = encodeBatch({ type: "commands", session, floor: 1, first: 1, commands });
    const forged = withPrincipal(batch, { ...UNRESTRICTED, caller: "ann" });
    assert.is(await outcomeOf(node.ask({ type: "commands", batch: forged }, ASK)), "BAD_MESSAGE");
    assert.is(await outcomeOf(node.ask({ type: "commands", batch }, ASK)), "done");
  }),
);

test("the slow queries of a user pause when it has used its share, and those of others are answered before", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    let answered = 0;
    const work = (): number => {
      for (const endMs = standardClock.nowMs() + 10; standardClock.nowMs() < endMs; );
      return ++answered;
    };
    const queries = { work, answered: () => answered };
    const sets = defineMachine({ name: "sets", version: 1, state: () => ({}), commands: {}, queries });
    const { client } = await start("n1", { machines: [sets] });
    const eve = (await connect({ secret: EVE })).machine(sets);
    await Promise.all([eve.answered(), client.machine(sets).answered()]);
    const all = Promise.all(Array.from({ length: 50 }, () => eve.work(undefined, ASK)));
    await eventually("the first query", () => answered > 0);
    assert.ok((await client.machine(sets).answered()) < 50);
    assert.is((await all).at(-1), 50);
  }));

test.virtual("a user who ignores that it has to wait loses its connection, and gets one again later", () =>
  withSecureCluster(1, async ({ start, system, ref }) => {
    await (await start("n1")).client.put("a", "ready");
    const node = ref(system(EVE), "n1");
    const commands = [encodeCommand({ op: "put", key: "eve/a", value: new Uint8Array(4e6) })];
    const batch = encodeBatch({ type: "commands", session: 0, floor: 1, first: 1, commands });
    const outcomes = new Set<string>();
    while (!outcomes.has("UNREACHABLE")) outcomes.add(await outcomeOf(node.ask({ type: "commands", batch }, ASK)));
    assert.equal([...outcomes], ["SESSION_EXPIRED", "BUSY", "UNREACHABLE"]);
    assert.is(await outcomeOf(node.ask({ type: "members" }, ASK)), "UNREACHABLE");
    await sleep(10_000);
    assert.is(await outcomeOf(node.ask({ type: "members" }, ASK)), "done");
  }),
);

test.virtual("a user can't make a node collect a message in parts", () =>
  withSecureCluster(1, async ({ start, open }) => {
    await start("n1");
    const closeCodeOf = async (secret: string): Promise<number | undefined> => {
      const { socket, end } = await open(secret, "n1");
      socket.send(ask(NODE_ACTOR, new Uint8Array(10), 1).with(5, 3));
      await sleep(100);
      return end.events.all.flatMap((event) => (event.type === "close" ? [event.closing.code] : []))[0];
    };
    assert.equal(
      [await closeCodeOf(EVE), await closeCodeOf(secretFor({ right: "read" }))],
      [CloseCode.protocolError, undefined],
    );
  }),
);

test.run();
