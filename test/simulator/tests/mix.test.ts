/** The share of actors and queues in the default run. `seeds.test.ts` also measures it in whole simulations. */

// @slow @node-only

import * as assert from "uvu/assert";
import { suite } from "../../support/suite.ts";
import { Prng } from "../engine/prng.ts";
import { simulate } from "../simulate.ts";
import { isMainFeature, selectFeatures } from "../workloads/features.ts";

const test = suite("simulation: the mix of workloads");

const SEEDS = 200;
/** The profiles `diverging` and `replicas` have workloads of their own. */
const PROFILES = ["calm", "faulty", "partitioned", "adversarial", "bootstrapped"] as const;

// These seeds take longer than the others, so they get about half of the time.
test("about 40 % of the seeds use actors or queues, and at least 20 % in each profile", () => {
  const shares = PROFILES.map((profile) => {
    const select = (seed: number) =>
      selectFeatures({ prng: new Prng(seed), profile, features: null, isUpgrade: false });
    const runs = Array.from({ length: SEEDS }, (_, seed) => select(seed));
    return runs.filter((features) => features.some(isMainFeature)).length / SEEDS;
  });
  const average = shares.reduce((sum, share) => sum + share) / shares.length;
  assert.ok(average > 0.35 && average < 0.5 && Math.min(...shares) > 0.2, `${shares}`);
});

test("a run with actors and queues counts their calls and jobs, and no other operations", async () => {
  const features = ["actors", "queue-workers"];
  const { violation, coverage } = await simulate({ seed: 1, profile: "calm", events: 3_000, faults: [], features });
  assert.is(violation, null, JSON.stringify(violation));
  const { actorCalls, actorResponses, jobsAdded, jobsCompleted, otherOperations } = coverage;
  assert.ok(actorResponses > 0 && actorCalls >= actorResponses, `${actorResponses} of ${actorCalls} calls`);
  assert.ok(jobsAdded > 0 && jobsCompleted > 0, `${jobsCompleted} of ${jobsAdded} jobs`);
  assert.is(otherOperations, 0);
});

test.run();
