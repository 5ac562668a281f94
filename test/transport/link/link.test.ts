// @heavy

import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import * as assert from "uvu/assert";
import { joinBytes } from "../../../src/base/codec/bytes.ts";
import type { Network } from "../../../src/base/environment.ts";
import { network } from "../../../src/os/network/network.ts";
import {
  type Frame,
  HEADER_BYTES,
  LinkKind,
  MAX_FRAMES,
  parseFrames,
  TrafficClass,
} from "../../../src/transport/link/frame.ts";
import {
  CloseCode,
  decodeHello,
  encodeHello,
  Link,
  MAX_HANDSHAKE_MESSAGE_BYTES,
} from "../../../src/transport/link/index.ts";
import {
  closed,
  closeServers,
  Events,
  ManualClock,
  ManualNetwork,
  RawSocket,
  serve,
  turns,
  typesOf,
  uncaught,
} from "../../support/network.ts";
import {
  bodies,
  closing,
  frame,
  frameOf,
  framesAfterHandshake,
  framesAt,
  helloMessage,
  helloOf,
  LIMITS,
  type LinkEnd,
  linkEnd,
  linkServer,
  opened,
  shakeHands,
  typesAt,
  withLink,
  withRawPeer,
} from "../../support/peers.ts";
import { suite } from "../../support/suite.ts";

const test = suite("link: link");

/** A kind of the layer above. */
const MESSAGE = 16;
const BIG = { limits: { maxMessageBytes: 2_000_000, maxSendBufferBytes: 20_000_000 } };

/** The link was closed from this side, with this code and reason. */
async function isClosedWith(end: LinkEnd, code: number, reason: RegExp): Promise<void> {
  const how = await closing(end);
  assert.is(how.code, code);
  assert.match(how.reason, reason);
  assert.is(how.byUs, true);
}

/** Dials over a network in the test's hands, and receives the handshake messages of `right`. */
function dialByHand(left: LinkEnd): { readonly hand: ManualNetwork; readonly link: Link } {
  const hand = new ManualNetwork();
  const link = Link.dial(left.owner, hand, "ws://somewhere:1");
  hand.last.handlers.onOpen();
  hand.last.handlers.onMessage(helloMessage(helloOf("right")));
  return { hand, link };
}

async function openByHand(left: LinkEnd): Promise<{ readonly hand: ManualNetwork; readonly link: Link }> {
  const { hand, link } = dialByHand(left);
  await turns(1);
  hand.last.handlers.onMessage(frame(LinkKind.accepted));
  assert.is(link.isOpen, true);
  return { hand, link };
}

// The handshake

test("both sides learn the hello of the other one, and which side has dialed", async () => {
  const [left, right] = [linkEnd("left", { hello: { url: "ws://left:1" } }), linkEnd("right")];
  await withLink(left, right, async () => {
    const [dialed, accepted] = await Promise.all([opened(left), opened(right)]);
    assert.equal(dialed.remote, right.owner.hello);
    assert.equal(accepted.remote, left.owner.hello);
    assert.equal([dialed.isDialer, accepted.isDialer], [true, false]);
    assert.equal([dialed.isOpen, accepted.isOpen], [true, true]);
  });
});

test("a link sends nothing before its handshake has finished", async () => {
  const [left, right] = [linkEnd("left"), linkEnd("right")];
  await withLink(left, right, async (link) => {
    assert.is(link.isOpen, false);
    assert.is(link.remote, null);
    assert.is(link.send(frame(MESSAGE, 1)), false);
    await opened(left);
    await turns();
    assert.equal(bodies(right), []);
  });
});

test("a link opens if the cluster versions overlap, and each side learns the features of the other", async () => {
  const left = linkEnd("left", { hello: { versions: { lowest: 1, highest: 4 }, features: ["zip", "new"] } });
  const right = linkEnd("right", { hello: { versions: { lowest: 2, highest: 3 }, features: ["old", "zip"] } });
  await withLink(left, right, async () => {
    assert.equal((await opened(left)).remote?.features, ["old", "zip"]);
    assert.equal((await opened(right)).remote?.features, ["zip", "new"]);
  });
});

