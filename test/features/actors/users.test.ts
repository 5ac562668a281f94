/** Actors that pages call. `forged-calls.test.ts` has more attacks, and `token-limits.test.ts` the limits. */

// @heavy

import * as assert from "uvu/assert";
import * as v from "valibot";
import { decodeValue, encodeValue } from "../../../src/base/codec/value-codec.ts";
import type { BrowserClient } from "../../../src/browser.ts";
import { Actors } from "../../../src/features/actors/client.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import type { CallMessage, Messenger } from "../../../src/features/actors/messages.ts";
import { RESPONSES, REVOCATIONS } from "../../../src/features/topics/protocol.ts";
import { BrowserGateway } from "../../../src/gateway/gateway.ts";
import { type Client, Rejection } from "../../../src/index.ts";
import { createClientEnvironment } from "../../../src/os/client-environment.ts";
import { HARMLESS_VALUES, POLLUTING_VALUES } from "../../base/codec/prototype-keys.ts";
import { RawBrowser, type RawCall } from "../../gateway/raw-browser.ts";
import { connectTo } from "../../support/browsers.ts";
import { eventually } from "../../support/network.ts";
import { type Nodes, withNodes } from "../../support/nodes.ts";
import { defineOpenActor } from "../../support/open-actors.ts";
import { outcomeOf, SECRET, secretFor, tokenFor } from "../../support/secrets.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";
import { messengerOf } from "./messenger.ts";

const test = virtualSuite("actors: users with tokens");

let serial = 0;
const room = defineOpenActor({
  name: "room",
  state: () => ({ lines: [] as string[], closedBy: "" }),
  private: ["close"],
  args: { say: v.tuple([v.pipe(v.string(), v.trim())]) },
  methods: {
    say({ state, caller, broadcast }, text: string) {
      broadcast(text);
      return state.lines.push(`${caller}: ${text}`);
    },
    read: ({ state }) => state,
    close({ state, caller }) {
      state.closedBy = String(caller);
    },
    closeLater: ({ schedule }) => void schedule({ delayMs: 0 }, "close"),
    closeWrongly: ({ schedule }) => void schedule(5 as never, "close"),
    closeOther: (context, id: string): Promise<void> => context.actor(room, id).close(),
    fail: () => Promise.reject(new Error("password of the database")),
    failInOther: (context, id: string): Promise<void> => context.actor(room, id).fail(),
    reject: () => Promise.reject(new Rejection("FULL", { seats: 3 }, "The room is full.")),
    async buy(context, item: string): Promise<void> {
      await context.actor(room, "paid").say("10");
      await sleep(100);
      await context.actor(room, "delivered").say(`${item} ${++serial}`);
    },
    async buyAndFail(context, item: string): Promise<void> {
      await context.actor(room, "paid").say("10");
      await context.actor(room, "delivered").say(item);
      throw new Error("too late");
    },
    wait: () => sleep(1_000),
    async saySlowly({ state }, text: string): Promise<void> {
      await sleep(3_000);
      state.lines.push(text);
    },
  },
});

interface Scene {
  readonly cluster: Nodes;
  readonly server: Client;
  /** Connects a user who may call and subscribe to these actors. */
  user(subject: string, ...names: string[]): Promise<BrowserClient>;
  /** Sends one call of a user who may call all rooms, on a new connection. Resolves 1 s later. */
  forge(subject: string, call: Partial<RawCall>, ...args: unknown[]): Promise<RawBrowser>;
}

const withRooms = (body: (scene: Scene) => Promise<void>): Promise<void> =>
  withNodes({ nodes: 1, secret: SECRET }, async (cluster) => {
    const { client: server } = await cluster.start("n1", { actors: [room] });
    await server.actor(room, "first").read();
    await body({
      cluster,
      server,
      user: (subject, ...names) => cluster.connectBrowser(tokenFor(subject, { actors: names })),
      forge: async (subject, call, ...args) => {
        const browser = await RawBrowser.open(await cluster.getGateway(), tokenFor(subject, { actors: ["room/"] }));
        browser.call({ ...call, value: encodeValue(args) });
        await sleep(1_000);
        return browser;
      },
    });
  });

