/** Requests that the cluster grants now or later. */

import * as assert from "uvu/assert";
import { requestGrant } from "../../../src/features/shared/grant.ts";
import { OpenHandles } from "../../../src/features/shared/open-handles.ts";
import { ConclaveError } from "../../../src/platform/errors.ts";
import type { ClientEnvironment } from "../../../src/platform/runtime/environment.ts";
import { ManualClock, turns } from "../../support/network.ts";
import { suite } from "../../support/suite.ts";

const test = suite("recipes: grants");

test("a client whose request finds a full queue repeats it after seconds, not at once", async () => {
  const clock = new ManualClock();
  const environment = { clock, random: { id: () => "a", next: () => 0.5 } } as unknown as ClientEnvironment;
  const sentMs: number[] = [];
  const granted = requestGrant({ environment, handles: new OpenHandles(clock), ttlMs: 15_000, wait: true }, () => ({
    submit() {
      sentMs.push(clock.nowMs());
      if (sentMs.length < 3) throw new ConclaveError("BUSY", "There is no room for more waiting takers.");
      return Promise.resolve({ granted: "job", revision: 1 });
    },
    notified: () => Promise.reject(new Error("not expected")),
    renew: () => Promise.resolve(null),
    cancel: () => Promise.resolve(),
  }));
  for (let i = 0; i < 2; i++) {
    await turns();
    clock.advance(clock.nextMs ?? 0);
  }
  assert.equal(await granted, { granted: "job", requestedMs: 4_000 });
  assert.equal(sentMs, [0, 2_000, 4_000]);
});

test.run();
