/** Stop signals during `join`, in virtual time. `test/deployments/stops.test.ts` has real processes. */

import * as assert from "uvu/assert";
import { joinWithHooks } from "../../src/join/join.ts";
import type { StopActions } from "../../src/platform/runtime/signals.ts";
import { addressOf, getVoters, type Replicas, withReplicas } from "../server/discovery/replicas.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("join: stop signals");

/** Starts replica 1, which gets a signal while it waits for its claim. Resolves when its process may end. */
function stopDuringClaim(replicas: Replicas, answer: () => Promise<boolean>): Promise<void> {
  return new Promise((resolve, reject) => {
    let actions: StopActions | undefined;
    const onProcessStop = (given: StopActions): (() => void) => {
      actions = given;
      return () => {};
    };
    const claim = async (): Promise<boolean> => {
      await sleep(1);
      actions?.beforeEnd().then(resolve, reject);
      return answer();
    };
    replicas.listed.add(addressOf(1));
    const options = { discover: "app:7101", dataDir: "/data", environment: replicas.environmentOf(1), claim };
    const started = (): void => reject(new Error("the program has started"));
    joinWithHooks({ ...options, onEvent: () => {} }, { onProcessStop }).then(started, reject);
  });
}

test(
  "a replica that wins its claim after a stop signal founds the cluster, and hands it over",
  withReplicas(async (replicas) => {
    const other = replicas.start(2, { claim: () => false });
    await stopDuringClaim(replicas, () => sleep(500).then(() => true));
    assert.is(await getVoters(await other), "r2");
  }),
);

test(
  "a claim that never answers does not keep a replica from stopping",
  withReplicas((replicas) => stopDuringClaim(replicas, () => new Promise(() => {}))),
);

test.run();
