/** Processes that close while their responses are lost, as they are when the leader changes. */

// @heavy

import * as assert from "uvu/assert";
import { Actors } from "../../../src/features/actors/client.ts";
import type { AnyActor } from "../../../src/features/actors/definition.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import type { Messenger } from "../../../src/features/actors/messages.ts";
import { defineActor, Rejection } from "../../../src/index.ts";
import { createClientEnvironment } from "../../../src/os/client-environment.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { messengerOf } from "./messenger.ts";

const test = virtualSuite("actors: lost responses");

/** Starts an executor whose first response reaches no caller. */
async function startExecutor(cluster: TestCluster, definition: AnyActor): Promise<Actors> {
  const client = await cluster.connect();
  let responses = 0;
  const send: Messenger["send"] = async (route, ...rest) =>
    route.type === "response" && responses++ === 0 ? 0 : client.messenger.send(route, ...rest);
  return new Actors({
    environment: await createClientEnvironment({}),
    messenger: messengerOf(client, { send }),
    definitions: [definition],
    zone: null,
    leases: client.leases,
    machine: () => client.machine(actors),
  });
}

test("processes that close do not count as crashes of a call", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const slow = defineActor({ name: "slow", state: () => ({}), methods: { work: () => sleep(500) } });
  const first = await cluster.connect({ actors: [slow], maxCloseMs: 10 });
  const working = cluster.client.actor(slow, "a").work();
  await sleep(200);
  await first.close();
  const second = await cluster.connect({ actors: [slow], maxCloseMs: 10 });
  await sleep(200);
  await second.close();
  await cluster.connect({ actors: [slow] });
  await working;
});

test("a process that closes waits for the caller of a failed method to ask again, so that it runs once", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  let runs = 0;
  const charge = async (): Promise<void> => {
    runs++;
    await sleep(500);
    throw new Rejection("DECLINED");
  };
  const card = defineActor({ name: "card", state: () => ({}), methods: { charge } });
  const first = await startExecutor(cluster, card);
  const charging = cluster.client.actor(card, "a").charge();
  await sleep(200);
  await Promise.all([first.leave(), cluster.connect({ actors: [card] }), charging.catch(() => {})]);
  assert.equal([await charging.catch(({ code }) => code), runs], ["DECLINED", 1]);
});

test("a call that the leader could not deliver is sent again, even if the call that tests its executor has ended", async () => {
  await using cluster = await testCluster({ nodes: 1 });
  const echo = defineActor({ name: "echo", state: () => ({}), methods: { say: () => "hello" } });
  await cluster.connect({ actors: [echo] });
  const client = await cluster.connect();
  let isReachable = false;
  const send: Messenger["send"] = async (...args) => (isReachable ? client.messenger.send(...args) : 0);
  const caller = new Actors({
    environment: await createClientEnvironment({}),
    messenger: messengerOf(client, { send }),
    definitions: [],
    zone: null,
    leases: client.leases,
    machine: () => client.machine(actors),
  });
  const first = caller.get(echo, "a", { timeoutMs: 500 }).say();
  const second = caller.get(echo, "b", {}).say();
  await first.catch(() => {});
  isReachable = true;
  assert.is(await second, "hello");
  caller.close();
});

test.run();