const rejections = [
  {
    name: "a process without a common cluster version",
    left: { hello: { versions: { lowest: 8, highest: 9 } } },
    right: { hello: { versions: { lowest: 1, highest: 1 } } },
    code: CloseCode.wrongProtocol,
    reason: /^right speaks cluster version 1, left cluster versions 8 to 9: update the older one$/,
  },
  {
    name: "a process of another cluster",
    left: { hello: { cluster: "theirs" } },
    code: CloseCode.wrongCluster,
    reason: /^right belongs to cluster test, left to theirs: correct the URL or `cluster`$/,
  },
  {
    name: "a process that verify rejects",
    left: {},
    right: { verify: () => Promise.resolve({ code: CloseCode.wrongIdentity, reason: "you are not left" }) },
    code: CloseCode.wrongIdentity,
    reason: /^you are not left$/,
  },
  {
    name: "a process for which verify fails",
    left: {},
    right: { verify: () => Promise.reject(new Error("no disk")) },
    code: CloseCode.internalError,
    reason: /^no disk$/,
  },
];

for (const { name, left, right, code, reason } of rejections) {
  test(`${name} is rejected, and both sides get the reason`, async () => {
    const ends = [linkEnd("left", left), linkEnd("right", right)] as const;
    await withLink(...ends, async () => {
      const [atLeft, atRight] = await Promise.all([closing(ends[0]), closing(ends[1])]);
      assert.equal([atLeft.code, atRight.code], [code, code]);
      assert.equal([atLeft.byUs, atRight.byUs], [false, true]);
      assert.match(atLeft.reason, reason);
      assert.is(atLeft.reason, atRight.reason);
      for (const end of ends) assert.equal(typesAt(end), ["close"]);
    });
  });
}

test("the dialer can reject the acceptor, before the link opens on either side", async () => {
  const rejection = { code: CloseCode.wrongIdentity, reason: "not the right one" };
  const [left, right] = [linkEnd("left", { verify: () => Promise.resolve(rejection) }), linkEnd("right")];
  await withLink(left, right, async () => {
    assert.equal(await closing(left), { ...rejection, byUs: true });
    assert.equal(await closing(right), { ...rejection, byUs: false });
    for (const end of [left, right]) assert.equal(typesAt(end), ["close"]);
  });
});

test("verify gets the hello of the other side", async () => {
  const names: string[] = [];
  const verify = async ({ name }: { name: string }) => {
    names.push(name);
    return null;
  };
  const [left, right] = [linkEnd("left", { verify }), linkEnd("right", { verify })];
  await withLink(left, right, async () => {
    await Promise.all([opened(left), opened(right)]);
    assert.equal(names, ["right", "left"], "the dialer verifies first");
  });
});

test("a verify that throws instead of rejecting closes the link and does not end the process", async () => {
  const left = linkEnd("left", {
    verify: () => {
      throw new Error("no disk");
    },
  });
  assert.not.throws(() => dialByHand(left));
  await isClosedWith(left, CloseCode.internalError, /no disk/);
});

for (const [step, messages] of Object.entries({
  nothing: [],
  "only its hello": [helloMessage(helloOf("left"))],
})) {
  test(`a dialer that sends ${step} is closed with 4005 when the handshake has lasted too long`, async () => {
    const clock = new ManualClock();
    const right = linkEnd("right", { clock });
    await withRawPeer(right, async (peer) => {
      for (const message of messages) peer.socket.send(message);
      if (messages.length > 0) await peer.events.until("the other hello", () => framesAt(peer).length === 1);
      clock.advance(LIMITS.handshakeTimeoutMs - 1);
      await turns();
      assert.not(typesOf(peer).includes("close"));
      clock.advance(1);
      assert.is((await closed(peer)).code, CloseCode.handshakeTimeout);
      await isClosedWith(right, CloseCode.handshakeTimeout, /did not finish in time/);
      assert.is(clock.timers, 0);
    });
  });
}

test("a server that sends nothing is closed with 4005 when the handshake has lasted too long", async () => {
  const server = await serve();
  const left = linkEnd("left", { limits: { handshakeTimeoutMs: 30 } });
  Link.dial(left.owner, network, server.url);
  await isClosedWith(left, CloseCode.handshakeTimeout, /did not finish in time/);
  await server.listener.close();
});

test.skipIf("Bun" in globalThis ? "Bun does not report that a host has accepted a connection" : null)(
  "a host that has accepted the connection has the time of a handshake for TLS and the upgrade",
  async () => {
    const silent = createServer((socket) => socket.on("error", () => {}).resume()).listen(0, "127.0.0.1");
    await once(silent, "listening");
    const left = linkEnd("left", { limits: { connectTimeoutMs: 600_000, handshakeTimeoutMs: 30 } });
    Link.dial(left.owner, network, `ws://127.0.0.1:${(silent.address() as AddressInfo).port}`);
    await isClosedWith(left, CloseCode.handshakeTimeout, /did not finish in time/);
    silent.close();
  },
);

