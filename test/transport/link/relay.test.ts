/** A client, a relay and a node, as three actor systems. */

import * as assert from "uvu/assert";
import { standardClock } from "../../../src/base/async/clock.ts";
import type { Network, Socket } from "../../../src/base/environment.ts";
import { createSecret } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { createSecurity } from "../../../src/security/create-security.ts";
import type { Security } from "../../../src/security/security.ts";
import { ActorSystem, type Peer, routeTo } from "../../../src/transport/actor-system/index.ts";
import { LinkKind, linkFrame } from "../../../src/transport/link/frame.ts";
import { CloseCode, DEFAULT_LINK_LIMITS, type Hello, Link } from "../../../src/transport/link/index.ts";
import { eventually } from "../../support/network.ts";
import { closing, type LinkEnd, linkEnd, opened } from "../../support/peers.ts";
import { SECRET, secretFor, tokenFor, uncheckedSecurityOf } from "../../support/secrets.ts";
import { afterTest, virtualSuite } from "../../support/suite.ts";
import { ASK, echo, protocol, testActor } from "../../support/systems.ts";
import { sleep, type VirtualHost } from "../../support/virtual-time.ts";

const test = virtualSuite("link: relay");

const [RELAY, NODE] = ["ws://relay:1", "ws://node:1"];

const readerOf = (id: string, expiresAt?: number): Security | undefined =>
  createSecurity({ secret: secretFor({ right: "read", id, ...(expiresAt && { expiresAt }) }) }, standardClock);

async function setUp({ network }: VirtualHost, nodeSecret = SECRET, wrap = (socket: Socket) => socket) {
  const start = async (name: string, security: Security | undefined, own: Network, isRelay: boolean) => {
    const environment = { ...realEnvironment, network: own, security };
    const findRelay = (target?: string) => routeTo(environment, isRelay && target === NODE ? NODE : null);
    const system = new ActorSystem({ environment, cluster: "test", name, url: `ws://${name}:1`, findRelay });
    afterTest(() => void system.close());
    await system.listen({ host: name, port: 1 });
    return system;
  };
  /** The sockets that the relay has dialed, and that are not closed. */
  const dialed = { count: 0, open: 0 };
  const ofRelay = network.at("relay");
  const counting: Network = {
    listen: ofRelay.listen,
    connect: (url, options, handlers) => {
      dialed.count++;
      dialed.open++;
      const onClose = (code: number, reason: string): void => {
        dialed.open--;
        handlers.onClose(code, reason);
      };
      return wrap(ofRelay.connect(url, options, { ...handlers, onClose }));
    },
  };
  await start("relay", createSecurity({ secret: SECRET }, standardClock), counting, true);
  const node = await start("node", createSecurity({ secret: nodeSecret }, standardClock), network.at("node"), false);
  const peers: Peer[] = [];
  node.spawn("open", { ...protocol, rightOf: () => "none" }, () => (batch) => {
    for (const delivery of batch) {
      if (delivery.type !== "message" || delivery.sender.peer === null) continue;
      peers.push(delivery.sender.peer);
      delivery.responder?.ok(0);
    }
  });
  testActor(node);

  /** Returns a client that dials the relay for each URL, or that dials the node itself. */
  const connect = (security: Security | undefined, url = RELAY): ActorSystem => {
    const environment = { ...realEnvironment, network: network.at("client"), security };
    const routes = { getFirst: () => url, findFallback: () => null };
    const system = new ActorSystem({ environment, cluster: "test", name: "client", routes });
    afterTest(() => void system.close());
    return system;
  };
  const dial = (security: Security | undefined, hello: Partial<Hello> = { target: NODE }, url = RELAY): LinkEnd => {
    const end = linkEnd("client", { limits: DEFAULT_LINK_LIMITS, hello: { cluster: "test", ...hello } });
    Link.dial({ ...end.owner, security }, network.at("client"), url);
    return end;
  };
  const getPeer = async (client: ActorSystem): Promise<Peer | undefined> => {
    await client.ref(`${NODE}/open`, protocol).ask(echo(0), ASK);
    return peers.at(-1);
  };
  return { node, dialed, connect, dial, getPeer };
}

test("a node sees the same identity and name of a client through a relay as over a direct link", async (host) => {
  const { connect, getPeer } = await setUp(host);
  const secrets = [SECRET, secretFor({ right: "read", subject: "reports", expiresAt: Date.now() + 60_000 })];
  for (const security of secrets.map((secret) => createSecurity({ secret }, standardClock))) {
    const [direct, relayed] = [await getPeer(connect(security, NODE)), await getPeer(connect(security))];
    const describe = (peer?: Peer) => [peer?.identity, peer?.hello.name, peer?.hello.url];
    assert.equal(describe(relayed), describe(direct));
  }
});

