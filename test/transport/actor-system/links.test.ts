import * as assert from "uvu/assert";
import { standardRandom } from "../../../src/base/async/clock.ts";
import type { Network } from "../../../src/base/environment.ts";
import { LinkKind } from "../../../src/transport/link/frame.ts";
import { CloseCode } from "../../../src/transport/link/index.ts";
import { closeServers, codeOf, type End, eventually, serve, type TestServer, turns } from "../../support/network.ts";
import { type FrameFields, frame, frameOf, framesAt, helloMessage, helloOf } from "../../support/peers.ts";
import { virtualSuite } from "../../support/suite.ts";
import {
  ASK,
  CountingNetwork,
  echo,
  encode,
  freePort,
  Kind,
  protocol,
  type Received,
  receivedLinks,
  receivedValues,
  type Start,
  type StartOptions,
  type TestActor,
  type TestSystem,
  testActor,
  withSystems,
} from "../../support/systems.ts";

const test = virtualSuite("actor system: links");

const isUp = (event: Received): boolean => event.type === "link" && event.up;
const isDown = (event: Received): boolean => event.type === "link" && !event.up;

const linkEvents = (actor: TestActor, count: number): Promise<void> =>
  actor.received.until(`${count} link events`, () => receivedLinks(actor).length >= count);

/** The peer that sent the first message which the actor received. */
async function firstPeer(actor: TestActor) {
  const event = await actor.received.when("a message", ({ type }) => type === "message");
  if (event.type !== "message" || event.peer === null) throw new Error("no peer");
  return event.peer;
}

// keepLink

test("keepLink reports that a link is opened, lost, and opened again after the other process was restarted", () =>
  withSystems(async (start) => {
    const home = await start("home", { announcesUrl: true });
    const caller = await start("caller");
    const actor = testActor(caller.system);
    actor.context.keepLink(home.url);
    await linkEvents(actor, 1);
    await home.system.close();
    await linkEvents(actor, 2);
    const again = await start("home", { announcesUrl: true, port: Number(new URL(home.url).port) });
    await linkEvents(actor, 3);
    assert.equal(receivedLinks(actor), [true, false, true]);
    const links = actor.received.all.flatMap((event) => (event.type === "link" ? [event] : []));
    assert.ok(links.every(({ url }) => url === home.url));
    const runs = links.map(({ peer }) => peer.hello.process);
    assert.is(runs[0], runs[1]);
    assert.is.not(runs[1], runs[2], "another run of the process is another peer");
    testActor(again.system, "echo");
    assert.is(await caller.system.ref(`${home.url}/echo`, protocol).ask(echo(1), ASK), 1);
  }));

test("keepLink connects to a process that is started later", () =>
  withSystems(async (start) => {
    const port = await freePort();
    const actor = testActor((await start("caller")).system);
    actor.context.keepLink(`ws://127.0.0.1:${port}`);
    await turns(20);
    await start("home", { port });
    await linkEvents(actor, 1);
    assert.equal(receivedLinks(actor), [true]);
  }));

test("keepLink reports at once that a link is already open", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    const [first, second] = [testActor(caller.system, "first"), testActor(caller.system, "second")];
    first.context.keepLink(home.url);
    await linkEvents(first, 1);
    second.context.keepLink(home.url);
    await linkEvents(second, 1);
    assert.equal(receivedLinks(second), [true]);
    assert.is(caller.network.dialed, 1);
  }));

test("a link is closed when the last actor that keeps it no longer does", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    const actors = [testActor(caller.system, "first"), testActor(caller.system, "second")];
    const release = actors.map(({ context }) => context.keepLink(home.url));
    for (const actor of actors) await linkEvents(actor, 1);
    release[0]?.();
    release[0]?.();
    await turns(20);
    assert.is(caller.network.open, 1);
    release[1]?.();
    await caller.network.changes.until("the end of the link", () => caller.network.open === 0);
    await turns(50);
    assert.is(caller.network.dialed, 1);
  }));

test("a process connects to restore a kept link that the other side had opened", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home", { announcesUrl: true }), await start("caller", { announcesUrl: true })];
    const actor = testActor(home.system);
    const release = testActor(caller.system).context.keepLink(home.url);
    await home.events.when("the link", ({ type }) => type === "link-up");
    actor.context.keepLink(caller.url);
    assert.is(home.network.dialed, 0);
    release();
    await linkEvents(actor, 3);
    assert.equal(receivedLinks(actor), [true, false, true]);
    assert.is(home.network.dialed, 1);
  }));

