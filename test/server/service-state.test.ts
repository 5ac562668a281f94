/** The transitions of a node, for every pair of state and event. */

import * as assert from "uvu/assert";
import { nextServiceState, type ServiceEvent, type ServiceState } from "../../src/server/node-state.ts";
import { suite } from "../support/suite.ts";

const test = suite("node: service states");

const STATES = ["replaying", "serving", "stuck", "restoring", "stopping", "stopped"] as const;

/** The next state for each state in `STATES`. */
// biome-ignore format: a column for each state
const EXPECTED: Readonly<Record<ServiceEvent, readonly ServiceState[]>> = {
  "caught-up":       ["serving",   "serving",   "stuck",     "restoring", "stopping", "stopped"],
  "snapshots-fail":  ["stuck",     "stuck",     "stuck",     "restoring", "stopping", "stopped"],
  "snapshots-work":  ["replaying", "serving",   "replaying", "restoring", "stopping", "stopped"],
  "restore-started": ["restoring", "restoring", "restoring", "restoring", "stopping", "stopped"],
  restored:          ["replaying", "serving",   "stuck",     "replaying", "stopping", "stopped"],
  close:             ["stopping",  "stopping",  "stopping",  "restoring", "stopping", "stopped"],
  stop:              ["stopped",   "stopped",   "stopped",   "stopped",   "stopped",  "stopped"],
};

test("every event leads from every state to the expected one", () => {
  for (const [event, expected] of Object.entries(EXPECTED)) {
    const actual = STATES.map((state) => nextServiceState(state, event as ServiceEvent));
    assert.equal(actual, expected, event);
  }
});

test.run();
