import * as assert from "uvu/assert";
import * as v from "valibot";
import { hasCode, retryAfterMs } from "../../../src/base/errors.ts";
import { type ActorRef, NO_RESPONSE, type Protocol, packed } from "../../../src/transport/actor-system/index.ts";
import { codeOf, turns } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";
import {
  ASK,
  echo,
  freePort,
  protocol,
  receivedValues,
  type Start,
  type StartOptions,
  type TestActor,
  type TestRequest,
  type TestSystem,
  testActor,
  withSystems,
} from "../../support/systems.ts";

const test = virtualSuite("actor system: system");

interface Scene {
  readonly actor: TestActor;
  /** The system of the actor. */
  readonly home: TestSystem;
  /** The system that uses `ref`. */
  readonly caller: TestSystem;
  readonly ref: ActorRef<TestRequest, number | string>;
  readonly start: Start;
}

/** The ways to reach an actor. They behave the same. */
const places: Record<string, (run: (scene: Scene) => Promise<void>, options?: StartOptions) => Promise<void>> = {
  "in this process": (run, options) =>
    withSystems(async (start) => {
      const home = await start("home", options);
      const actor = testActor(home.system);
      await run({ actor, home, caller: home, ref: actor.ref, start });
    }),
  "in this process, by address": (run, options) =>
    withSystems(async (start) => {
      const home = await start("home", { ...options, announcesUrl: true });
      const actor = testActor(home.system);
      await run({ actor, home, caller: home, ref: home.system.ref(`${home.url}/actor`, protocol), start });
      assert.is(home.network.dialed, 0, "no connection was needed");
    }),
  "in another process": (run, options) =>
    withSystems(async (start) => {
      const home = await start("home", options);
      const actor = testActor(home.system);
      const caller = await start("caller", options);
      await run({ actor, home, caller, ref: caller.system.ref(`${home.url}/actor`, protocol), start });
    }),
  "in another process, over the link that it opened": (run, options) =>
    withSystems(async (start) => {
      const caller = await start("caller", options);
      const listener = testActor(caller.system, "listener");
      const home = await start("home", options);
      const actor = testActor(home.system);
      actor.context.ref(`${caller.url}/listener`, protocol).tell(echo(0));
      const hello = await listener.received.when("the first message", ({ type }) => type === "message");
      if (hello.type !== "message" || hello.peer === null) throw new Error("no peer");
      await run({ actor, home, caller, ref: hello.peer.ref("actor", protocol), start });
    }),
};