/** Returns a program that changes its messages before it sends them. */
const createForger = async (client: Client, forge: (call: CallMessage) => unknown): Promise<Actors> =>
  new Actors({
    environment: await createClientEnvironment({}),
    messenger: messengerOf(client, {
      send: (route, message) => client.messenger.send(route, forge(message as CallMessage)),
    }),
    definitions: [],
    zone: null,
    leases: client.leases,
    machine: () => client.machine(actors),
  });

test("a token for one room can call it and hear it, and no room whose name begins the same", () =>
  withRooms(async ({ user }) => {
    const ann = await user("ann", "room/1");
    const heard: unknown[] = [];
    await ann.actor<typeof room>("room", "1").subscribe((line) => heard.push(line));
    assert.is(await ann.actor<typeof room>("room", "1").say("hello"), 1);
    assert.equal(heard, ["hello"]);
    assert.is(await outcomeOf(ann.actor<typeof room>("room", "10").say("hello")), "FORBIDDEN");
    assert.is(await outcomeOf(ann.actor<typeof room>("room", "10").subscribe(() => {})), "FORBIDDEN");
  }));

test("a method gets the actor and the caller that the leader has verified, whatever the message states", () =>
  withRooms(async ({ cluster, server, user }) => {
    const stated = { name: "room/other", caller: "bob", user: "bob", replyTo: "1.1" };
    const shop = await cluster.connect({ secret: secretFor({ right: "write", subject: "shop" }) });
    const forger = await createForger(shop, (call) => ({ ...call, ...stated }));
    await forger.get(room, "1", {}).say("hello");
    await (await user("ann", "room/1")).actor<typeof room>("room", "1").say("hi");
    await server.actor(room, "1").say("welcome");
    assert.equal((await server.actor(room, "1").read()).lines, ["shop: hello", "ann: hi", "null: welcome"]);
    assert.equal((await server.actor(room, "other").read()).lines, []);
    await forger.close();
  }));

test("a secret with a subject can call only on behalf of that subject, and a secret without one for any user", () =>
  withRooms(async ({ cluster, server }) => {
    const sayAs = async (subject: string, grant: { subject?: string }): Promise<string> => {
      const program = await cluster.connect({ secret: secretFor({ right: "write", ...grant }) });
      const forger = await createForger(program, (call) => ({ ...call, onBehalfOf: { subject, secretIds: [] } }));
      return outcomeOf(forger.get(room, "1", {}).say("hello")).finally(() => forger.close());
    };
    assert.is(await sayAs("ann", { subject: "shop" }), "FORBIDDEN");
    assert.equal([await sayAs("shop", { subject: "shop" }), await sayAs("bob", {})], ["done", "done"]);
    assert.equal((await server.actor(room, "1").read()).lines, ["shop: hello", "bob: hello"]);
  }));

test("a gateway whose secret has a subject calls no actor for another user that `authenticate` names", () =>
  withRooms(async ({ cluster, server }) => {
    const client = await cluster.connect({ secret: secretFor({ right: "write", subject: "shop" }) });
    const authenticate = async (subject: string) => ({ subject, allow: { actors: ["room/"] } });
    const gateway = new BrowserGateway(client, { authenticate });
    await using ann = await connectTo(gateway, { accessToken: "ann" });
    assert.is(await outcomeOf(ann.actor<typeof room>("room", "1").say("hello")), "FORBIDDEN");
    assert.equal((await server.actor(room, "1").read()).lines, []);
  }));

