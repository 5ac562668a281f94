/** Actors that users with tokens call. `platform/security/declarations.test.ts` has the rights of all their messages. */

import * as assert from "uvu/assert";
import * as v from "valibot";
import { Actors } from "../../../src/features/actors/client.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import { type CallMessage, isAnswerMessage, type Messenger } from "../../../src/features/actors/messages.ts";
import { type Client, defineActor, Rejection } from "../../../src/index.ts";
import { createClientEnvironment } from "../../../src/platform/runtime/client-environment.ts";
import { ANSWERS } from "../../../src/transport/protocol/topics.ts";
import { HARMLESS_VALUES, POLLUTING_VALUES } from "../../platform/codec/prototype-keys.ts";
import { eventually } from "../../support/network.ts";
import { outcomeOf, type SecureCluster, secretFor, tokenFor, withSecureCluster } from "../../support/secure-cluster.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../../support/warnings.ts";

const test = virtualSuite("actors: users with tokens");

let serial = 0;
const room = defineActor({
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
  readonly cluster: SecureCluster;
  readonly server: Client;
  /** Connects a user who may call and subscribe to these actors. */
  user(subject: string, ...names: string[]): Promise<Client>;
}

const withRooms = (body: (scene: Scene) => Promise<void>): Promise<void> =>
  withSecureCluster(1, async (cluster) => {
    const { client: server } = await cluster.start("n1", { actors: [room] });
    await server.actor(room, "first").read();
    await body({
      cluster,
      server,
      user: (subject, ...names) => cluster.connect({ accessToken: tokenFor(subject, { actors: names }) }),
    });
  });

/** Returns a caller that changes its messages before it sends them. */
const createForger = async (client: Client, forge: (call: CallMessage) => unknown): Promise<Actors> =>
  new Actors({
    environment: await createClientEnvironment({}),
    messenger: {
      send: (route, message) => client.messenger.send(route, forge(message as CallMessage)),
      listen: (...args) => client.messenger.listen(...args),
    },
    definitions: [],
    zone: null,
    leases: client.leases,
    machine: () => client.machine(actors),
  });

test("a token for one room can call it and hear it, and no room whose name begins the same", () =>
  withRooms(async ({ user }) => {
    const ann = await user("ann", "room/1");
    const heard: unknown[] = [];
    await ann.actor(room, "1").subscribe((line) => heard.push(line));
    assert.is(await ann.actor(room, "1").say("hello"), 1);
    assert.equal(heard, ["hello"]);
    assert.is(await outcomeOf(ann.actor(room, "10").say("hello")), "FORBIDDEN");
    assert.is(await outcomeOf(ann.actor(room, "10").subscribe(() => {})), "FORBIDDEN");
  }));

test("a method gets the actor and the caller that the leader has verified, whatever the message states", () =>
  withRooms(async ({ server, user }) => {
    const stated = { name: "room/other", caller: "bob", user: null, replyTo: "1.1" };
    const forger = await createForger(await user("ann", "room/1"), (call) => ({ ...call, ...stated }));
    await forger.get(room, "1", {}).say("hello");
    await server.actor(room, "1").say("welcome");
    assert.equal((await server.actor(room, "1").read()).lines, ["ann: hello", "null: welcome"]);
    assert.equal((await server.actor(room, "other").read()).lines, []);
    await forger.close();
  }));

test("a user gets neither the calls nor the answers of another one, and no topic reaches an actor's subscribers", () =>
  withRooms(async ({ cluster, server, user }) => {
    const eve = await cluster.connect({ accessToken: tokenFor("eve", { actors: ["room/"], topics: [""] }) });
    const ann = await user("ann", "room/1");
    const [overheard, heard]: [unknown[], unknown[]] = [[], []];
    await eve.messenger.listen({ kind: "answer", topic: ANSWERS }, (answer) => overheard.push(answer));
    await ann.actor(room, "1").subscribe((line) => heard.push(line));
    await server.publish("room/1", Uint8Array.of(0));
    await ann.actor(room, "1").say("hello");
    assert.equal([overheard, heard], [[{ user: "eve" }], ["hello"]]);
    await eve.actor(room, "1").read();
    assert.is(overheard.filter(isAnswerMessage).length, 1);
  }));

test("a user who knows the conversation of another one's call gets neither its result, nor blocks the next one", () =>
  withRooms(async ({ user }) => {
    let conversation = "";
    const ann = await createForger(await user("ann", "room/1"), (call) => {
      conversation = call.conversation;
      return call;
    });
    const eve = await createForger(await user("eve", "room/2"), (call) => ({
      ...call,
      conversation,
      attempt: 2,
      place: null,
    }));
    await ann.get(room, "1", {}).say("one");
    await outcomeOf(eve.get(room, "2", { timeoutMs: 100 }).say("two"));
    await outcomeOf(eve.get(room, "2", { timeoutMs: 100 }).say("three"));
    const reader = await user("reader", "room/");
    assert.equal((await reader.actor(room, "2").read()).lines, ["eve: two", "eve: three"]);
    assert.is(await ann.get(room, "1", {}).say("four"), 2);
    await Promise.all([ann.close(), eve.close()]);
  }));

/** Connects a page whose tokens expire after 40 seconds. */
const connectPage = ({ cluster, server }: Scene, getUser: () => { subject?: string }): Promise<Client> =>
  cluster.connect({
    accessToken: async () => server.accessToken({ ...getUser(), allow: { actors: ["room/"] }, expiresInMs: 40_000 }),
  });

const RENEWALS = [
  ["the same subject", () => ({ subject: "ann" }), []],
  ["another subject", () => ({ subject: `user ${++serial}` }), ["UNKNOWN_OUTCOME"]],
  ["no subject", () => ({}), ["UNKNOWN_OUTCOME"]],
] as const;

for (const [title, getUser, expectedCodes] of RENEWALS) {
  test(`a call that is open while its page gets a new token with ${title} takes effect once`, () =>
    withRooms(async (scene) => {
      const page = (await connectPage(scene, getUser)).actor(room, "1");
      const lines = Array.from({ length: 20 }, (_, i) => String(i));
      const codes: string[] = [];
      for (const line of lines) await page.saySlowly(line).catch(({ code }) => codes.push(code));
      assert.equal([(await page.read()).lines, codes], [lines, expectedCodes]);
    }));
}

test("the first read of a page that fetches its tokens needs no write", ({ disk }) =>
  withRooms(async (scene) => {
    const page = await connectPage(scene, () => ({ subject: "ann" }));
    const flush = disk.hold("sync");
    await page.actor(room, "first", { timeoutMs: 500 }).read().finally(flush.release);
  }));

test("an attempt that expects another user does not run", () =>
  withRooms(async ({ server, user }) => {
    const forger = await createForger(await user("ann", "room/1"), (call) => ({ ...call, expectedUser: "bob" }));
    await outcomeOf(forger.get(room, "1", { timeoutMs: 500 }).say("hello"));
    assert.equal((await server.actor(room, "1").read()).lines, []);
    await forger.close();
  }));

test("the calls that a page makes after it has become another user succeed, in their order", () =>
  withRooms(async (scene) => {
    let subject = "visitor";
    const page = (await connectPage(scene, () => ({ subject }))).actor(room, "1");
    await Promise.all([page.say("1"), page.say("2")]);
    subject = "ann";
    await sleep(50_000);
    await Promise.all([page.say("3"), page.say("4"), page.say("5")]);
    assert.equal((await page.read()).lines, ["visitor: 1", "visitor: 2", "ann: 3", "ann: 4", "ann: 5"]);
  }));

test("a user who repeats a call, or does not wait for it, can't make its method skip a call of another actor", () =>
  withRooms(async ({ server, user }) => {
    const eve = await user("eve", "room/");
    const countIn = async (id: string): Promise<number> => (await server.actor(room, id).read()).lines.length;
    const counts = async (): Promise<number[]> => [await countIn("paid"), await countIn("delivered")];
    const repeater = await createForger(eve, (call) => ({
      ...call,
      conversation: "a",
      number: 1,
      attempt: 1,
      place: null,
    }));
    const buy = (id: string, item: string) => outcomeOf(repeater.get(room, id, { timeoutMs: 10_000 }).buy(item));
    for (const item of ["sword", "sword", "shield"]) await buy("shop", item);
    assert.equal(await counts(), [1, 1]);
    await outcomeOf(eve.actor(room, "shop", { timeoutMs: 50 }).buy("sword"));
    await sleep(1_000);
    assert.equal(await counts(), [2, 2]);
    const retrier = await createForger(eve, (call) => ({
      ...call,
      conversation: "b",
      number: 1,
      attempt: 1,
      place: null,
    }));
    for (const item of ["sword", "shield"])
      await outcomeOf(retrier.get(room, "shop", { timeoutMs: 900 }).buyAndFail(item));
    assert.equal(await counts(), [4, 4]);
    await Promise.all([repeater.close(), retrier.close()]);
  }));

test("only `schedule` and other actors can call a private method, also if a user states a chain or a timer", () =>
  withRooms(async ({ server, user }) => {
    const ann = await user("ann", "room/");
    const timer = { name: "room/1", id: "t", failures: 0 };
    const forger = await createForger(ann, (call) => ({ ...call, chain: ["x.1"], timer }));
    for (const one of [ann.actor(room, "1"), server.actor(room, "1"), forger.get(room, "1", {})]) {
      assert.is(await outcomeOf(one.close()), "FORBIDDEN");
    }
    await ann.actor(room, "1").closeOther("2");
    await ann.actor(room, "3").closeLater();
    await eventually("the scheduled call", async () => (await server.actor(room, "3").read()).closedBy === "null");
    assert.equal(
      [(await server.actor(room, "1").read()).closedBy, (await server.actor(room, "2").read()).closedBy],
      ["", "null"],
    );
    await forger.close();
  }));

test("a method gets the output of its schema, and does not run if the arguments do not match", () =>
  withRooms(async ({ user }) => {
    const lobby = (await user("ann", "room/")).actor(room, "lobby");
    assert.is(await outcomeOf(lobby.say(7 as never)), "INVALID_ARGUMENT");
    await lobby.say("  hello ");
    assert.equal((await lobby.read()).lines, ["ann: hello"]);
  }));

test("no method or stream starts with a user's arguments that could change a prototype, but a program can pass them", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    let runs = 0;
    const form = defineActor({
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
    const user = await connect({ accessToken: tokenFor("eve", { actors: ["form/"] }) });
    const program = await connect({ secret: secretFor({ right: "write", subject: "shop" }) });
    const send = async (client: Client, value: unknown): Promise<unknown[]> => {
      runs = 0;
      const one = client.actor(form, "1");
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
    const own = (await user("ann", "room/")).actor(room, "1");
    assert.is(await textOf(own.reject()), "FULL The room is full.");
    for (const call of [(one: typeof own) => one.fail(), (one: typeof own) => one.failInOther("2")]) {
      assert.match(String(await textOf(call(server.actor(room, "1")))), /^ACTOR_FAILED .*password/);
      assert.match(String(await textOf(call(own))), /^ACTOR_FAILED (?!.*password)/);
    }
  }));

test("the executor warns of a method's wrong argument, whose reason a user does not get", () =>
  withRooms(async ({ user }) => {
    const warnings = collectWarningsStartingWith("room/1.closeWrongly");
    const own = (await user("ann", "room/")).actor(room, "1");
    assert.not.match(await own.closeWrongly().then(String, String), "delayMs");
    assert.match(warnings.join(), "delayMs");
  }));

test("an executor ignores calls with invalid fields, and answers the next one", () =>
  withRooms(async ({ user }) => {
    const ann = await user("ann", "room/");
    const wrong = [null, 1n, new Date(0), -1, "x".repeat(10_000), [null], new Map()];
    let fields: string[] = [];
    const valid = await createForger(ann, (call) => {
      fields = Object.keys(call);
      return call;
    });
    await valid.get(room, "1", {}).read();
    for (const [field, value] of fields.flatMap((field) => wrong.map((value) => [field, value] as const))) {
      const forger = await createForger(ann, (call) => ({ ...call, [field]: value }));
      await outcomeOf(forger.get(room, "1", { timeoutMs: 50 }).read());
      await forger.close();
    }
    assert.is(await valid.get(room, "1", {}).say("hello"), 1);
    await valid.close();
  }));

test("a caller ignores invalid answers of an executor, and a status an invalid status", () =>
  withSecureCluster(1, async ({ start }) => {
    const { client } = await start("n1");
    const wrong = [null, { answer: null }, { answer: { type: "failed" } }, { busiest: [null], awake: 1n }];
    const send: Messenger["send"] = async (route, message) => {
      for (const change of wrong) await client.messenger.send(route, change && { ...(message as object), ...change });
      return client.messenger.send(route, message);
    };
    const executor = new Actors({
      environment: await createClientEnvironment({}),
      messenger: { send, listen: (...args) => client.messenger.listen(...args) },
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
    await executor.close();
  }));

test("a derived secret runs actors, and a token that may call all of them does not", () =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client } = await start("n1");
    await connect({ accessToken: tokenFor("eve", { actors: [""] }), actors: [room] });
    assert.is(await outcomeOf(client.actor(room, "1").read()), "TIMEOUT");
    await connect({ secret: secretFor({ right: "write", subject: "worker" }), actors: [room] });
    await client.actor(room, "1").closeOther("2");
    assert.is((await client.actor(room, "2").read()).closedBy, "worker");
  }));

test("a user's calls can't fill the queue of a room that others call", () =>
  withRooms(async ({ server, user }) => {
    const eve = await user("eve", "room/");
    for (let i = 0; i < 1_000; i++) void outcomeOf(eve.actor(room, "1").wait());
    await sleep(900);
    assert.is((await server.actors.status())[0]?.busiest[0]?.waiting, 255);
  }));

test.virtual.slow("a user's small calls with large answers get only a part of the executor's time", () =>
  withRooms(async ({ server, user }) => {
    await server.actor(room, "1").say("x".repeat(500_000));
    const [eve, ann] = [await user("eve", "room/1"), await user("ann", "room/1")];
    let answers = 0;
    const reads = Array.from({ length: 40 }, () =>
      eve
        .actor(room, "1")
        .read()
        .then(() => answers++),
    );
    await sleep(500);
    await ann.actor(room, "1", { timeoutMs: 100 }).read();
    assert.ok(answers > 5 && answers < 20, `${answers} answers`);
    await Promise.all(reads);
  }),
);

test.run();