test("the timeout of the handshake includes the time that verify takes", async () => {
  const right = linkEnd("right", { limits: { handshakeTimeoutMs: 30 }, verify: () => new Promise(() => {}) });
  await withRawPeer(right, async (peer) => {
    peer.socket.send(helloMessage(helloOf("left")));
    peer.socket.send(frame(LinkKind.proof));
    await isClosedWith(right, CloseCode.handshakeTimeout, /did not finish in time/);
  });
});

test("a port on which no process listens closes the link with 1006", async () => {
  const server = await serve();
  await server.listener.close();
  const left = linkEnd("left");
  Link.dial(left.owner, network, server.url);
  const how = await closing(left);
  assert.equal([how.code, how.byUs], [CloseCode.abnormal, false]);
});

test("the fields of a hello that only a later version knows are skipped", () => {
  const hello = helloOf("left", { clusterId: "c1", watermark: [3, 2, 9], url: "ws://left:1", features: ["a", "b"] });
  assert.equal(decodeHello(Uint8Array.from([200, 3, 0, 1, 2, 3, ...encodeHello(hello), 201, 0, 0])), hello);
});

test("a hello with an empty or an overlong name is not valid", () => {
  assert.is(decodeHello(encodeHello(helloOf("left", { name: "" }))), null);
  assert.is(decodeHello(encodeHello(helloOf("left", { name: "n".repeat(256) }))), null);
});

// Peers that break the protocol

const tooLong = new Uint8Array(MAX_HANDSHAKE_MESSAGE_BYTES);
const invalidHellos: Record<string, { readonly message: Uint8Array; readonly code?: number; readonly reason: RegExp }> =
  {
    "random bytes": { message: Uint8Array.from([1, 2, 3]), reason: /ends within a header/ },
    "an empty message": { message: new Uint8Array(0), reason: /empty/ },
    "a ping": { message: frame(LinkKind.ping), reason: /"hello" was expected/ },
    "a message of the layer above": { message: frame(MESSAGE, 1), reason: /"hello" was expected/ },
    "a proof": { message: frame(LinkKind.proof), reason: /"hello" was expected/ },
    "a hello that can't be decoded": { message: frame(LinkKind.hello, 0xc1), reason: /not valid/ },
    "a hello without fields": { message: frame(LinkKind.hello), reason: /not valid/ },
    "a hello and another frame": {
      message: joinBytes([helloMessage(helloOf("left")), frame(MESSAGE, 1)]),
      reason: /"hello" was expected/,
    },
    "a hello of more than 16 KiB": {
      message: frameOf({ kind: LinkKind.hello, body: tooLong }),
      reason: /not 16394 bytes/,
    },
    "a message above the limit": {
      message: new Uint8Array(LIMITS.maxMessageBytes + 1),
      code: CloseCode.tooBig,
      reason: /./,
    },
  };

for (const [name, { message, code = CloseCode.protocolError, reason }] of Object.entries(invalidHellos)) {
  test(`${name} in place of a hello closes the link with ${code}`, async () => {
    const right = linkEnd("right");
    await withRawPeer(right, async (peer) => {
      peer.socket.send(message);
      assert.is((await closed(peer)).code, code);
      const how = await closing(right);
      assert.is(how.code, code);
      assert.match(how.reason, reason);
      assert.equal(typesAt(right), ["close"]);
    });
  });
}

const invalidProofs: Record<string, Uint8Array> = {
  "a message of the layer above": frame(MESSAGE, 1),
  "a second hello": helloMessage(helloOf("left")),
  "a proof and another frame": joinBytes([frame(LinkKind.proof), frame(MESSAGE, 1)]),
  "a proof of more than 16 KiB": frameOf({ kind: LinkKind.proof, body: tooLong }),
};

for (const [name, message] of Object.entries(invalidProofs)) {
  test(`${name} in place of the proof closes the link with 1002, and the dialer is not verified`, async () => {
    let isVerified = false;
    const right = linkEnd("right", {
      verify: async () => {
        isVerified = true;
        return null;
      },
    });
    await withRawPeer(right, async (peer) => {
      peer.socket.send(helloMessage(helloOf("left")));
      peer.socket.send(message);
      assert.is((await closed(peer)).code, CloseCode.protocolError);
      await isClosedWith(right, CloseCode.protocolError, /"proof" was expected/);
      assert.equal([typesAt(right), isVerified], [["close"], false]);
    });
  });
}

