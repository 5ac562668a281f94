/** Programs that attack the relay of a gateway, or the node and the database behind it. */

// @heavy
// @own-process: it changes Object.prototype.

import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import * as assert from "uvu/assert";
import type { MessageTable } from "../../src/backends/postgres/messages.ts";
import { TableNetwork } from "../../src/backends/postgres/table-network.ts";
import { onAbort } from "../../src/base/async/abort.ts";
import { standardClock } from "../../src/base/async/clock.ts";
import type { Network, Socket } from "../../src/base/environment.ts";
import { Participant } from "../../src/join/takeover/participant.ts";
import type { NodeLock } from "../../src/join/takeover/takeover.ts";
import { addressOf, network as realNetwork } from "../../src/os/network/network.ts";
import { acceptOn } from "../../src/os/network/shared-server.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { createSecurity } from "../../src/security/create-security.ts";
import { deriveSecret, parseSecret } from "../../src/security/secret.ts";
import { REVOKED } from "../../src/security/security.ts";
import { ActorSystem, routeTo } from "../../src/transport/actor-system/index.ts";
import { CloseCode, DEFAULT_LINK_LIMITS, type Hello, Link } from "../../src/transport/link/index.ts";
import { connect, eventually, LISTEN, ManualClock, NO_BROWSERS, turns, uncaught } from "../support/network.ts";
import { closing, type LinkEnd, linkEnd, opened } from "../support/peers.ts";
import { SECRET, secretFor } from "../support/secrets.ts";
import { afterTest, suite } from "../support/suite.ts";
import { sleep, type VirtualHost } from "../support/virtual-time.ts";
import { collectWarningsStartingWith } from "../support/warnings.ts";

const test = suite("security: gateway");

test.virtual("a link through a slow database drops its messages if it is terminated after its close", async () => {
  const connection = { listen: () => {}, close: async () => {} };
  const table = { connection, exchange: () => new Promise(() => {}) } as unknown as MessageTable;
  const { socket } = connect(new TableNetwork(table, realEnvironment), "holder");
  socket.send(new Uint8Array(1_000));
  socket.close(CloseCode.sendBufferFull, "");
  assert.is(socket.bufferedBytes, 1_000);
  socket.terminate();
  assert.is(socket.bufferedBytes, 0);
});

const NODE = "ws://node:1";

const readerOf = (id: string): string => secretFor({ right: "read", id });

interface Dialed extends LinkEnd {
  /** Sends a message without the checks of a link. */
  send(message: Uint8Array): void;
}

function dialOver(network: Network, url: string, secret: string | null, hello: Partial<Hello>): Dialed {
  const end = linkEnd("client", { limits: DEFAULT_LINK_LIMITS, hello });
  const security = secret === null ? undefined : createSecurity({ secret }, standardClock);
  let socket: Socket;
  Link.dial({ ...end.owner, security }, { ...network, connect: (...args) => (socket = network.connect(...args)) }, url);
  afterTest(() => socket.terminate());
  return { ...end, send: (message) => socket.send(message) };
}

/** Starts a node, and a gateway that counts its links to that node. */
async function setUp({ network }: VirtualHost, gatewaySecrets = [SECRET], nodeSecrets = [SECRET]) {
  const dials = { count: 0 };
  const start = async (name: string, secret: readonly string[]): Promise<ActorSystem> => {
    const environment = {
      ...realEnvironment,
      network: network.at(name),
      security: createSecurity({ secret }, standardClock),
    };
    const findRelay = () => {
      if (name === "node") return null;
      dials.count++;
      return routeTo(environment, NODE);
    };
    const system = new ActorSystem({ environment, cluster: "test", name, url: `ws://${name}:1`, findRelay });
    afterTest(() => void system.close());
    await system.listen({ host: name, port: 1 });
    return system;
  };
  await start("gateway", gatewaySecrets);
  const node = await start("node", nodeSecrets);
  const dial = (secret: string | null): Dialed =>
    dialOver(network.at("client"), "ws://gateway:1", secret, { target: NODE });
  return { node, dials, dial };
}

test.virtual("a gateway rejects an empty message itself, because no limit for buffers would count it", async (host) => {
  const client = (await setUp(host)).dial(readerOf("eve"));
  await opened(client);
  host.network.cut("gateway", "node");
  client.send(new Uint8Array(0));
  assert.is((await closing(client)).code, CloseCode.protocolError);
});

test.virtual("secrets that are derived from a revoked secret cause one link to the node in all", async (host) => {
  const { node, dial, dials } = await setUp(host);
  const derive = (parent: string, id: string): string =>
    deriveSecret(parseSecret(secretFor({ right: "write", id: parent })), { id, right: "read", allow: "all" });
  node.rejectSecrets(["stolen", "eve"].map((id) => ({ id, expiresAt: Infinity })));
  for (const secret of [derive("stolen", "a"), derive("stolen", "b"), derive("stolen", "c")]) {
    assert.equal(await closing(dial(secret)), { code: CloseCode.secretExpired, reason: REVOKED, byUs: false });
  }
  assert.is(dials.count, 1);
  // A revoked secret must not affect the secret from which it was derived.
  assert.is((await closing(dial(derive("web", "eve")))).reason, REVOKED);
  await opened(dial(derive("web", "a")));
});

