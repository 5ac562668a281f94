import * as assert from "uvu/assert";
import { Pacer } from "../../src/base/async/pacer.ts";
import { suite } from "../support/suite.ts";

const test = suite("Pacer");

test("each turn runs a limited number of tasks, in their order, and an idle pacer plans no turn", () => {
  const deferred: (() => void)[] = [];
  const pacer = new Pacer({ defer: (run) => void deferred.push(run) }, 3);
  const turns: number[][] = [[]];
  const add = (task: number): void => pacer.run(() => turns.at(-1)?.push(task));
  for (let task = 1; task <= 7; task++) add(task);
  for (const startTurn of deferred) {
    turns.push([]);
    startTurn();
    if (turns.length === 2) add(8);
  }
  assert.equal(turns, [[1, 2, 3], [4, 5, 6], [7, 8], []]);
});

test.run();