test("a user gets neither the calls nor the responses of another one, and no topic reaches an actor's subscribers", () =>
  withRooms(async ({ cluster, server, user }) => {
    const names = [RESPONSES, REVOCATIONS, "programs", "room", "room/"];
    const eve = await RawBrowser.open(await cluster.getGateway(), tokenFor("eve", { actors: names, topics: names }));
    for (const [i, name] of names.entries()) {
      eve.send({ type: "subscribe", id: 2 * i + 1, name, isActor: false });
      eve.send({ type: "subscribe", id: 2 * i + 2, name, isActor: true });
    }
    eve.send({ type: "subscribe", id: 100, name: "room/2", isActor: false });
    const ann = await user("ann", "room/");
    const heard: unknown[] = [];
    await ann.actor<typeof room>("room", "1").subscribe((line) => heard.push(line));
    await sleep(100);
    await server.publish("room/1", Uint8Array.of(0));
    await server.cluster.revokeSecret("bob");
    await ann.actor<typeof room>("room", "2").say("unheard");
    await ann.actor<typeof room>("room", "1").say("hello");
    assert.equal(heard, ["hello"]);
    assert.equal(eve.received.map(({ type }) => type).sort(), [
      "accepted",
      ...Array(5).fill("failed"),
      ...Array(6).fill("opened"),
    ]);
  }));

test("a user who knows the name of another one's call gets neither its result, nor blocks the next one", () =>
  withRooms(async ({ forge }) => {
    const say = async (subject: string, call: Partial<RawCall>): Promise<unknown> => {
      const [, response] = (await forge(subject, { name: "room/1", method: "say", ...call }, "hello")).received;
      return response?.type === "result" ? decodeValue(response.value) : response;
    };
    assert.is(await say("ann", { id: 1 }), 1);
    assert.is(await say("eve", { id: 1, repetition: 1 }), 2);
    assert.is(await say("eve", { id: 9 }), 3);
    // The subject and the conversation together are the same string as those of Ann.
    assert.is(await say("an", { id: 9, conversation: "na" }), 4);
    assert.is(await say("ann", { id: 1, repetition: 1 }), 1);
    assert.is(await say("ann", { id: 2 }), 5);
  }));

/** Connects a page whose tokens expire after 40 seconds. */
const connectBrowser = ({ cluster, server }: Scene, getUser: () => { subject?: string }): Promise<BrowserClient> =>
  cluster.connectBrowser(() => server.accessToken({ ...getUser(), allow: { actors: ["room/"] }, expiresInMs: 40_000 }));

const RENEWALS = [
  ["the same subject", () => ({ subject: "ann" }), []],
  ["another subject", () => ({ subject: `user ${++serial}` }), ["UNKNOWN_OUTCOME"]],
  ["no subject", () => ({}), ["UNKNOWN_OUTCOME"]],
] as const;

for (const [title, getUser, expectedCodes] of RENEWALS) {
  test(`a call that is open while its page gets a new token with ${title} takes effect once`, () =>
    withRooms(async (scene) => {
      const browser = (await connectBrowser(scene, getUser)).actor<typeof room>("room", "1");
      const lines = Array.from({ length: 20 }, (_, i) => String(i));
      const codes: string[] = [];
      for (const line of lines) await browser.saySlowly(line).catch(({ code }) => codes.push(code));
      assert.equal([(await browser.read()).lines, [...new Set(codes)]], [lines, expectedCodes]);
    }));
}

test("the first read of a page that fetches its tokens needs no write", ({ disk }) =>
  withRooms(async (scene) => {
    const browser = await connectBrowser(scene, () => ({ subject: "ann" }));
    const flush = disk.hold("sync");
    await browser.actor<typeof room>("room", "first", { timeoutMs: 500 }).read().finally(flush.release);
  }));

test("the calls that a page makes after it has become another user succeed, in their order", () =>
  withRooms(async (scene) => {
    let subject = "visitor";
    const browser = (await connectBrowser(scene, () => ({ subject }))).actor<typeof room>("room", "1");
    await Promise.all([browser.say("1"), browser.say("2")]);
    subject = "ann";
    await sleep(50_000);
    await Promise.all([browser.say("3"), browser.say("4"), browser.say("5")]);
    assert.equal((await browser.read()).lines, ["visitor: 1", "visitor: 2", "ann: 3", "ann: 4", "ann: 5"]);
  }));

