/** A room holds 10,000 users, through a new leader and a deployment. */
// @slow @full-tier @node-only

import * as assert from "uvu/assert";
import { BrowserGateway } from "../../src/gateway/gateway.ts";
import { createSecret } from "../../src/index.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { connectTo } from "../support/browsers.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { suite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = suite("gateway: a crowded room");

const USERS = 10_000;

test.virtual.slow(
  "10,000 users join and leave once each, with a few log entries, although the leader and the room move",
  async () => {
    const runs = { joins: 0, leaves: 0 };
    const room = defineOpenActor({
      name: "room",
      state: () => ({}),
      onJoin: () => runs.joins++,
      onLeave: () => runs.leaves++,
      methods: { count: ({ users }) => users.length },
    });
    await using cluster = await testCluster({ secret: createSecret() });
    const old = await cluster.connect({ actors: [room] });
    const client = await cluster.connect();
    const gateways = [new BrowserGateway(client), new BrowserGateway(await cluster.connect())];
    const lobby = client.actor(room, "lobby");
    const lastIndex = async () => (await (await cluster.leader()).status()).commitIndex;
    const start = await lastIndex();
    const enter = async (i: number) => {
      await sleep(i);
      const grant = { subject: `${i}`.padStart(36, "0"), allow: { actors: ["room/"] }, expiresInMs: 3_600_000 };
      const browser = await connectTo(gateways[i % 2] as BrowserGateway, { accessToken: client.accessToken(grant) });
      await browser.actor("room", "lobby").subscribe(() => {});
      return browser;
    };
    const browsers = await Promise.all(Array.from({ length: USERS }, (_, i) => enter(i)));
    await sleep(1_000);
    assert.is(await lobby.count(), USERS);
    cluster.kill((await cluster.leader()).id);
    await sleep(20_000);
    await cluster.connect({ actors: [room] });
    await old.close();
    await sleep(20_000);
    assert.equal([await lobby.count(), runs], [USERS, { joins: USERS, leaves: 0 }]);
    for (const browser of browsers) await browser.close();
    await sleep(11_000);
    assert.equal([await lobby.count(), runs], [0, { joins: USERS, leaves: USERS }]);
    const entries = (await lastIndex()) - start;
    assert.ok(entries < 200, `${entries} log entries, most of which renew leases`);
  },
  { timeoutMs: 180_000 },
);

test.run();