test.virtual("a gateway admits a secret again soon after its revocation has ended at the node", async (host) => {
  const { node, dial } = await setUp(host);
  node.rejectSecrets([{ id: "eve", expiresAt: realEnvironment.clock.timeMs() + 1_000 }]);
  assert.is((await closing(dial(readerOf("eve")))).reason, REVOKED);
  await sleep(10_001);
  await opened(dial(readerOf("eve")));
});

test.virtual("a client without a secret does not get the secret of its gateway", async (host) => {
  const { dial } = await setUp(host, [SECRET, "none"]);
  const event = await dial(null).events.when("the response");
  assert.match(event.type === "close" ? event.closing.reason : event.type, "this cluster requires a secret");
  await opened(dial(readerOf("ann")));
});

test.virtual("a client without a secret passes a gateway if the node needs no secret either", async (host) => {
  await opened((await setUp(host, [SECRET, "none"], [SECRET, "none"])).dial(null));
});

test.virtual("a field of Object.prototype does not make a node relay a client again", async (host) => {
  const { dial } = await setUp(host);
  Object.defineProperty(Object.prototype, "target", { value: "ws://gateway:1", writable: true, configurable: true });
  afterTest(() => void Reflect.deleteProperty(Object.prototype, "target"));
  assert.is((await dial(readerOf("ann")).events.when("the response")).type, "open");
});

/** Returns a process with an HTTP server, for which no node is reachable, and whose clock stands still. */
async function setUpTakeover() {
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  afterTest(() => void server.close());
  const waitForChange = (signal: AbortSignal) => new Promise<void>((resolve) => onAbort(signal, resolve));
  const lock: NodeLock = {
    place: "a folder",
    findHolder: async () => ({ name: "a paused process", url: null, waitForChange }),
    tryAcquire: async () => null,
  };
  const clock = new ManualClock();
  collectWarningsStartingWith("Calls wait for the node.");
  const participant = new Participant<{ readonly server?: Server }>({
    lock,
    environment: { ...realEnvironment, clock },
    clientOptions: {},
    starterOf: () => assert.unreachable() as never,
  });
  /** Lets the clock run until a promise is settled. */
  const finish = async (promise: Promise<unknown>): Promise<void> => {
    let isSettled = false;
    const settled = promise.finally(() => (isSettled = true));
    await eventually("the end of a call", () => {
      clock.advance(1_000);
      return isSettled;
    });
    await settled;
  };
  const url = `ws://127.0.0.1:${addressOf(server).port}/conclave`;
  const dial = (secret: string | null): Dialed => dialOver(realNetwork, url, secret, { cluster: "conclave" });
  return { server, clock, participant, finish, dial };
}

test("a gateway requires a secret although a concurrent call of join allows clients without one", async () => {
  const { server, participant, finish, dial } = await setUpTakeover();
  const strict = participant.join({ server }, createSecurity({ secret: SECRET }, standardClock));
  await finish(
    Promise.all([strict, participant.join({}, createSecurity({ secret: [SECRET, "none"] }, standardClock))]),
  );
  const { code } = await closing(dial(null));
  await finish(participant.client.close());
  assert.is(code, CloseCode.secretRequired);
});

test("a client that leaves during a takeover leaves no timer in the gateway", async () => {
  const { server, clock, participant, finish, dial } = await setUpTakeover();
  await finish(participant.join({ server }, createSecurity({ secret: SECRET }, standardClock)));
  const before = clock.timers;
  const client = dial(readerOf("eve"));
  await eventually("the timers of the handshake and of the wait", () => clock.timers === before + 2);
  client.send(Uint8Array.of(0));
  await closing(client);
  await eventually("the end of the link", () => clock.timers < before + 2);
  await turns();
  const left = clock.timers - before;
  await finish(participant.client.close());
  assert.is(left, 0);
});

test("handleRequest warns, and does not end the program, if it gets the wrappers of a framework", async () => {
  const shared = acceptOn(createServer(), "/conclave", NO_BROWSERS);
  const listener = await shared.listen(LISTEN, () => {});
  afterTest(() => void listener.close());
  const warnings = collectWarningsStartingWith("A request to Conclave has failed");
  const [request, reply] = [{ url: "/conclave" } as IncomingMessage, {} as ServerResponse];
  assert.equal(await uncaught(async () => assert.ok(shared.handleRequest(request, reply))), []);
  assert.is(warnings.length, 1);
});

test.run();