test("a user who repeats a call, or does not wait for it, can't make its method skip a call of another actor", () =>
  withRooms(async ({ server, user, forge }) => {
    const countIn = async (id: string): Promise<number> => (await server.actor(room, id).read()).lines.length;
    const counts = async (): Promise<number[]> => [await countIn("paid"), await countIn("delivered")];
    for (const item of ["sword", "sword", "shield"]) await forge("eve", { name: "room/shop", method: "buy" }, item);
    assert.equal(await counts(), [1, 1]);
    await outcomeOf((await user("eve", "room/")).actor<typeof room>("room", "shop", { timeoutMs: 50 }).buy("sword"));
    await sleep(1_000);
    assert.equal(await counts(), [2, 2]);
    for (const item of ["sword", "shield"])
      await forge("eve", { name: "room/shop", method: "buyAndFail", conversation: "b" }, item);
    assert.equal(await counts(), [4, 4]);
  }));

test("only `schedule` and other actors can call a private method", () =>
  withRooms(async ({ server, user }) => {
    const ann = await user("ann", "room/");
    for (const one of [ann.actor("room", "1"), server.actor("room", "1")]) {
      assert.is(await outcomeOf(one["close"]()), "FORBIDDEN");
    }
    await ann.actor<typeof room>("room", "1").closeOther("2");
    await ann.actor<typeof room>("room", "3").closeLater();
    await eventually("the scheduled call", async () => (await server.actor(room, "3").read()).closedBy === "null");
    assert.equal(
      [(await server.actor(room, "1").read()).closedBy, (await server.actor(room, "2").read()).closedBy],
      ["", "null"],
    );
  }));

test("a method gets the output of its schema, and does not run if the arguments do not match", () =>
  withRooms(async ({ user }) => {
    const lobby = (await user("ann", "room/")).actor<typeof room>("room", "lobby");
    assert.is(await outcomeOf(lobby.say(7 as never)), "INVALID_ARGUMENT");
    await lobby.say("  hello ");
    assert.equal((await lobby.read()).lines, ["ann: hello"]);
  }));

test("no method or stream starts with a user's arguments that could change a prototype, but a program can pass them", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect, connectBrowser }) => {
    let runs = 0;
    const form = defineOpenActor({
      name: "form",
      state: () => ({}),
      methods: {
        submit: (_, _title: string, _value: unknown) => ++runs,
        async *follow(_, _value: unknown) {
          yield ++runs;
        },
      },
    });
    await start("n1", { actors: [form] });
    const user = await connectBrowser(tokenFor("eve", { actors: ["form/"] }));
    const program = await connect({ secret: secretFor({ right: "write", subject: "shop" }) });
    const send = async (client: Client | BrowserClient, value: unknown): Promise<unknown[]> => {
      runs = 0;
      const one = client.actor<typeof form>("form", "1");
      const read = async (): Promise<void> => {
        for await (const _ of one.follow(value));
      };
      return [await outcomeOf(one.submit("title", value)), await outcomeOf(read()), runs];
    };
    for (const value of POLLUTING_VALUES) {
      assert.equal(await send(user, value), ["INVALID_ARGUMENT", "INVALID_ARGUMENT", 0]);
      assert.equal(await send(program, value), ["done", "done", 2]);
    }
    for (const value of HARMLESS_VALUES) assert.equal(await send(user, value), ["done", "done", 2]);
  }));

test("a user gets the text of a rejection, and of no other error", () =>
  withRooms(async ({ server, user }) => {
    const textOf = (call: Promise<unknown>) => call.catch((error) => `${error.code} ${error.message}`);
    const own = (await user("ann", "room/")).actor<typeof room>("room", "1");
    type Failing = Pick<typeof own, "fail" | "failInOther">;
    assert.is(await textOf(own.reject()), "FULL The room is full.");
    for (const call of [(one: Failing) => one.fail(), (one: Failing) => one.failInOther("2")]) {
      assert.match(String(await textOf(call(server.actor(room, "1")))), /^ACTOR_FAILED .*password/);
      assert.match(String(await textOf(call(own))), /^ACTOR_FAILED (?!.*password)/);
    }
  }));