test("a dialer that sends a message before it is accepted is closed with 1002", async () => {
  const right = linkEnd("right", { verify: () => new Promise(() => {}) });
  await withRawPeer(right, async (peer) => {
    for (const message of [helloMessage(helloOf("left")), frame(LinkKind.proof), frame(MESSAGE, 1)]) {
      peer.socket.send(message);
    }
    assert.is((await closed(peer)).code, CloseCode.protocolError);
    await isClosedWith(right, CloseCode.protocolError, /before this side had responded/);
  });
});

test("an acceptor that sends a message before it gets the proof is closed with 1002", async () => {
  const left = linkEnd("left", { verify: () => new Promise(() => {}) });
  const { hand } = dialByHand(left);
  hand.last.handlers.onMessage(frame(MESSAGE, 1));
  await isClosedWith(left, CloseCode.protocolError, /before this side had responded/);
});

const invalidFrames: Record<string, { readonly message: Uint8Array; readonly reason: RegExp }> = {
  "random bytes": { message: Uint8Array.from([1, 2, 3]), reason: /ends within a header/ },
  "a message of 100,000 empty frames": {
    message: joinBytes(new Array(100_000).fill(frame(MESSAGE))),
    reason: /more than 4096 frames/,
  },
  "a second hello": { message: helloMessage(helloOf("left")), reason: /kind 1 is not expected/ },
  "an unknown kind of the link's own": { message: frame(15), reason: /kind 15 is not expected/ },
};

for (const [name, { message, reason }] of Object.entries(invalidFrames)) {
  test(`${name} after the handshake closes the link with 1002`, async () => {
    const right = linkEnd("right", BIG);
    await withRawPeer(right, async (peer) => {
      await shakeHands(peer, helloOf("left"));
      peer.socket.send(message);
      assert.is((await closed(peer)).code, CloseCode.protocolError);
      await isClosedWith(right, CloseCode.protocolError, reason);
    });
  });
}

test("a message above the limit closes an open link with 1009", async () => {
  const right = linkEnd("right");
  await withRawPeer(right, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    peer.socket.send(frameOf({ kind: MESSAGE, body: new Uint8Array(LIMITS.maxMessageBytes) }));
    assert.is((await closed(peer)).code, CloseCode.tooBig);
    assert.is((await closing(right)).code, CloseCode.tooBig);
  });
});

test("a text message closes the link with 1003", async () => {
  const right = linkEnd("right");
  const server = await linkServer(right);
  const raw = await RawSocket.upgrade(server.listener.port);
  raw.send(1, new TextEncoder().encode("hello"));
  await isClosedWith(right, CloseCode.unsupportedData, /text/);
  raw.destroy();
  await server.listener.close();
});

test("messages after one that broke the protocol are not delivered", async () => {
  const right = linkEnd("right");
  await withRawPeer(right, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    for (const message of [frame(MESSAGE, 1), Uint8Array.from([1, 2, 3]), frame(MESSAGE, 2)]) peer.socket.send(message);
    await closed(peer);
    await closing(right);
    assert.equal(bodies(right), [1]);
  });
});

test("an owner that throws while it handles an event loses that link only", async () => {
  const fail = (): never => {
    throw new Error("a bug");
  };
  for (const failing of ["onOpen", "onFrames"] as const) {
    const right = linkEnd("right");
    const errors = await uncaught(() =>
      withRawPeer({ ...right, owner: { ...right.owner, [failing]: fail } }, async (peer) => {
        await shakeHands(peer, helloOf("left"));
        peer.socket.send(frame(MESSAGE, 1));
        await isClosedWith(right, CloseCode.internalError, /^a bug$/);
      }),
    );
    assert.equal(errors, [], failing);
  }
});

// Frames

test("messages that the acceptor sends while it opens the link are delivered", async () => {
  const left = linkEnd("left");
  const right = linkEnd("right", { onOpen: (link) => void link.send(frame(MESSAGE, 7)) });
  await withLink(left, right, async () => {
    (await opened(right)).send(frame(MESSAGE, 8));
    await left.events.first(3);
    assert.equal(bodies(left), [7, 8]);
  });
});

