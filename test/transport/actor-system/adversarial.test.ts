/** A peer that breaks the protocol loses its link. It has no effect on the process and on other links. */

// @heavy

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { ByteWriter, joinBytes } from "../../../src/base/codec/bytes.ts";
import { network } from "../../../src/os/network/network.ts";
import { writeEnvelope } from "../../../src/transport/actor-system/protocol.ts";
import { LinkKind } from "../../../src/transport/link/frame.ts";
import { CloseCode } from "../../../src/transport/link/index.ts";
import { closed, connect, type End, turns, uncaught } from "../../support/network.ts";
import { type FrameFields, frameOf, helloMessage, helloOf, shakeHands } from "../../support/peers.ts";
import { suite } from "../../support/suite.ts";
import {
  ASK,
  echo,
  encode,
  Kind,
  protocol,
  receivedValues,
  type Start,
  type TestSystem,
  testActor,
  withSystems,
} from "../../support/systems.ts";

const test = suite("actor system: adversarial");

/** Connects a peer and completes its handshake. */
async function connectPeer(home: TestSystem): Promise<End> {
  const end = connect(network, home.url, 1_000_000);
  await end.events.when("the opening", ({ type }) => type === "open");
  await shakeHands(end, helloOf("peer"));
  return end;
}

/** Checks that the system still serves other processes. */
async function checkServes(start: Start, home: TestSystem): Promise<void> {
  const caller = await start("caller");
  assert.is(await caller.system.ref(`${home.url}/actor`, protocol).ask(echo(1), ASK), 1);
}

const body = fc.uint8Array({ maxLength: 100 });

/** The body of a message from `from` to an actor. */
function messageBody(to: string, from: string, content: Uint8Array): Uint8Array {
  const writer = new ByteWriter();
  writeEnvelope(writer, { to, from });
  return writer.raw(content).finish();
}

const anyMessageBody = fc
  .tuple(fc.constantFrom("actor", "unknown", ""), fc.string({ maxLength: 5 }), body)
  .map((parts) => messageBody(...parts));
const frame = (kind: fc.Arbitrary<number>, of: fc.Arbitrary<Uint8Array>): fc.Arbitrary<Uint8Array> =>
  fc.record({ kind, correlation: fc.nat(0xffff_ffff), body: of }).map(frameOf);
const anyMessage = fc.oneof(
  { weight: 2, arbitrary: body },
  { weight: 2, arbitrary: frame(fc.nat(255), body) },
  {
    weight: 3,
    arbitrary: fc
      .array(frame(fc.constantFrom(...Object.values(Kind)), fc.oneof(anyMessageBody, body)), {
        minLength: 1,
        maxLength: 5,
      })
      .map(joinBytes),
  },
);

test("500 random messages after a valid handshake have no effect on other links", async () => {
  const seed = Math.floor(Math.random() * 2 ** 31);
  const errors = await uncaught(() =>
    withSystems(async (start) => {
      const home = await start("home");
      testActor(home.system);
      let end = await connectPeer(home);
      for (const bytes of await fc.sample(anyMessage, { numRuns: 500, seed })) {
        if (end.events.all.some(({ type }) => type === "close")) end = await connectPeer(home);
        end.socket.send(bytes);
        await turns(1);
      }
      end.socket.terminate();
      await checkServes(start, home);
    }),
  );
  assert.equal(errors, [], `seed ${seed}`);
});

test("a hello of random bytes has no effect on other links", async () => {
  const seed = Math.floor(Math.random() * 2 ** 31);
  const errors = await uncaught(() =>
    withSystems(async (start) => {
      const home = await start("home");
      testActor(home.system);
      for (const bytes of await fc.sample(body, { numRuns: 50, seed })) {
        const end = connect(network, home.url);
        await end.events.when("the opening", ({ type }) => type === "open");
        end.socket.send(frameOf({ kind: LinkKind.hello, body: bytes }));
        assert.is((await closed(end)).code, CloseCode.protocolError);
      }
      await checkServes(start, home);
    }),
  );
  assert.equal(errors, [], `seed ${seed}`);
});