test("the executor warns of a method's wrong argument, whose reason a user does not get", () =>
  withRooms(async ({ user }) => {
    const warnings = collectWarningsStartingWith("room/1.closeWrongly");
    const own = (await user("ann", "room/")).actor<typeof room>("room", "1");
    assert.not.match(await own.closeWrongly().then(String, String), "delayMs");
    assert.match(warnings.join(), "delayMs");
  }));

test("an executor ignores calls with invalid fields, and responds to the next valid call", () =>
  withRooms(async ({ server }) => {
    const onBehalfOf = { subject: "ann", secretIds: [] };
    const wrong = [null, 1n, new Date(0), -1, "x".repeat(10_000), [null], new Map()];
    let fields: string[] = [];
    const valid = await createForger(server, (call) => {
      fields = Object.keys({ ...call, onBehalfOf });
      return call;
    });
    await valid.get(room, "1", {}).read();
    for (const [field, value] of fields.flatMap((field) => wrong.map((value) => [field, value] as const))) {
      const forger = await createForger(server, (call) => ({ ...call, onBehalfOf, [field]: value }));
      await outcomeOf(forger.get(room, "1", { timeoutMs: 50 }).read());
      await forger.close();
    }
    assert.is(await valid.get(room, "1", {}).say("hello"), 1);
    await valid.close();
  }));

test("a caller ignores invalid responses from an executor, including an invalid status", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start }) => {
    const { client } = await start("n1");
    const wrong = [null, { response: null }, { response: { type: "failed" } }, { busiest: [null], awake: 1n }];
    const send: Messenger["send"] = async (route, message) => {
      for (const change of wrong) await client.messenger.send(route, change && { ...(message as object), ...change });
      return client.messenger.send(route, message);
    };
    const executor = new Actors({
      environment: await createClientEnvironment({}),
      messenger: messengerOf(client, { send }),
      definitions: [room],
      zone: null,
      leases: client.leases,
      machine: () => client.machine(actors),
    });
    assert.equal((await client.actor(room, "1").read()).lines, []);
    assert.equal(
      (await client.actors.status())[0]?.busiest.map(({ name }) => name),
      ["room/1"],
    );
    await executor.leave();
  }));

test("a derived secret runs actors, whose calls of other actors have its subject", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    const { client } = await start("n1");
    await connect({ secret: secretFor({ right: "write", subject: "worker" }), actors: [room] });
    await client.actor(room, "1").closeOther("2");
    assert.is((await client.actor(room, "2").read()).closedBy, "worker");
  }));

test("a user's calls can't fill the queue of a room that others call", () =>
  withRooms(async ({ server, user }) => {
    const eve = await user("eve", "room/");
    for (let i = 0; i < 1_000; i++) void outcomeOf(eve.actor<typeof room>("room", "1").wait());
    await sleep(900);
    assert.is((await server.actors.status())[0]?.busiest[0]?.waiting, 255);
  }));

test.virtual.slow("a user's small calls with large responses get only a part of the executor's time", () =>
  withRooms(async ({ server, user }) => {
    await server.actor(room, "1").say("x".repeat(500_000));
    const [eve, ann] = [await user("eve", "room/1"), await user("ann", "room/1")];
    let responses = 0;
    const reads = Array.from({ length: 40 }, () =>
      eve
        .actor<typeof room>("room", "1")
        .read()
        .then(() => responses++),
    );
    await sleep(500);
    await ann.actor<typeof room>("room", "1", { timeoutMs: 100 }).read();
    assert.ok(responses > 5 && responses < 20, `${responses} responses`);
    await Promise.all(reads);
  }),
);

test.run();