test("frames of one turn are sent as one WebSocket message, in order; those of the next turn as another", async () => {
  const right = linkEnd("right");
  await withRawPeer(right, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    const link = await opened(right);
    for (let i = 1; i <= 5; i++) link.send(frame(MESSAGE, i));
    await turns(1);
    link.send(frame(MESSAGE, 6));
    await peer.events.until("two messages", () => framesAfterHandshake(peer).length === 2);
    const bodiesByMessage = framesAfterHandshake(peer).map((frames) => frames.map(({ body }) => body[0]));
    assert.equal(bodiesByMessage, [[1, 2, 3, 4, 5], [6]]);
  });
});

test("a frame that is sent alone is not copied", async () => {
  const { hand, link } = await openByHand(linkEnd("left"));
  const sent = frame(MESSAGE, 1);
  link.send(sent);
  await turns(1);
  assert.is(hand.last.sent.at(-1), sent);
});

test("frames of one message are delivered together", async () => {
  const sizes: number[] = [];
  const right = linkEnd("right");
  const counting = {
    ...right.owner,
    onFrames: (_link: Link, frames: readonly Frame[]) => void sizes.push(frames.length),
  };
  await withRawPeer({ ...right, owner: counting }, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    peer.socket.send(joinBytes([frame(MESSAGE, 1), frame(LinkKind.ping), frame(MESSAGE, 2)]));
    await peer.events.until("the pong", () => framesAfterHandshake(peer).length === 1);
    assert.equal(sizes, [2]);
  });
});

test("frames of a turn that do not fit into one message are sent as several", async () => {
  const [left, right] = [linkEnd("left"), linkEnd("right")];
  await withLink(left, right, async () => {
    const link = await opened(left);
    for (let i = 0; i < 10; i++) {
      assert.is(link.send(frameOf({ kind: MESSAGE, body: new Uint8Array(3_000).fill(i) })), true);
    }
    await right.events.until("ten frames", () => bodies(right).length === 10);
    assert.equal(bodies(right), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
  });
});

test("more frames than a message can hold are sent as several", async () => {
  const [left, right] = [linkEnd("left", BIG), linkEnd("right", BIG)];
  await withLink(left, right, async () => {
    const link = await opened(left);
    for (let i = 0; i <= MAX_FRAMES; i++) assert.is(link.send(frame(MESSAGE, i)), true);
    await right.events.until("all frames", () => bodies(right).length > MAX_FRAMES);
    assert.is(link.isOpen, true);
  });
});

test("a message of 4,000 pings gets one pong", async () => {
  const right = linkEnd("right", BIG);
  await withRawPeer(right, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    peer.socket.send(joinBytes(new Array(4_000).fill(frame(LinkKind.ping))));
    await peer.events.until("the pong", () => framesAfterHandshake(peer).length === 1);
    assert.is(framesAfterHandshake(peer)[0]?.length, 1);
  });
});

test("the largest frame arrives; a larger one is not sent, and the link stays open", async () => {
  const [left, right] = [linkEnd("left"), linkEnd("right")];
  await withLink(left, right, async () => {
    const link = await opened(left);
    const most = LIMITS.maxMessageBytes - HEADER_BYTES;
    assert.is(link.send(frameOf({ kind: MESSAGE, body: new Uint8Array(most + 1) })), false);
    assert.is(link.send(frameOf({ kind: MESSAGE, body: new Uint8Array(most) })), true);
    await right.events.until("the frame", () => bodies(right).length === 1);
    assert.is(link.isOpen, true);
  });
});

// Flow control

const bulkOf = (i: number, bytes = 1_000_000): Uint8Array =>
  frameOf({ kind: MESSAGE, body: new Uint8Array(bytes).fill(i), traffic: TrafficClass.bulk });

for (const [name, traffic] of Object.entries({ bulk: TrafficClass.bulk, call: TrafficClass.call })) {
  test(`a heartbeat overtakes ${name} data that the other side has not received`, async () => {
    const { hand, link } = await openByHand(linkEnd("left", BIG));
    for (let i = 0; i < 10; i++) link.send(frameOf({ kind: MESSAGE, body: new Uint8Array(1_000_000), traffic }));
    link.send(frameOf({ kind: MESSAGE + 1, traffic: TrafficClass.control }));
    await turns(1);
    const sent = hand.last.sent.flatMap(parseFrames);
    assert.is(sent.at(-1)?.kind, MESSAGE + 1, "the heartbeat was sent last");
    const bytesBefore = sent.reduce((sum, { body }) => sum + body.byteLength, 0);
    assert.ok(bytesBefore < 20_000, `${bytesBefore} bytes before it`);
    assert.ok(link.bufferedBytes > 10_000_000 - bytesBefore, "the rest waits in the link");
  });
}

