/** Calls that wait until the cluster can run them. */

import * as assert from "uvu/assert";
import { MachineGate } from "../../src/client/machine-gate.ts";
import { ConclaveError } from "../../src/platform/errors.ts";
import { realEnvironment } from "../../src/platform/runtime/real-environment.ts";
import type { MachineInterface } from "../../src/transport/protocol/machine-calls.ts";
import { codeOf, Events } from "../support/network.ts";
import { definePlainMachine } from "../support/plain-machine.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";

const test = virtualSuite("client: machine gate");

const machine = definePlainMachine({ name: "m", version: 2, state: () => ({}), commands: { run: () => {} } });

const OUTDATED_ANSWERS: Record<string, () => Promise<MachineInterface>> = {
  "no version": () => Promise.reject(new ConclaveError("MACHINE_INACTIVE", "It is not active yet.")),
  "an old version": () => Promise.resolve({ version: 1, names: [] }),
};

for (const [name, answer] of Object.entries(OUTDATED_ANSWERS)) {
  test(`a call does not fail because ${name} was active before it began`, async () => {
    const asked = new Events<null>();
    const gate = new MachineGate({
      environment: realEnvironment,
      machine,
      timeoutMs: 100,
      maxCalls: 10,
      fetchInterface: async () => {
        asked.add(null);
        if (asked.all.length > 1) return new Promise(() => {});
        await sleep(10);
        return answer();
      },
    });
    const call = () => codeOf(gate.pass("run", {}, async () => {}));
    const earlier = [call(), call()];
    await asked.when("the request", () => true);
    assert.equal(await Promise.all([...earlier, call()]), ["MACHINE_INACTIVE", "MACHINE_INACTIVE", "TIMEOUT"]);
  });
}

test.run();
