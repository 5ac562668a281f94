/** The leader writes expired timers to the log, and repeats that until it has taken effect. */

import * as assert from "uvu/assert";
import { MachineTimers } from "../../src/server/machine-timers.ts";
import { suite } from "../support/suite.ts";
import { createContext } from "./context.ts";

const test = suite("node: machine timers");

test("while nothing can be committed, expired timers are not proposed again and again", () => {
  const context = createContext({ machine: { timers: () => [{ id: "a", generation: 1, delayMs: 100 }] } });
  const admission = { canCommit: true, commands: { isFull: false } };
  const proposed: number[] = [];
  const proposals = { propose: () => void proposed.push(context.clock.nowMs()) };
  const timers = new MachineTimers(context, proposals, admission as never);
  timers.setLeader(true);
  context.clock.advance(1_100);
  assert.equal(proposed, [100, 1_100]);
  admission.canCommit = false;
  context.clock.advance(5_000);
  admission.canCommit = true;
  admission.commands.isFull = true;
  context.clock.advance(5_000);
  assert.is(proposed.length, 2);
  admission.commands.isFull = false;
  context.clock.advance(1_000);
  assert.is(proposed.length, 3);
});

test.run();
