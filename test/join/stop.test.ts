/** Stop signals, in virtual time. `test/deployments/stops.test.ts` has real processes. */

import * as assert from "uvu/assert";
import { joinWithHooks } from "../../src/join/join.ts";
import type { StopActions } from "../../src/os/process/signals.ts";
import { addressOf, getVoters, Replicas, until } from "../server/discovery/replicas.ts";
import { withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("join: stop signals");

/** Starts replica 1. `getActions` returns its listeners for signals. */
function startFirst(replicas: Replicas, claim: () => Promise<boolean>) {
  let actions: StopActions | undefined;
  const onProcessStop = (given: StopActions): (() => void) => {
    actions = given;
    return () => {};
  };
  replicas.listed.add(addressOf(1));
  const options = { discover: "app:7101", dataDir: "/data", environment: replicas.environmentOf(1), claim };
  return { joined: joinWithHooks({ ...options, onEvent: () => {} }, { onProcessStop }), getActions: () => actions };
}

/** Replica 1 gets a signal while it waits for its claim. Resolves when its process may end. */
function stopDuringClaim(replicas: Replicas, respond: () => Promise<boolean>): Promise<void> {
  return new Promise((resolve, reject) => {
    const { joined, getActions } = startFirst(replicas, async () => {
      await sleep(1);
      getActions()?.beforeEnd().then(resolve, reject);
      return respond();
    });
    joined.then(() => reject(new Error("the program has started")), reject);
  });
}

test("a replica that wins its claim after a stop signal founds the cluster, and hands it over", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    const other = replicas.start(2, { claim: () => false });
    await stopDuringClaim(replicas, () => sleep(500).then(() => true));
    assert.is(await getVoters(await other), "r2");
  }));

test("a claim that never resolves does not keep a replica from stopping", () =>
  withNodes({}, (hosts) => stopDuringClaim(new Replicas(hosts), () => new Promise(() => {}))));

test("the client of a replica that has left finds a leader among replicas that are newer than its last call", () =>
  withNodes({}, async (hosts) => {
    const replicas = new Replicas(hosts);
    await replicas.found(2);
    const { joined, getActions } = startFirst(replicas, async () => false);
    const { client } = await joined;
    await client.counter("calls").add();
    const [newer] = await Promise.all([replicas.start(3), replicas.start(4)]);
    await getActions()?.onHandled();
    await until(async () => (await getVoters(newer)) === "r2,r3,r4");
    await sleep(1_000); // The change is committed.
    replicas.kill(2);
    assert.is(await client.counter("calls").add(), 2);
  }));

test.run();