for (const [place, withActor] of Object.entries(places)) {
  test(`messages arrive in order, ${place}`, () =>
    withActor(async ({ actor, ref }) => {
      const values = Array.from({ length: 100 }, (_, i) => i);
      for (const value of values) assert.is(ref.tell(echo(value)), true);
      await actor.received.first(100);
      assert.equal(receivedValues(actor), values);
    }));

  test(`requests get responses, ${place}`, () =>
    withActor(async ({ ref }) => {
      const responses = await Promise.all([1, 2, 3].map((value) => ref.ask(echo(value), ASK)));
      assert.equal(responses, [1, 2, 3]);
    }));

  test(`an error keeps its code, message and details, ${place}`, () =>
    withActor(async ({ ref }) => {
      const caught = await ref.ask({ do: "fail", value: 0 }, ASK).catch((error: unknown) => error);
      assert.ok(hasCode(caught, "NOT_LEADER"));
      if (hasCode(caught, "NOT_LEADER")) assert.equal([caught.message, caught.details], ["n2 leads", { leader: "n2" }]);
    }));

  test(`a request without a response fails with TIMEOUT, ${place}`, () =>
    withActor(async ({ ref }) => {
      assert.is(await codeOf(ref.ask({ do: "keep", value: 0 }, { timeoutMs: 50 })), "TIMEOUT");
    }));

  test(`a signal ends a request, before and after it is sent, ${place}`, () =>
    withActor(async ({ ref, actor }) => {
      const early = ref.ask(echo(1), { ...ASK, signal: AbortSignal.abort() });
      assert.is(await codeOf(early), "ABORTED");
      const controller = new AbortController();
      const late = ref.ask({ do: "keep", value: 2 }, { ...ASK, signal: controller.signal });
      await actor.received.when("the request", (event) => event.type === "message" && event.value === 2);
      controller.abort();
      assert.is(await codeOf(late), "ABORTED");
      assert.equal(receivedValues(actor), [2]);
    }));

  test(`a handler that throws responds with ACTOR_FAILED, is reported, and continues, ${place}`, () =>
    withActor(async ({ ref, home }) => {
      assert.is(await codeOf(ref.ask({ do: "throw", value: 0 }, ASK)), "ACTOR_FAILED");
      const event = await home.events.when("the failure", ({ type }) => type === "handler-failed");
      assert.equal(event, { type: "handler-failed", actor: "actor", error: "it broke", count: 1 });
      assert.is(await ref.ask(echo(1), ASK), 1);
    }));

  test(`a handler that rejects responds with ACTOR_FAILED, is reported, and continues, ${place}`, () =>
    withActor(async ({ ref, home }) => {
      assert.is(await codeOf(ref.ask({ do: "reject", value: 0 }, ASK)), "ACTOR_FAILED");
      const event = await home.events.when("the failure", ({ type }) => type === "handler-failed");
      assert.equal(event, { type: "handler-failed", actor: "actor", error: "it broke later", count: 1 });
      assert.is(await ref.ask(echo(1), ASK), 1);
    }));

  test(`a full mailbox responds with BUSY, is reported, and accepts messages again later, ${place}`, () =>
    withActor(
      async ({ ref, actor, home }) => {
        const handled = ref.ask({ do: "wait", value: 1 }, ASK);
        await actor.received.when("the first", (event) => event.type === "message" && event.value === 1);
        const asked = [2, 3, 4, 5].map((value) => ref.ask(echo(value), ASK));
        assert.is(await codeOf(asked[2] ?? Promise.resolve()), "BUSY");
        assert.is(await codeOf(asked[3] ?? Promise.resolve()), "BUSY");
        const full = home.events.all.filter(({ type }) => type === "mailbox-full");
        assert.equal(full, [{ type: "mailbox-full", actor: "actor", rejected: 1 }]);
        actor.release();
        assert.equal(await Promise.all([handled, asked[0], asked[1]]), [1, 2, 3]);
        assert.is(await ref.ask(echo(6), ASK), 6);
      },
      // One link can take an eighth of the free places.
      { maxMailboxSize: place.startsWith("in this process") ? 2 : 16 },
    ));
}

const remotely = places["in another process"] ?? (() => Promise.reject(new Error("no such way to reach an actor")));

test("a link that floods a mailbox gets BUSY and a delay, and messages of other links are accepted", () =>
  remotely(
    async ({ home, ref, actor, start }) => {
      const other = (await start("other")).system.ref(`${home.url}/actor`, protocol);
      const handled = ref.ask({ do: "wait", value: 0 }, ASK);
      await actor.received.first(1);
      const flood = Array.from({ length: 100 }, (_, i) => ref.ask(echo(i), ASK));
      const settled = Promise.allSettled([handled, ...flood]);
      const rejection = await flood.at(-1)?.catch((error: unknown) => error);
      assert.ok(hasCode(rejection, "BUSY"));
      assert.ok((retryAfterMs(rejection) ?? 0) > 0);
      const asked = other.ask(echo(200), ASK);
      await turns(20); // A rejection would have arrived by now.
      actor.release();
      assert.is(await asked, 200);
      assert.is((await settled).filter(({ status }) => status === "fulfilled").length, 1 + 4);
    },
    { maxMailboxSize: 32 },
  ));

test("tell returns false if the mailbox in this process is full", () =>
  withSystems(async (start) => {
    const { system } = await start("home", { maxMailboxSize: 1 });
    const actor = testActor(system);
    assert.equal([actor.ref.tell(echo(1)), actor.ref.tell(echo(2))], [true, false]);
    await actor.received.first(1);
    await turns();
    assert.equal(receivedValues(actor), [1]);
  }));

test("a full mailbox does not delay another actor", () =>
  remotely(
    async ({ home, caller, ref }) => {
      testActor(home.system, "other");
      const asked = [1, 2, 3, 4].map((value) => codeOf(ref.ask({ do: "wait", value }, ASK)).catch(() => "late"));
      const other = caller.system.ref(`${home.url}/other`, protocol);
      assert.is(await other.ask(echo(9), ASK), 9);
      await home.system.close();
      await Promise.all(asked);
    },
    { maxMailboxSize: 2 },
  ));

