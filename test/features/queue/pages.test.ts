/** The pages of BullMQ's `getJobs`, which begin at an offset. */

// @heavy

import * as fc from "fast-check";
import * as assert from "uvu/assert";
import { MAX_PAGE_VISITS } from "../../../src/features/queue/machine/queries.ts";
import { JOB_STATES } from "../../../src/features/queue/records.ts";
import { suite } from "../../support/suite.ts";
import { DEFAULTS, LIMITS, TestQueues } from "./test-queues.ts";

const test = suite("queue: pages at an offset");

const optional = <T>(...values: T[]) => fc.constantFrom(undefined, ...values);

test.random("a page at an offset is a slice of the whole list, for each state, filter and direction", (runs) => {
  const job = fc.record({
    priority: optional(1, 2),
    group: optional("a"),
    ordered: optional(undefined, true),
    name: optional("mail"),
    delayMs: fc.constantFrom(0, 0, 0, 5, 9),
  });
  const page = fc.record({
    isPrioritized: optional(true, false),
    isReversed: fc.boolean(),
    name: optional(undefined, "mail"),
    skip: fc.nat(8),
    limit: fc.integer({ min: 1, max: 8 }),
  });
  const ends = fc.array(fc.constantFrom("ack", "nack", "none"));
  const property = fc.property(fc.array(job, { size: "medium" }), ends, page, (jobs, ends, page) => {
    const machine = new TestQueues();
    for (const [i, options] of jobs.entries()) machine.pushWith(`${i}`, { ...options, attempts: 1 });
    for (const [i, end] of ends.entries()) {
      const taken = machine.take(`consumer ${i}`);
      if (taken !== null && end !== "none") machine[end](taken);
    }
    const isSelected = (id: string): boolean => {
      const { name, priority, ordered } = jobs[Number(id)] ?? {};
      const isPrioritized = priority !== undefined && !ordered;
      return (page.name ?? name) === name && (page.isPrioritized ?? isPrioritized) === isPrioritized;
    };
    for (const state of JOB_STATES) {
      const all = machine.ids(state).filter(isSelected);
      const expected = (page.isReversed ? all.toReversed() : all).slice(page.skip, page.skip + page.limit);
      const { ids, skipped } = machine.query("ids", { queue: "q", state, cursor: null, ...page });
      assert.equal([ids, skipped], [expected, Math.min(page.skip, all.length)]);
    }
  });
  return fc.assert(property, { numRuns: runs(300) });
});

test("one query passes any number of skipped jobs, and of jobs of the other kind", () => {
  const machine = new TestQueues();
  const count = MAX_PAGE_VISITS + 1_000;
  for (let first = 0; first < 2 * count; first += 1_000) {
    const job = { data: "0", delayMs: 0, priority: first < count ? 0 : 1, ...DEFAULTS };
    const jobs = Array.from({ length: 1_000 }, (_, i) => ({ ...job, id: `${first + i}` }));
    machine.command("push", { queue: "q", ...LIMITS, maxJobs: 2 * count, jobs });
  }
  const request = { queue: "q", state: "waiting", cursor: null, skip: count - 1, limit: 2 } as const;
  for (const [isPrioritized, isReversed, id] of [
    [false, false, count - 1],
    [false, true, 0],
    [true, false, 2 * count - 1],
    [true, true, count],
  ] as const) {
    const page = machine.query("ids", { ...request, isPrioritized, isReversed });
    assert.equal(page, { ids: [`${id}`], skipped: count - 1, next: null });
  }
});

test.run();