test("both sides report a rejected link, and the rejected process continues", () =>
  withSystems(async (start) => {
    const [home, other] = [await start("home"), await start("other", { cluster: "another" })];
    const actor = testActor(other.system);
    actor.context.keepLink(home.url);
    for (const { events } of [home, other]) {
      const event = await events.when("the rejection", ({ type }) => type === "link-rejected");
      assert.is(event.type === "link-rejected" && event.code, CloseCode.wrongCluster);
    }
    assert.equal(receivedLinks(actor), []);
    assert.is(await actor.ref.ask(echo(1), ASK), 1);
  }));

test.real("both sides report a repeated rejection only once", () =>
  withSystems(async (start) => {
    const [home, other] = [await start("home"), await start("other", { cluster: "another" })];
    for (let i = 0; i < 3; i++) {
      const ask = other.system.ref(`${home.url}/unknown`, protocol).ask(echo(1), ASK);
      assert.is(await codeOf(ask), "UNREACHABLE");
    }
    for (const { events } of [home, other]) {
      const reported = events.all.filter(({ type }) => type === "link-rejected");
      assert.is(reported.length, 1);
    }
    const event = home.events.all.find(({ type }) => type === "link-rejected");
    assert.is(event?.type === "link-rejected" && event.peer, "other at 127.0.0.1", "the name in its hello");
  }),
);

test("a link that opens after a rejection is reported", () =>
  withSystems(async (start) => {
    let isAccepted = false;
    const verify = async () => (isAccepted ? null : { code: CloseCode.wrongIdentity, reason: "not yet" });
    const [home, caller] = [await start("home", { verify }), await start("caller", { announcesUrl: true })];
    testActor(home.system);
    const ask = () => caller.system.ref(`${home.url}/actor`, protocol).ask(echo(1), ASK);
    assert.is(await codeOf(ask()), "UNREACHABLE");
    await home.events.when("the rejection", ({ type }) => type === "link-rejected");
    isAccepted = true;
    assert.is(await ask(), 1);
    await home.events.when("the link", ({ type }) => type === "link-up");
    await caller.system.close();
    await home.events.when("the loss", ({ type }) => type === "link-lost");
  }));

test("verify decides which processes can connect", () =>
  withSystems(async (start) => {
    const verify = async ({ name }: { name: string }) =>
      name === "allowed" ? null : { code: CloseCode.wrongIdentity, reason: `${name} is not allowed` };
    const home = await start("home", { verify });
    testActor(home.system);
    const [allowed, other] = [await start("allowed"), await start("other")];
    assert.is(await allowed.system.ref(`${home.url}/actor`, protocol).ask(echo(1), ASK), 1);
    const asked = other.system.ref(`${home.url}/actor`, protocol).ask(echo(2), ASK);
    assert.is(await codeOf(asked), "UNREACHABLE");
  }));

// watch

test("watch reports the loss of a link, at once if the link is already lost", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    const actor = testActor(home.system);
    caller.system.ref(`${home.url}/actor`, protocol).tell(echo(1));
    const peer = await firstPeer(actor);
    actor.context.watch(peer);
    await turns(20);
    assert.equal(receivedLinks(actor), []);
    await caller.system.close();
    await linkEvents(actor, 1);
    assert.is(peer.ref("actor", protocol).tell(echo(2)), false);
    actor.context.watch(peer);
    await linkEvents(actor, 2);
    assert.equal(receivedLinks(actor), [false, false]);
  }));

test("all messages of a link are delivered before its loss", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    const actor = testActor(home.system);
    const ref = caller.system.ref(`${home.url}/actor`, protocol);
    ref.tell(echo(0));
    actor.context.watch(await firstPeer(actor));
    for (let i = 1; i <= 500; i++) ref.tell(echo(i));
    await caller.system.close();
    await actor.received.when("the loss", isDown);
    assert.is(receivedValues(actor).length, 501);
    assert.ok(actor.received.all.findIndex(isDown) === 501);
  }));

test("a peer's ref does not reach a restarted process", () =>
  withSystems(async (start) => {
    const home = await start("home");
    const caller = await start("caller", { announcesUrl: true });
    const actor = testActor(home.system);
    testActor(caller.system, "target");
    caller.system.ref(`${home.url}/actor`, protocol).tell(echo(1));
    const peer = await firstPeer(actor);
    const target = peer.ref("target", protocol);
    assert.is(await target.ask(echo(2), ASK), 2);
    await caller.system.close();
    await home.events.when("the loss", ({ type }) => type === "link-lost");
    const again = await start("caller", { announcesUrl: true, port: Number(new URL(caller.url).port) });
    const other = testActor(again.system, "target");
    assert.is(await home.system.ref(`${caller.url}/target`, protocol).ask(echo(3), ASK), 3);
    assert.is(target.tell(echo(4)), false);
    assert.is(await codeOf(target.ask(echo(5), ASK)), "UNREACHABLE");
    assert.equal(receivedValues(other), [3]);
  }));

