/** The pages of a gateway whose shared node has no holder for a while, here because the database is away. */

// @slow
// @own-process: it hides process warnings.

import * as assert from "uvu/assert";
import { BrowserGateway } from "../../src/gateway/gateway.ts";
import { connect, createSecret } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { MemoryDatabase } from "../backends/postgres/simulation/database.ts";
import { Replica } from "../backends/postgres/simulation/replica.ts";
import { connectTo } from "../support/browsers.ts";
import { codeOf } from "../support/network.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep, type VirtualHost } from "../support/virtual-time.ts";
import { RawBrowser } from "./raw-browser.ts";
import { stateOf } from "./site.ts";

const test = virtualSuite("gateway: a slow takeover");
process.removeAllListeners("warning");

const room = defineOpenActor({
  name: "room",
  state: () => ({ count: 0 }),
  methods: { read: ({ state }) => state.count, add: ({ state }) => ++state.count },
});

const KINDS = ["join", "connect with storage", "connect with a URL"] as const;

/** Starts a holder, and a gateway with another client. */
async function start(host: VirtualHost, kind: (typeof KINDS)[number] = "join") {
  const [database, secret] = [new MemoryDatabase(), createSecret()];
  const options = { secret, host: "127.0.0.1", port: 7000, actors: [room] };
  const holder = new Replica(host, database, "holder", options);
  const { client: admin } = await holder.joined;
  const other = new Replica(host, database, "other", { secret });
  const node = await other.joined;
  const environment = { ...realEnvironment, network: host.network.at("script") };
  const client =
    kind === "join"
      ? node.client
      : await connect(
          kind === "connect with storage"
            ? { secret, storage: other.storage, environment: other.environment }
            : { secret, nodes: ["ws://127.0.0.1:7000"], environment },
        );
  const gateway = new BrowserGateway(client);
  const tokenOf = (id: string, expiresInMs = 600_000): string =>
    admin.accessToken({ id, subject: id, allow: { actors: ["room/"], keys: ["news/"] }, expiresInMs });
  /** Returns a connected page, and the list of its later states. */
  const open = async (accessToken: () => string) => {
    const browser = await connectTo(gateway, { accessToken });
    await stateOf(browser, "connected");
    const states: string[] = [];
    browser.on("state", (state) => states.push(state));
    states.length = 0;
    return { browser, states };
  };
  /** Resolves when the gateway has noticed the loss of the leader. */
  const cutOff = async (replicas = [holder, other]): Promise<void> => {
    for (const replica of replicas) replica.getLoss = () => "request";
    await new Promise<void>((resolve) => client.on("leader", (leader) => leader ?? resolve()));
  };
  const repair = (): void => {
    for (const replica of [holder, other]) replica.getLoss = () => null;
  };
  return { admin, gateway, other, tokenOf, open, cutOff, repair };
}

for (const kind of KINDS) {
  test(`busy and idle pages stay connected for 16 s without a leader, and then continue: ${kind}`, async (host) => {
    const { gateway, tokenOf, open, cutOff, repair } = await start(host, kind);
    const [busy, idle] = [await open(() => tokenOf("ann")), await open(() => tokenOf("bob"))];
    let loads = 0;
    await idle.browser.actor<typeof room>("room", "1").subscribe(() => {}, { load: "read", onLoad: () => loads++ });
    await cutOff();
    const calls = [1, 2].map(() => busy.browser.actor<typeof room>("room", "1").add());
    await sleep(16_000);
    assert.equal([gateway.isReady, loads], [false, 1]);
    repair();
    assert.equal(await Promise.all(calls), [1, 2]);
    await sleep(30_000);
    assert.equal([busy.states, idle.states, loads > 1], [[], [], true]);
  });
}

test("without a leader, a gateway rejects new pages after 5 s, and closes the others after 20 s", async (host) => {
  const { gateway, tokenOf, open, cutOff } = await start(host);
  const { browser, states } = await open(() => tokenOf("ann"));
  await cutOff();
  void codeOf(browser.actor<typeof room>("room", "1").add());
  const early = new RawBrowser(gateway);
  void early.greet(tokenOf("bob"));
  await sleep(5_100);
  assert.equal([early.ending, gateway.cluster.isLost], ["UNREACHABLE", true]);
  assert.is(await new RawBrowser(gateway).greet(tokenOf("bob")), "UNREACHABLE");
  await sleep(14_800);
  assert.equal(states, []);
  await sleep(200);
  assert.equal([states, browser.error?.message], [["offline"], "The server can't reach its data now."]);
});

test("without a leader, a token still expires, and a renewal waits", async (host) => {
  const { gateway, tokenOf, open, cutOff, repair } = await start(host);
  let count = 0;
  const renewing = await open(() => tokenOf("ann", count++ === 0 ? 40_000 : 600_000));
  const expiring = await RawBrowser.open(gateway, tokenOf("bob", 15_000));
  await cutOff();
  assert.equal([expiring.ending, count], [null, 1]);
  await sleep(16_000);
  assert.equal([expiring.ending, count], ["SECRET_EXPIRED", 2]);
  repair();
  await sleep(60_000);
  assert.equal([renewing.states, count], [[], 2]);
});

test("a page gets nothing more if its token was revoked while its gateway had no leader", async (host) => {
  const { admin, gateway, other, tokenOf, cutOff, repair } = await start(host);
  const browser = await RawBrowser.open(gateway, tokenOf("eve"));
  assert.is(await browser.ask({ type: "watch", prefix: "news/", isExact: false }), "done");
  host.network.cut("holder", "other");
  await cutOff([other]);
  const { length } = browser.received;
  await admin.cluster.revokeSecret("eve");
  await admin.put("news/1", "secret");
  browser.start({ type: "get", key: "news/1" });
  await sleep(11_000);
  assert.is(browser.ending, null);
  repair();
  await sleep(8_000);
  assert.equal(
    [browser.ending, browser.reason, browser.received.length],
    ["SECRET_EXPIRED", "The token was revoked.", length],
  );
});

test.run();