test("bulk data continues as the other side acknowledges it, and arrives whole and in order", async () => {
  const [left, right] = [linkEnd("left", BIG), linkEnd("right", BIG)];
  const lengths: number[] = [];
  const onFrames = (_link: Link, frames: readonly Frame[]): void => {
    for (const { body } of frames)
      lengths.push(body.every((byte) => byte === body[0]) ? body.length : -1, body[0] ?? -1);
  };
  await withLink(left, { ...right, owner: { ...right.owner, onFrames } }, async () => {
    const link = await opened(left);
    for (let i = 0; i < 5; i++) assert.is(link.send(bulkOf(i)), true);
    const expected = [0, 1, 2, 3, 4].flatMap((i) => [1_000_000, i]);
    while (lengths.length < expected.length) await turns(1);
    assert.equal(lengths, expected);
    assert.is(link.bufferedBytes, 0);
  });
});

test("a bulk frame whose parts exceed the largest frame closes the link with 1002", async () => {
  const right = linkEnd("right");
  await withRawPeer(right, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    const part = frameOf({
      kind: MESSAGE,
      body: new Uint8Array(12_000),
      traffic: TrafficClass.bulk,
      hasMore: true,
      correlation: 13_000,
    });
    for (let i = 0; i < 2; i++) peer.socket.send(part);
    await isClosedWith(right, CloseCode.protocolError, /in parts is too large/);
  });
});

test("a frame in parts that is shorter than its first part says closes the link with 1002", async () => {
  const right = linkEnd("right");
  await withRawPeer(right, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    peer.socket.send(joinBytes([frameOf({ kind: MESSAGE, hasMore: true, correlation: 13_000 }), frame(MESSAGE)]));
    await isClosedWith(right, CloseCode.protocolError, /shorter than announced/);
  });
});

test("a link to a side that reads too slowly is closed with 4007", async () => {
  const right = linkEnd("right");
  const server = await linkServer(right);
  const raw = await RawSocket.upgrade(server.listener.port);
  raw.send(2, helloMessage(helloOf("left")));
  raw.send(2, frame(LinkKind.proof));
  const link = await opened(right);
  raw.pause();
  // How much the system buffers is up to the system.
  for (let turn = 0; link.isOpen && turn < 5_000; turn++) {
    for (let i = 0; i < 4; i++) link.send(frameOf({ kind: MESSAGE, body: new Uint8Array(9_000) }));
    await turns(1);
  }
  assert.is(link.isOpen, false);
  assert.is(link.send(frame(MESSAGE, 1)), false);
  await isClosedWith(right, CloseCode.sendBufferFull, /too slowly/);
  raw.destroy();
  await server.listener.close();
});

test("send returns false if it finds that the other side reads too slowly", async () => {
  const left = linkEnd("left");
  const { hand, link } = await openByHand(left);
  hand.bufferedBytes = LIMITS.maxSendBufferBytes - 1_000;
  assert.is(link.send(frame(MESSAGE)), true);
  assert.is(link.send(frameOf({ kind: MESSAGE, body: new Uint8Array(6_000) })), false);
  await isClosedWith(left, CloseCode.sendBufferFull, /too slowly/);
});

// Keep-alive

test("a ping is sent once after silence, and each received message starts the silence again", async () => {
  const clock = new ManualClock();
  const right = linkEnd("right", { clock });
  await withRawPeer(right, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    await opened(right);
    const kinds = () => framesAfterHandshake(peer).map((frames) => frames.map(({ kind }) => kind));
    clock.advance(LIMITS.pingAfterMs - 1);
    await turns();
    assert.equal(kinds(), [], "no ping yet");
    clock.advance(1);
    await peer.events.until("the ping", () => kinds().length === 1);
    assert.equal(kinds(), [[LinkKind.ping]]);
    clock.advance(LIMITS.silenceMaxMs - LIMITS.pingAfterMs - 1);
    await turns();
    assert.is(kinds().length, 1, "no second ping");
    peer.socket.send(joinBytes([frame(LinkKind.pong), frame(MESSAGE, 1)]));
    await right.events.until("the response", () => bodies(right).length === 1);
    clock.advance(LIMITS.silenceMaxMs - 1);
    await peer.events.until("the second ping", () => kinds().length === 2);
    assert.is((await opened(right)).isOpen, true);
  });
});