// Both sides connect at the same time

const ROUNDS = 50;
const MESSAGES = 30;

interface Pair {
  readonly left: TestSystem;
  readonly right: TestSystem;
  readonly atLeft: TestActor;
  readonly atRight: TestActor;
}

/** Starts two systems that state their URLs, with one actor each. */
async function startPair(start: Start, verify: () => Promise<null> = async () => null): Promise<Pair> {
  const options: StartOptions = { announcesUrl: true, verify };
  const [left, right] = await Promise.all([start("left", options), start("right", options)]);
  return { left, right, atLeft: testActor(left.system), atRight: testActor(right.system) };
}

/** A side whose connection was rejected may connect once more before it learns of the other one. */
const MAX_RECONNECTS = 5;

const haveOneLink = async ({ left, right }: Pair): Promise<void> => {
  const isSettled = (): boolean => [left, right].every(({ network }) => network.open === 1 && network.connecting === 0);
  for (let reconnects = 0; reconnects <= MAX_RECONNECTS; reconnects++) {
    await eventually("one connection", isSettled);
    await turns(20);
    if (isSettled()) return;
  }
  assert.equal([left.network.open, right.network.open], [1, 1], "both sides have exactly one link");
};

const verifies: Record<string, () => Promise<null>> = {
  "with a fast verify": async () => null,
  "with a slow verify": async () => {
    await turns(1 + Math.floor(Math.random() * 10));
    return null;
  },
};

for (const [which, verify] of Object.entries(verifies)) {
  test(`two processes ${which} that connect to each other at the same time keep one link, and each message arrives once`, async () => {
    const wrong: string[] = [];
    for (let round = 0; round < ROUNDS; round++) {
      await withSystems(async (start) => {
        const both = await startPair(start, verify);
        const later = round % 5;
        const toRight = both.left.system.ref(`${both.right.url}/actor`, protocol);
        const toLeft = both.right.system.ref(`${both.left.url}/actor`, protocol);
        const sent: { readonly left: number[]; readonly right: number[] } = { left: [], right: [] };
        for (let i = 0; i < MESSAGES; i++) {
          if (toRight.tell(echo(i))) sent.right.push(i);
          if (i >= later && toLeft.tell(echo(i))) sent.left.push(i);
          await turns(1);
        }
        await haveOneLink(both);
        await Promise.all([toRight.ask(echo(MESSAGES), ASK), toLeft.ask(echo(MESSAGES), ASK)]);
        for (const [name, values, actor] of [
          ["right", sent.right, both.atRight],
          ["left", sent.left, both.atLeft],
        ] as const) {
          const received = receivedValues(actor).filter((value) => value !== MESSAGES);
          const missing = values.filter((value) => !received.includes(value));
          if (missing.length > 0) wrong.push(`round ${round}: ${missing} did not arrive at ${name}`);
          if (new Set(received).size < received.length)
            wrong.push(`round ${round}: duplicates at ${name}: ${received}`);
        }
      });
    }
    assert.equal(wrong.slice(0, 3), [], `${wrong.length} rounds with lost or duplicate messages`);
  });
}

test("two processes that connect to each other at the same time respond to every request", async () => {
  const failed: string[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    await withSystems(async (start) => {
      const both = await startPair(start);
      const toRight = both.left.system.ref(`${both.right.url}/actor`, protocol);
      const toLeft = both.right.system.ref(`${both.left.url}/actor`, protocol);
      const asked: Promise<unknown>[] = [];
      for (let i = 0; i < MESSAGES; i++) {
        for (const ref of i >= round % 5 ? [toRight, toLeft] : [toRight]) {
          asked.push(ref.ask(echo(i), ASK).catch((error) => failed.push(`round ${round}, request ${i}: ${error}`)));
        }
        await turns(1);
      }
      await Promise.all(asked);
      await haveOneLink(both);
    });
  }
  assert.equal(failed.slice(0, 3), [], `${failed.length} requests failed`);
});