test("a request to an unknown actor fails with UNKNOWN_ACTOR, in this process and in another one", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home", { announcesUrl: true }), await start("caller")];
    assert.is(await codeOf(home.system.ref(`${home.url}/unknown`, protocol).ask(echo(1), ASK)), "UNKNOWN_ACTOR");
    assert.is(await codeOf(caller.system.ref(`${home.url}/unknown`, protocol).ask(echo(1), ASK)), "UNKNOWN_ACTOR");
    assert.is(home.system.ref(`${home.url}/unknown`, protocol).tell(echo(1)), false);
  }));

test("a message that the actor can't decode is rejected with BAD_MESSAGE, and the actor continues", () =>
  remotely(async ({ home, caller, actor, ref }) => {
    const message = packed(v.object({ eat: v.string() }));
    const wrong: Protocol<{ eat: string }, never> = {
      message,
      rightOf: () => "none",
      response: NO_RESPONSE,
    };
    const other = caller.system.ref(`${home.url}/actor`, wrong);
    assert.is(await codeOf(other.ask({ eat: "this" }, ASK)), "BAD_MESSAGE");
    assert.is(other.tell({ eat: "that" }), true);
    assert.is(await ref.ask(echo(1), ASK), 1);
    assert.equal(receivedValues(actor), [1]);
  }));

test("a response that can't be decoded fails the request with BAD_MESSAGE", () =>
  remotely(async ({ home, caller }) => {
    const wrong = { ...protocol, response: packed(v.boolean()) };
    const ref = caller.system.ref(`${home.url}/actor`, wrong);
    assert.is(await codeOf(ref.ask(echo(1), ASK)), "BAD_MESSAGE");
  }));

test("a response larger than the largest message fails with RESPONSE_TOO_LARGE, and the link stays open", () =>
  remotely(
    async ({ ref, caller }) => {
      assert.is(await codeOf(ref.ask({ do: "large", value: 20_000 }, ASK)), "RESPONSE_TOO_LARGE");
      const response = await ref.ask({ do: "large", value: 5_000 }, ASK);
      assert.is(String(response).length, 5_000);
      assert.is(caller.network.dialed, 1);
    },
    { linkLimits: { maxMessageBytes: 10_000 } },
  ));

/** For a message that is larger than the limit of the link. */
const blob: Protocol<string, number> = {
  message: packed(v.string()),
  rightOf: () => "none",
  response: packed(v.number()),
};

test("a request larger than the largest message fails with TOO_LARGE", () =>
  remotely(
    async ({ ref, home, caller }) => {
      await ref.ask(echo(1), ASK); // Now there is a link.
      const large = caller.system.ref(`${home.url}/actor`, blob);
      assert.is(await codeOf(large.ask("x".repeat(20_000), { timeoutMs: 500 })), "TOO_LARGE");
      assert.is(large.tell("x".repeat(20_000)), false);
      assert.is(await ref.ask(echo(2), ASK), 2);
    },
    { linkLimits: { maxMessageBytes: 10_000 } },
  ));

test("a request that is too large fails with TOO_LARGE although there is no link yet", () =>
  remotely(
    async ({ home, caller }) => {
      const large = caller.system.ref(`${home.url}/actor`, blob);
      assert.is(await codeOf(large.ask("x".repeat(20_000), { timeoutMs: 500 })), "TOO_LARGE");
    },
    { linkLimits: { maxMessageBytes: 10_000 } },
  ));

test("only the first response to a request is sent", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    home.system.spawn("twice", protocol, () => (batch) => {
      for (const delivery of batch) {
        if (delivery.type !== "message") continue;
        delivery.responder?.ok(1);
        delivery.responder?.ok(2);
        throw new Error("it broke after the response");
      }
    });
    const ref = caller.system.ref(`${home.url}/twice`, protocol);
    assert.is(await ref.ask(echo(0), ASK), 1);
    assert.is(await ref.ask(echo(0), ASK), 1);
  }));

test("messages of one turn are handled in one batch, in this process and in another one", () =>
  remotely(async ({ ref, home, actor }) => {
    for (let i = 0; i < 50; i++) ref.tell(echo(i));
    await actor.received.first(50);
    assert.equal(actor.batches, [50]);
    const local = testActor(home.system, "local");
    for (let i = 0; i < 50; i++) local.ref.tell(echo(i));
    await local.received.first(50);
    assert.equal(local.batches, [50]);
  }));