test("a relayed client gets the hello of the node, and its messages arrive in both directions", async (host) => {
  const { connect, dial } = await setUp(host);
  const security = createSecurity({ secret: secretFor({ right: "write" }) }, standardClock);
  assert.is((await opened(dial(security))).remote?.name, "node");
  const actor = connect(security).ref(`${NODE}/actor`, protocol);
  // These responses exceed the window of the flow control, so acknowledgements have to pass too.
  const responses = await Promise.all(Array.from({ length: 8 }, () => actor.ask({ do: "large", value: 1e6 }, ASK)));
  assert.equal(new Set(responses.map((response) => String(response).length)), new Set([1e6]));
});

test("a client without the right of a node can't delegate", async (host) => {
  const { dial } = await setUp(host);
  const security = createSecurity({ secret: secretFor({ right: "admin" }) }, standardClock);
  assert.is((await closing(dial(security, { isDelegated: true }, NODE))).code, CloseCode.wrongIdentity);
});

test("a relay dials nothing for an unauthenticated client, for a token, or for a target that it does not know", async (host) => {
  const { dial, dialed } = await setUp(host);
  assert.is((await closing(dial(undefined))).code, CloseCode.secretRequired);
  assert.is((await closing(dial(uncheckedSecurityOf(tokenFor("eve", { keys: ["a"] }))))).code, CloseCode.wrongSecret);
  const { reason } = await closing(dial(readerOf("eve"), { target: "ws://database:5432" }));
  assert.equal([reason, dialed.count], ["the relay has no link to a member with this URL", 0]);
});

test("a client does not mistake the wrong secret of its relay for its own", async (host) => {
  const { dial } = await setUp(host, createSecret());
  const { code, reason } = await closing(dial(readerOf("ann")));
  assert.equal(
    [code, reason],
    [CloseCode.goingAway, "the relay can't reach the node: it has the secret of another cluster"],
  );
});

test("a revocation at the node ends a relayed link, and the relay then rejects that secret itself", async (host) => {
  const { node, dial, dialed } = await setUp(host);
  const security = readerOf("eve");
  const end = dial(security);
  await opened(end);
  node.rejectSecrets([{ id: "eve", expiresAt: Infinity }]);
  for (const one of [end, null, null]) assert.is((await closing(one ?? dial(security))).code, CloseCode.secretExpired);
  await opened(dial(readerOf("ann")));
  assert.is(dialed.count, 2);
});

test("a relayed link ends when its secret expires", async (host) => {
  const { dial } = await setUp(host);
  const end = dial(readerOf("ann", Date.now() + 30_000));
  assert.is((await closing(end)).code, CloseCode.secretExpired);
});

test("a client notices a silent node behind a relay, and the relay closes its links once both sides are gone", async (host) => {
  const { dial, dialed } = await setUp(host);
  const security = readerOf("ann");
  const end = dial(security);
  await opened(end);
  await sleep(60_000);
  assert.is(dialed.open, 1, "an idle relay stays open");
  host.network.cut("relay", "node");
  const cutMs = performance.now();
  await closing(end);
  assert.ok(performance.now() - cutMs <= DEFAULT_LINK_LIMITS.silenceMaxMs + 10);
  host.network.heal();
  await opened(dial(security));
  for (const other of ["client", "node"]) host.network.cut("relay", other);
  await eventually("the end of the relay", () => dialed.open === 0);
});

test("a relay closes a link whose tiny messages pile up, long before their bytes reach the limit", async (host) => {
  let queuedCount = 0;
  let isStuck = false;
  const stuck = (socket: Socket): Socket => ({
    ...socket,
    send: (message) => (isStuck ? void queuedCount++ : socket.send(message)),
    get bufferedBytes() {
      return queuedCount * 10;
    },
  });
  const { dial } = await setUp(host, SECRET, stuck);
  const end = dial(createSecurity({ secret: secretFor({ right: "read" }) }, standardClock));
  const socket = (await opened(end)).divert(() => {});
  isStuck = true;
  const ping = linkFrame(LinkKind.ping);
  for (let i = 0; i < 200_000; i++) socket.send(ping);
  await closing(end);
  assert.ok(queuedCount < 150_000, `${queuedCount} messages wait`);
});

test.run();