test("a ping gets a pong, and not delivered to the owner", async () => {
  const right = linkEnd("right");
  await withRawPeer(right, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    peer.socket.send(frame(LinkKind.ping));
    await peer.events.until("the pong", () => framesAfterHandshake(peer).length === 1);
    assert.is(framesAfterHandshake(peer)[0]?.[0]?.kind, LinkKind.pong);
    assert.equal(typesAt(right), ["open"]);
  });
});

test("a silent peer is closed with 4006 after exactly the longest silence", async () => {
  const clock = new ManualClock();
  const right = linkEnd("right", { clock });
  await withRawPeer(right, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    const link = await opened(right);
    clock.advance(LIMITS.silenceMaxMs - 1);
    assert.is(link.isOpen, true);
    clock.advance(1);
    assert.is(link.isOpen, false);
    await isClosedWith(right, CloseCode.silent, /nothing was received for 8000 ms/);
    assert.is((await closed(peer)).code, CloseCode.abnormal);
    assert.is(clock.timers, 0);
  });
});

test("a ping follows every silence, and a peer that responds keeps its link", async () => {
  const clock = new ManualClock();
  const [left, right] = [linkEnd("left", { clock }), linkEnd("right")];
  const server = await linkServer(right);
  const received = new Events<"message">();
  const recording: Network["connect"] = (url, options, handlers) => {
    const onMessage = (message: Uint8Array): void => {
      handlers.onMessage(message);
      received.add("message");
    };
    return network.connect(url, options, { ...handlers, onMessage });
  };
  const link = Link.dial(left.owner, { ...network, connect: recording }, server.url);
  await opened(left);
  for (let round = 1; round <= 10; round++) {
    clock.advance(LIMITS.pingAfterMs);
    await received.first(2 + round); // Two messages of the handshake, and a pong in each round.
  }
  assert.is(link.isOpen, true);
  await server.listener.close();
  await closing(left);
});

// Closing

test("close sends everything that waits, then code and reason", async () => {
  const [left, right] = [linkEnd("left", BIG), linkEnd("right", BIG)];
  await withLink(left, right, async () => {
    const link = await opened(left);
    await opened(right);
    for (let i = 1; i <= 3; i++) link.send(bulkOf(i, 300_000));
    link.close(CloseCode.goingAway, "the end");
    assert.is(link.isOpen, false);
    assert.is(link.send(frame(MESSAGE, 4)), false);
    assert.equal(await closing(right), { code: CloseCode.goingAway, reason: "the end", byUs: false });
    assert.equal(bodies(right), [1, 2, 3]);
    assert.equal(await closing(left), { code: CloseCode.goingAway, reason: "the end", byUs: true });
  });
});

test("a closed link sends nothing, and only the first close has an effect", async () => {
  const [left, right] = [linkEnd("left"), linkEnd("right")];
  await withLink(left, right, async () => {
    const link = await opened(left);
    link.close(CloseCode.normal, "first");
    link.close(CloseCode.internalError, "second");
    await Promise.all([closing(left), closing(right)]);
    assert.is(link.send(frame(MESSAGE, 1)), false);
    link.close(CloseCode.normal, "third");
    await turns();
    assert.is(typesAt(left).filter((type) => type === "close").length, 1);
    assert.is((await closing(left)).reason, "first");
  });
});

test("a link can be closed while it is connecting", async () => {
  const [left, right] = [linkEnd("left"), linkEnd("right")];
  await withLink(left, right, async (link) => {
    link.close(CloseCode.normal, "not needed");
    assert.equal(await closing(left), { code: CloseCode.normal, reason: "not needed", byUs: true });
    await turns(20);
    assert.equal(typesAt(left), ["close"]);
  });
});

test("a connection that breaks closes the link with 1006", async () => {
  const right = linkEnd("right");
  await withRawPeer(right, async (peer) => {
    await shakeHands(peer, helloOf("left"));
    peer.socket.terminate();
    const how = await closing(right);
    assert.equal([how.code, how.byUs], [CloseCode.abnormal, false]);
  });
});

test.after(closeServers);
test.run();