test("a message names the actor and the process that sent it", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home", { announcesUrl: true }), await start("caller")];
    const actor = testActor(home.system);
    testActor(caller.system, "remote").context.ref(`${home.url}/actor`, protocol).tell(echo(1));
    await actor.received.first(1);
    testActor(home.system, "local").context.ref(`${home.url}/actor`, protocol).tell(echo(2));
    home.system.ref(`${home.url}/actor`, protocol).tell(echo(3));
    await actor.received.first(3);
    const senders = actor.received.all.flatMap((event) =>
      event.type === "message" ? [[event.from, event.peer?.hello.name ?? null]] : [],
    );
    assert.equal(senders, [
      ["remote", "caller"],
      ["local", null],
      ["", null],
    ]);
  }));

test("post delivers an event to the actor itself, even if its mailbox is full", () =>
  withSystems(async (start) => {
    const { system } = await start("home", { maxMailboxSize: 1 });
    const actor = testActor(system);
    actor.ref.tell(echo(1));
    actor.context.post("mine");
    await actor.received.first(2);
    assert.equal(actor.received.all[1], { type: "internal", event: "mine" });
  }));

test("a system with an empty or overlong name is rejected with INVALID_ARGUMENT", () =>
  withSystems(async (start) => {
    for (const names of [{ name: "" }, { name: "n".repeat(256) }, { cluster: "c".repeat(256) }]) {
      assert.is(await codeOf(start("home", names)), "INVALID_ARGUMENT");
    }
  }));

test("a second actor with the same name is rejected with INVALID_ARGUMENT", () =>
  withSystems(async (start) => {
    const { system } = await start("home");
    testActor(system);
    assert.throws(
      () => testActor(system),
      (error: unknown) => hasCode(error, "INVALID_ARGUMENT"),
    );
  }));

test("an invalid address is rejected with INVALID_ARGUMENT, without an attempt to connect", () =>
  withSystems(async (start) => {
    const { system } = await start("home");
    for (const address of ["actor", "http://127.0.0.1:1/actor", "ws://127.0.0.1:1"]) {
      assert.throws(
        () => system.ref(address, protocol),
        (error: unknown) => hasCode(error, "INVALID_ARGUMENT"),
      );
    }
    const { context } = testActor(system);
    assert.throws(
      () => context.keepLink("nonsense"),
      (error: unknown) => hasCode(error, "INVALID_ARGUMENT"),
    );
  }));

test("a request to a port on which no process listens fails with UNREACHABLE, before its timeout", () =>
  withSystems(async (start) => {
    const caller = await start("caller");
    const ref = caller.system.ref(`ws://127.0.0.1:${await freePort()}/actor`, protocol);
    assert.is(await codeOf(ref.ask(echo(1), ASK)), "UNREACHABLE");
  }));

test("a request that has failed with UNREACHABLE is not delivered later", () =>
  withSystems(async (start) => {
    const [caller, port] = [await start("caller"), await freePort()];
    const ref = caller.system.ref(`ws://127.0.0.1:${port}/actor`, protocol);
    assert.is(await codeOf(ref.ask(echo(1), ASK)), "UNREACHABLE");
    const actor = testActor((await start("home", { port })).system);
    assert.is(await ref.ask(echo(2), ASK), 2);
    assert.equal(receivedValues(actor), [2]);
  }));

test("a request whose link is lost fails with UNREACHABLE, before its timeout", () =>
  remotely(async ({ ref, home, actor }) => {
    const response = codeOf(ref.ask({ do: "keep", value: 1 }, ASK));
    await actor.received.first(1);
    await home.system.close();
    assert.is(await response, "UNREACHABLE");
  }));

test("at most 1,000 messages wait for a link", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    const actor = testActor(home.system);
    const ref = caller.system.ref(`${home.url}/actor`, protocol);
    const accepted = Array.from({ length: 1_500 }, (_, i) => ref.tell(echo(i))).filter(
      (isAccepted) => isAccepted,
    ).length;
    assert.is(accepted, 1_000);
    await actor.received.first(1_000);
    assert.is(await ref.ask(echo(7), ASK), 7);
  }));

test("listening on a port in use fails with ADDRESS_IN_USE", () =>
  withSystems(async (start) => {
    const home = await start("home");
    const port = Number(new URL(home.url).port);
    assert.is(await codeOf(start("other", { port })), "ADDRESS_IN_USE");
  }));

test.run();