test("two processes that keep a link to each other have one link, and both report it", async () => {
  for (let round = 0; round < ROUNDS; round++) {
    await withSystems(async (start) => {
      const both = await startPair(start);
      both.atLeft.context.keepLink(both.right.url);
      await turns(round % 4);
      both.atRight.context.keepLink(both.left.url);
      await Promise.all([both.atLeft.received.when("up", isUp), both.atRight.received.when("up", isUp)]);
      await haveOneLink(both);
      for (const actor of [both.atLeft, both.atRight]) {
        const reports = receivedLinks(actor);
        // Openings and losses alternate, and the last event is an opening.
        assert.equal(
          reports,
          reports.map((_, i) => i % 2 === 0),
        );
        assert.is(reports.at(-1), true);
      }
    });
  }
});

test("a process whose own attempt to connect gets no response accepts the connection of the other side", () =>
  withSystems(async (start) => {
    const silent = await serve();
    // A process that rejects a connection has the smaller id.
    const random = { ...standardRandom, id: () => "0" };
    const { connect, listen } = new CountingNetwork();
    const network: Network = { listen, connect: (_url, options, handlers) => connect(silent.url, options, handlers) };
    const stuck = await start("stuck", { announcesUrl: true, environment: { random, network } });
    const other = await start("other", { announcesUrl: true });
    const actor = testActor(stuck.system);
    actor.context.keepLink(other.url);
    await silent.accepted.when("the connection");
    assert.is(await other.system.ref(`${stuck.url}/actor`, protocol).ask(echo(1), ASK), 1);
    assert.is(silent.accepted.all.length, 1, "the link opens before the first attempt times out");
    assert.equal(receivedLinks(actor), [true]);
    await silent.listener.close();
  }));

// Which responses are accepted

/** A server that completes the handshake; the test decides what it sends after that. */
async function rawServer(
  name: string,
): Promise<{ server: TestServer; url: string; end(): Promise<End>; asked(): Promise<number> }> {
  const server = await serve({ maxMessageBytes: 100_000 });
  const opened = (async () => {
    const end = await server.accepted.when("the connection");
    await end.events.when("the hello", ({ type }) => type === "message");
    end.socket.send(helloMessage(helloOf(name)));
    await end.events.until("the proof", () => end.events.all.length === 2);
    end.socket.send(frame(LinkKind.accepted));
    return end;
  })();
  return {
    server,
    url: server.url,
    end: () => opened,
    asked: async () => {
      const end = await opened;
      const requests = () => framesAt(end).flatMap((frames) => frames.filter(({ kind }) => kind === Kind.ask));
      await end.events.until("a request", () => requests().length > 0);
      return requests()[0]?.correlation ?? 0;
    },
  };
}

test("a response from a process that did not get the request is ignored", () =>
  withSystems(async (start) => {
    const { system } = await start("caller");
    const [asked, other] = [await rawServer("asked"), await rawServer("other")];
    const response = system.ref(`${asked.url}/actor`, protocol).ask(echo(1), ASK);
    system.ref(`${other.url}/actor`, protocol).tell(echo(2));
    const correlation = await asked.asked();
    const actor = testActor(system);
    const wrong = await other.end();
    const body = encode(protocol.response, 666);
    // The message after the wrong responses shows that they have arrived.
    const message = Uint8Array.of(5, ...new TextEncoder().encode("actor"), 0, ...encode(protocol.message, echo(3)));
    for (const one of [
      { kind: Kind.response, correlation, body },
      { kind: Kind.error, correlation, body },
      { kind: Kind.tell, body: message },
    ] satisfies FrameFields[]) {
      wrong.socket.send(frameOf(one));
    }
    await actor.received.first(1);
    const right = await asked.end();
    right.socket.send(frameOf({ kind: Kind.response, correlation, body: encode(protocol.response, 1) }));
    assert.is(await response, 1);
    await system.close();
    await Promise.all([asked.server.listener.close(), other.server.listener.close()]);
  }));

test("a response to a request that timed out is ignored", () =>
  withSystems(async (start) => {
    const { system } = await start("caller");
    const asked = await rawServer("asked");
    const ref = system.ref(`${asked.url}/actor`, protocol);
    const first = codeOf(ref.ask(echo(1), { timeoutMs: 50 }));
    const correlation = await asked.asked();
    assert.is(await first, "TIMEOUT");
    const second = ref.ask(echo(2), ASK);
    const end = await asked.end();
    const respond = (value: number, to: number) =>
      end.socket.send(frameOf({ kind: Kind.response, correlation: to, body: encode(protocol.response, value) }));
    respond(666, correlation);
    respond(2, correlation + 1);
    assert.is(await second, 2);
    await system.close();
    await asked.server.listener.close();
  }));

test.after(closeServers);
test.run();