for (const url of ["nonsense", "http://127.0.0.1:1", ""]) {
  test(`a hello with the URL "${url}" has no effect on other links`, async () => {
    const errors = await uncaught(() =>
      withSystems(async (start) => {
        const home = await start("home");
        testActor(home.system);
        const end = connect(network, home.url);
        await end.events.when("the opening", ({ type }) => type === "open");
        end.socket.send(helloMessage(helloOf("peer", { url })));
        await turns(20);
        await checkServes(start, home);
      }),
    );
    assert.equal(errors, []);
  });
}

const invalidFrames: Record<string, FrameFields> = {
  "a frame of an unknown kind": { kind: 99 },
  "a message without an envelope": { kind: Kind.tell },
  "a message that ends within its envelope": { kind: Kind.ask, correlation: 1, body: Uint8Array.of(0, 200, 65) },
  "a name that is not UTF-8": { kind: Kind.tell, body: Uint8Array.of(0, 1, 0xff, 0) },
};

for (const [name, invalid] of Object.entries(invalidFrames)) {
  test(`${name} closes the link with 1002, and is reported`, () =>
    withSystems(async (start) => {
      const home = await start("home");
      testActor(home.system);
      const end = await connectPeer(home);
      end.socket.send(frameOf(invalid));
      assert.is((await closed(end)).code, CloseCode.protocolError);
      const event = await home.events.when("the event", ({ type }) => type === "protocol-error");
      assert.is(event.type === "protocol-error" && event.peer, "peer at 127.0.0.1");
      await checkServes(start, home);
    }));
}

for (const kind of [99, Kind.tell]) {
  test(`frames after an invalid one of kind ${kind} are not delivered, even in the same message`, () =>
    withSystems((start) => checkDeliveredBefore(start, frameOf({ kind }))));
}

async function checkDeliveredBefore(start: Start, invalid: Uint8Array): Promise<void> {
  const home = await start("home");
  const actor = testActor(home.system);
  const end = await connectPeer(home);
  const tell = (value: number): Uint8Array =>
    frameOf({ kind: Kind.tell, body: messageBody("actor", "", encode(protocol.message, echo(value))) });
  end.socket.send(joinBytes([tell(1), invalid, tell(2)]));
  end.socket.send(tell(3));
  await closed(end);
  await turns();
  assert.equal(receivedValues(actor), [1]);
}

test("an onEvent that throws because of a peer ends neither the process nor other links", async () => {
  const fail = (): never => {
    throw new Error("the disk of the log is full");
  };
  const errors = await uncaught(() =>
    withSystems(async (start) => {
      const home = await start("home", { onEvent: fail });
      testActor(home.system);
      const end = await connectPeer(home);
      end.socket.send(frameOf({ kind: 99 }));
      assert.is((await closed(end)).code, CloseCode.protocolError);
      await checkServes(start, home);
    }),
  );
  assert.equal(errors, []);
});

test("a peer that states the URL of another process and disconnects replaces its link only briefly", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home", { announcesUrl: true }), await start("caller", { announcesUrl: true })];
    testActor(home.system);
    const watching = testActor(home.system, "watching");
    watching.context.keepLink(caller.url);
    await watching.received.when("up", (event) => event.type === "link" && event.up);
    const end = connect(network, home.url);
    await end.events.when("the opening", ({ type }) => type === "open");
    await shakeHands(end, helloOf("peer", { url: caller.url }));
    end.socket.terminate();
    const upsOf = (name: string): number =>
      watching.received.all.filter((event) => event.type === "link" && event.up && event.peer.hello.name === name)
        .length;
    await watching.received.until("the link to the caller", () => upsOf("peer") === 1 && upsOf("caller") === 2);
    testActor(caller.system);
    assert.is(await home.system.ref(`${caller.url}/actor`, protocol).ask(echo(1), ASK), 1);
    assert.is(await caller.system.ref(`${home.url}/actor`, protocol).ask(echo(2), ASK), 2);
  }));

test.run();
