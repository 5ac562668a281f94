/** A registration whose answers arrive after it has lost its lease. */

import * as assert from "uvu/assert";
import type { Leases, RawLease } from "../../../src/features/lease/client.ts";
import { register } from "../../../src/features/registry/client.ts";
import { ConclaveError, realEnvironment } from "../../../src/index.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("registry: client");

const ANSWER_MS = 100;

test("an instance is not listed before it is put with its new lease, although a put with the old one succeeds", async () => {
  const controllers: AbortController[] = [];
  const rawLease = async (): Promise<RawLease> => {
    await sleep(ANSWER_MS);
    const controller = new AbortController();
    return {
      token: controllers.push(controller),
      signal: controller.signal,
      get isHeld() {
        return !controller.signal.aborted;
      },
      put: () => sleep(ANSWER_MS),
      delete: async () => true,
      release: async () => controller.abort(),
    };
  };
  const leases = { rawLease } as unknown as Leases;
  await using registration = await register({ environment: realEnvironment, leases }, "api", { address: "a" });
  const updated = registration.update("new");
  controllers[0]?.abort(new ConclaveError("LOST", "The lease has expired."));
  await updated;
  await sleep(ANSWER_MS / 2);
  assert.equal([registration.token, registration.isListed], [2, false]);
  await sleep(ANSWER_MS);
  assert.ok(registration.isListed);
});

test.run();
